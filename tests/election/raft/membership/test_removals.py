"""What is reported by and about members that were removed or lost their directory."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.api.codec import to_time
from dnslb.election.raft.network.peer_messages import MemberRemovedMessage
from tests.election.raft.commands import index, refusal_message
from tests.election.raft.daemons import raft_cluster

Clock = trio.testing.MockClock


@pytest.mark.parametrize("is_restarted", [True, False])
async def test_removed_member_reports_its_removal_and_who_requested_it(
    autojump_clock: Clock, tmp_path: Path, is_restarted: bool
) -> None:
    """This holds whichever side opened the stream."""
    async with raft_cluster(tmp_path, "b", "c") as (cluster, a):
        c = cluster.daemons["c"]
        if is_restarted:
            await cluster.kill(c)
            await trio.sleep(5)
            c.alerts.clear()
            await cluster.open("c")
        await trio.sleep(0.5)
        await a.raft("remove_server", "c", "0", author="eve")
        await trio.sleep(0.05)
        assert c.member.node.member.leader == "a"
        assert (c.member.view().role, c.member.view().leader) == ("removed", None)
        await trio.sleep(1.95)
        removed_at = to_time(round(c.clock.now().wall - 2))
        alert_text = c.alerts["raft-removed", "c"]
        assert alert_text == f"c was removed from the cluster by eve at {removed_at}"
        assert ("membership", alert_text) in c.events
        view = c.member.view()
        assert (view.role, view.leader) == ("removed", None)
        assert [server.role for server in view.members if server.is_self] == ["removed"]
        await trio.sleep(30)
        assert c.alerts == {("raft-removed", "c"): alert_text}
        assert [event for event in c.events if event[0] == "membership"].count(
            ("membership", alert_text)
        ) == 1
        assert "c was removed from its cluster" in await refusal_message(c, "barrier")
        assert "from c, which was removed from this cluster by eve" in a.alerts["raft-refused", "c"]


async def test_member_removed_while_down_learns_of_it_at_its_next_start(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """Any later leader informs it, since all members know. Once it is back, nothing is reported."""
    async with raft_cluster(tmp_path, "b", "c", "d") as (cluster, a):
        c = cluster.daemons["c"]
        await cluster.kill(c)
        await trio.sleep(2)
        index(await a.raft("remove_server", "c", "0", author="eve"))
        await a.raft("leadership_transfer")
        successor = await cluster.wait_lease(ignore="a")
        c.alerts.clear()
        await cluster.open("c")
        await trio.sleep(10)
        sentence = c.alerts["raft-removed", "c"]
        assert sentence.startswith("the leader reports ")
        assert " reports that c was removed from this cluster by eve" in sentence
        assert "by eve at" in sentence
        assert c.member.view().role == "removed"
        assert "raft-no-leader" not in str(c.alerts)
        index(await successor.raft("add_voter", "c", "c:1", "0"))
        await trio.sleep(2)
        assert "raft-removed" not in str(c.alerts)
        assert c.member.view().role == "follower"
        assert c.member.view().leader == (successor.name, successor.address)
        # What was reported about it then is forgotten.
        for daemon in cluster.daemons.values():
            if daemon is not c:
                await cluster.kill(daemon)
        await trio.sleep(10)
        assert ("raft-no-leader", "c") in c.alerts
        assert "c cannot find a leader" in await refusal_message(c, "barrier")


async def test_refused_member_is_not_reported_as_unreachable(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """The refusal includes advice, and is shown for as long as it is the latest information."""
    async with raft_cluster(tmp_path, "b", "c") as (cluster, a):
        c = cluster.daemons["c"]
        await cluster.kill(c)
        c.directory.rename(tmp_path / "lost")
        await cluster.open("c")
        await trio.sleep(60)
        assert "c lost its state directory" in a.alerts["raft-refused", "c"]
        assert a.severities["raft-refused", "c"] == "warning"
        assert a.steps["raft-refused", "c"] == (
            "if its state is lost, run dnslbctl raft remove-server c; then "
            "dnslbctl raft add-voter c c:1"
        )
        assert ("raft-silent", "c") not in a.alerts
        await cluster.kill(c)
        # A brief loss of contact is less informative.
        await trio.sleep(5)
        assert "c lost its state directory" in a.alerts["raft-refused", "c"]
        await trio.sleep(15)
        assert "connection refused" in a.alerts["raft-silent", "c"]
        assert ("raft-refused", "c") not in a.alerts


async def test_list_of_removed_members_is_bounded(autojump_clock: Clock, tmp_path: Path) -> None:
    async with raft_cluster(tmp_path) as (_, a):
        for i in range(200):
            a.member._removals.receive(MemberRemovedMessage(f"m{i}", "eve", i, 0.0))
        assert len(a.member.node.removed_members) == 64
        assert "m199" in a.member.node.removed_members
        # A leader has not been removed, whatever a peer claims.
        a.member._removals.receive(MemberRemovedMessage("a", "eve", 1, 0.0))
        assert a.member.view().role == "leader"
