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
from tests.decide.changes.released_name_setup import OLD, sim_with_released_name
from tests.decide.controller_sim import ControllerSim, balancer, settings

WWW, API = "www.example.org", "api.example.org"
A, B, C, D = ALL = ("192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4")
FOREIGN = "198.51.100.9"
Votes = dict[str, str]
UP = dict.fromkeys(ALL, "up")


def run(sim: ControllerSim, votes: Votes) -> ControllerSim:
    sim.vote_all(votes)
    sim.wait(5)
    return sim


def first_contact() -> tuple[ControllerSim, Votes]:
    sim = ControllerSim(settings(balancer(WWW, *ALL)))
    sim.publish(WWW, FOREIGN)
    return run(sim.start(), UP), UP


def drift() -> tuple[ControllerSim, Votes]:
    sim = run(ControllerSim(settings(balancer(WWW, *ALL), drift="hold")).start(), UP)
    sim.publish(WWW, FOREIGN)
    assert sim.command("sync").ok
    return sim, UP


def withdrawal() -> tuple[ControllerSim, Votes]:
    sim = run(ControllerSim(settings(balancer(WWW, *ALL, max_withdraw=0.25))).start(), UP)
    votes = UP | dict.fromkeys((A, B, C), "down")
    run(sim, votes)
    assert sim.command("force-down", sim.dns(WWW)[0]).ok
    return sim, votes


def failback() -> tuple[ControllerSim, Votes]:
    sim = run(ControllerSim(settings(balancer(WWW, *ALL, failback="manual"))).start(), UP)
    return run(run(sim, UP | {A: "down"}), UP), UP


def rejected(held: Callable[[], tuple[ControllerSim, Votes]]) -> tuple[ControllerSim, Votes]:
    sim, votes = held()
    (id_,) = sim.held()
    assert sim.command("drop", id_).ok
    return sim, votes


def successor(sim: ControllerSim, configured: Settings | None = None) -> ControllerSim:
    """Return another process on the same state and DNS, without the lease."""
    records, markers = dict(sim.records), dict(sim.markers)
    configured = configured or sim.settings
    new_sim = ControllerSim(configured, sim.zones, records, state=sim.state, markers=markers)
    new_sim.now, new_sim.token = sim.now, sim.token
    return new_sim.start(lease=False)


def lead(sim: ControllerSim) -> ControllerSim:
    sim.feed(LeaseChanged(sim.lease(term=sim.token.term + 1, nonce="n2")))
    return sim


def restart(sim: ControllerSim, votes: Votes) -> ControllerSim:
    """Zones are read before any agent reports, and the endpoints become known one by one."""
    new_sim = lead(successor(sim))
    new_sim.wait(2)
    for address in ALL:
        run(new_sim, {address: votes[address]})
    return new_sim


def fail_over(sim: ControllerSim, votes: Votes) -> ControllerSim:
    return run(lead(run(successor(sim), votes)), votes)


def regain_lease(sim: ControllerSim, votes: Votes) -> ControllerSim:
    sim.feed(LeaseChanged(None))
    sim.feed(StateLoaded(sim.state, 0.0))
    sim.log.clear()
    return run(lead(sim), votes)


each_kind = pytest.mark.parametrize("held", [first_contact, drift, withdrawal, failback])
each_change = pytest.mark.parametrize("change", [restart, fail_over, regain_lease])
Held = Callable[[], tuple[ControllerSim, Votes]]
Change = Callable[[ControllerSim, Votes], ControllerSim]


@each_kind
@each_change
@pytest.mark.parametrize("stored_by", ["this release", "0.3.0"])
def test_rejection_survives_restart_and_leader_change(
    held: Held, change: Change, stored_by: str
) -> None:
    sim, votes = rejected(held)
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
    sim, _ = rejected(first_contact)
    sim = run(restart(sim, dict.fromkeys(ALL, "down")), UP)
    assert sim.kinds() == ["dropped"]


@each_change
def test_rejection_lapses_if_the_record_was_fixed_meanwhile(change: Change) -> None:
    sim, votes = rejected(first_contact)
    sim.publish(WWW, *ALL)
    assert not change(sim, votes).state.operator.dropped


def test_rejection_lapses_although_another_load_balancer_has_no_health_state() -> None:
    sim, votes = rejected(first_contact)
    sim.publish(WWW, *ALL)
    sim.settings = settings(balancer(WWW, *ALL), balancer(API, "192.0.2.77"))
    assert not restart(sim, votes).state.operator.dropped


def test_rejected_configuration_stays_rejected_while_another_member_leads() -> None:
    usual = settings(balancer(WWW, A, B), digest="usual")
    other = settings(balancer(WWW, A, B, C), digest="other")
    sim = run(lead(successor(run(ControllerSim(usual).start(), UP), other)), UP)
    assert sim.command("drop", *sim.held()).ok
    sim = run(lead(successor(sim, usual)), UP)
    sim = run(lead(successor(sim, other)), UP)
    assert ("dropped" in sim.kinds(), "held-configuration" in sim.kinds()) == (True, False)


@each_kind
@each_change
def test_approval_given_during_a_pause_survives_restart_and_leader_change(
    held: Held, change: Change
) -> None:
    sim, votes = held()
    old_addresses = sim.dns(WWW)
    assert sim.command("pause").ok
    assert sim.command("approve", *sim.held()).ok
    sim = change(sim, votes)
    assert sim.dns(WWW) == old_addresses
    assert sim.command("resume").ok
    assert sim.dns(WWW) == tuple(a for a in ALL if votes[a] == "up")


def test_release_is_stored_before_it_is_acknowledged() -> None:
    sim = sim_with_released_name()
    sim.hold_commits = True
    sim.feed(CommandReceived(99, Command("release", (OLD,), "kim")))
    assert 99 not in sim.answers
    sim.finish_commits()
    assert sim.answers[99].ok
    assert RRsetKey(OLD, "A") not in sim.state.checkpoint.owned
    assert not sim.status.released


def test_release_that_cannot_be_stored_has_no_effect() -> None:
    sim = sim_with_released_name()
    sim.fail_commit.append("the disk is full")
    assert not sim.command("release", OLD).ok
    sim.wait(60)
    assert sim.status.released == (OLD,)


def test_deletion_survives_a_change_to_a_leader_with_another_key() -> None:
    def configured(place: str, *names: str) -> Settings:
        return settings(*(balancer(name, A) for name in names), place=place)

    old_name = "old.example.net"
    sim = ControllerSim(configured("one", WWW, old_name), ("example.org", "example.net"))
    run(sim.start(), UP).feed(SettingsChanged(configured("one", WWW)))
    assert sim.command("pause").ok
    assert sim.command("release", old_name, delete=True).ok
    sim = run(successor(sim, configured("two", WWW)), UP)
    sim.hold_reads = True
    lead(sim).reads_held.sort(key=lambda read: read.zone != "example.org")
    sim.finish_read()
    assert old_name in sim.state.operator.deletions


def test_expiry_does_not_remove_a_drain_that_is_being_renewed() -> None:
    sim, _ = rejected(first_contact)
    assert sim.command("drain", A, expires_wall=sim.now.wall + 10).ok
    sim.hold_commits = True
    sim.feed(CommandReceived(99, Command("drain", (A,), "kim", "longer")))
    sim.wait(11)
    sim.finish_commits()
    assert sim.answers[99].ok
    assert [one.reason for one in sim.state.operator.overrides.values()] == ["longer"]


@pytest.mark.parametrize("uncertain", [False, True])
@pytest.mark.parametrize(
    "kind", ["drain", "force-up", "force-down", "clear", "pause", "resume", "approve", "drop"]
)
def test_command_that_is_not_stored_is_not_logged_as_done(
    kind: CommandKind, uncertain: bool
) -> None:
    sim, _ = first_contact()
    assert sim.command("force-up", A).ok
    assert sim.command("pause", WWW).ok
    by_kind = {"pause": WWW, "resume": WWW, "approve": sim.held()[0], "drop": sim.held()[0]}
    subject = by_kind.get(kind, A)
    sim.log.clear()
    sim.fail_commit.append("the disk is full")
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
    sim = run(ControllerSim(settings(balancer(WWW, *ALL))).start(), UP)
    sim.fail_commit.extend(["the disk is full"] * 3)
    assert not sim.command("drain", A).ok
    sim.wait(2)
    assert sim.kinds() == ["state-store"]
    sim.wait(60)
    assert (sim.kinds(), sim.dns(WWW)) == ([], ALL)
