"""Caches and histories keep what is current."""

from unittest.mock import MagicMock

from dnslb.model.caches import SPARE_ENTRIES_MAX, CacheKey, drop_oldest_unused


def test_equal_copy_is_compared_in_depth_only_once() -> None:
    original, copy = MagicMock(), MagicMock()
    copy.__eq__.return_value = True
    key = CacheKey()
    assert key.update(original, 1)
    assert [key.update(copy, revision) for revision in (1, 1, 2)] == [False, False, True]
    assert copy.__eq__.call_count == 1


def test_only_the_oldest_unused_entries_are_dropped() -> None:
    entries = dict.fromkeys(range(SPARE_ENTRIES_MAX + 3))
    assert drop_oldest_unused(entries, {1}) == [0, 2]
    assert len(entries) == SPARE_ENTRIES_MAX + 1
    assert drop_oldest_unused(entries, {1}) == []
