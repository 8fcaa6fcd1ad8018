"""Judges for ``dnslb init`` whether an HTTP response came from an application. No I/O."""

import re

from dnslb.model.checks.response_origin import origin_of, passed_through_cache
from dnslb.net.http.client import ClientResponse

# HTTP statuses that do not prove that the application responded: proxies also generate them, often
# with a page that does not identify the proxy.
_AMBIGUOUS_CODES = frozenset({301, 308, 400, 403, 421, 429})
BAD_REQUEST_CODES = frozenset({400, 405, 406, 415, 422, 426})
"""The statuses with which an RPC or WebSocket endpoint rejects a plain GET request."""
SCRIPT_RESPONSE_BYTES_MAX = 16 * 1024
_ORIGIN_HEADERS = ("etag", "last-modified", "server", "content-length", "content-type", "via")
_NGINX_ETAG_RE = re.compile(r'(W/)?"[0-9a-f]{8}-[0-9a-f]+"')
_MAX_AGE = re.compile(r"max-?age=0*[1-9]", re.IGNORECASE)
_NO_CACHE_PATTERN = re.compile(r"no-store|no-cache|private", re.IGNORECASE)
_APP_HEADER_PATTERN = re.compile(r"x-powered-by|x-runtime|dav|etag|content-language|.*-version")
_SESSION_COOKIE_PATTERN = re.compile(
    r"(^|, )[\w.-]{0,80}((sess|[cx]srf)[\w.-]{0,80}|sid)=", re.IGNORECASE
)
_WEB_SERVER_PATTERN = re.compile(
    r"nginx|openresty|angie|tengine|caddy|apache(?!-)|lighttpd|litespeed|varnish|envoy|kong|apisix"
    r"|iis|elb|cloud|gateway|proxy",
    re.IGNORECASE,
)
_LIGHTTPD_PAGE_RE = re.compile(rb"</title>\n </head>\n <body>\n  <h1>[45]\d\d ")
_PASSWORD_FIELD_RE = re.compile(rb"""<input[^>]{0,300}type=["']?password""", re.IGNORECASE)
# A login service needs the whole URL to return to. Frameworks pass a path, or call it "next".
_SSO_URL_PATTERN = re.compile(r"oauth|oidc|\bsso\b|saml|(?<!next)=https?(:|%3A)", re.IGNORECASE)
_LOGIN_URL_PATTERN = re.compile(r"log[_-]?[io]n|sign[_-]?in|auth|sso|saml", re.IGNORECASE)
_LOGIN_PAGE_PATTERN = re.compile(rb"(log|sign)[ _-]?in", re.IGNORECASE)


def is_web_server(response: ClientResponse) -> bool:
    """Return whether a response came from the web server or a proxy rather than from the
    application, such as a static file or an error page. A cache in between makes no difference.
    """
    headers = {name: value for name, value in response.headers.items() if name in _ORIGIN_HEADERS}
    # A response counts as a static file even if it has an error status, because an error page can
    # be a file too. nginx sends such a page without Last-Modified, so it is recognized by its ETag.
    is_error_file = response.status >= 400 and _NGINX_ETAG_RE.fullmatch(headers.get("etag", ""))
    is_varnish_page = b"<h3>Guru Meditation:</h3>" in response.body
    is_directory_listing = b"<title>Index of /" in response.body[:300]
    is_lighttpd = headers.get("server", "").startswith("lighttpd") and (
        headers.get("etag", "").strip('"').isdecimal() or _LIGHTTPD_PAGE_RE.search(response.body)
    )
    detected_origin = origin_of(200, headers, response.body)
    return any((detected_origin, is_error_file, is_varnish_page, is_directory_listing, is_lighttpd))


def lacks_file_headers(response: ClientResponse) -> bool:
    """Return whether a page has no ETag or length, as after nginx's ``ssi`` or ``sub_filter``."""
    headers = response.headers
    is_html = "html" in headers.get("content-type", "")
    return is_html and "content-length" not in headers and "etag" not in headers


def may_be_filtered_file(response: ClientResponse) -> bool:
    """Return whether a response may be a filtered file, and has no application's header.

    A language or a cookie proves nothing, because web servers add those to files too, unless the
    cookie belongs to a session.
    """
    headers = response.headers
    if any(map(_APP_HEADER_PATTERN.fullmatch, headers.keys() - {"content-language"})):
        return False
    if _SESSION_COOKIE_PATTERN.search(headers.get("set-cookie", "")):
        return False
    return lacks_file_headers(response)


def is_nginx(response: ClientResponse) -> bool:
    """Return whether nginx sent or forwarded a response."""
    return response.headers.get("server", "").startswith(("nginx", "openresty"))


def is_cache_hit(response: ClientResponse) -> bool:
    """Return whether a cache reports that it has stored this response."""
    return origin_of(response.status, response.headers, b"") == "cache"


def is_cacheable(response: ClientResponse) -> bool:
    """Return whether a response passed through a cache, or allows caches to store it."""
    headers = response.headers
    return passed_through_cache(headers) or bool(_MAX_AGE.search(headers.get("cache-control", "")))


def forbids_caching(response: ClientResponse) -> bool:
    """Return whether a response tells shared caches not to reuse it."""
    return bool(_NO_CACHE_PATTERN.search(response.headers.get("cache-control", "")))


def has_application_headers(response: ClientResponse) -> bool:
    """Return whether a response has headers that frameworks set and fixed responses lack."""
    return any(map(_APP_HEADER_PATTERN.fullmatch, response.headers))


def server_software(response: ClientResponse) -> str:
    """Return the software that a response's headers name; "" if they name none."""
    return " ".join(filter(None, map(response.headers.get, ("server", "x-powered-by"))))


def lacks_front_server_headers(response: ClientResponse) -> bool:
    """Return whether a response's headers differ from those of a proxy's fixed response.

    HAProxy's has no Date, and those of the other proxies name only the proxy as the server.
    """
    server_names = response.headers.get("server", "").split(",")
    return "date" in response.headers and not all(map(_WEB_SERVER_PATTERN.search, server_names))


def requires_login(response: ClientResponse) -> bool:
    """Return whether a response demands credentials, or is or leads to a login page."""
    if 300 <= response.status < 400:
        return bool(_LOGIN_URL_PATTERN.search(response.headers.get("location", "")))
    is_login_page = response.status == 403 and bool(_LOGIN_PAGE_PATTERN.search(response.body))
    return response.status == 401 or is_login_page or bool(_PASSWORD_FIELD_RE.search(response.body))


def is_application_login(challenge: ClientResponse, landing_page: ClientResponse) -> bool:
    """Return whether a ``challenge`` for a login looks like an application's, not like a gateway's.

    ``landing_page`` is the response at which redirects within the site end.
    """
    if is_web_server(challenge) or is_web_server(landing_page) or landing_page.status != 200:
        return False
    if challenge.status == 200:
        return has_application_headers(challenge) or "set-cookie" in challenge.headers
    return not _SSO_URL_PATTERN.search(challenge.headers.get("location", ""))


def is_same(page: ClientResponse, baseline: ClientResponse | None) -> bool:
    """Return whether two responses have the same status and body."""
    return baseline is not None and (page.status, page.body) == (baseline.status, baseline.body)


def is_catch_all(
    response: ClientResponse, front_page: ClientResponse | None, baseline: ClientResponse | None
) -> bool:
    """Return whether a response may be a generic page rather than a real health endpoint.

    ``front_page`` is the server's front page, and ``baseline`` is its response for a path that does
    not exist.
    """
    baselines = [p for p in (front_page, baseline) if p is not None and p.status == response.status]
    if any(page.body == response.body for page in baselines):
        return True
    # Different bodies do not prove different pages: an application's HTML often contains a token
    # that changes with each request.
    is_generated = baseline is not None and baseline in baselines and not is_web_server(baseline)
    return is_generated and "html" in response.headers.get("content-type", "")


def is_script_output(response: ClientResponse, missing_page: ClientResponse | None) -> bool:
    """Return whether a response to OPTIONS is the short output of a server-side script.

    ``missing_page`` is the response to OPTIONS for a script that does not exist.
    """
    # Web servers respond to OPTIONS for a static file with an Allow header or an empty 405.
    is_file = not response.body and ("allow" in response.headers or response.status == 405)
    return (
        is_from_application(response)
        and not (is_file or response.status == 404 or is_same(response, missing_page))
        and len(response.body) <= SCRIPT_RESPONSE_BYTES_MAX
    )


def is_from_application(response: ClientResponse) -> bool:
    """Return whether a response of any status shows no sign of coming from the web server."""
    status = response.status
    headers = response.headers
    if is_web_server(response) or status in _AMBIGUOUS_CODES or (status >= 500 and status != 501):
        return False
    # A redirect to an absolute URL proves nothing: web servers send those too, for example to a
    # login service or to another host name.
    if "//" in headers.get("location", ""):
        return False
    return has_application_headers(response) or not (
        status == 204
        or headers.get("www-authenticate", "").lower().startswith("basic")
        # An empty response with CORS headers comes from a proxy. An application sends those headers
        # only in response to an Origin header, which this request did not have.
        or (status == 200 and not response.body and "access-control-allow-methods" in headers)
    )
