"""`--local` reads and prints times in the machine's time zone."""

import time

import pytest

from dnslb.api.codec import from_time
from dnslbctl.text.local_time import read_local, to_local
from dnslbctl.text.output import clock

NOW = "2026-03-29T10:00:00Z"
"""Summer time began nine hours earlier."""


@pytest.fixture(autouse=True)
def central_european_time():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("11:00", "2026-03-29T09:00:00Z"),
        ("23:00", "2026-03-28T22:00:00Z"),
        ("2026-01-31T03:12", "2026-01-31T02:12:00Z"),
    ],
)
def test_time_without_offset_uses_the_offset_of_that_day(text, expected):
    assert from_time(read_local(text, from_time(NOW))) == from_time(expected)


@pytest.mark.parametrize("text", ["15m", "03:12Z", "03:12+05:00"])
def test_duration_and_time_with_offset_are_unchanged(text):
    assert read_local(text, from_time(NOW)) == text


def test_each_time_is_printed_with_its_own_offset():
    assert clock("2026-03-29T00:30:00Z", to_local(NOW)) == "01:30:00+01:00"
    assert clock("2026-03-29T01:30:00Z", to_local(NOW)) == "03:30:00+02:00"
