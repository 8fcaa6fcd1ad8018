"""Describes HTTP checks that pass without reaching the application, and how to fix them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from dnslb.model.auto_checks import is_page_check
from dnslb.model.monitor import Monitor
from dnslb.model.response_origin import OriginNote

_ORIGIN_TEXTS: Mapping[OriginNote, str] = {
    "cache": "comes from a cache, which can hide a failed application",
    "stale": "is a stale copy from a cache, so the application may be down",
    "file": "is a static file, so only the web server is checked",
    "became-file": "has turned into a static file, so the application may be down",
    "proxy": "comes from the web server itself, so no application is checked",
}


def describe_origin(note: OriginNote, endpoints: str, status: int = 0) -> str:
    """Return a sentence that says what produced the HTTP response of ``endpoints``, such as a
    cache.
    """
    return f"the {f'{status} ' if status else ''}response of {endpoints} {_ORIGIN_TEXTS[note]}"


def origin_advice(note: OriginNote, *, is_auto_detected: bool) -> str:
    """Return how to make a check reach the application."""
    if note in ("cache", "stale"):
        if is_auto_detected:
            return (
                'set options-path = "/" to also check with an OPTIONS request, which bypasses '
                "caches"
            )
        return "exclude the checked path from caching, or check a path that is not cached"
    if is_auto_detected:
        return 'unless the site is static, set path to a page of the application, such as "/health"'
    return "unless the site is static, check a path that the application answers"


def checked_url(monitor: Monitor) -> str:
    """Return the URL that a check requests, with the server's address if the URL has a name."""
    if monitor.host_header is None:
        return monitor.url
    return f"{monitor.protocol}://{monitor.host_header}{monitor.path} at {monitor.host}"


class PassingCheck(NamedTuple):
    """An HTTP check that passes, and what is known about the origin of its response."""

    address: str
    monitor: Monitor
    note: OriginNote | None
    status: int = 0
    """The HTTP status code; 0 if unknown."""


def unreached_applications(checks: Iterable[PassingCheck]) -> list[PassingCheck]:
    """Return the passing checks whose responses evidently do not come from the application.

    A check is left out if another check of the same address seems to reach the application.
    """
    checks = list(checks)
    reached = {one.address for one in checks if one.note is None}
    return [one for one in checks if one.address not in reached]


def summarize_origins(checks: Iterable[PassingCheck]) -> Iterator[tuple[OriginNote, str]]:
    """Group the checks by what produced their responses, such as a cache, and yield one message per
    group.

    Each message names the checks and says how to make them reach the application.
    """
    groups: dict[tuple[OriginNote, int, bool], dict[str, None]] = {}
    for one in checks:
        if one.note is not None:
            key = one.note, one.status, is_page_check(one.monitor)
            groups.setdefault(key, {})[checked_url(one.monitor)] = None
    for (note, status, is_auto_detected), (first, *rest) in groups.items():
        urls = f"{first} (and {len(rest)} more)" if rest else first
        advice = origin_advice(note, is_auto_detected=is_auto_detected)
        yield note, f"{describe_origin(note, urls, status)}; {advice}"
