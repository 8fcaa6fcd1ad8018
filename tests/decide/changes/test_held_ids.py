"""A rejection outlasts a change of the default TTL, and the upgrade from ids that hashed it."""

import pytest

from dnslb.decide.guard.withdrawal_guard import held_change_id
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import Approval
from dnslb.model.state.decision_rows import OwnedRRset
from dnslb.model.state.stored_state import State, update_rows
from tests.decide.changes.active_config_setup import (
    FOREIGN_IP,
    IP_A,
    IP_B,
    IP_C,
    WWW,
    sim_with_active_config,
    start_next_leader,
    www_lb,
)
from tests.decide.controller_sim import ControllerSim, settings

ZONE = "example.org"
KEY = RRsetKey(WWW, "A")


def start_with_edit(kind: str, state: State | None = None, **policy: object) -> ControllerSim:
    """Start with a record that someone has pointed elsewhere, and that has a TTL of an hour."""
    state = state or State()
    if kind == "drift":
        state = state.apply(update_rows(owned={KEY: OwnedRRset(ZONE, 300, (IP_A, IP_B))}))
    sim = ControllerSim(settings(www_lb(IP_A, IP_B, **policy), drift="hold"), state=state)
    sim.publish(WWW, FOREIGN_IP, ttl=3600)
    sim.start().vote_all("up")
    sim.wait(30)
    return sim


def earlier_id(kind: str, ttl: int, address: str = FOREIGN_IP) -> str:
    """Return the id that releases up to 0.13.0 gave the change of `start_with_edit`."""
    parts = [f"- {address}", f"+ {IP_A}", f"+ {IP_B}", f"ttl {ttl}"]
    return held_change_id(kind, ZONE, KEY, parts, 0)


def with_rejection(state: State, change_id: str, kind: str) -> State:
    rejection = Approval(change_id, "kim", 0.0, WWW, kind)
    return state.apply(update_rows(rejections={change_id: rejection}))


@pytest.mark.parametrize("kind", ["drift", "first-contact"])
@pytest.mark.parametrize("default_ttl", [30, 60, 600])
def test_id_is_the_same_with_any_default_ttl(kind: str, default_ttl: int) -> None:
    sim = start_with_edit(kind, ttl=default_ttl, keeps_ttl=True)
    assert sim.held_ids() == [earlier_id(kind, 60)]


@pytest.mark.parametrize("kind", ["drift", "first-contact"])
def test_id_includes_a_configured_ttl(kind: str) -> None:
    assert start_with_edit(kind, ttl=30).held_ids() == [earlier_id(kind, 30)]


@pytest.mark.parametrize(
    ("kind", "hashed_ttl"),
    [("drift", 300), ("drift", 60), ("first-contact", 3600), ("first-contact", 60)],
    ids=["drift-0.12.0", "drift-0.13.0", "unmanaged-0.12.0", "unmanaged-0.13.0"],
)
def test_earlier_rejection_keeps_its_id_until_it_is_approved(kind: str, hashed_ttl: int) -> None:
    change_id = earlier_id(kind, hashed_ttl)
    sim = start_with_edit(kind, with_rejection(State(), change_id, kind), keeps_ttl=True)
    assert (sim.held_ids(), sim.alert_kinds()) == ([change_id], ["dropped"])
    assert sim.dns(WWW) == (FOREIGN_IP,)
    assert sim.command("approve", change_id).ok
    sim.wait(5)
    assert sim.records[KEY] == (60, (IP_A, IP_B))
    assert (sim.state.rejections, sim.state.approvals) == ({}, {})


def test_earlier_rejection_does_not_cover_other_addresses() -> None:
    state = with_rejection(State(), earlier_id("drift", 300, "203.0.113.10"), "drift")
    sim = start_with_edit("drift", state, keeps_ttl=True)
    assert (sim.alert_kinds(), sim.state.rejections) == (["held-drift"], {})


@pytest.mark.parametrize("ttl_parts", [[], ["ttl 60"]], ids=["0.12.0", "0.13.0"])
def test_rejected_configuration_stays_rejected_while_the_default_ttl_is_due(
    ttl_parts: list[str],
) -> None:
    old_sim = sim_with_active_config(www_lb(IP_A, IP_B, ttl=300))
    parts = [f"+ {IP_C}", *ttl_parts]
    change_id = held_change_id("configuration", ZONE, RRsetKey(WWW, ""), parts, 0)
    old_sim.state = with_rejection(old_sim.state, change_id, "configuration")
    sim = start_next_leader(old_sim, www_lb(IP_A, IP_B, IP_C, keeps_ttl=True))
    assert (sim.held_ids(), sim.alert_kinds()) == ([change_id], ["dropped"])
