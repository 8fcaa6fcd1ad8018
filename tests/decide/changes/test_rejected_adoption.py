"""Adoption never applies a change that an operator has rejected (`safety.md` 3.3)."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.guard.withdrawal_guard import held_change_id
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import Approval, OperatorState
from dnslb.model.state.stored_state import StoredState
from tests.decide.world import World, balancer, settings

WWW, API, A, B = "www.example.org", "api.example.org", "192.0.2.1", "192.0.2.2"
KEY = RRsetKey(WWW, "A")
TTL = 30

pytestmark = pytest.mark.parametrize("has_name", [True, False], ids=["named", "only-id"])


def upgraded(has_name: bool, ttl: int, *published: str, **options: object) -> World:
    """Start with the rejection that an earlier release stored for the change to ``WWW``."""
    shown = [*(f"- {one}" for one in published), f"+ {A}", f"+ {B}", f"ttl {TTL}"]
    id_ = held_change_id("first-contact", "example.org", KEY, shown, 0)
    rejection = Approval(id_, "kim", 0.0)
    if has_name:
        rejection = replace(rejection, lb=WWW, kind="first-contact")
    lbs = (balancer(name, A, B, ttl=TTL) for name in (WWW, API))
    state = StoredState(operator=OperatorState(dropped={id_: rejection}))
    world = World(settings(*lbs, **options), state=state)
    world.publish(WWW, *published, ttl=ttl)
    world.publish(API, A, B, ttl=3600)
    world.start().vote(next(iter(world.settings.agents)), {A: "up"})
    world.vote_all("up")
    world.wait(10)
    return world


@pytest.mark.parametrize(("ttl", "published"), [(3600, (A, B)), (3600, (A,)), (TTL, (A,))])
def test_rejected_change_stays_rejected_until_it_is_approved(
    has_name: bool, ttl: int, published: tuple[str, ...]
) -> None:
    world = upgraded(has_name, ttl, *published)
    assert world.records[KEY] == (ttl, published)
    assert world.records[RRsetKey(API, "A")] == (TTL, (A, B)), "other names are adopted"
    assert world.kinds() == ["dropped"]
    assert world.command("approve", *world.state.operator.dropped).ok
    assert world.records[KEY] == (TTL, (A, B))


def test_failure_and_recovery_do_not_apply_a_rejected_ttl(has_name: bool) -> None:
    world = upgraded(has_name, 3600, A, B)
    world.vote_all({B: "down"})
    world.wait(40)
    assert {"held-first-contact", "failover-blocked"} <= {*world.kinds()}
    world.vote_all("up")
    world.wait(40)
    assert world.records[KEY] == (3600, (A, B))
    assert world.kinds() == ["dropped"]


def test_adopt_existing_applies_a_rejected_change(has_name: bool) -> None:
    world = upgraded(has_name, 3600, A, B, adopt_existing=True)
    assert world.records[KEY] == (TTL, (A, B))
    assert not world.state.operator.dropped


def test_record_that_is_edited_to_match_is_adopted(has_name: bool) -> None:
    world = upgraded(has_name, 3600, A, B)
    world.publish(WWW, A, B, ttl=TTL)
    world.command("sync")
    world.vote_all({B: "down"})
    world.wait(5)
    assert world.dns(WWW) == (A,)
    assert not world.state.operator.dropped
