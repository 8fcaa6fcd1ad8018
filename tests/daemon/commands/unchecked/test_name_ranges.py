"""The stored ranges cover every unchecked name, and stay small."""

import random

import msgspec
import pytest

from dnslb.daemon.commands.unchecked.name_ranges import RANGES_MAX, is_in_ranges, to_ranges

NAMES = [f"www.shop{number}.example.org" for number in range(2000)]


@pytest.mark.parametrize("count", [0, 1, RANGES_MAX, 1000, 2000 - RANGES_MAX + 1, 2000])
def test_ranges_cover_the_selected_names_in_under_two_kilobytes(count: int) -> None:
    selected = set(random.Random(count).sample(NAMES, count))
    ranges = to_ranges(selected, NAMES)
    covered = {name for name in NAMES if is_in_ranges(name, ranges)}
    assert covered >= selected
    assert covered == selected or count == 1000
    assert len(msgspec.json.encode(ranges)) < 2000


def test_narrowest_gaps_are_closed_first() -> None:
    names = sorted(NAMES)
    ranges = to_ranges({*names[:200:2], *names[1900::2]}, names)
    assert not any(is_in_ranges(name, ranges) for name in names[200:1900])
