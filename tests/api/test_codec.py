"""Size-limited JSON decoding, and timestamp conversion compared with datetime."""

import json
from datetime import UTC, datetime, timedelta, timezone

import pytest
from hypothesis import given, strategies as st

from dnslb.api.codec import (
    Malformed,
    decode,
    encode,
    from_time,
    time_key,
    to_second_of_day,
    to_time,
)

TIMESTAMPS_MS = st.integers(-62_135_596_800_000, 253_402_300_799_999)  # years 1 to 9999


@pytest.mark.slow
@given(TIMESTAMPS_MS)
def test_time_formatting_matches_datetime(milliseconds: int) -> None:
    instant = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=milliseconds)
    expected_text = instant.isoformat(timespec="milliseconds").replace(".000+00:00", "+00:00")
    assert to_time(milliseconds / 1000) == expected_text.replace("+00:00", "Z")


@given(TIMESTAMPS_MS)
def test_times_round_trip(milliseconds: int) -> None:
    assert round(from_time(to_time(milliseconds / 1000)) * 1000) == milliseconds


@given(TIMESTAMPS_MS, st.integers(-23 * 60, 23 * 60))
def test_offsets_are_understood(milliseconds: int, minutes: int) -> None:
    zone = timezone(timedelta(minutes=minutes))
    try:
        instant = datetime.fromtimestamp(milliseconds / 1000, UTC).astimezone(zone)
    except OverflowError:  # beyond the years that datetime knows
        return
    if instant.utcoffset() != timedelta(0):
        assert from_time(instant.isoformat()) == pytest.approx(instant.timestamp(), abs=1e-5)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "2026",
        "2026-01-31",
        "2026-01-31T03:12:00",
        "2026-02-29T03:12:00Z",
        "2026-13-01T03:12:00Z",
        "2026-00-10T03:12:00Z",
        "2026-01-32T03:12:00Z",
        "2026-01-31T24:00:00Z",
        "2026-01-31T03:60:00Z",
        "2026-01-31X03:12:00Z",
        "2026-01-31T3:12:00Z",
        "2026-01-31T03:12:00+1:00",
        "\uff12026-01-31T03:12:00Z",
        "-026-01-31T03:12:00Z",
        "2026-01-31T03:12:00.Z",
    ],
)
def test_invalid_timestamp_is_malformed(text: str) -> None:
    with pytest.raises(Malformed, match="RFC 3339"):
        from_time(text)


@pytest.mark.parametrize(
    "text",
    ["2016-12-31T23:59:60Z", "2017-01-01t00:00z", "2017-01-01 01:00:00.000000000+01:00"],
)
def test_leap_second_and_other_spellings_are_understood(text: str) -> None:
    assert to_time(from_time(text)) == "2017-01-01T00:00:00Z"


def test_whole_second_sorts_before_its_fractions() -> None:
    times = [None, "2026-01-31T03:12:00Z", "2026-01-31T03:12:00.250Z", "2026-01-31T03:12:01Z"]
    assert sorted(times, key=time_key, reverse=True) == times[::-1]


def test_time_of_day_is_parsed_and_validated() -> None:
    assert to_second_of_day("03:12") == 3 * 3600 + 12 * 60
    assert to_second_of_day("23:59:59.5") == 86399.5
    for text in ("3:12", "24:00", "03", "03:1", "03:12:", "aa:bb", "03:12.5"):
        with pytest.raises(ValueError):  # noqa: PT011  # the caller words the message
            to_second_of_day(text)


JSON_VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(),
    lambda children: st.lists(children) | st.dictionaries(st.text(), children),
    max_leaves=10,
)


@pytest.mark.slow
@given(JSON_VALUES)
def test_json_values_round_trip(value: object) -> None:
    assert decode(encode(value)) == json.loads(json.dumps(value))


def test_lone_surrogate_is_replaced_when_encoding() -> None:
    assert encode("a\ud800b") == b'"a?b"'


def test_infinity_is_rejected_when_encoding() -> None:
    with pytest.raises(ValueError, match="JSON"):
        encode(float("inf"))


@pytest.mark.parametrize("data", [b"", b"{", b"\xff", b"[" * 100_000, b'{"a":1,}'])
def test_invalid_json_is_malformed(data: bytes) -> None:
    with pytest.raises(Malformed, match="JSON"):
        decode(data)


def test_nothing_beyond_the_limit_is_decoded() -> None:
    assert decode(b"[1,2]", 5) == [1, 2]
    with pytest.raises(Malformed, match=r"too large: \d+ bytes \(limit 4\)"):
        decode(b"[1,2]", 4)


@pytest.mark.parametrize(
    ("text", "utc_text"),
    [
        ("0001-01-01T00:00:00+01:00", "0001-01-01T00:00:00Z"),
        ("9999-12-31T23:30:00-01:00", "9999-12-31T23:59:59.999Z"),
    ],
)
def test_times_outside_the_range_of_datetime_do_not_overflow(text: str, utc_text: str) -> None:
    assert to_time(from_time(text)) == utc_text
