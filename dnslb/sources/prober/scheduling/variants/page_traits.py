"""Tells whether two responses come from different websites. No I/O.

Only traits that stay the same between two requests to one website are compared. The text of a page
is not among them, because it may contain a time or a token.
"""

from typing import NamedTuple

from dnslb.model.checks.response_origin import title_of
from dnslb.sources.prober.checks.web.http import HttpSuccess
from dnslb.sources.prober.result import CheckResult

_SOFTWARE_HEADERS = ("server", "x-powered-by", "content-type")
_SIZE_RATIO_MIN = 2


class PageTraits(NamedTuple):
    """The traits of a response that identify the website that has sent it."""

    status: int
    software: tuple[str, ...]
    """The values of the headers that depend on the software."""
    has_modification_time: bool
    title: bytes
    """Empty if the page has none, or if it has not arrived with the headers."""
    size_bytes: int
    """0 if the response does not declare it."""

    def differs_from(self, other: PageTraits) -> bool:
        if (self.status, self.software) != (other.status, other.software):
            return True
        if self.has_modification_time != other.has_modification_time:
            return True
        if self.title and other.title and self.title != other.title:
            return True
        smaller, larger = sorted((self.size_bytes, other.size_bytes))
        return 0 < smaller * _SIZE_RATIO_MIN <= larger


def traits_of(result: CheckResult) -> PageTraits | None:
    """Return the traits of a pass; None unless all of its headers have arrived."""
    if not isinstance(result, HttpSuccess) or result.origin_sign is None:
        return None
    headers = result.response.headers
    length = headers.get("content-length", "")
    return PageTraits(
        status=result.status,
        software=tuple(headers.get(name, "") for name in _SOFTWARE_HEADERS),
        has_modification_time="last-modified" in headers,
        title=title_of(result.response.body_prefix),
        size_bytes=int(length[:18]) if length.isdecimal() else 0,
    )
