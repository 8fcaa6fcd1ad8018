"""The cluster's epoch is raised above a marker that the operator has approved taking over."""

from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.errors import StoreError
from dnslb.model.election.lease import EPOCH_MAX
from tests.election.raft.daemons import raft_cluster

type Clock = trio.testing.MockClock


@pytest.mark.slow
async def test_raised_epoch_takes_effect_in_the_next_term(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """The epoch is above any marker that was seen, and at least the wall clock.

    Tokens do not change within a term. The next leader uses the new epoch, and a restart keeps it.
    """
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await trio.sleep(0.5)
        old_lease = daemon_a.lease
        assert old_lease is not None
        marker_epoch = old_lease.token.epoch + 1000
        await daemon_a.member.take_over_zone("example.org", marker_epoch)
        tokens = {lease.token for lease in daemon_a.leases if lease is not None}
        assert tokens == {old_lease.token}
        assert daemon_a.member.node.member.role == "follower"
        successor = await cluster.wait_for_lease_holder()
        assert successor.lease is not None
        assert successor.lease.token.epoch == marker_epoch + 1
        assert successor.lease.term > old_lease.term
        assert successor.member.knows_marker("example.org")
        assert f"raised the cluster's epoch to {marker_epoch + 1} to take over" in str(
            daemon_a.events
        )
        # Another zone's, seen before that and not as new.
        await successor.member.take_over_zone("example.net", marker_epoch - 500)
        successor = await cluster.wait_for_lease_holder()
        assert successor.lease is not None
        assert successor.lease.token.epoch == marker_epoch + 1
        assert successor.member.knows_marker("example.net")
        # One that is behind the wall clock.
        successor.clock.jump_wall(marker_epoch * 2.0)
        successor = await cluster.wait_for_lease_holder()
        now_wall = int(successor.clock.now().wall)
        await successor.member.take_over_zone("example.org", marker_epoch + 1)
        next_leader = await cluster.wait_for_lease_holder()
        assert next_leader.lease is not None
        assert next_leader.lease.token.epoch >= now_wall


async def test_an_epoch_that_cannot_be_raised_changes_nothing(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await trio.sleep(0.5)
        old_lease = daemon_a.lease
        assert old_lease is not None
        with pytest.raises(StoreError, match="dnslb fence reset"):
            await daemon_a.member.take_over_zone("example.org", EPOCH_MAX)
        daemon_b = cluster.daemons_by_name["b"]
        with pytest.raises(StoreError, match="b is not the leader"):
            await daemon_b.member.take_over_zone("example.org", old_lease.token.epoch)
        assert daemon_a.member.node.member.configuration.epoch == old_lease.token.epoch
        assert not daemon_a.member.knows_marker("example.org")
