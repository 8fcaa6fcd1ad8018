"""A repeated request names the same command, so that the daemon applies it only once."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from dnslb.errors import NoLeader
from dnslb.model.command_stamp import Stamp
from dnslb.model.election.cluster import ClusterView
from dnslb.model.operator_commands import Command, CommandReply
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
