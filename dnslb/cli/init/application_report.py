"""Explains what the check that ``dnslb init`` chose for a website proves, and what it misses."""

from __future__ import annotations

from collections.abc import Mapping

from dnslb.cli.init.application_check import ApplicationCheck, Evidence, Obstacle
from dnslb.decide.explanations import join_limited

_SET_PATH = "set path to a health endpoint of the application"
_ADVICE: Mapping[Obstacle | None, str] = {
    None: f"If there is an application, {_SET_PATH}",
    "login": f"The web server requires a login: set user and password, and {_SET_PATH}",
    "rate-limit": "The web server rate-limits requests with status 503, so a second check request "
    "could get a healthy server withdrawn: make the rate limit return 429 instead, "
    "and run dnslb init again",
    "servers-differ": f"The servers respond differently to the same request: {_SET_PATH} that "
    "all of them have",
    "unfinished": f"The search for an application endpoint stopped at its limit: {_SET_PATH}",
    "not-application": "The given path is answered by a static file or by the web server itself: "
    f"{_SET_PATH}",
    "constant": "The given path returns the same response to any method, as a fixed response of "
    "the web server does: make sure that the application answers it",
}
_ABOUT_GIVEN_PATH = ("not-application", "constant")


def describe_application_check(found: ApplicationCheck) -> str:
    """Return the chosen requests, their responses and what they prove, as full sentences."""
    text = _describe_requests(found)
    if found.limits_rate:
        text += " rise = 1 and hold = false keep the checks within the rate limit."
    return text


def _describe_requests(found: ApplicationCheck) -> str:
    health, options = found.health, found.options
    if health is None and options is None:
        return (
            "Only the web server is checked: no request was found that is known to reach an "
            f"application, so a failed application may stay in DNS. {_ADVICE[found.obstacle]}."
        )
    sentences = []
    if health is not None:
        sentences.append(
            f"{_exchange(health)}, with no sign of a file or of the web server's own response, so "
            "the check should fail when the application stops, hangs or reports an error"
        )
    if options is not None and health is not None:
        sentences.append(f"{_exchange(options)}, and is also checked because no cache answers it")
    elif options is not None:
        sentences.append(
            f"{_exchange(options)}, with no sign of a file or of the web server's own response, "
            "and no cache answers it, so the check should fail when the application stops or hangs"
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
