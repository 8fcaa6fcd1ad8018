"""The Lease's fields, as client-go writes and reads them."""

import pytest

from dnslb.election.kubernetes.api_codec import JsonValue
from dnslb.election.kubernetes.lease import (
    LeaseRecord,
    format_micro_time,
    parse_lease_spec,
    to_spec,
)
from dnslb.errors import InvalidValue

# As client-go's LeaseLock writes them: held, and after its release.
GO_HELD_SPEC: dict[str, JsonValue] = {
    "holderIdentity": "dns-7f9c_0b8c2f3e-6c36-4c0a-9a5c-1f2f6f2f9a11",
    "leaseDurationSeconds": 30,
    "acquireTime": "2026-11-25T19:00:00.000000Z",
    "renewTime": "2026-11-25T19:00:05.123456Z",
    "leaseTransitions": 3,
}
GO_RELEASED_SPEC: dict[str, JsonValue] = {
    "holderIdentity": "",
    "leaseDurationSeconds": 1,
    "acquireTime": "2026-11-25T19:00:07.000001Z",
    "renewTime": "2026-11-25T19:00:07.000001Z",
    "leaseTransitions": 3,
}


def test_client_go_lease_specs_round_trip_unchanged() -> None:
    for spec in (GO_HELD_SPEC, GO_RELEASED_SPEC):
        assert to_spec(parse_lease_spec(spec), spec) == spec
    assert not parse_lease_spec(GO_HELD_SPEC).is_released
    assert parse_lease_spec(GO_RELEASED_SPEC).is_released


@pytest.mark.parametrize("field_name", ["holderIdentity", "leaseDurationSeconds", "renewTime"])
def test_lease_is_released_only_if_every_release_field_matches(field_name: str) -> None:
    assert not parse_lease_spec(
        {**GO_RELEASED_SPEC, field_name: GO_HELD_SPEC[field_name]}
    ).is_released


@pytest.mark.parametrize("field_name", [None, *GO_HELD_SPEC])
def test_null_field_is_treated_as_absent(field_name: str | None) -> None:
    spec = {} if field_name is None else {**GO_HELD_SPEC, field_name: None}
    assert parse_lease_spec(spec) == parse_lease_spec(
        {k: v for k, v in spec.items() if k != field_name}
    )


def test_an_empty_spec_is_an_empty_record() -> None:
    assert parse_lease_spec({}) == LeaseRecord()


@pytest.mark.parametrize(
    ("field_name", "invalid_value"),
    [
        ("holderIdentity", 7),
        ("leaseDurationSeconds", "15"),
        ("leaseDurationSeconds", True),
        ("leaseDurationSeconds", -1),
        ("leaseTransitions", -1),
        ("leaseTransitions", 2**31),
        ("renewTime", 0.5),
    ],
)
def test_invalid_lease_field_is_rejected(field_name: str, invalid_value: JsonValue) -> None:
    with pytest.raises(InvalidValue, match=r"of the Lease|out-of-range"):
        parse_lease_spec({**GO_HELD_SPEC, field_name: invalid_value})


def test_unknown_spec_fields_are_preserved() -> None:
    unknown_fields: dict[str, JsonValue] = {"preferredHolder": "x", "strategy": "y", "new": [1]}
    spec = {**GO_HELD_SPEC, **unknown_fields}
    written_spec = to_spec(LeaseRecord("a_1", 15, "t", "t", 4), spec)
    assert {key: written_spec[key] for key in unknown_fields} == unknown_fields
    assert written_spec["holderIdentity"] == "a_1"


@pytest.mark.parametrize(
    ("wall_time", "text"),
    [
        (1_764_097_200.0, "2025-11-25T19:00:00.000000Z"),
        (1_764_097_200.25, "2025-11-25T19:00:00.250000Z"),
        (0.0, "1970-01-01T00:00:00.000000Z"),
    ],
)
def test_timestamps_have_microsecond_precision(wall_time: float, text: str) -> None:
    assert format_micro_time(wall_time) == text
