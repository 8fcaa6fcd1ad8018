"""An entry that cannot be decoded stops a running member, and a refused command does not."""

from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from dnslb.election.raft.storage.decision_diff import DecisionStep
from dnslb.errors import StoreError
from tests.election.raft.commands import propose_pause
from tests.election.raft.daemons import raft_cluster
from tests.election.raft.undecodable_entries import UNDECODABLE_COMMANDS


@pytest.mark.parametrize(("command", "reason"), UNDECODABLE_COMMANDS)
async def test_undecodable_entry_stops_the_member(
    autojump_clock: MockClock, tmp_path: Path, command: bytes, reason: str
) -> None:
    async def commit_entry() -> None:
        async with raft_cluster(tmp_path) as (cluster, daemon_a):
            cluster.nursery.start_soon(daemon_a.member.node._propose, command)
            await trio.sleep(10)

    with pytest.raises(ExceptionGroup) as exc_info:
        await commit_entry()
    pattern = rf"Entry \d+ of the Raft log cannot be decoded \(.*{reason}"
    assert exc_info.group_contains(StoreError, match=pattern)
    assert exc_info.value.split(StoreError)[1] is None


async def test_refused_command_stops_no_member_even_after_a_restart(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    outdated_diff = DecisionStep(since_wall=1.0, anchor_age_s=0.0, episodes=9)
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        with pytest.raises(StoreError, match=r"Nothing was changed: .* an outdated version"):
            await daemon_a.member.store.replicate((outdated_diff,))
        await propose_pause(daemon_a, "later")
        await cluster.kill(cluster.daemons_by_name["c"])
        await cluster.open("c")
        await trio.sleep(5)
        for daemon in cluster.daemons_by_name.values():
            state = daemon.member.machine.state
            assert (list(state.pauses), state.guard.episodes) == (["later"], 0)
