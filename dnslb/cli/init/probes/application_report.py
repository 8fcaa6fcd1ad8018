"""Explains what the HTTP check that ``dnslb init`` chose is known to reach, and what it misses."""

from collections.abc import Iterator, Mapping

from dnslb.advice.response_origin import LOGIN_ADVICE
from dnslb.api.text import join_limited
from dnslb.cli.framework.options import INIT_GUESS_FLAG
from dnslb.cli.init.probes.app_response_detection import forbids_caching, is_cache_hit
from dnslb.cli.init.probes.application_check import ApplicationCheck, Obstacle
from dnslb.model.checks.check_secrets import CACHE_BUSTER
from dnslb.model.checks.response_origin import passed_through_cache
from dnslb.net.http.cache_busting import has_unique_query

PATHS_SHOWN_MAX = 8
_PATH_ADVICE = "set the check's path to a health endpoint of the application"
_ADVICE_BY_OBSTACLE: Mapping[Obstacle | None, str] = {
    None: f"If there is an application, {_PATH_ADVICE}",
    "not-guessed": f"If there is an application, {_PATH_ADVICE}, or let dnslb init try common "
    f"ones with --{INIT_GUESS_FLAG.name}",
    "refused": "To avoid a ban, dnslb stopped guessing after each server's first refusal. If there "
    f"is an application, {_PATH_ADVICE}",
    "servers-differ": f"The servers respond differently to the same request: {_PATH_ADVICE} that "
    "exists on all servers",
    "unfinished": f"dnslb gave up searching for a URL that reaches the application: {_PATH_ADVICE}",
}


def describe_requests(app_check: ApplicationCheck) -> str:
    """Return the chosen request and its response, without any conclusion from them."""
    text = f"The check sends GET {app_check.path}"
    if app_check.health is None:
        return text
    response = app_check.health.response
    media_type = response.headers.get("content-type", "").partition(";")[0].strip()
    type_suffix = f", {media_type[:40]}" if media_type and media_type.isprintable() else ""
    text += f" (returns {response.status}{type_suffix})"
    if app_check.login == "page" and app_check.is_behind_login:
        text += ". It does not log in, so it covers only the process that serves the login page"
    return text


def application_warnings(app_check: ApplicationCheck) -> Iterator[str]:
    """Yield each observed reason why the check may miss a failed application."""
    if app_check.down_servers:
        servers = join_limited(app_check.down_servers, 3)
        yield f"GET {app_check.path} fails on {servers}, where the application seems to be down"
    if reason := _app_not_reached_reason(app_check):
        yield reason
    if app_check.unconfirmed_path:
        yield (
            f"GET {app_check.unconfirmed_path} works on one server, but was not tried on all. If "
            "they all have it, make it the check's path"
        )
    if cache_note := _describe_cache(app_check):
        yield (
            f"{cache_note}, so a server whose application has failed may stay in DNS. Exclude this "
            "path from caching"
        )
    if app_check.proxy.hides_errors:
        yield (
            "nginx on this machine replaces status 502 with a success or a redirect, so a server "
            "whose application has failed may stay in DNS. Make its error_page keep the status"
        )
    if app_check.unchecked_routes:
        paths_text = join_limited(app_check.unchecked_routes, PATHS_SHOWN_MAX)
        yield (
            f"A web server on this machine forwards {paths_text}, "
            "which dnslb does not check. If a separate process serves such a path, the server "
            "stays in DNS when that process fails. To check it too, see Several upstreams in "
            "docs/guides/health-checks.md"
        )


def _app_not_reached_reason(check: ApplicationCheck) -> str:
    """Return the strongest sign that the web server or a gateway answers the check, or ""."""
    if check.is_behind_login and check.login == "gateway":
        return (
            "The web server or a gateway asks for a login before it forwards a request, so a "
            f"server whose application has failed would stay in DNS: {LOGIN_ADVICE}"
        )
    if check.is_behind_login and check.login == "unknown":
        return (
            "The website asks for a login. If a gateway does that rather than the application, a "
            f"server whose application has failed would stay in DNS: {LOGIN_ADVICE}"
        )
    if check.health is None:
        return _describe_failed_search(check)
    if check.health.may_be_fixed:
        return (
            f"The response to GET {check.path} has no sign of an application, and may come from "
            f"the web server itself or its cache. If it does, {_PATH_ADVICE}"
        )
    return ""


def _describe_failed_search(check: ApplicationCheck) -> str:
    if not check.is_static:
        text = f"GET {check.path} got no usable response from an application"
        return text if check.custom_path else f"{text}. {_ADVICE_BY_OBSTACLE[check.failure]}"
    return (
        f"Only the web server is checked: it answers {check.path} itself, so a server whose "
        f"application has failed would stay in DNS. {_ADVICE_BY_OBSTACLE[check.failure]}"
    )


def _may_be_cached(app_check: ApplicationCheck) -> bool:
    """Return whether the website has a cache that the checked page does not opt out of."""
    if app_check.health is None:
        return False
    page = app_check.health.response
    has_cache = app_check.proxy.has_cache or passed_through_cache(page.headers)
    return is_cache_hit(page) or (has_cache and not forbids_caching(page))


def _describe_cache(app_check: ApplicationCheck) -> str:
    """Return the sign of a cache that the check does not bypass, or ""."""
    if app_check.health is None or not _may_be_cached(app_check):
        return ""
    # The search has sent the plain request, so its cache hit says nothing about that query.
    if is_cache_hit(app_check.health.response) and not app_check.has_changing_query:
        return f"A cache answers GET {app_check.path}"
    if _sends_unique_query(app_check) and not app_check.proxy.cache_ignores_query:
        return ""
    return f"The website has a cache that may store {app_check.path}"


def _sends_unique_query(app_check: ApplicationCheck) -> bool:
    return app_check.has_changing_query or has_unique_query(app_check.path)


def application_notes(app_check: ApplicationCheck) -> Iterator[str]:
    """Yield explanations of the chosen keys, and ways to improve the check."""
    if _may_be_cached(app_check) and not _describe_cache(app_check):
        yield (
            f"The check bypasses the website's cache with a changing ?{CACHE_BUSTER}, so make sure "
            "that the cache does not ignore the query string, and limit its size"
        )
    if app_check.health is not None and app_check.path == "/" and not app_check.custom_path:
        yield f"To detect failures such as a lost database, {_PATH_ADVICE}"
    if app_check.is_rate_limited:
        yield "The settings rise = 1 and hold = false keep the checks within the rate limit"


def describe_accepted_status(app_check: ApplicationCheck) -> str:
    """Return which unusual status an auto-detected check accepts; "" if there is none."""
    if app_check.health is not None and app_check.expected_statuses:
        return f"The key expect makes status {app_check.health.response.status} count as healthy"
    if app_check.front_status == 404 and app_check.path == "/":
        return "The front page returns 404, which counts as healthy for this name"
    return ""
