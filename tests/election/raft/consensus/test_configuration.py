"""Which membership configurations are valid, and which change may follow which."""

import contextlib
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, strategies as st

from dnslb.api.quorum import majority
from dnslb.election.raft.consensus.log import (
    MEMBERS_MAX,
    ConfigurationChange,
    RaftConfiguration,
    RaftServer,
    change_refusal_reason,
    decode_change,
    encode_change,
)
from dnslb.errors import InvalidValue

SERVER_A = RaftServer("a", "localhost:1", "voter", "aa")
SERVER_B = RaftServer("b", "localhost:2", "voter", "bb")
SERVER_C = RaftServer("c", "[::1]:3", "nonvoter", "cc")
THREE_MEMBER_CONFIG = RaftConfiguration("cd", 7, (SERVER_A, SERVER_B, SERVER_C))


def test_configuration_lists_voters_finds_members_and_computes_majorities() -> None:
    assert THREE_MEMBER_CONFIG.voters == {"a", "b"}
    assert THREE_MEMBER_CONFIG.member("c") == SERVER_C
    assert THREE_MEMBER_CONFIG.member("d") is None
    assert [majority(voter_count) for voter_count in (1, 2, 3, 4, 5)] == [1, 2, 2, 3, 3]


def test_members_stay_sorted_and_ids_unique() -> None:
    assert RaftConfiguration("cd", 7, (SERVER_B,)).with_member(SERVER_A).members == (
        SERVER_A,
        SERVER_B,
    )
    assert THREE_MEMBER_CONFIG.with_member(replace(SERVER_C, suffrage="voter")).voters == {
        "a",
        "b",
        "c",
    }
    assert THREE_MEMBER_CONFIG.without_member("b").members == (SERVER_A, SERVER_C)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("id", ""),
        ("id", "a b"),
        ("id", "x" * 129),
        ("address", "localhost"),
        ("address", ":1"),
        ("address", "localhost:0"),
        ("address", "localhost:65536"),
        ("address", "h" * 300 + ":1"),
        ("incarnation", ""),
        ("incarnation", "XY"),
    ],
)
def test_member_with_an_invalid_field_is_rejected(field: str, value: str) -> None:
    changes: dict[str, Any] = {field: value}
    with pytest.raises(InvalidValue):
        replace(SERVER_A, **changes)


TOO_MANY_SERVERS = tuple(
    RaftServer(f"m{i:02}", f"h:{i + 1}", "voter", "aa") for i in range(MEMBERS_MAX + 1)
)


@pytest.mark.parametrize(
    ("cluster_id", "epoch", "members"),
    [
        ("cd", 7, ()),
        ("", 7, (SERVER_A,)),
        ("cd", 0, (SERVER_A,)),
        ("cd", 7, (SERVER_C,)),
        ("cd", 7, (SERVER_B, SERVER_A)),
        ("cd", 7, (SERVER_A, replace(SERVER_B, id="a"))),
        ("cd", 7, (SERVER_A, replace(SERVER_B, address=SERVER_A.address))),
        ("cd", 7, TOO_MANY_SERVERS),
    ],
)
def test_invalid_cluster_configuration_is_rejected(
    cluster_id: str, epoch: int, members: tuple[RaftServer, ...]
) -> None:
    with pytest.raises(InvalidValue):
        RaftConfiguration(cluster_id, epoch, members)


@pytest.mark.parametrize(
    ("new_config", "reason"),
    [
        (THREE_MEMBER_CONFIG, "already has this membership"),
        (replace(THREE_MEMBER_CONFIG, cluster_id="ef"), "cluster id cannot be changed"),
        (replace(THREE_MEMBER_CONFIG, epoch=6), "cannot be lowered from 7"),
        (
            THREE_MEMBER_CONFIG.with_member(replace(SERVER_C, suffrage="voter")).without_member(
                "b"
            ),
            "Only one voter can be added or removed at a time",
        ),
        (THREE_MEMBER_CONFIG.without_member("a"), "must remain a voter"),
        (
            THREE_MEMBER_CONFIG.with_member(replace(SERVER_A, suffrage="nonvoter")),
            "must remain a voter",
        ),
        (THREE_MEMBER_CONFIG.with_member(replace(SERVER_C, incarnation="dd")), "Remove it first"),
    ],
)
def test_disallowed_membership_change_is_refused_with_a_reason(
    new_config: RaftConfiguration, reason: str
) -> None:
    refusal = change_refusal_reason(
        ConfigurationChange(THREE_MEMBER_CONFIG, new_config), leader="a"
    )
    assert refusal is not None
    assert reason in refusal


@pytest.mark.parametrize(
    "new_config",
    [
        THREE_MEMBER_CONFIG.with_member(replace(SERVER_C, suffrage="voter")),
        THREE_MEMBER_CONFIG.without_member("c"),
        THREE_MEMBER_CONFIG.without_member("b"),
        THREE_MEMBER_CONFIG.with_member(replace(SERVER_B, address="other:9")),
        THREE_MEMBER_CONFIG.with_member(RaftServer("d", "h:4", "nonvoter", "dd")).without_member(
            "c"
        ),
        replace(THREE_MEMBER_CONFIG, epoch=8),
    ],
)
def test_change_of_at_most_one_voter_is_allowed(new_config: RaftConfiguration) -> None:
    assert (
        change_refusal_reason(ConfigurationChange(THREE_MEMBER_CONFIG, new_config), leader="a")
        is None
    )


def test_membership_change_encoding_round_trips() -> None:
    change = ConfigurationChange(RaftConfiguration(), THREE_MEMBER_CONFIG)
    assert decode_change(encode_change(change)) == change


@pytest.mark.parametrize(
    "malformed_bytes",
    [
        b"",
        b"\x80",
        encode_change(ConfigurationChange(THREE_MEMBER_CONFIG, THREE_MEMBER_CONFIG))[:-1],
        b"\xc1" * 9,
    ],
)
def test_malformed_membership_change_bytes_are_rejected(malformed_bytes: bytes) -> None:
    with pytest.raises(InvalidValue):
        decode_change(malformed_bytes)


def test_decoded_membership_change_is_validated() -> None:
    corrupt_bytes = encode_change(
        ConfigurationChange(RaftConfiguration(), THREE_MEMBER_CONFIG)
    ).replace(b"nonvoter", b"gonvoter")
    with pytest.raises(InvalidValue):
        decode_change(corrupt_bytes)
    duplicate_address_data = encode_change(
        ConfigurationChange(RaftConfiguration(), THREE_MEMBER_CONFIG)
    ).replace(b"localhost:2", b"localhost:1")
    with pytest.raises(InvalidValue, match="the same address"):
        decode_change(duplicate_address_data)


@given(st.binary(max_size=80))
def test_arbitrary_bytes_decode_to_a_change_or_raise_invalid_value(data: bytes) -> None:
    with contextlib.suppress(InvalidValue):
        assert isinstance(decode_change(data), ConfigurationChange)
