"""A listing of several pages is either complete or an error."""

from operator import itemgetter

import pytest

from dnslb.errors import ProviderTemporary
from dnslb.providers.octodns.adapters.common.paging import Page, read_all_pages


def page(ids: str, total: int | None, *, has_next: bool = False) -> Page:
    return Page([{"id": letter} for letter in ids], total, has_next)


def read_ids(pages: list[Page]) -> str:
    items = read_all_pages("example.org", lambda number, _: pages[number - 1], itemgetter("id"))
    return "".join(item["id"] for item in items)


@pytest.mark.parametrize(
    ("pages", "ids"),
    [
        ([page("", 0)], ""),
        ([page("ab", 3), page("c", 3)], "abc"),
        ([page("ab", None, has_next=True), page("", None)], "ab"),
    ],
)
def test_pages_are_read_until_the_last(pages: list[Page], ids: str) -> None:
    assert read_ids(pages) == ids


@pytest.mark.parametrize(
    "pages",
    [
        [page("ab", 3), page("", 3)],
        [page("ab", 4), page("d", 3)],
        [page("ab", 4), page("bc", 4)],
        [page("", None, has_next=True)],
    ],
    ids=["ends early", "total changes", "item repeats", "never ends"],
)
def test_listing_that_may_have_skipped_an_item_is_an_error(pages: list[Page]) -> None:
    with pytest.raises(ProviderTemporary, match="is incomplete"):
        read_ids(pages)
