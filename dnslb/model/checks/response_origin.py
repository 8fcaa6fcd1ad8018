"""Recognizes HTTP responses that did not come from the application behind a web server. No I/O.

A check that is answered by a cache, a static file or the proxy itself stays healthy when the
application fails. Only positive evidence counts: nginx's cache shows no sign by default, and the
``Server`` header alone proves nothing. Header names are in lower case throughout.

These are the signs:

- A cache sends an ``Age`` above 0, or reports a hit in a header such as ``X-Cache`` or
  ``X-Varnish``. It may also mark the response as stale. With nginx's
  ``proxy_cache_background_update``, a rarely requested URL is stale even if the application is up.
- A static file has an ``ETag`` that nginx, Apache or Caddy derived from its modification time.
- The proxy returns the default page of nginx, Apache or HAProxy, or Caddy's empty response. A
  redirect to an absolute URL may come from a login gateway.
"""

import re
from collections.abc import Iterator, Mapping
from datetime import UTC
from email.utils import parsedate_to_datetime
from typing import Literal

Origin = Literal["cache", "file", "proxy", "redirect"]
type OriginSign = Literal[Origin, "stale", "none"]
"""What one response shows: its `Origin`, a stale copy from a cache, or no sign of either."""
type OriginNote = Literal[Origin, "stale", "became-file"]
"""What an agent concludes from a check's recent responses. These values are a wire format."""
STATIC_FILE_ALERT_S = 86_400.0
"""If a checked page changes from a dynamic response to a static file, dnslb warns for this long.

After that, it assumes that the site is meant to be static.
"""
ORIGIN_HEADERS = (
    "age|etag|last-modified|x-varnish|x-[\\w-]{0,40}cache[\\w-]{0,40}|(?:cf-)?cache-status"
    "|server|via|content-length|content-type|location"
)
"""A regular expression for the names of all headers that this module looks at."""

_CACHE_HEADER = re.compile(r"x-.*cache.*|(cf-)?cache-status")
_APP_CACHE_PREFIXES = ("x-drupal-", "x-nextjs-", "x-symfony-", "x-rack-")
"""The header prefixes of caches that run inside the application, so that a hit does reach it."""
# Matches the cache statuses that show that a cache stores this page. That includes EXPIRED and
# REVALIDATED, although those requests did reach the application.
_CACHE_HIT_PATTERN = re.compile(
    r"(?<![a-z-])(hit|stale|updating|expired|revalidated)(?![a-z])", re.IGNORECASE
)
_STALE_PATTERN = re.compile(r"(?<![a-z=-])stale(?![a-z-])|\bhit;.*\bttl=-", re.IGNORECASE)
_POSITIVE_AGE_PATTERN = re.compile(r"0*[1-9][0-9]*")
_ABSOLUTE_URL_RE = re.compile(r"(https?:)?//", re.IGNORECASE)
_ETAG_PATTERN = re.compile(r'(?:W/)?"([0-9a-z-]{1,64}?)(?:-(?:gzip|br|zstd))?"')
_DEFAULT_PAGE_RE = re.compile(
    rb"<hr><center>(nginx|openresty)[^<]*</center>"
    rb"|<address>Apache[^<]* Server at "
    # Apache without its signature
    rb'|\A<!DOCTYPE HTML PUBLIC "-//(IETF//DTD HTML 2\.0|W3C//DTD HTML 4\.01)//EN"[^>]*>\n'
    rb"<html><head>\n<title>[3-5][0-9][0-9] "
    # HAProxy, including its monitor-uri
    rb"|\A<html><body><h1>[2-5][0-9][0-9] [^<]*</h1>\n"
)
_TITLE_RE = re.compile(rb"<title[^<>]*>([^<]{1,200})</title>", re.IGNORECASE)
STOCK_PAGE_BYTES_MAX = 1024
"""How much of a body `origin_of` looks at. Stock error pages are shorter."""


def origin_of(status: int, headers: Mapping[str, str], body: bytes) -> Origin | None:
    """Return what evidently produced a response, or None if it may have been the application.

    ``body`` is the start of the decompressed body, and may be empty if it was not read.
    """
    if _is_cached(headers):
        return "cache"
    if 200 <= status < 300 and _is_static_file(headers):
        return "file"
    if 300 <= status < 400 and _ABSOLUTE_URL_RE.match(headers.get("location", "")):
        return "redirect"  # A login gateway's cannot be told from the application's own.
    is_caddy_default = status == 200 and is_empty_from_caddy(headers)
    if is_caddy_default or _DEFAULT_PAGE_RE.search(body[:STOCK_PAGE_BYTES_MAX]):
        return "proxy"
    return None


def title_of(page: bytes) -> bytes:
    """Return the title of a page, if that part of it has arrived."""
    match = _TITLE_RE.search(page)
    return match[1] if match else b""


def is_stale(headers: Mapping[str, str]) -> bool:
    """Return whether a cache says that it served an expired copy of the page.

    ``Age`` is no evidence of this, because a cache may keep a page longer than it tells clients to.
    """
    return any(map(_STALE_PATTERN.search, _cache_statuses(headers)))


def passed_through_cache(headers: Mapping[str, str]) -> bool:
    """Return whether a cache handled the request, even if it forwarded it this time."""
    return "age" in headers or "x-varnish" in headers or any(_cache_statuses(headers))


def _cache_statuses(headers: Mapping[str, str]) -> Iterator[str]:
    for name, value in headers.items():
        is_status = _CACHE_HEADER.fullmatch(name) and not name.endswith(("control", "key", "tags"))
        if is_status and not name.startswith(_APP_CACHE_PREFIXES):
            yield value


def _is_cached(headers: Mapping[str, str]) -> bool:
    return (
        # Varnish sends "Age: 0" with everything that it forwards.
        _POSITIVE_AGE_PATTERN.fullmatch(headers.get("age", "")) is not None
        # On a hit, Varnish adds the id of the request that filled the cache.
        or len(headers.get("x-varnish", "").partition(",")[0].split()) == 2
        or any(map(_CACHE_HIT_PATTERN.search, _cache_statuses(headers)))
    )


def _is_static_file(headers: Mapping[str, str]) -> bool:
    """Return whether the ETag shows that a web server served a static file.

    Web servers derive such ETags from the file's modification time. The format of Express
    (milliseconds) is deliberately not recognized, because there the application itself serves the
    file.
    """
    match = _ETAG_PATTERN.fullmatch(headers.get("etag", ""))
    if match is None or (modified_at := parse_http_date(headers.get("last-modified", ""))) is None:
        return False
    etag_value = match[1]
    if re.fullmatch(r"[0-9a-f]+(-[0-9a-f]+){1,2}", etag_value):
        numbers = [int(part, 16) for part in etag_value.split("-")]
        # A static file's ETag contains its modification time. nginx writes the time in seconds,
        # then the size; Apache writes the size, then the time in microseconds.
        if numbers[0] == modified_at or numbers[-1] // 10**6 == modified_at:
            return True
    # Caddy's ETag is the time in seconds or nanoseconds, in base 36, directly followed by the size.
    digits = etag_value.partition("-")[0]
    return any(
        len(digits) >= length and int(digits[:length], 36) // ticks_per_second == modified_at
        for length, ticks_per_second in ((6, 1), (12, 10**9))
    )


def parse_http_date(date_text: str) -> int | None:
    """Return the Unix time of a date in an HTTP header, or None if it is invalid."""
    try:
        parsed_date = parsedate_to_datetime(date_text)
        return int(parsed_date.replace(tzinfo=parsed_date.tzinfo or UTC).timestamp())
    except ValueError, OverflowError:
        return None


def is_empty_from_caddy(headers: Mapping[str, str]) -> bool:
    """Return whether this is the empty response that Caddy sends if no handler or file matches."""
    return (
        headers.get("server") == "Caddy"
        and headers.get("content-length") == "0"
        and "content-type" not in headers
        and "via" not in headers
    )
