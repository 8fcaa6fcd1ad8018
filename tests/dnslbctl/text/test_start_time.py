"""`--at TIME` of a command means the next occurrence, and never guesses a time zone."""

import time
from collections.abc import Callable, Iterator

import pytest

from dnslb.api.codec import from_time, to_time
from dnslbctl.text.start_time import parse_start_wall

BERLIN = "CET-1CEST,M3.5.0,M10.5.0/3"
LONDON = "GMT0BST,M3.5.0/1,M10.5.0"
type Parse = Callable[..., str]


@pytest.fixture
def parse() -> Iterator[Parse]:
    def parse_in_zone(text: str, now: str, zone: str = "UTC", *, is_local: bool = False) -> str:
        patch.setenv("TZ", zone)
        time.tzset()
        return to_time(parse_start_wall(text, from_time(now), is_local=is_local))

    with pytest.MonkeyPatch.context() as patch:
        yield parse_in_zone
    time.tzset()


@pytest.mark.parametrize(
    ("text", "now", "expected"),
    [
        ("23:00Z", "2027-01-08T17:53:00Z", "2027-01-08T23:00:00Z"),
        ("23:00", "2027-01-08T17:53:00Z", "2027-01-08T23:00:00Z"),
        ("3:00z", "2027-01-08T17:53:00Z", "2027-01-09T03:00:00Z"),
        ("23:00Z", "2027-01-08T23:05:00Z", "2027-01-08T23:00:00Z"),
        ("23:00Z", "2027-01-08T23:05:01Z", "2027-01-09T23:00:00Z"),
        ("23:59Z", "2027-01-09T00:02:00Z", "2027-01-08T23:59:00Z"),
        ("00:30+01:00", "2027-01-08T23:10:00Z", "2027-01-08T23:30:00Z"),
        ("22:00-0800", "2027-01-09T01:00:00Z", "2027-01-09T06:00:00Z"),
        ("2027-02-01 04:00:30", "2027-01-08T17:53:00Z", "2027-02-01T04:00:30Z"),
        ("2027-01-01T04:00+02", "2027-01-08T17:53:00Z", "2027-01-01T02:00:00Z"),
    ],
)
def test_time_of_day_is_the_next_one_or_of_the_last_five_minutes(
    parse: Parse, text: str, now: str, expected: str
) -> None:
    assert parse(text, now) == expected


@pytest.mark.parametrize(
    "text",
    ["2h", "tonight", "24:00", "23:60", "23", "2027-02-30T01:00Z", "9999-12-31T23:00", "٢:00"],
)
def test_invalid_time_is_refused_with_examples(parse: Parse, text: str) -> None:
    with pytest.raises(ValueError, match="expected a time such as 23:00Z"):
        parse(text, "2027-01-08T17:53:00Z")


def test_time_without_offset_needs_local_outside_utc(parse: Parse) -> None:
    now = "2027-01-08T17:53:00Z"
    with pytest.raises(ValueError, match=r"write 23:00Z for UTC, or 23:00\+01:00 for local time"):
        parse("23:00", now, BERLIN)
    assert parse("23:00", now, BERLIN, is_local=True) == "2027-01-08T22:00:00Z"
    assert parse("23:00Z", now, BERLIN, is_local=True) == "2027-01-08T23:00:00Z"


def test_zone_that_equals_utc_only_in_winter_needs_local_for_summer(parse: Parse) -> None:
    assert parse("23:00", "2027-01-08T17:53:00Z", LONDON) == "2027-01-08T23:00:00Z"
    with pytest.raises(ValueError, match="not UTC"):
        parse("2027-07-01T23:00", "2027-01-08T17:53:00Z", LONDON)


@pytest.mark.parametrize(
    ("now", "problem"),
    [
        ("2027-03-27T20:00:00Z", "does not exist on 2027-03-28"),
        ("2027-10-30T20:00:00Z", "occurs twice on 2027-10-31"),
        ("2027-10-31T00:50:00Z", "occurs twice on 2027-10-31"),
    ],
)
def test_skipped_or_repeated_local_time_is_refused(parse: Parse, now: str, problem: str) -> None:
    with pytest.raises(ValueError, match=problem):
        parse("02:30", now, BERLIN, is_local=True)


def test_local_time_uses_the_offset_after_the_clocks_change(parse: Parse) -> None:
    assert parse("04:00", "2027-03-27T20:00:00Z", BERLIN, is_local=True) == "2027-03-28T02:00:00Z"
