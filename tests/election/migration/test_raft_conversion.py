"""A cluster whose logs an earlier release wrote converts its state once, and keeps the old one.

This is rule 5.10 of `leadership.md`.
"""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import NamedTuple

import msgspec
import pytest
import trio

from dnslb.election.raft.consensus.log import (
    COMMAND_TYPE,
    FIRST_ENTRY,
    HardState,
    RaftConfiguration,
    RaftEntry,
    RaftServer,
    RaftSnapshot,
    WriteBatch,
    bootstrap_entry,
    encode_regular_command,
)
from dnslb.election.raft.storage import command_codec
from dnslb.election.raft.storage.command_codec import COMMAND_VERSION, ConvertState, encode_cmd
from dnslb.election.raft.storage.sqlite_store import SqliteStore
from dnslb.election.raft.storage.state_machine import ReplicatedStateMachine
from dnslb.election.state_codec import from_snapshot
from dnslb.errors import StoreError
from dnslb.model.operator_commands import Pause
from dnslb.model.state.stored_state import State
from tests.election.raft.commands import expect_command_refused, propose_pause
from tests.election.raft.daemons import RaftCluster, RaftDaemon
from tests.generated.io_doubles import run_without_thread
from tests.journal.file_waits import wait_for
from tests.state_changes import set_pause

NAMES = ("a", "b", "c")
ROLLBACK_FILE = "before-format-4.snapshot"
CONFIGURATION = RaftConfiguration(
    "c1d2e3f4", 1000, tuple(RaftServer(name, f"{name}:1", "voter", name * 16) for name in NAMES)
)
DRAIN = {
    "lb": "www.example.org",
    "endpoint": "none://192.0.2.1:1",
    "kind": "drain",
    "reason": "new disk",
    "by": "kim",
    "created_wall": 1.0,
    "expires_wall": None,
}
OWNERS = {"address_owners": {"192.0.2.1": {"server": "web1"}}}


@pytest.fixture(autouse=True)
def without_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulated time would pass while a thread works."""
    monkeypatch.setattr(trio.to_thread, "run_sync", run_without_thread)


def command_of_0_12_0(*changes: tuple[str, dict]) -> bytes:
    return msgspec.msgpack.encode(["n1", 1.0, changes])


FIRST_COMMAND = command_of_0_12_0(
    ("overrides", {"overrides": [DRAIN]}),
    ("settle", {"facts": {"replaced": ["address_owners"], "change": {"updated": OWNERS}}}),
)
SECOND_COMMAND = command_of_0_12_0(
    ("pause", {"pause": {"scope": "", "reason": "audit", "by": "kim", "created_wall": 2.0}}),
    ("settle", {"facts": {"kept": ["address_owners"]}}),
)


def snapshot_without_facts() -> RaftSnapshot:
    """Return the snapshot of `FIRST_COMMAND` by a member that ran 0.5.0, and so kept no facts."""
    machine = ReplicatedStateMachine()
    machine.apply(3, 7, command_of_0_12_0(("overrides", {"overrides": [DRAIN]})))
    state = msgspec.msgpack.encode([machine.earlier_state.to_snapshot(0.0), [], 4])
    return RaftSnapshot(3, 1, CONFIGURATION, 2, state)


class OldRelease(NamedTuple):
    """What a release has left in the log, and what must become of that."""

    commands: list[tuple[int, bytes]]
    """The version and the data of each command."""
    state_format: int
    conversion: list[str]
    """The kinds of the changes in the converting command."""


def upgraded_to_0_13_0() -> list[tuple[int, bytes]]:
    """Return a log that 0.12.0 began, and that 0.13.0 converted and continued."""
    machine = ReplicatedStateMachine()
    machine.apply(3, 7, FIRST_COMMAND)
    changes = (ConvertState(machine.state), set_pause(Pause("", "audit", "kim", 2.0)))
    commands = [(8, encode_cmd((change,), proposer="n1", now_wall=2.0)) for change in changes]
    return [(7, FIRST_COMMAND), *commands]


RELEASE_0_12_0 = OldRelease([(7, FIRST_COMMAND), (7, SECOND_COMMAND)], 2, ["convert"])
RELEASE_0_13_0 = OldRelease(upgraded_to_0_13_0(), 3, [])
from_each_release = pytest.mark.parametrize(
    "release", [RELEASE_0_12_0, RELEASE_0_13_0], ids=["0.12.0", "0.13.0"]
)


def write_directory(directory: Path, release: OldRelease, snapshot: RaftSnapshot | None) -> None:
    commands = (encode_regular_command(data, version) for version, data in release.commands)
    entries = (
        FIRST_ENTRY,
        bootstrap_entry(CONFIGURATION),
        *(RaftEntry(command, index, 1) for index, command in enumerate(commands, 3)),
    )
    hard_state = HardState(term=1, commit=len(entries), cluster_id=CONFIGURATION.cluster_id)
    directory.mkdir()
    with closing(SqliteStore(directory)) as store:
        store.commit(WriteBatch(1, 1, entries, hard_state, snapshot, directory.name * 16))


@asynccontextmanager
async def upgraded_cluster(
    directory: Path, release: OldRelease, *names: str
) -> AsyncIterator[RaftCluster]:
    """Start some of three members. Only ``c`` lacks the facts."""
    for name in NAMES:
        write_directory(
            directory / name, release, snapshot_without_facts() if name == "c" else None
        )
    async with trio.open_nursery() as nursery:
        cluster = RaftCluster(directory, nursery)
        for name in names:
            await cluster.open(name)
        yield cluster
        nursery.cancel_scope.cancel()


async def wait_for_rollback_file(daemon: RaftDaemon) -> Path:
    path = daemon.directory / ROLLBACK_FILE
    await trio.sleep(5)
    assert daemon.member.machine.is_converted
    return path


def kinds_of_new_commands(daemon: RaftDaemon) -> list[str]:
    commands = (entry.command for entry in daemon.member.node.member.log.entries)
    prefix = COMMAND_TYPE + bytes([COMMAND_VERSION])
    decoded = (command_codec.decode_command(c[2:]) for c in commands if c.startswith(prefix))
    return [kind for command in decoded for kind, _ in command.changes]


def assert_has_the_commands(state: State) -> None:
    assert [o.reason for o in state.operator.overrides.values()] == ["new disk"]
    assert state.pauses[""].reason == "audit"


@pytest.mark.slow
@pytest.mark.parametrize("part_bytes", [100, command_codec.PART_BYTES_MAX])
async def test_all_members_get_the_leaders_conversion(
    autojump_clock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, part_bytes: int
) -> None:
    monkeypatch.setattr(command_codec, "PART_BYTES_MAX", part_bytes)
    async with upgraded_cluster(tmp_path, RELEASE_0_12_0, "a", "b") as cluster:
        leader = await cluster.wait_for_lease_holder()
        late_member = await cluster.open("c")
        assert not late_member.member.machine.state.address_owners
        for daemon in cluster.daemons_by_name.values():
            await wait_for_rollback_file(daemon)
            assert daemon.member.machine.state == leader.member.machine.state
        published_state, _ = late_member.states[-1]
        assert published_state.address_owners.keys() == {"192.0.2.1"}
        assert_has_the_commands(published_state)


@from_each_release
async def test_conversion_precedes_every_change_and_happens_once(
    autojump_clock, tmp_path: Path, release: OldRelease
) -> None:
    async with upgraded_cluster(tmp_path, release, *NAMES) as cluster:
        leader = await cluster.wait_for_lease_holder()
        await propose_pause(leader, "example.org")
        await cluster.kill(leader)
        leader = await cluster.wait_for_lease_holder()
        await propose_pause(leader, "example.net")
        assert kinds_of_new_commands(leader) == [*release.conversion, "rows", "rows"]


@pytest.mark.slow
@from_each_release
async def test_rollback_file_has_the_last_state_of_the_earlier_release(
    autojump_clock, tmp_path: Path, release: OldRelease
) -> None:
    async with upgraded_cluster(tmp_path, release, "a", "b") as cluster:
        leader = await cluster.wait_for_lease_holder()
        await propose_pause(leader, "example.org")
        for daemon in cluster.daemons_by_name.values():
            data = await trio.Path(await wait_for_rollback_file(daemon)).read_bytes()
            assert json.loads(data)["format"] == release.state_format
            state = from_snapshot(data, "it").state
            assert_has_the_commands(state)
            assert state.pauses.keys() == {""}


@from_each_release
async def test_nothing_is_converted_while_the_old_state_cannot_be_kept(
    autojump_clock, tmp_path: Path, release: OldRelease
) -> None:
    async with upgraded_cluster(tmp_path, release) as cluster:
        obstacles = [trio.Path(tmp_path / name / ROLLBACK_FILE) for name in ("a", "b")]
        for obstacle in obstacles:
            await obstacle.mkdir()
            await cluster.open(obstacle.parent.name)
        leader = await cluster.wait_for_lease_holder()
        with pytest.raises(StoreError, match=f"cannot be kept for a rollback.*{ROLLBACK_FILE}"):
            await propose_pause(leader, "example.org")
        assert kinds_of_new_commands(leader) == []
        for obstacle in obstacles:
            await obstacle.rmdir()
        await propose_pause(leader, "example.org")
        assert kinds_of_new_commands(leader) == [*release.conversion, "rows"]


@from_each_release
async def test_leader_pages_for_as_long_as_it_cannot_keep_the_old_state(
    autojump_clock, tmp_path: Path, release: OldRelease
) -> None:
    async with upgraded_cluster(tmp_path, release) as cluster:
        for name in ("a", "b"):
            await trio.Path(tmp_path / name / ROLLBACK_FILE).mkdir()
            await cluster.open(name)
        leader = await cluster.wait_for_lease_holder()
        obstacle = trio.Path(leader.directory / ROLLBACK_FILE)
        key = ("state-directory", str(obstacle))
        await wait_for(lambda: key in leader.own_alerts_by_key)
        assert leader.severities_by_key[key] == "critical"
        assert "cannot be kept for a rollback" in leader.own_alerts_by_key[key]

        await obstacle.rmdir()
        await wait_for(lambda: key not in leader.own_alerts_by_key)
        assert leader.member.machine.is_converted


@from_each_release
async def test_lone_upgraded_member_leaves_its_log_as_it_is(
    autojump_clock, tmp_path: Path, release: OldRelease
) -> None:
    """The old release must be able to run it again, and may have sent it further commands."""
    async with upgraded_cluster(tmp_path, release, "a") as cluster:
        daemon = cluster.daemons_by_name["a"]
        await trio.sleep(30)
        assert_has_the_commands(daemon.states[-1][0])
        assert "until an upgraded member is the leader" in await expect_command_refused(
            daemon, "snapshot"
        )
        assert daemon.member.node.member.log.snapshot is None
        assert kinds_of_new_commands(daemon) == []


async def test_new_cluster_converts_nothing(autojump_clock, tmp_path: Path) -> None:
    async with trio.open_nursery() as nursery:
        cluster = RaftCluster(tmp_path, nursery)
        daemon = await cluster.open("a", should_bootstrap=True)
        await propose_pause(await cluster.wait_for_lease_holder(), "")
        assert kinds_of_new_commands(daemon) == ["rows"]
        assert not await trio.Path(daemon.directory / ROLLBACK_FILE).exists()
        nursery.cancel_scope.cancel()


def apply_new(machine: ReplicatedStateMachine, *changes) -> None:
    machine.apply(9, COMMAND_VERSION, encode_cmd(changes, proposer="n2", now_wall=5.0))


@pytest.fixture
def converted_machine() -> ReplicatedStateMachine:
    machine = ReplicatedStateMachine()
    machine.apply(3, 7, FIRST_COMMAND)
    apply_new(machine, ConvertState(machine.state))
    return machine


def test_second_conversion_undoes_nothing(converted_machine: ReplicatedStateMachine) -> None:
    conversion = ConvertState(converted_machine.state)
    apply_new(converted_machine, set_pause(Pause("", "why", "kim", 1.0)))
    apply_new(converted_machine, conversion)
    assert converted_machine.state.pauses.keys() == {""}


@from_each_release
def test_earlier_command_after_the_conversion_stops_the_member(
    converted_machine: ReplicatedStateMachine, release: OldRelease
) -> None:
    with pytest.raises(StoreError, match=r"Entry 10 .* earlier command version"):
        converted_machine.apply(10, *release.commands[-1])


def test_conversion_by_0_13_0_is_not_taken_for_ours() -> None:
    machine = ReplicatedStateMachine()
    for index, (version, data) in enumerate(RELEASE_0_13_0.commands):
        machine.apply(index, version, data)
    assert (machine.is_converted, machine.replaced_state) == (False, None)
