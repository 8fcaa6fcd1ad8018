"""Reads every page of a listing, and rejects one that may have skipped an item."""

import itertools
from collections.abc import Callable, Hashable
from typing import Any, NamedTuple

from dnslb.errors import ProviderTemporary

type ApiObject = dict[str, Any]


class Page(NamedTuple):
    """One page of a listing."""

    items: list[ApiObject]
    total: int | None
    """The number of items on all pages, if the service reports it."""
    has_next: bool = False
    """Whether the service announces another page, other than by ``total``."""


def read_all_pages(
    zone: str, read_page: Callable[[int, int], Page], identify: Callable[[ApiObject], Hashable]
) -> list[ApiObject]:
    """Return the records on all pages of ``zone``, or raise `ProviderTemporary`.

    ``read_page`` gets the number of a page, counted from 1, and the number of items before it.
    Numbered pages shift when someone edits the zone, which can hide a record. The total then
    changes, or another record appears twice.
    """
    items: list[ApiObject] = []
    totals: set[int] = set()
    for number in itertools.count(1):
        page = read_page(number, len(items))
        items += page.items
        if page.total is not None:
            totals.add(page.total)
        is_last = not page.has_next and len(items) >= (page.total or 0)
        if is_last or not page.items or len(totals) > 1:
            break
    if not is_last or totals - {len(items)} or len(set(map(identify, items))) < len(items):
        raise ProviderTemporary(
            f"the listing of {zone} is incomplete, or the zone changed while it was read; "
            "it will be read again"
        )
    return items
