"""The one list of rules that explains why a name lacks its desired records."""

import pytest

from dnslb.decide.status.obstacles import (
    Condition,
    FailedWrite,
    Frozen,
    GateClosed,
    Held,
    UpdateFacts,
    ZoneFailure,
    find_obstacles,
)
from dnslb.model.dns.records import RRsetKey
from dnslb.model.views.status import ChangeView

NAME = "www.example.org"
A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


def change(state, before, after, hold=""):
    key = RRsetKey(NAME, "A")
    return ChangeView("1", "example.org", key, before, after, 60, "", "health", state, 0, hold=hold)


def obstacles(**facts):
    return list(find_obstacles(UpdateFacts(NAME, **facts)))


def test_defaults_are_no_obstacle():
    assert obstacles() == []


def test_most_fundamental_obstacle_comes_first():
    held = change("held", (A, B), (B,), "withdrawal")
    assert obstacles(
        is_zone_read=False,
        gate="waiting for the agents",
        changes=[held],
        zone_failure=ZoneFailure((), {}),
        has_store_error=True,
        frozen="invalid endpoint",
    ) == [
        Frozen("invalid endpoint"),
        Condition.STORE_ERROR,
        Condition.ZONE_ERROR,
        Held(held),
        GateClosed("waiting for the agents"),
        Condition.ZONE_UNREAD,
    ]


@pytest.mark.parametrize(
    ("refused_name", "addresses", "expected"),
    [
        (NAME, {A}, [Condition.REFUSED]),
        (NAME, {A, B}, []),
        ("api.example.org", {A}, []),
    ],
)
def test_refusal_counts_only_for_its_own_name_and_addresses(refused_name, addresses, expected):
    failure = ZoneFailure((refused_name,), {refused_name: {A}})
    assert obstacles(zone_failure=failure, next_addresses=addresses) == expected


def test_failed_write_of_a_refused_name_does_not_block_its_other_addresses():
    failed = change("failed", (A, B, C), (B, C))
    assert obstacles(changes=[failed], next_addresses={B}) == [FailedWrite(failed)]
    failure = ZoneFailure((NAME,), {NAME: {A}})
    assert obstacles(changes=[failed], next_addresses={B}, zone_failure=failure) == []


@pytest.mark.parametrize(
    ("hold", "address", "is_obstacle"),
    [
        ("configuration", A, True),
        ("configuration", B, False),
        ("configuration", C, True),
        ("first-contact", B, True),
        ("return", C, False),
    ],
)
def test_held_change_counts_for_the_addresses_that_it_holds_back(hold, address, is_obstacle):
    held = change("held", (A, B), (B, C), hold)
    assert obstacles(changes=[held], addresses={address}) == [Held(held)] * is_obstacle
