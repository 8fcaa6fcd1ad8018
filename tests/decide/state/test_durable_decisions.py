"""An acknowledged decision survives restarts and leader changes; a failed one has no effect."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import (
    CommandReceived,
    LeaseChanged,
    SettingsChanged,
    StateLoaded,
)
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import Command, CommandKind
from dnslb.model.state.decision_settings import Settings
from tests.decide.changes.released_name_setup import OLD_NAME, sim_with_released_name
from tests.decide.controller_sim import ControllerSim, balancer, settings

WWW, API = "www.example.org", "api.example.org"
A, B, C, D = ALL_IPS = ("192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4")
FOREIGN_IP = "198.51.100.9"
Votes = dict[str, str]
ALL_UP = dict.fromkeys(ALL_IPS, "up")


def run(sim: ControllerSim, votes: Votes) -> ControllerSim:
    sim.vote_all(votes)
    sim.wait(5)
    return sim


def held_adoption() -> tuple[ControllerSim, Votes]:
    sim = ControllerSim(settings(balancer(WWW, *ALL_IPS)))
    sim.publish(WWW, FOREIGN_IP)
    return run(sim.start(), ALL_UP), ALL_UP


def held_drift() -> tuple[ControllerSim, Votes]:
    sim = run(ControllerSim(settings(balancer(WWW, *ALL_IPS), drift="hold")).start(), ALL_UP)
    sim.publish(WWW, FOREIGN_IP)
    assert sim.command("sync").ok
    return sim, ALL_UP


def held_withdrawal() -> tuple[ControllerSim, Votes]:
    sim = run(ControllerSim(settings(balancer(WWW, *ALL_IPS, max_withdraw=0.25))).start(), ALL_UP)
    votes = ALL_UP | dict.fromkeys((A, B, C), "down")
    run(sim, votes)
    assert sim.command("force-down", sim.dns(WWW)[0]).ok
    return sim, votes


def held_failback() -> tuple[ControllerSim, Votes]:
    sim = run(ControllerSim(settings(balancer(WWW, *ALL_IPS, failback="manual"))).start(), ALL_UP)
    return run(run(sim, ALL_UP | {A: "down"}), ALL_UP), ALL_UP


def reject_change(held: Callable[[], tuple[ControllerSim, Votes]]) -> tuple[ControllerSim, Votes]:
    sim, votes = held()
    (id_,) = sim.held_ids()
    assert sim.command("drop", id_).ok
    return sim, votes


def successor(sim: ControllerSim, configured: Settings | None = None) -> ControllerSim:
    """Return another process on the same state and DNS, without the lease."""
    records, markers = dict(sim.records), dict(sim.markers)
    configured = configured or sim.settings
    new_sim = ControllerSim(configured, sim.zones, records, state=sim.state, markers=markers)
    new_sim.now, new_sim.token = sim.now, sim.token
    return new_sim.start(lease=False)


def gain_lease(sim: ControllerSim) -> ControllerSim:
    sim.feed(LeaseChanged(sim.lease(term=sim.token.term + 1, nonce="n2")))
    return sim


def restart(sim: ControllerSim, votes: Votes) -> ControllerSim:
    """Zones are read before any agent reports, and the endpoints become known one by one."""
    new_sim = gain_lease(successor(sim))
    new_sim.wait(2)
    for address in ALL_IPS:
        run(new_sim, {address: votes[address]})
    return new_sim


def fail_over(sim: ControllerSim, votes: Votes) -> ControllerSim:
    return run(gain_lease(run(successor(sim), votes)), votes)


def regain_lease(sim: ControllerSim, votes: Votes) -> ControllerSim:
    sim.feed(LeaseChanged(None))
    sim.feed(StateLoaded(sim.state, 0.0))
    sim.log.clear()
    return run(gain_lease(sim), votes)


each_kind = pytest.mark.parametrize(
    "held", [held_adoption, held_drift, held_withdrawal, held_failback]
)
each_change = pytest.mark.parametrize("change", [restart, fail_over, regain_lease])
HeldChangeSetup = Callable[[], tuple[ControllerSim, Votes]]
Change = Callable[[ControllerSim, Votes], ControllerSim]


@each_kind
@each_change
@pytest.mark.parametrize("stored_by", ["this release", "0.3.0"])
def test_rejection_survives_restart_and_leader_change(
    held: HeldChangeSetup, change: Change, stored_by: str
) -> None:
    sim, votes = reject_change(held)
    if stored_by == "0.3.0":
        operator = sim.state.operator
        dropped = {i: replace(one, lb="", kind="") for i, one in operator.dropped.items()}
        sim.state = replace(sim.state, operator=replace(operator, dropped=dropped))
    before, published = sim.state.operator.dropped, sim.dns(WWW)
    sim = change(sim, votes)
    assert (sim.state.operator.dropped, sim.dns(WWW)) == (before, published)
    assert "dropped" in sim.kinds()
    assert not [kind for kind in sim.kinds() if kind.startswith("held-")]
    assert not [text for kind, text in sim.log if kind == "held" and next(iter(before)) in text]


def test_rejection_survives_a_restart_while_all_endpoints_are_down() -> None:
    sim, _ = reject_change(held_adoption)
    sim = run(restart(sim, dict.fromkeys(ALL_IPS, "down")), ALL_UP)
    assert sim.kinds() == ["dropped"]


@each_change
def test_rejection_lapses_if_the_record_was_fixed_meanwhile(change: Change) -> None:
    sim, votes = reject_change(held_adoption)
    sim.publish(WWW, *ALL_IPS)
    assert not change(sim, votes).state.operator.dropped


def test_rejection_lapses_although_another_load_balancer_has_no_health_state() -> None:
    sim, votes = reject_change(held_adoption)
    sim.publish(WWW, *ALL_IPS)
    sim.settings = settings(balancer(WWW, *ALL_IPS), balancer(API, "192.0.2.77"))
    assert not restart(sim, votes).state.operator.dropped


def test_rejected_configuration_stays_rejected_while_another_member_leads() -> None:
    usual = settings(balancer(WWW, A, B), digest="usual")
    other = settings(balancer(WWW, A, B, C), digest="other")
    sim = run(gain_lease(successor(run(ControllerSim(usual).start(), ALL_UP), other)), ALL_UP)
    assert sim.command("drop", *sim.held_ids()).ok
    sim = run(gain_lease(successor(sim, usual)), ALL_UP)
    sim = run(gain_lease(successor(sim, other)), ALL_UP)
    assert ("dropped" in sim.kinds(), "held-configuration" in sim.kinds()) == (True, False)


@each_kind
@each_change
def test_approval_given_during_a_pause_survives_restart_and_leader_change(
    held: HeldChangeSetup, change: Change
) -> None:
    sim, votes = held()
    old_addresses = sim.dns(WWW)
    assert sim.command("pause").ok
    assert sim.command("approve", *sim.held_ids()).ok
    sim = change(sim, votes)
    assert sim.dns(WWW) == old_addresses
    assert sim.command("resume").ok
    assert sim.dns(WWW) == tuple(a for a in ALL_IPS if votes[a] == "up")


def test_release_is_stored_before_it_is_acknowledged() -> None:
    sim = sim_with_released_name()
    sim.hold_commits = True
    sim.feed(CommandReceived(99, Command("release", (OLD_NAME,), "kim")))
    assert 99 not in sim.responses
    sim.finish_commits()
    assert sim.responses[99].ok
    assert RRsetKey(OLD_NAME, "A") not in sim.state.checkpoint.owned
    assert not sim.status.released


def test_release_that_cannot_be_stored_has_no_effect() -> None:
    sim = sim_with_released_name()
    sim.commit_errors.append("the disk is full")
    assert not sim.command("release", OLD_NAME).ok
    sim.wait(60)
    assert sim.status.released == (OLD_NAME,)


def test_deletion_survives_a_change_to_a_leader_with_another_key() -> None:
    def configured(place: str, *names: str) -> Settings:
        return settings(*(balancer(name, A) for name in names), place=place)

    old_name = "old.example.net"
    sim = ControllerSim(configured("one", WWW, old_name), ("example.org", "example.net"))
    run(sim.start(), ALL_UP).feed(SettingsChanged(configured("one", WWW)))
    assert sim.command("pause").ok
    assert sim.command("release", old_name, delete=True).ok
    sim = run(successor(sim, configured("two", WWW)), ALL_UP)
    sim.hold_reads = True
    gain_lease(sim).pending_reads.sort(key=lambda read: read.zone != "example.org")
    sim.finish_read()
    assert old_name in sim.state.operator.deletions


def test_expiry_does_not_remove_a_drain_that_is_being_renewed() -> None:
    sim, _ = reject_change(held_adoption)
    assert sim.command("drain", A, expires_wall=sim.now.wall + 10).ok
    sim.hold_commits = True
    sim.feed(CommandReceived(99, Command("drain", (A,), "kim", "longer")))
    sim.wait(11)
    sim.finish_commits()
    assert sim.responses[99].ok
    assert [one.reason for one in sim.state.operator.overrides.values()] == ["longer"]


@pytest.mark.parametrize("uncertain", [False, True])
@pytest.mark.parametrize(
    "kind", ["drain", "force-up", "force-down", "clear", "pause", "resume", "approve", "drop"]
)
def test_command_that_is_not_stored_is_not_logged_as_done(
    kind: CommandKind, uncertain: bool
) -> None:
    sim, _ = held_adoption()
    assert sim.command("force-up", A).ok
    assert sim.command("pause", WWW).ok
    by_kind = {"pause": WWW, "resume": WWW, "approve": sim.held_ids()[0], "drop": sim.held_ids()[0]}
    subject = by_kind.get(kind, A)
    sim.log.clear()
    sim.commit_errors.append("the disk is full")
    sim.uncertain = uncertain
    response = sim.command(kind, subject)
    assert not response.ok
    command = f'the command "{kind} {subject}" from kim'
    assert [entry for entry in sim.log if entry[0] != "state-store"] == [
        ("unconfirmed", f"{command} may not have been saved: the disk is full")
        if uncertain
        else ("refused", f"{command} failed and had no effect: the disk is full")
    ]


def test_store_alert_clears_by_itself_after_a_refused_command() -> None:
    sim = run(ControllerSim(settings(balancer(WWW, *ALL_IPS))).start(), ALL_UP)
    sim.commit_errors.extend(["the disk is full"] * 3)
    assert not sim.command("drain", A).ok
    sim.wait(2)
    assert sim.kinds() == ["state-store"]
    sim.wait(60)
    assert (sim.kinds(), sim.dns(WWW)) == ([], ALL_IPS)
