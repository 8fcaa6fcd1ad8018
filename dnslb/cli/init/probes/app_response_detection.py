"""Judges for ``dnslb init`` whether an HTTP response came from an application. No I/O."""

import re

from dnslb.model.checks.response_origin import origin_of
from dnslb.net.http.client import ClientResponse

BAD_REQUEST_CODES = frozenset({400, 405, 406, 415, 422, 426})
"""The statuses with which an RPC or WebSocket endpoint rejects a plain GET request."""
_ORIGIN_HEADERS = ("etag", "last-modified", "server", "content-length", "content-type", "via")
_NGINX_ETAG_RE = re.compile(r'(W/)?"[0-9a-f]{8}-[0-9a-f]+"')
_NO_CACHE_PATTERN = re.compile(r"no-store|no-cache|private", re.IGNORECASE)
_APP_HEADER_PATTERN = re.compile(r"x-powered-by|x-runtime|dav|etag|content-language|.*-version")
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


def is_nginx(response: ClientResponse) -> bool:
    """Return whether nginx sent or forwarded a response."""
    return response.headers.get("server", "").startswith(("nginx", "openresty"))


def is_cache_hit(response: ClientResponse) -> bool:
    """Return whether a cache reports that it has stored this response."""
    return origin_of(response.status, response.headers, b"") == "cache"


def forbids_caching(response: ClientResponse) -> bool:
    """Return whether a response tells shared caches not to reuse it."""
    return bool(_NO_CACHE_PATTERN.search(response.headers.get("cache-control", "")))


def has_application_headers(response: ClientResponse) -> bool:
    """Return whether a response has headers that frameworks set and fixed responses lack."""
    return any(map(_APP_HEADER_PATTERN.fullmatch, response.headers))


def has_fixed_response_headers(response: ClientResponse) -> bool:
    """Return whether a response has the headers of HAProxy's ``return`` or Caddy's ``respond``."""
    headers = response.headers
    is_caddy_only = headers.get("server") == "Caddy" and "via" not in headers
    is_text = headers.get("content-type", "text/plain").startswith("text/plain")
    return "date" not in headers or (is_caddy_only and is_text)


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
