"""Explains what the HTTP check that ``dnslb init`` chose is known to reach, and what it misses."""

from collections.abc import Iterator, Mapping

from dnslb.advice.response_origin import LOGIN_ADVICE
from dnslb.api.text import join_limited
from dnslb.cli.init.probes.app_response_detection import is_cache_hit
from dnslb.cli.init.probes.application_check import ApplicationCheck, Exchange, Obstacle
from dnslb.model.checks.check_secrets import CACHE_BUSTER
from dnslb.model.checks.response_origin import passed_through_cache
from dnslb.net.http.cache_busting import has_unique_query

PATHS_SHOWN_MAX = 8
_PATH_ADVICE = "set the check's path to a health endpoint of the application"
_ADVICE_BY_FAILURE_REASON: Mapping[Obstacle | None, str] = {
    None: f"If there is an application, {_PATH_ADVICE}",
    "rate-limit": "A second check request could exceed the rate limit, and a healthy server would "
    "then return status 503. Make the limit return 429, and run dnslb init again",
    "servers-differ": f"The servers respond differently to the same request: {_PATH_ADVICE} that "
    "exists on all servers",
    "unfinished": f"dnslb gave up searching for a URL that reaches the application: {_PATH_ADVICE}",
    "cache": "A cache answers every request that dnslb tried: exclude a URL of the "
    "application from caching, and check that URL",
    "not-application": "The given path is answered by a static file or by the web server itself: "
    "change it to a health endpoint of the application",
    "constant": "The given path returns the same response to every HTTP method, so the response "
    "may come from the web server itself. If it does, check a path that the application answers",
}
_CUSTOM_PATH_FAILURE_REASONS = ("rate-limit", "not-application", "constant")


def describe_requests(app_check: ApplicationCheck) -> str:
    """Return the chosen requests and their responses, without any conclusion from them."""
    if not app_check.chosen_requests:
        return f"The check sends GET {app_check.custom_path or '/'}"
    text = f"The check sends {', and '.join(map(_describe_exchange, app_check.chosen_requests))}"
    if app_check.login == "page" and app_check.is_behind_login:
        text += ". It does not log in, so it covers only the process that serves the login page"
    return text


def application_warnings(app_check: ApplicationCheck) -> Iterator[str]:
    """Yield each observed reason why the check may miss a failed application."""
    if app_check.down_servers:
        yield f"The application is not responding on {join_limited(app_check.down_servers, 3)}"
    if reason := _app_not_reached_reason(app_check):
        yield reason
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
        message_prefix = "A web server on this machine forwards"
        if app_check.has_separate_api:
            message_prefix = "The response headers name other software for"
        yield (
            f"{message_prefix} {paths_text}, "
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
            "Even a URL that does not exist asks for a login. Unless the application does that "
            f"itself, a server whose application has failed would stay in DNS: {LOGIN_ADVICE}"
        )
    if not check.chosen_requests:
        return _describe_failed_search(check)
    if check.failure == "not-application":
        return _ADVICE_BY_FAILURE_REASON[check.failure]
    if all(exchange.may_be_fixed for exchange in check.chosen_requests):
        req = check.chosen_requests[0]
        return (
            f"The response to {req.method} {req.path} has no sign of an application, and may be a "
            f"fixed one of the web server. If it is, {_PATH_ADVICE}"
        )
    return _ADVICE_BY_FAILURE_REASON[check.failure] if check.failure == "rate-limit" else ""


def _describe_cache(app_check: ApplicationCheck) -> str:
    """Return the sign of a cache that no request of the check bypasses, or ""."""
    get_check = app_check.health
    if get_check is None or (app_check.options is not None and not app_check.options.may_be_fixed):
        return ""
    if is_cache_hit(get_check.response):
        return f"A cache answers GET {get_check.path}"
    is_via_cache = app_check.may_be_cached and passed_through_cache(get_check.response.headers)
    if is_via_cache or (app_check.proxy.has_cache and not has_unique_query(get_check.path)):
        return f"The website has a cache that may store {get_check.path}"
    return ""


def application_notes(app_check: ApplicationCheck) -> Iterator[str]:
    """Yield explanations of the chosen keys, and ways to improve the check."""
    get_check = app_check.health
    if get_check is not None and has_unique_query(get_check.path):
        yield f"{CACHE_BUSTER} changes with each request to bypass caches, so limit their size"
        if not passed_through_cache(get_check.response.headers):
            yield "Make sure that no cache ignores the query string"
    if app_check.may_be_cached and get_check and not _describe_cache(app_check):
        yield f"Make sure that no cache stores {get_check.path}"
    if app_check.options is not None and app_check.failure == "constant":
        yield _ADVICE_BY_FAILURE_REASON["constant"]
    if app_check.options is not None:
        yield "Most caches forward OPTIONS. Any status below 500, and 501, counts as healthy"
    is_front_page = get_check is None or get_check.path.partition("?")[0] == "/"
    if app_check.chosen_requests and is_front_page and not app_check.custom_path:
        yield f"To detect failures such as a lost database, {_PATH_ADVICE}"
    if app_check.is_rate_limited:
        yield "The settings rise = 1 and hold = false keep the checks within the rate limit"


def describe_accepted_status(app_check: ApplicationCheck) -> str:
    """Return which unusual status an auto-detected check accepts; "" if there is none."""
    if app_check.expected_statuses:
        status = app_check.health.response.status if app_check.health else app_check.front_status
        return f"The key expect makes status {status} count as healthy"
    if app_check.front_status == 404 and "path" not in app_check.keys and not app_check.custom_path:
        return "The front page returns 404, which counts as healthy for this name"
    return ""


def _describe_failed_search(check: ApplicationCheck) -> str:
    if check.is_static:
        text = (
            f"Only the web server is checked: it answers {check.custom_path or '/'} itself, so a "
            "server whose application has failed would stay in DNS"
        )
    elif check.failure is not None:
        return _ADVICE_BY_FAILURE_REASON[check.failure]
    elif check.front_page_response is None or check.custom_path:
        text = f"GET {check.custom_path or '/'} got no usable response from an application"
    else:
        text = (
            f"The response to GET / (status {check.front_status}) has no sign of an application, "
            "and may be a fixed one of the web server"
        )
    if check.custom_path and check.failure not in _CUSTOM_PATH_FAILURE_REASONS:
        return text
    return f"{text}. {_ADVICE_BY_FAILURE_REASON[check.failure]}"


def _describe_exchange(exchange: Exchange) -> str:
    media_type = exchange.response.headers.get("content-type", "").partition(";")[0].strip()
    status_suffix = f", {media_type[:40]}" if media_type and media_type.isprintable() else ""
    if exchange.method == "OPTIONS" and exchange.response.status >= 400:
        status_suffix += "; this status counts as healthy"
    return f"{exchange.method} {exchange.path} (returns {exchange.response.status}{status_suffix})"
