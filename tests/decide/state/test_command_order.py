"""A command that arrives late never undoes one that was issued after it (`safety.md` 5.9)."""

from __future__ import annotations

from dataclasses import replace
from itertools import count

import pytest

from dnslb.decide.events_and_actions import (
    CommandReceived,
    Committed,
    LeaseChanged,
    RespondToCommand,
)
from dnslb.election.raft.storage import state_machine
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.journal.codec import line_format
from dnslb.journal.codec.input_codec import EventReader, EventWriter
from dnslb.model.applied_commands import AppliedCommands
from dnslb.model.command_stamp import Stamp, earliest
from dnslb.model.operator_commands import HISTORY_MAX, Command, CommandKind
from tests.decide.changes.test_held_changes import held_world
from tests.decide.changes.test_released_names import OLD, released
from tests.decide.world import World, balancer, endpoint, settings

WWW, API = "www.example.org", "api.example.org"
A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
_numbers = count(1000)


@pytest.fixture
def world() -> World:
    at_site = replace(endpoint(f"tcp://{C}:80"), site="fra")
    lbs = balancer(WWW, A, B, at_site), balancer(API, A, B, f"tcp://{B}:81", at_site)
    made = World(settings(*lbs)).start()
    made.vote_all("up")
    made.wait(5)
    return made


def issue(world: World, line: str, **more: object) -> Command:
    """Stamp a command, given as ``KIND [SUBJECT [LB]]``, without sending it."""
    kind, *words = line.split()
    world.now = world.now.later(0.001)
    stamp = Stamp.make(world.state.operator.revision, world.token, world.now.boot)
    id_, lb = str(next(_numbers)), words[1] if words[1:] else None
    made = Command(kind, tuple(words[:1]), "kim", id_, lb, **more)  # type: ignore[arg-type]
    return replace(made, id=id_, stamp=stamp)


def send(world: World, command: Command) -> int:
    ticket = next(_numbers)
    world.feed(CommandReceived(ticket, command))
    return ticket


def run(world: World, command: Command | str) -> RespondToCommand:
    ticket = send(world, issue(world, command) if isinstance(command, str) else command)
    return world.answers[ticket]


def restart(world: World) -> World:
    state = from_bytes(to_bytes(SavedState(world.state)), "the file").state
    again = World(world.settings, records=world.records, state=state).start(lease=False)
    again.feed(LeaseChanged(again.lease(term=world.token.term + 1, nonce="n2")))
    again.vote_all("up")
    again.wait(5)
    return again


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("earlier", "later"),
    [
        (f"clear {B}", f"drain {B}"),
        (f"clear {B}", f"drain tcp://{B}:80 {WWW}"),
        (f"force-up {B}", f"force-down {B}"),
        (f"drain {B}", f"clear {B}"),  # the clear finds nothing to change
        (f"drain {B} {WWW}", f"clear {B}"),
        ("clear site:fra", "drain site:fra"),
        ("drain site:fra", "clear site:fra"),
        ("resume", "pause"),
        ("resume", f"pause {WWW}"),
        (f"pause {WWW}", "resume"),
        (f"pause {WWW}", f"resume {WWW.upper()}."),
    ],
)
def test_late_command_is_refused_as_superseded(
    world: World, earlier: str, later: str, restarts: bool
) -> None:
    late = issue(world, earlier)
    assert run(world, later).ok
    world = restart(world) if restarts else world
    before = world.state.operator
    answer = run(world, late)
    assert not answer.ok
    assert f"superseded by a later command ({' '.join(later.split()[:2])}, by" in answer.sentence
    assert world.state.operator == before
    assert run(world, earlier).ok, "the same command succeeds if it is issued again"


@pytest.mark.parametrize(
    ("earlier", "later"),
    [
        (f"drain {A}", f"clear {B}"),
        (f"drain {B} {WWW}", f"clear {B} {API}"),
        (f"force-down tcp://{B}:81", f"clear tcp://{B}:80"),
        (f"drain {C}", "clear site:fra"),
        (f"drain {B}", "resume"),
        (f"pause {WWW}", f"resume {API}"),
    ],
)
def test_late_command_on_another_subject_is_applied(world: World, earlier: str, later: str) -> None:
    late = issue(world, earlier)
    assert run(world, later).ok
    assert run(world, late).ok
    operator = world.state.operator
    entries = [*operator.overrides.values(), *operator.pauses.values()]
    assert {one.reason for one in entries} == {late.reason}


@pytest.mark.parametrize("restarts", [False, True])
def test_later_command_wins_if_the_earlier_one_arrives_just_before_it(
    world: World, restarts: bool
) -> None:
    earlier = issue(world, f"force-up {B}")
    world = restart(world) if restarts else world
    later = issue(world, f"force-down {B}")
    assert run(world, earlier).ok
    assert run(world, later).ok
    assert B not in world.dns(WWW)


def test_command_issued_after_an_acknowledgement_survives_a_leader_change(world: World) -> None:
    run(world, f"drain {B}")
    clear = issue(world, f"clear {B}")
    world = restart(world)
    assert run(world, clear).ok
    assert not world.state.operator.overrides


def test_command_of_a_former_lease_is_superseded_by_the_first_of_the_new_one(world: World) -> None:
    late = issue(world, f"clear {B}")
    world = restart(world)
    assert run(world, f"drain {B}").ok
    assert "superseded" in run(world, late).sentence
    assert B not in world.dns(WWW)


def test_command_that_was_stored_before_a_stamp_never_supersedes_it(world: World) -> None:
    run(world, f"drain {B}")
    world = restart(world)
    clear = issue(world, f"clear {B}")
    world = restart(world)
    assert run(world, clear).ok
    assert B in world.dns(WWW)


def delayed_across_a_leader_change(
    world: World, line: str, meanwhile: str
) -> tuple[World, Command]:
    """Issue a command that only the next leader stamps, after ``meanwhile`` was applied."""
    applied, issued_boot = AppliedCommands(), world.now.boot
    applied.record(world.state.operator, issued_boot - 1)
    assert run(world, meanwhile).ok
    applied.record(world.state.operator, world.now.boot)
    world = restart(world)
    stamp = Stamp.make(world.state.operator.revision, world.token, issued_boot)
    return world, replace(issue(world, line), stamp=applied.backdate(stamp))


@pytest.mark.parametrize(
    ("late", "meanwhile"),
    [
        (f"clear {B}", f"drain {B}"),
        (f"force-up {B}", f"force-down {B}"),
        ("clear site:fra", "drain site:fra"),
        ("resume", "pause"),
    ],
)
def test_command_of_unknown_order_does_not_put_an_address_back(
    world: World, late: str, meanwhile: str
) -> None:
    world, command = delayed_across_a_leader_change(world, late, meanwhile)
    before = world.state.operator
    answer = run(world, command)
    assert not answer.ok
    assert f"could undo a command that may be newer ({meanwhile}, by kim)" in answer.sentence
    assert world.state.operator == before
    assert run(world, late).ok, "the same command succeeds if it is issued again"


@pytest.mark.parametrize(
    ("late", "meanwhile", "is_published"),
    [
        (f"clear {A}", f"drain {B}", True),
        (f"force-down {A}", f"force-up {A}", False),
    ],
)
def test_other_commands_of_unknown_order_are_applied(
    world: World, late: str, meanwhile: str, is_published: bool
) -> None:
    run(world, f"drain {A}")
    world, command = delayed_across_a_leader_change(world, late, meanwhile)
    assert run(world, command).ok
    assert (A in world.dns(WWW)) == is_published


def test_stamp_is_not_backdated_for_commands_of_its_own_lease(world: World) -> None:
    applied, issued_boot = AppliedCommands(), world.now.boot
    run(world, f"drain {B}")
    applied.record(world.state.operator, world.now.boot)
    stamp = Stamp.make(world.state.operator.revision, world.token, issued_boot)
    assert applied.backdate(stamp) == stamp


def test_stamp_that_a_former_leader_made_late_gives_way_to_a_backdated_one() -> None:
    late = Stamp(5, "1-a", 900)
    assert earliest(late, Stamp(4, "2-b", 100)) == Stamp(4, "2-b", 100)
    assert earliest(late, Stamp(5, "2-b", 100)) == late
    assert earliest(late, Stamp(4, "1-a", 100)) == Stamp(4, "1-a", 100)


@pytest.mark.parametrize("line", [f"drain {B}", "pause", f"clear {B}"])
def test_late_command_for_the_same_state_keeps_the_later_expiry(world: World, line: str) -> None:
    late = issue(world, line, expires_wall=world.now.wall + 10)
    run(world, line)
    before = world.state.operator
    assert run(world, late).ok
    after = world.state.operator
    assert (after.overrides, after.pauses) == (before.overrides, before.pauses)


def test_late_drain_applies_where_a_later_drain_did_not(world: World) -> None:
    late, later = issue(world, f"drain {A}"), issue(world, f"drain {A} {API}")
    run(world, later)
    assert run(world, late).ok
    overrides = world.state.operator.overrides.values()
    assert {o.lb: o.reason for o in overrides} == {WWW: late.reason, API: later.reason}
    assert any(one.covered for one in overrides), "the late drain still covers later names"


def test_late_approval_does_not_write_a_rejected_change() -> None:
    world = held_world()
    (held,), before = world.held(), world.dns(WWW)
    late = issue(world, f"approve {held}")
    assert run(world, f"drop {held}").ok
    assert "superseded" in run(world, late).sentence
    assert world.dns(WWW) == before


def test_late_release_does_not_cancel_a_requested_deletion() -> None:
    world = released()
    run(world, "pause")
    late = issue(world, f"release {OLD}")
    assert run(world, issue(world, f"release {OLD}", delete=True)).ok
    assert "superseded" in run(world, late).sentence
    assert OLD in world.state.operator.deletions


def test_retry_gets_a_reply_but_is_not_applied_again(world: World) -> None:
    run(world, f"drain {B}")
    clear = issue(world, f"clear {B}")
    first = run(world, clear)
    run(world, f"drain {B}")
    world = restart(world)
    again = run(world, clear)
    assert (again.ok, again.lbs, again.addresses) == (True, first.lbs, first.addresses)
    assert B not in world.dns(WWW)


@pytest.mark.parametrize("kind", ["clear", "force-up"])
def test_command_waits_for_the_commit_of_the_one_before(world: World, kind: CommandKind) -> None:
    world.hold_commits = True
    send(world, issue(world, f"drain {B}"))
    ticket = send(world, issue(world, f"{kind} {B}"))
    assert ticket not in world.answers
    world.finish_commits()
    assert world.answers[ticket].ok
    assert B in world.dns(WWW)


def test_concurrent_drains_cannot_remove_every_healthy_address(world: World) -> None:
    world.hold_commits = True
    tickets = [send(world, issue(world, f"drain {one} {WWW}", insist=True)) for one in (A, B, C)]
    world.finish_commits()
    assert [world.answers[ticket].ok for ticket in tickets] == [True, True, False]


def test_command_older_than_the_history_is_refused_unless_it_changes_nothing(world: World) -> None:
    clear, drain = issue(world, f"clear {B}"), issue(world, f"drain {B}")
    run(world, f"drain {B}")
    for _ in range(HISTORY_MAX):
        run(world, "resume")
    assert len(world.state.operator.history) == HISTORY_MAX
    assert "may be superseded" in run(world, clear).sentence
    assert run(world, drain).ok


def test_history_survives_the_raft_log_and_the_journal(world: World) -> None:
    writer, reader = EventWriter(), EventReader(lambda zone, id_: world.applied[0])
    sizes = []
    for _ in range(10):
        run(world, "resume")
        changes = world.commits[-1].changes
        assert (
            state_machine.from_bytes(state_machine.to_bytes(changes, by="", wall=0))[2] == changes
        )
        assert state_machine.version_needed(changes) == 1, "every release can apply it"
        (line,) = writer.lines(Committed(1, world.state), world.now)
        sizes.append(len(line_format.to_bytes(line)))
        assert reader.decode(line) == Committed(1, world.state)
    assert sizes[-1] < sizes[1] + 50, "the journal stores each command only once"
