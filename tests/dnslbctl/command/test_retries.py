"""A repeated request names the same command, so that the daemon applies it only once."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from dnslb.errors import CommandRefused, InstanceStopping, NoLeader, WaitInterrupted
from dnslb.model.command_stamp import Stamp
from dnslb.model.election.cluster import ClusterView
from dnslb.model.operator_commands import Command, CommandReply
from dnslbctl.client import Broken, Client
from dnslbctl.command import command_request
from tests.dnslbctl.members import CliRunner, FakeMember, running_members
from tests.doubles.operations import FakeOperations, ep, make_lb_view, make_status

IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
STATUS = make_status(
    make_lb_view("www.example.org", *(ep(f"tcp://{ip}:80") for ip in (IP_A, IP_B, IP_C)))
)


@pytest.fixture
def member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeMember]:
    monkeypatch.setattr(command_request, "RETRY_S", 0.01)
    new_member = FakeMember(
        tmp_path / "a", fake_ops=FakeOperations(STATUS, current_stamp=Stamp(1, "1-a", 0))
    )
    with running_members(new_member):
        new_member.fake_ops.members = ClusterView("leader", 1, ("a", new_member.address), ())
        yield new_member


@pytest.mark.parametrize(
    ("connection_option", "flags", "attempt_count"),
    [("--address", ["--wait"], 2), ("--leader", [], 2), ("--address", [], 1)],
)
def test_retry_keeps_the_id_and_the_first_leaders_stamp(
    member: FakeMember, cli: CliRunner, connection_option: str, flags: list[str], attempt_count: int
) -> None:
    commands: list[Command] = []

    async def perform(command: Command, timeout_s: float) -> CommandReply:
        commands.append(command)
        member.fake_ops.current_stamp = Stamp(9, "2-b", 0)
        if len(commands) == 1:
            raise NoLeader("the leader changed")
        return CommandReply(True, ("done",))

    member.fake_ops.perform = perform  # type: ignore[method-assign]
    target = member.address if connection_option == "--address" else f"multi:///{member.address}"
    assert cli.ctl(connection_option, target, "clear", IP_A, *flags)[0] == (
        0 if attempt_count == 2 else 4
    )
    ids_and_leases = [(command.id, command.stamp and command.stamp.lease) for command in commands]
    assert ids_and_leases == [(commands[0].id, "1-a")] * attempt_count


def test_wait_for_several_endpoints_repeats_their_ids(member: FakeMember, cli: CliRunner) -> None:
    arguments = ("drain", IP_A, IP_B, "--reason", "deployment", "--wait")
    exit_code, _, error = cli.ctl("--address", member.address, *arguments)
    assert exit_code == 0, error
    first_id, second_id, *wait_ids = (command.id for command, _ in member.fake_ops.commands)
    assert first_id != second_id
    assert wait_ids == [first_id, second_id]


DRAIN = ("drain", "--reason", "deployment", "--wait")
DONE = CommandReply(True, ("done",))
OTHER_HOLDER = CommandRefused("nothing was changed: this command must run on the leader, b")
NO_LEADER = NoLeader("a cannot find a leader, so nothing was changed; dnslbctl status shows why")


def reply_in_turn(member: FakeMember, *outcomes: CommandReply | Exception) -> None:
    """Give each attempt the next outcome, and repeat the last one."""
    remaining = iter(outcomes)

    async def perform(command: Command, timeout_s: float) -> CommandReply:
        outcome = next(remaining, outcomes[-1])
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    member.fake_ops.perform = perform  # type: ignore[method-assign]


@pytest.mark.parametrize(
    ("refusal", "reason"),
    [
        (OTHER_HOLDER, "this command must run on the leader, b"),
        (InstanceStopping("a is stopping; nothing was changed"), "a is stopping"),
        (CommandRefused("a has no Lease, so nothing was changed; wait"), "a has no Lease; wait"),
    ],
)
def test_refused_retry_of_an_interrupted_wait_reports_the_saved_drain(
    member: FakeMember, cli: CliRunner, refusal: Exception, reason: str
) -> None:
    reply_in_turn(member, WaitInterrupted("the override was saved"), NO_LEADER, refusal)
    exit_code, _, error = cli.ctl("--address", member.address, *DRAIN, IP_A)
    assert exit_code == 1
    assert error == f"dnslbctl: the override was saved. The retry failed: {reason}\n"


def test_refused_retry_after_a_lost_response_leaves_the_outcome_open(
    member: FakeMember, cli: CliRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    exchange = Client._exchange

    def lose_response(client: Client, method: str, *args: object) -> object:
        reply = exchange(client, method, *args)
        if method == "POST":
            raise Broken(client.path, "closed the connection")
        return reply

    monkeypatch.setattr(Client, "_exchange", lose_response)
    reply_in_turn(member, DONE, OTHER_HOLDER)
    exit_code, _, error = cli.ctl("--address", member.address, *DRAIN, IP_A)
    assert exit_code == 1
    assert "may or may not have been executed. The retry failed: this command must run" in error


def test_refused_wait_for_several_endpoints_reports_their_drains(
    member: FakeMember, cli: CliRunner
) -> None:
    reply_in_turn(member, DONE, DONE, OTHER_HOLDER)
    _, _, error = cli.ctl("--address", member.address, *DRAIN, IP_A, IP_B)
    assert f"drain was applied to {IP_A}, {IP_B}" in error
    assert "nothing was changed" not in error


def test_command_that_no_leader_received_has_changed_nothing(
    member: FakeMember, cli: CliRunner
) -> None:
    reply_in_turn(member, NO_LEADER, OTHER_HOLDER)
    assert cli.ctl("--address", member.address, *DRAIN, IP_A)[2] == f"dnslbctl: {OTHER_HOLDER}\n"
