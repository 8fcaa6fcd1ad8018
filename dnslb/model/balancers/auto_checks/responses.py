"""Which HTTP responses an auto-detected check accepts."""

from collections.abc import Iterable, Sequence

from dnslb.model.checks.check_failure_reason import (
    Reason,
)

HTTP_FORBIDDEN = 403
HTTP_NOT_FOUND = 404
HTTP_TOO_MANY_REQUESTS = 429
BAD_HOST_CODES = frozenset({400, 421})
"""The status codes that servers return for an unknown Host header."""
UP_RANGES = (200, 299, 401, 420, 422, 499)
"""Status code ranges (low, high, ...) that count as healthy for a name without a regular page.

This value also indicates that ``expect`` was not configured.
"""
OK_RANGES = (200, 299, 401, 401, 429, 429)
"""Status code ranges that count as healthy for a name whose servers normally return a page.

403 and 404 then mean that the page is gone. 401 (login required) and 429 (rate limited) do not.
"""
ANY_STATUS = (200, 499, 501, 501)
"""Status code ranges that count as healthy for ``options-path``.

A proxy reports a failed application with 502, 503 or 504. 501 only means that OPTIONS is unknown.
"""
DEFAULT_PAGE_PATTERN = r"<title>\s*(Welcome to nginx!|Apache2 \w+ Default Page|Caddy works!)"
"""Matches the default page of a fresh nginx, Apache or Caddy installation on Debian."""
NOT_DEFAULT_PAGE_PATTERN = rf"\A(?!(?s:.{{0,999}}){DEFAULT_PAGE_PATTERN})"
"""Matches any body except a web server's default page.

Over http, a server that has lost its virtual host may serve that page. Over https, the certificate
check already catches this.
"""
NO_SITE = Reason("default-page")
REDIRECT_RANGE = (300, 399)


def is_application_failure(reason: Reason) -> bool:
    """Return whether a failure may be that of an application behind a cache or a redirect."""
    return reason.status >= 500 or reason.kind == "timeout"


def is_page_status(status: int) -> bool:
    """Return whether a status shows a working page, perhaps behind a login."""
    return 200 <= status < 300 or status == 401


def usual_statuses(statuses: Iterable[int]) -> tuple[int, ...]:
    """Return `Monitor.usual_statuses` for a website whose healthy servers return these."""
    return tuple(sorted({code for code in statuses if code >= 400 and not is_page_status(code)}))


def is_in_ranges(ranges: Sequence[int], status: int) -> bool:
    return any(low <= status <= high for low, high in zip(ranges[::2], ranges[1::2], strict=True))
