"""Recovery creates a new cluster from a survivor, and the old cluster cannot be mistaken for it."""

import random
from dataclasses import replace
from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.election.raft.consensus.context import RaftSettings
from dnslb.election.raft.consensus.core import RaftMember
from dnslb.election.raft.consensus.lease import LAN_TIMINGS
from dnslb.election.raft.consensus.log import (
    FIRST_ENTRY,
    NO_OP,
    ConfigurationChange,
    RaftEntry,
    RaftLog,
    RaftSnapshot,
    RaftStorage,
    bootstrap_entry,
    encode_config_command,
)
from dnslb.election.raft.membership.admin import MembershipManager
from dnslb.election.raft.network.handshake import refusal_reason
from dnslb.election.raft.storage.recovery import inspect_lost_cluster, recovery_batch
from dnslb.election.raft.storage.sqlite_store import SqliteStore, missing_store_reason
from dnslb.errors import CommandRefused
from dnslb.model.current_time import Now
from dnslb.model.election.lease import next_epoch
from tests.election.raft.member_harness import RecordingStateMachine, make_raft_config, raft_entry
from tests.election.raft.memory_store import MemoryStore
from tests.election.raft.nodes import SimulatedHost, node_cluster

type Clock = trio.testing.MockClock


def recover_from_survivor(store: RaftStorage, member_id: str, log: RaftLog | None = None) -> None:
    log = log or RaftLog(store)
    lost_cluster = inspect_lost_cluster(log, member_id)
    epoch = next_epoch(0.0, lost_cluster.epoch)
    member = replace(lost_cluster.me, address=f"{member_id}:1")
    store.commit(recovery_batch(log, member, cluster_id="c2", incarnation="ff", epoch=epoch))


def survivor_log(store: RaftStorage, *, is_compacted: bool = False) -> RaftLog:
    """``a`` of a, b, c: entries 3 to 6 are known to be committed, 7 and 8 only logged."""
    log = RaftLog(store)
    log.append(
        bootstrap_entry(make_raft_config("abc")), *(raft_entry(index, 4) for index in range(3, 9))
    )
    log.set_term(4, "b")
    log.set_commit_index(6)
    log.record_lease_duration(0.4)
    if is_compacted:
        snapshot_bytes = b"\n".join(b"%d" % index for index in range(3, 6))
        log.compact(RaftSnapshot(5, 4, make_raft_config("abc"), 2, snapshot_bytes), keep_entries=2)
    log.sync()
    return log


# ----------------------------------------------------------------------- with the others alive


@pytest.mark.slow
async def test_recovered_cluster_and_surviving_old_cluster_refuse_each_other(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with node_cluster("b") as (cluster, leader):
        cluster.nodes_by_id["c"] = SimulatedHost("c", SqliteStore(tmp_path))
        await cluster.add_member(leader, "c")
        assert leader.node is not None
        await leader.node.propose(b"both know it")
        await trio.sleep(1)
        await cluster.stop("c")
        cluster.nodes_by_id["c"].store.close()
        await leader.node.propose(b"the old ones alone know it")
        store = SqliteStore(tmp_path)
        recover_from_survivor(store, "c")
        store.close()
        cluster.nodes_by_id["c"].store = SqliteStore(tmp_path)
        leader.refusals.clear()
        recovered_node = await cluster.start("c")
        with trio.fail_after(20):
            while recovered_node.member.lease() is None:  # noqa: ASYNC110 (mock clock)
                await trio.sleep(0.01)
        await trio.sleep(20)
        assert recovered_node.node is not None
        assert recovered_node.state_machine.applied_commands == [b"both know it"]
        assert (recovered_node.member.role, leader.member.role) == ("leader", "leader")
        assert recovered_node.member.configuration.voters == {"c"}
        assert leader.member.configuration.voters == {"a", "b", "c"}
        assert (
            recovered_node.member.configuration.cluster_id,
            recovered_node.member.configuration.epoch,
        ) == (
            "c2",
            8,
        )
        await recovered_node.node.propose(b"the new one alone knows it")
        await leader.node.propose(b"again the old ones alone")
        await trio.sleep(5)
        assert b"the new one alone knows it" not in leader.state_machine.applied_commands
        assert b"again the old ones alone" not in recovered_node.state_machine.applied_commands
        # The old ones dial the new one; made to dial them, it is refused as well.
        assert "a belongs to cluster c1, but c belongs to cluster c2; stop" in " ".join(
            leader.refusals
        )
        recovered_node.node.transport.set_peers({"a": "a:1", "b": "b:1"})
        await trio.sleep(5)
        refusals = " ".join((*recovered_node.refusals, *leader.refusals))
        assert "c belongs to cluster c2, but a belongs to cluster c1; stop" in refusals
        assert recovered_node.node.transport.peers == frozenset()
        old_admin = MembershipManager(leader.node)
        await old_admin.remove("c")
        with pytest.raises(
            CommandRefused, match=r"c belongs to cluster c2, not to this cluster \(c1"
        ):
            await old_admin.add("c", "c:1", "voter")
        with pytest.raises(
            CommandRefused, match=r"a belongs to cluster c1, not to this cluster \(c2"
        ):
            await MembershipManager(recovered_node.node).add("a", "a:1", "voter")
        store = recovered_node.store  # type: ignore[assignment]
        await cluster.stop("c")
        store.close()


async def test_recovered_node_is_never_accepted_as_the_old_member() -> None:
    """Not even by its incarnation, where an old member forgot its cluster."""
    store = MemoryStore("aa")
    old_incarnation = survivor_log(store).incarnation
    recover_from_survivor(store, "a")
    assert (old_incarnation, RaftLog(store).incarnation) == ("aa", "ff")
    async with node_cluster("b") as (cluster, leader):
        assert leader.node is not None
        local_identity = leader.node.identity()
        peer_node = cluster.nodes_by_id["b"].node
        assert peer_node is not None
        hello = replace(peer_node.identity(), incarnation="ff", cluster_id="").build_hello("a")
        assert "lost its state directory, or another instance" in (
            refusal_reason(local_identity, hello) or ""
        )


@pytest.mark.slow
async def test_other_members_rejoin_a_recovered_cluster_with_new_directories(
    autojump_clock: Clock,
) -> None:
    async with node_cluster("b", "c") as (cluster, leader):
        assert leader.node is not None
        await leader.node.propose(b"kept")
        await trio.sleep(1)
        for member_id in "abc":
            await cluster.stop(member_id)
        recover_from_survivor(cluster.nodes_by_id["c"].store, "c")
        recovered_node = await cluster.start("c")
        await cluster.wait_leader()
        for member_id in "ab":
            cluster.nodes_by_id[member_id] = SimulatedHost(member_id, MemoryStore(f"e{member_id}"))
            await cluster.add_member(recovered_node, member_id)
        assert recovered_node.node is not None
        await recovered_node.node.propose(b"new")
        await trio.sleep(1)
        assert [
            cluster.nodes_by_id[member_id].state_machine.applied_commands for member_id in "abc"
        ] == [[b"kept", b"new"]] * 3
        assert recovered_node.member.configuration.voters == {"a", "b", "c"}


# ------------------------------------------------------------------------------ what is written


@pytest.mark.parametrize("is_compacted", [False, True])
def test_recovery_keeps_all_log_entries_at_their_indexes(
    tmp_path: Path, is_compacted: bool
) -> None:
    store = SqliteStore(tmp_path)
    old_log = survivor_log(store, is_compacted=is_compacted)
    recover_from_survivor(store, "a", old_log)
    store.close()
    store = SqliteStore(tmp_path)
    log = RaftLog(store)
    hard_state = log.hard_state
    assert (hard_state.term, hard_state.voted, hard_state.commit, hard_state.cluster_id) == (
        5,
        "a",
        9,
        "c2",
    )
    assert hard_state.largest_lease_s == 0.4
    assert [log_entry.position for log_entry in log.entries] == [*range(old_log.first, 10)]
    kept_entries = [log_entry for log_entry in old_log.entries if log_entry.position > 2]
    assert [log_entry for log_entry in log.entries if 2 < log_entry.position < 9] == kept_entries
    if not is_compacted:
        assert log.entries[:2] == [FIRST_ENTRY, RaftEntry(NO_OP, 2, 0)]
    machine = RecordingStateMachine()
    now = Now(mono=0.0, boot=0.0, wall=0.0)
    member = RaftMember("a", log, machine, RaftSettings(LAN_TIMINGS), random.Random(1), now)
    while not member.is_ready:
        now = now._replace(mono=now.mono + 1.0, boot=now.boot + 1.0)
        member.tick(now)
    assert machine.applied_commands == [b"%d" % index for index in range(3, 9)]
    assert member.configuration == log.configuration_at(9)[1]
    assert [(server.id, server.suffrage) for server in member.configuration.members] == [
        ("a", "voter")
    ]
    if log.snapshot is not None:
        assert log.snapshot.configuration.cluster_id == "c2"
    store.close()


def test_recovery_lists_members_whose_removal_is_not_committed() -> None:
    """The last change is not known to be committed: without it c can elect together with b."""
    store = MemoryStore()
    log = survivor_log(store)
    smaller_config = make_raft_config("ab")
    change = ConfigurationChange(make_raft_config("abc"), smaller_config)
    log.append(RaftEntry(encode_config_command(change), 9, 4))
    assert log.configuration == smaller_config
    lost_cluster = inspect_lost_cluster(log, "a")
    assert [server.id for server in lost_cluster.other_members] == ["b", "c"]
    assert (lost_cluster.commit_index, lost_cluster.last_index, lost_cluster.term) == (6, 9, 4)
    log.set_commit_index(9)
    assert [server.id for server in inspect_lost_cluster(log, "a").other_members] == ["b"]


def test_cluster_can_be_recovered_from_a_nonvoter() -> None:
    store = MemoryStore()
    log = RaftLog(store)
    log.append(bootstrap_entry(make_raft_config("b", "a")))
    log.set_commit_index(2)
    log.sync()
    assert inspect_lost_cluster(log, "a").me.suffrage == "nonvoter"
    recover_from_survivor(store, "a")
    assert RaftLog(store).configuration.voters == {"a"}


def test_the_epoch_is_above_the_old_one_and_the_wall_clock() -> None:
    lost_cluster = inspect_lost_cluster(survivor_log(MemoryStore()), "a")
    assert lost_cluster.epoch == 7
    assert next_epoch(3.0, lost_cluster.epoch) == 8
    assert next_epoch(1_800_000_000.9, lost_cluster.epoch) == 1_800_000_000


# ---------------------------------------------------------------------------------- what is not


def test_recovery_is_refused_for_a_non_member_or_the_only_voter() -> None:
    empty_log = RaftLog(MemoryStore())
    with pytest.raises(CommandRefused, match="does not belong to a cluster yet"):
        inspect_lost_cluster(empty_log, "a")
    with pytest.raises(CommandRefused, match=r"d is not a member .* \(members: a, b, c\)"):
        inspect_lost_cluster(survivor_log(MemoryStore()), "d")
    sole_voter_log = RaftLog(MemoryStore())
    sole_voter_log.append(bootstrap_entry(make_raft_config("a", "b")))
    with pytest.raises(CommandRefused, match="a is the only voter of cluster c1"):
        inspect_lost_cluster(sole_voter_log, "a")


def test_second_recovery_is_refused_and_changes_nothing() -> None:
    store = MemoryStore()
    survivor_log(store)
    recover_from_survivor(store, "a")
    recovered_state = store.load()
    with pytest.raises(CommandRefused, match="the only voter of cluster c2"):
        recover_from_survivor(store, "a")
    assert store.load() == recovered_state


def test_store_check_reports_a_missing_store_and_modifies_nothing(tmp_path: Path) -> None:
    assert "there is no raft.sqlite" in (missing_store_reason(tmp_path) or "")
    assert list(tmp_path.iterdir()) == []
    store = SqliteStore(tmp_path)
    store.close()
    bytes_before = (tmp_path / "raft.sqlite").read_bytes()
    assert missing_store_reason(tmp_path) is None
    assert (tmp_path / "raft.sqlite").read_bytes() == bytes_before
