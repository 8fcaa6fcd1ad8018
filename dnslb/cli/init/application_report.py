"""Explains what the check that ``dnslb init`` chose for a website proves, and what it misses."""

from __future__ import annotations

from collections.abc import Mapping

from dnslb.cli.init.application_check import ApplicationCheck, Evidence, Obstacle
from dnslb.decide.explanations import join_limited

_SET_PATH = "set path to a health endpoint of the application"
_ADVICE: Mapping[Obstacle | None, str] = {
    None: f"If there is an application, {_SET_PATH}",
    "login": f"The web server requires a login: set user and password, and {_SET_PATH}",
    "rate-limit": "The web server rate-limits requests with status 503, which counts as unhealthy, "
    "so a second check request could get a healthy server withdrawn. Make the rate "
    "limit return 429 instead, and run dnslb init again",
    "servers-differ": f"The servers respond differently to the same request: {_SET_PATH} that "
    "all of them have",
    "unfinished": f"dnslb gave up searching for a URL that reaches the application: {_SET_PATH}",
    "not-application": "The given path is answered by a static file or by the web server itself: "
    f"{_SET_PATH}",
    "constant": "The given path returns the same response to every HTTP method, so the web server "
    "may be answering it alone. Make sure that it reaches the application",
}
_ABOUT_GIVEN_PATH = ("not-application", "constant")


def describe_application_check(found: ApplicationCheck) -> str:
    """Return the chosen requests, their responses and what they prove, as full sentences."""
    text = _describe_requests(found)
    if found.limits_rate:
        text += (
            " The settings rise = 1 and hold = false keep the checks within the web "
            "server's rate limit."
        )
    return text


def _describe_requests(found: ApplicationCheck) -> str:
    health, options = found.health, found.options
    if health is None and options is None:
        return (
            "Only the web server is checked, because dnslb found no request that "
            "clearly reaches an application. A server whose application has failed "
            f"may therefore stay in DNS. {_ADVICE[found.obstacle]}."
        )
    sentences = []
    if health is not None:
        sentences.append(
            f"{_exchange(health)}. This response appears to come from the application, "
            "so the check should fail when the application stops, hangs or reports an "
            "error"
        )
    if options is not None and health is not None:
        sentences.append(
            f"{_exchange(options)}. This request is also checked, because it bypasses caches"
        )
    elif options is not None:
        sentences.append(
            f"{_exchange(options)}. This response appears to come from the application "
            "and is not cached, so the check should fail when the application stops "
            "or hangs"
        )
        if found.obstacle not in _ABOUT_GIVEN_PATH:
            sentences.append(f"To detect other failures, such as a lost database, {_SET_PATH}")
    if found.may_be_cached:
        sentences.append(
            "Make sure that no cache stores this path, since that would hide a failure"
        )
    if found.obstacle in ("rate-limit", *_ABOUT_GIVEN_PATH):
        sentences.append(_ADVICE[found.obstacle])
    if found.down:
        sentences.append(f"The application is not responding on {join_limited(found.down, 3)}")
    return " ".join(f"{sentence}." for sentence in sentences)


def _exchange(evidence: Evidence) -> str:
    media_type = evidence.response.headers.get("content-type", "").partition(";")[0].strip()
    shown = f" ({media_type[:40]})" if media_type and media_type.isprintable() else ""
    return f"{evidence.method} {evidence.path} returns {evidence.response.status}{shown}"
