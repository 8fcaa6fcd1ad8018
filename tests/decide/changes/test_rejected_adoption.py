"""Adoption never applies a change that an operator has rejected (`guard.md` 3.3)."""

from dataclasses import replace

import pytest

from dnslb.decide.guard.withdrawal_guard import held_change_id
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import Approval
from dnslb.model.state.stored_state import State
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW, API, IP_A, IP_B = "www.example.org", "api.example.org", "192.0.2.1", "192.0.2.2"
WWW_KEY = RRsetKey(WWW, "A")
TTL = 30

pytestmark = pytest.mark.parametrize("has_name", [True, False], ids=["named", "only-id"])


def upgraded_sim(
    has_name: bool, ttl: int, *published_addresses: str, **options: object
) -> ControllerSim:
    """Start with the rejection that an earlier release stored for the change to ``WWW``."""
    diff_lines = [
        *(f"- {address}" for address in published_addresses),
        f"+ {IP_A}",
        f"+ {IP_B}",
        f"ttl {TTL}",
    ]
    change_id = held_change_id("first-contact", "example.org", WWW_KEY, diff_lines, 0)
    rejection = Approval(change_id, "kim", 0.0)
    if has_name:
        rejection = replace(rejection, lb=WWW, kind="first-contact")
    lbs = (make_balancer(name, IP_A, IP_B, ttl=TTL) for name in (WWW, API))
    stored_state = State(rejections={change_id: rejection})
    sim = ControllerSim(settings(*lbs, **options), state=stored_state)
    sim.publish(WWW, *published_addresses, ttl=ttl)
    sim.publish(API, IP_A, IP_B, ttl=3600)
    sim.start().vote(next(iter(sim.settings.agents)), {IP_A: "up"})
    sim.vote_all("up")
    sim.wait(10)
    return sim


@pytest.mark.slow
@pytest.mark.parametrize(
    ("ttl", "published_addresses"), [(3600, (IP_A, IP_B)), (3600, (IP_A,)), (TTL, (IP_A,))]
)
def test_rejected_change_stays_rejected_until_it_is_approved(
    has_name: bool, ttl: int, published_addresses: tuple[str, ...]
) -> None:
    sim = upgraded_sim(has_name, ttl, *published_addresses)
    assert sim.records[WWW_KEY] == (ttl, published_addresses)
    assert sim.records[RRsetKey(API, "A")] == (TTL, (IP_A, IP_B)), "other names are adopted"
    assert sim.alert_kinds() == ["dropped"]
    assert sim.command("approve", *sim.state.operator.rejections).ok
    assert sim.records[WWW_KEY] == (TTL, (IP_A, IP_B))


@pytest.mark.slow
def test_failure_and_recovery_do_not_apply_a_rejected_ttl(has_name: bool) -> None:
    sim = upgraded_sim(has_name, 3600, IP_A, IP_B)
    sim.vote_all({IP_B: "down"})
    sim.wait(40)
    assert {"held-first-contact", "failover-blocked"} <= {*sim.alert_kinds()}
    sim.vote_all("up")
    sim.wait(40)
    assert sim.records[WWW_KEY] == (3600, (IP_A, IP_B))
    assert sim.alert_kinds() == ["dropped"]


def test_adopt_existing_applies_a_rejected_change(has_name: bool) -> None:
    sim = upgraded_sim(has_name, 3600, IP_A, IP_B, adopt_existing=True)
    assert sim.records[WWW_KEY] == (TTL, (IP_A, IP_B))
    assert not sim.state.operator.rejections


def test_record_that_is_edited_to_match_is_adopted(has_name: bool) -> None:
    sim = upgraded_sim(has_name, 3600, IP_A, IP_B)
    sim.publish(WWW, IP_A, IP_B, ttl=TTL)
    sim.command("sync")
    sim.vote_all({IP_B: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A,)
    assert not sim.state.operator.rejections
