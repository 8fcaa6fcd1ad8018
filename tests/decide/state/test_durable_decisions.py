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
from tests.decide.changes.test_released_names import OLD, released
from tests.decide.world import World, balancer, settings

WWW, API = "www.example.org", "api.example.org"
A, B, C, D = ALL = ("192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4")
FOREIGN = "198.51.100.9"
Votes = dict[str, str]
UP = dict.fromkeys(ALL, "up")


def run(world: World, votes: Votes) -> World:
    world.vote_all(votes)
    world.wait(5)
    return world


def first_contact() -> tuple[World, Votes]:
    world = World(settings(balancer(WWW, *ALL)))
    world.publish(WWW, FOREIGN)
    return run(world.start(), UP), UP


def drift() -> tuple[World, Votes]:
    world = run(World(settings(balancer(WWW, *ALL), drift="hold")).start(), UP)
    world.publish(WWW, FOREIGN)
    assert world.command("sync").ok
    return world, UP


def withdrawal() -> tuple[World, Votes]:
    world = run(World(settings(balancer(WWW, *ALL, max_withdraw=0.25))).start(), UP)
    votes = UP | dict.fromkeys((A, B, C), "down")
    run(world, votes)
    assert world.command("force-down", world.dns(WWW)[0]).ok
    return world, votes


def failback() -> tuple[World, Votes]:
    world = run(World(settings(balancer(WWW, *ALL, failback="manual"))).start(), UP)
    return run(run(world, UP | {A: "down"}), UP), UP


def rejected(held: Callable[[], tuple[World, Votes]]) -> tuple[World, Votes]:
    world, votes = held()
    (id_,) = world.held()
    assert world.command("drop", id_).ok
    return world, votes


def successor(world: World, configured: Settings | None = None) -> World:
    """Return another process on the same state and DNS, without the lease."""
    records, markers = dict(world.records), dict(world.markers)
    configured = configured or world.settings
    other = World(configured, world.zones, records, state=world.state, markers=markers)
    other.now, other.token = world.now, world.token
    return other.start(lease=False)


def lead(world: World) -> World:
    world.feed(LeaseChanged(world.lease(term=world.token.term + 1, nonce="n2")))
    return world


def restart(world: World, votes: Votes) -> World:
    """Zones are read before any agent reports, and the endpoints become known one by one."""
    again = lead(successor(world))
    again.wait(2)
    for address in ALL:
        run(again, {address: votes[address]})
    return again


def fail_over(world: World, votes: Votes) -> World:
    return run(lead(run(successor(world), votes)), votes)


def regain_lease(world: World, votes: Votes) -> World:
    world.feed(LeaseChanged(None))
    world.feed(StateLoaded(world.state, 0.0))
    world.log.clear()
    return run(lead(world), votes)


each_kind = pytest.mark.parametrize("held", [first_contact, drift, withdrawal, failback])
each_change = pytest.mark.parametrize("change", [restart, fail_over, regain_lease])
Held = Callable[[], tuple[World, Votes]]
Change = Callable[[World, Votes], World]


@each_kind
@each_change
@pytest.mark.parametrize("stored_by", ["this release", "0.3.0"])
def test_rejection_survives_restart_and_leader_change(
    held: Held, change: Change, stored_by: str
) -> None:
    world, votes = rejected(held)
    if stored_by == "0.3.0":
        operator = world.state.operator
        dropped = {i: replace(one, lb="", kind="") for i, one in operator.dropped.items()}
        world.state = replace(world.state, operator=replace(operator, dropped=dropped))
    before, published = world.state.operator.dropped, world.dns(WWW)
    world = change(world, votes)
    assert (world.state.operator.dropped, world.dns(WWW)) == (before, published)
    assert "dropped" in world.kinds()
    assert not [kind for kind in world.kinds() if kind.startswith("held-")]
    assert not [text for kind, text in world.log if kind == "held" and next(iter(before)) in text]


def test_rejection_survives_a_restart_while_all_endpoints_are_down() -> None:
    world, _ = rejected(first_contact)
    world = run(restart(world, dict.fromkeys(ALL, "down")), UP)
    assert world.kinds() == ["dropped"]


@each_change
def test_rejection_lapses_if_the_record_was_fixed_meanwhile(change: Change) -> None:
    world, votes = rejected(first_contact)
    world.publish(WWW, *ALL)
    assert not change(world, votes).state.operator.dropped


def test_rejection_lapses_although_another_load_balancer_has_no_health_state() -> None:
    world, votes = rejected(first_contact)
    world.publish(WWW, *ALL)
    world.settings = settings(balancer(WWW, *ALL), balancer(API, "192.0.2.77"))
    assert not restart(world, votes).state.operator.dropped


def test_rejected_configuration_stays_rejected_while_another_member_leads() -> None:
    usual = settings(balancer(WWW, A, B), digest="usual")
    other = settings(balancer(WWW, A, B, C), digest="other")
    world = run(lead(successor(run(World(usual).start(), UP), other)), UP)
    assert world.command("drop", *world.held()).ok
    world = run(lead(successor(world, usual)), UP)
    world = run(lead(successor(world, other)), UP)
    assert ("dropped" in world.kinds(), "held-configuration" in world.kinds()) == (True, False)


@each_kind
@each_change
def test_approval_given_during_a_pause_survives_restart_and_leader_change(
    held: Held, change: Change
) -> None:
    world, votes = held()
    before = world.dns(WWW)
    assert world.command("pause").ok
    assert world.command("approve", *world.held()).ok
    world = change(world, votes)
    assert world.dns(WWW) == before
    assert world.command("resume").ok
    assert world.dns(WWW) == tuple(a for a in ALL if votes[a] == "up")


def test_release_is_stored_before_it_is_acknowledged() -> None:
    world = released()
    world.hold_commits = True
    world.feed(CommandReceived(99, Command("release", (OLD,), "kim")))
    assert 99 not in world.answers
    world.finish_commits()
    assert world.answers[99].ok
    assert RRsetKey(OLD, "A") not in world.state.checkpoint.owned
    assert not world.status.released


def test_release_that_cannot_be_stored_has_no_effect() -> None:
    world = released()
    world.fail_commit.append("the disk is full")
    assert not world.command("release", OLD).ok
    world.wait(60)
    assert world.status.released == (OLD,)


def test_deletion_survives_a_change_to_a_leader_with_another_key() -> None:
    def configured(place: str, *names: str) -> Settings:
        return settings(*(balancer(name, A) for name in names), place=place)

    old = "old.example.net"
    world = World(configured("one", WWW, old), ("example.org", "example.net"))
    run(world.start(), UP).feed(SettingsChanged(configured("one", WWW)))
    assert world.command("pause").ok
    assert world.command("release", old, delete=True).ok
    world = run(successor(world, configured("two", WWW)), UP)
    world.hold_reads = True
    lead(world).reads_held.sort(key=lambda read: read.zone != "example.org")
    world.finish_read()
    assert old in world.state.operator.deletions


def test_expiry_does_not_remove_a_drain_that_is_being_renewed() -> None:
    world, _ = rejected(first_contact)
    assert world.command("drain", A, expires_wall=world.now.wall + 10).ok
    world.hold_commits = True
    world.feed(CommandReceived(99, Command("drain", (A,), "kim", "longer")))
    world.wait(11)
    world.finish_commits()
    assert world.answers[99].ok
    assert [one.reason for one in world.state.operator.overrides.values()] == ["longer"]


@pytest.mark.parametrize("uncertain", [False, True])
@pytest.mark.parametrize(
    "kind", ["drain", "force-up", "force-down", "clear", "pause", "resume", "approve", "drop"]
)
def test_command_that_is_not_stored_is_not_logged_as_done(
    kind: CommandKind, uncertain: bool
) -> None:
    world, _ = first_contact()
    assert world.command("force-up", A).ok
    assert world.command("pause", WWW).ok
    by_kind = {"pause": WWW, "resume": WWW, "approve": world.held()[0], "drop": world.held()[0]}
    subject = by_kind.get(kind, A)
    world.log.clear()
    world.fail_commit.append("the disk is full")
    world.uncertain = uncertain
    answer = world.command(kind, subject)
    assert not answer.ok
    command = f'the command "{kind} {subject}" from kim'
    assert [entry for entry in world.log if entry[0] != "state-store"] == [
        ("unconfirmed", f"{command} may not have been saved: the disk is full")
        if uncertain
        else ("refused", f"{command} failed and had no effect: the disk is full")
    ]


def test_store_alert_clears_by_itself_after_a_refused_command() -> None:
    world = run(World(settings(balancer(WWW, *ALL))).start(), UP)
    world.fail_commit.extend(["the disk is full"] * 3)
    assert not world.command("drain", A).ok
    world.wait(2)
    assert world.kinds() == ["state-store"]
    world.wait(60)
    assert (world.kinds(), world.dns(WWW)) == ([], ALL)
