"""What is reported by and about members that were removed or lost their directory."""

from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.api.codec import to_time
from dnslb.election.raft.network.peer_messages import MemberRemovedMessage
from tests.election.raft.commands import expect_command_refused, log_index_of
from tests.election.raft.daemons import raft_cluster

pytestmark = pytest.mark.slow

type Clock = trio.testing.MockClock


@pytest.mark.parametrize("is_restarted", [True, False])
async def test_removed_member_reports_its_removal_and_who_requested_it(
    autojump_clock: Clock, tmp_path: Path, is_restarted: bool
) -> None:
    """This holds whichever side opened the stream."""
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        daemon_c = cluster.daemons_by_name["c"]
        if is_restarted:
            await cluster.kill(daemon_c)
            await trio.sleep(5)
            daemon_c.own_alerts_by_key.clear()
            await cluster.open("c")
        await trio.sleep(0.5)
        await daemon_a.run_raft_command("remove_server", "c", "0", author="eve")
        await trio.sleep(0.05)
        assert daemon_c.member.node.member.leader == "a"
        assert (daemon_c.member.view().role, daemon_c.member.view().leader) == ("removed", None)
        await trio.sleep(1.95)
        removed_at = to_time(round(daemon_c.clock.now().wall - 2))
        alert_text = daemon_c.alerts_by_key["raft-removed", "c"]
        assert alert_text == f"c was removed from the cluster by eve at {removed_at}"
        assert ("membership", alert_text) in daemon_c.events
        cluster_view = daemon_c.member.view()
        assert (cluster_view.role, cluster_view.leader) == ("removed", None)
        assert [member.role for member in cluster_view.members if member.is_self] == ["removed"]
        await trio.sleep(30)
        assert daemon_c.alerts_by_key == {("raft-removed", "c"): alert_text}
        assert [event for event in daemon_c.events if event[0] == "membership"].count(
            ("membership", alert_text)
        ) == 1
        assert "c was removed from its cluster" in await expect_command_refused(daemon_c, "barrier")
        assert (
            "from c, which was removed from this cluster by eve"
            in daemon_a.alerts_by_key["raft-refused", "c"]
        )


async def test_member_removed_while_down_learns_of_it_at_its_next_start(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """Any later leader informs it, since all members know. Once it is back, nothing is reported."""
    async with raft_cluster(tmp_path, "b", "c", "d") as (cluster, daemon_a):
        daemon_c = cluster.daemons_by_name["c"]
        await cluster.kill(daemon_c)
        await trio.sleep(2)
        log_index_of(await daemon_a.run_raft_command("remove_server", "c", "0", author="eve"))
        await daemon_a.run_raft_command("leadership_transfer")
        successor = await cluster.wait_for_lease_holder(excluded_name="a")
        daemon_c.own_alerts_by_key.clear()
        await cluster.open("c")
        await trio.sleep(10)
        alert_text = daemon_c.alerts_by_key["raft-removed", "c"]
        assert alert_text.startswith("the leader reports ")
        assert " reports that c was removed from this cluster by eve" in alert_text
        assert "by eve at" in alert_text
        assert daemon_c.member.view().role == "removed"
        assert "raft-no-leader" not in str(daemon_c.alerts_by_key)
        log_index_of(await successor.run_raft_command("add_voter", "c", "c:1", "0"))
        await trio.sleep(2)
        assert "raft-removed" not in str(daemon_c.alerts_by_key)
        assert daemon_c.member.view().role == "follower"
        assert daemon_c.member.view().leader == (successor.name, successor.address)
        # What was reported about it then is forgotten.
        for daemon in cluster.daemons_by_name.values():
            if daemon is not daemon_c:
                await cluster.kill(daemon)
        await trio.sleep(10)
        assert ("raft-no-leader", "c") in daemon_c.alerts_by_key
        assert "c cannot find a leader" in await expect_command_refused(daemon_c, "barrier")


async def test_refused_member_is_not_reported_as_unreachable(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """The refusal includes advice, and is shown for as long as it is the latest information."""
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        daemon_c = cluster.daemons_by_name["c"]
        await cluster.kill(daemon_c)
        daemon_c.directory.rename(tmp_path / "lost")
        await cluster.open("c")
        await trio.sleep(60)
        assert "c lost its state directory" in daemon_a.alerts_by_key["raft-refused", "c"]
        assert daemon_a.severities_by_key["raft-refused", "c"] == "warning"
        assert daemon_a.advice["raft-refused", "c"] == (
            "if its state is lost, run dnslbctl raft remove-server c; then "
            "dnslbctl raft add-voter c c:1"
        )
        assert ("raft-silent", "c") not in daemon_a.alerts_by_key
        await cluster.kill(daemon_c)
        # A brief loss of contact is less informative.
        await trio.sleep(5)
        assert "c lost its state directory" in daemon_a.alerts_by_key["raft-refused", "c"]
        await trio.sleep(15)
        assert "connection refused" in daemon_a.alerts_by_key["raft-silent", "c"]
        assert ("raft-refused", "c") not in daemon_a.alerts_by_key


async def test_list_of_removed_members_is_bounded(autojump_clock: Clock, tmp_path: Path) -> None:
    async with raft_cluster(tmp_path) as (_, daemon_a):
        for i in range(200):
            daemon_a.member._removal_notifier.receive(MemberRemovedMessage(f"m{i}", "eve", i, 0.0))
        assert len(daemon_a.member.node.removal_text_by_id) == 64
        assert "m199" in daemon_a.member.node.removal_text_by_id
        # A leader has not been removed, whatever a peer claims.
        daemon_a.member._removal_notifier.receive(MemberRemovedMessage("a", "eve", 1, 0.0))
        assert daemon_a.member.view().role == "leader"
