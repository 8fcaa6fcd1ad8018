"""Explains what the check that ``dnslb init`` chose for a website proves, and what it misses."""

from __future__ import annotations

from collections.abc import Mapping

from dnslb.cli.init.app_response_detection import is_cache_hit
from dnslb.cli.init.application_check import ApplicationCheck, Evidence, Obstacle
from dnslb.decide.explanations import join_limited
from dnslb.model.http_cache_busting import PARAMETER, has_unique_query
from dnslb.model.response_origin import passed_through_cache

_SET_PATH = "set path to a health endpoint of the application"
_ADVICE: Mapping[Obstacle | None, str] = {
    None: f"If there is an application, {_SET_PATH}",
    "login": f"The web server requires a login: set user and password, and {_SET_PATH}",
    "rate-limit": "A second check request could exceed the rate limit, and a healthy server would "
    "then return status 503. Make the limit return 429, and run dnslb init again",
    "servers-differ": f"The servers respond differently to the same request: {_SET_PATH} that "
    "exists on all servers",
    "unfinished": f"dnslb gave up searching for a URL that reaches the application: {_SET_PATH}",
    "cache": "A cache answers every request that dnslb tried: exclude a page of the "
    "application from caching, and set path to that page",
    "not-application": "The given path is answered by a static file or by the web server itself: "
    "change path to a health endpoint of the application",
    "constant": "The given path returns the same response to every HTTP method, so the response "
    "may come from the web server itself. Make sure that this path reaches the "
    "application",
}
_UNCERTAIN = (
    "dnslb cannot tell whether the application sends this response; to test that, stop it on one "
    "server and run dnslb check"
)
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
        return _describe_failed_search(found)
    sentences = []
    if health is not None:
        sentences += _describe_get(found, health)
    if options is not None:
        sentences.append(_describe_options(options, is_alone=health is None))
    if found.expect:
        status = health.response.status if health else found.front_status
        sentences.append(f"The key expect makes status {status} count as healthy")
    elif found.front_status == 404 and "path" not in found.keys:
        sentences.append("The front page returns 404, which counts as healthy for this name")
    if not found.given_path and (health is None or health.path.partition("?")[0] == "/"):
        sentences.append(f"To detect other failures, such as a lost database, {_SET_PATH}")
    if found.obstacle in ("rate-limit", *_ABOUT_GIVEN_PATH):
        sentences.append(_ADVICE[found.obstacle])
    if found.down:
        sentences.append(f"The application is not responding on {join_limited(found.down, 3)}")
    return " ".join(f"{sentence}." for sentence in sentences)


def _describe_failed_search(found: ApplicationCheck) -> str:
    if found.is_static:
        text = (
            f"Only the web server is checked: it answers {found.given_path or '/'} itself, and "
            "dnslb found no request that is a reliable check of an application."
        )
    else:
        text = "dnslb could not confirm that the check reaches an application."
    text += " A server whose application has failed may therefore stay in DNS."
    if found.given_path and found.obstacle not in ("rate-limit", *_ABOUT_GIVEN_PATH):
        return f"{text} To test the check, stop the application on one server and run dnslb check."
    return f"{text} {_ADVICE[found.obstacle]}."


def _describe_get(found: ApplicationCheck, health: Evidence) -> list[str]:
    if health.may_be_fixed:
        return [f"{_exchange(health)}. {_UNCERTAIN}"]
    sentences = [
        (
            f"{_exchange(health)}, apparently from the application, so the check should fail "
            "when the application stops"
        )
    ]
    if has_unique_query(health.path):
        sentences.append(
            f"The parameter {PARAMETER} changes with each request to bypass caches, so limit "
            "their size"
        )
        if not passed_through_cache(health.response.headers):
            sentences.append("Make sure that no cache ignores the query string")
    if found.may_be_cached and is_cache_hit(health.response):
        return [
            (
                f"{_exchange(health)} from a cache, so a server whose application has failed may "
                "stay in DNS. Exclude this path from caching"
            )
        ]
    if found.may_be_cached:
        sentences.append("Make sure that no cache stores this path")
    return sentences


def _describe_options(options: Evidence, *, is_alone: bool) -> str:
    text = f"To bypass caches, the check also sends OPTIONS. {_exchange(options)}"
    if options.response.status in (*range(400, 500), 501):
        text += ", which counts as healthy"
    if options.may_be_fixed:
        return f"{text}. {_UNCERTAIN}"
    if is_alone:
        return f"{text}. The check should fail when the application stops"
    return text


def _exchange(evidence: Evidence) -> str:
    media_type = evidence.response.headers.get("content-type", "").partition(";")[0].strip()
    shown = f" ({media_type[:40]})" if media_type and media_type.isprintable() else ""
    return f"{evidence.method} {evidence.path} returns {evidence.response.status}{shown}"
