"""Commands and queries that one member receives and forwards to another, in memory."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
import trio.lowlevel
import trio.testing

from dnslb.election.raft.network.peer_messages import LeaderReply
from dnslb.election.raft.peers import forwarding
from dnslb.election.raft.peers.peer_queries import POLL_INTERVAL_S
from dnslb.errors import CommandRefused, NoLeader, NotLeader
from dnslb.model.election.cluster import ClusterCommand, ClusterReply
from dnslb.model.operator_commands import Command
from dnslb.model.views.status import AlertFacts, StatusAlert
from tests.election.raft.daemons import RaftCluster, RaftDaemon, raft_cluster

Clock = trio.testing.MockClock


def index(reply: ClusterReply) -> int:
    (line,) = reply.lines
    assert line == f"index: {reply.values['index']}"
    return int(str(reply.values["index"]))


async def test_commands_reach_the_leader_from_any_member(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        await trio.sleep(0.5)
        b = made.daemons["b"]
        await made.open("d")
        index(await b.raft("add_voter", "d", "d:1", "0", by="mallory"))
        assert a.events[-1][1].endswith("by mallory")
        assert index(await b.raft("barrier")) > 0
        assert (await b.raft("verify_leader")).lines == ("ok",)
        assert (await b.raft("leader")).lines == ('id: "a"', 'address: "a:1"')
        reply = await b.member.router.perform(Command("drain", ("x",), "eve"), 5)
        assert reply.sentences == ("done by a",)
        assert a.performed == [Command("drain", ("x",), "eve")]
        with pytest.raises(CommandRefused, match="not this one"):
            await b.member.router.perform(Command("drop", ("x",), "eve"), 5)


async def test_read_requests_reach_the_leader_from_any_member(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        await trio.sleep(0.5)
        b = made.daemons["b"].member
        assert await b.read("/v1/changes", {"all": "1"}) == b"a /v1/changes {'all': '1'}"
        assert await a.member.read("/v1/changes", {}) is None
        with pytest.raises(CommandRefused, match=r"too large to forward.*directly on a"):
            await b.read("huge", {})
        for name in "ac":
            await made.shut(made.daemons[name])
        await trio.sleep(3)
        with pytest.raises(NoLeader):
            await b.read("/v1/changes", {})


async def test_alerts_of_the_leader_are_shown_by_all_members(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        await trio.sleep(0.5)
        b = made.daemons["b"]
        held = StatusAlert(
            "critical", "held", "h1", a.clock.now().wall, "held by the guard", "approve"
        )
        info = StatusAlert("info", "config-restart", "x", 0.0, "nothing to do", "")
        a.member.set_alerts((held, info))
        b.member.set_alerts((held._replace(subject="h2"),))
        await trio.sleep(2.5)
        assert b.rows == {("held", "h1"): "held by the guard"}
        assert a.rows == {}, "what a follower sees is its own"
        a.member.set_alerts(())
        await trio.sleep(2.5)
        assert b.rows == {}
        a.member.set_alerts((held,))
        await trio.sleep(2.5)
        await a.member.elector.hand_over(None)
        await trio.sleep(2.5)
        follower = next(h for h in made.daemons.values() if h.member.view().role != "leader")
        assert ("held", "h1") not in follower.rows


async def test_follower_distinguishes_a_resolved_alert_from_one_that_ends_with_the_leader(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        b, key = made.daemons["b"], ("held", "h1")
        for hands_over in (False, True):
            a.member.set_alerts((StatusAlert("critical", *key, 0.0, "held", "approve"),))
            await trio.sleep(2.5)
            assert key in b.rows
            if hands_over:
                await a.member.elector.hand_over(None)
            else:
                a.member.set_alerts(())
            with trio.fail_after(5):
                while key in b.rows:  # noqa: ASYNC110
                    await trio.sleep(0.1)
            assert bool(b.member.status.why_alert_is_unchecked(*key)) == hands_over


async def test_alerts_from_an_earlier_term_of_the_same_leader_are_not_shown_again(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        b, key = made.daemons["b"], ("held", "h1")
        a.member.set_alerts((StatusAlert("critical", *key, 0.0, "held", "approve"),))
        await trio.sleep(2.5)
        assert key in b.rows
        await a.raft("leadership_transfer_to_server", "b", "b:1")
        await trio.sleep(2.5)
        # Stop the messages, to hold the moment before the new leader's first one.
        a.member.status.shared_alerts._send = lambda peer, message: True
        await b.raft("leadership_transfer_to_server", "a", "a:1")
        await trio.sleep(2.5)
        assert key not in b.rows


async def test_alerts_return_if_a_reelected_leader_does_not_send_them_again(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """Releases up to 0.3.0 do not notice a re-election between two of their alert updates."""
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        b, c, key = made.daemons["b"], made.daemons["c"], ("held", "h1")
        a.member.set_alerts((StatusAlert("critical", *key, 0.0, "held", "approve"),))
        await trio.sleep(2.5)
        assert key in c.rows
        for one in (a, b):
            one.member.status.shared_alerts._send = lambda peer, message: True
        await a.raft("leadership_transfer_to_server", "b", "b:1")
        await trio.sleep(2.5)
        await b.raft("leadership_transfer_to_server", "a", "a:1")
        await trio.sleep(7.5)
        assert key in c.rows


async def test_alerts_of_a_new_leader_about_agents_are_shown_only_if_they_last(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """After a restart, the reports reach the leader just after its election."""
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        key = ("no-quorum-of-agents", "agents")
        made.daemons["b"].member.set_alerts((StatusAlert("critical", *key, 0.0, "1 of 3", "go"),))
        await a.raft("leadership_transfer_to_server", "b", "b:1")
        await trio.sleep(2.5)
        assert key not in a.rows
        await trio.sleep(5)
        assert key in a.rows


async def test_facts_of_alerts_reach_only_the_members_that_announce_the_feature(
    autojump_clock: Clock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        new, old = made.daemons["b"], made.daemons["c"]
        await trio.sleep(0.5)

        async def refuse(path: str, alerts: object) -> bytes:
            raise CommandRefused(f"unknown question {path}")

        monkeypatch.setattr(old.member.status.poller, "answer", refuse)
        a.member.status.poller.disconnected("c")
        facts = AlertFacts(("h1", "h2"), "a.example", ("b.example",), "192.0.2.53:53", "a command")
        a.member.set_alerts((StatusAlert.new("critical", "outage", "x", "text", "step", facts),))
        await trio.sleep(POLL_INTERVAL_S + 2.5)
        assert new.rows == old.rows == {("outage", "x"): "text"}
        assert (new.facts["outage", "x"], old.facts["outage", "x"]) == (facts, None)


async def test_follower_drops_a_name_from_an_outage_as_soon_as_the_leader_does(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    def outage(*names: str) -> list[StatusAlert]:
        facts = AlertFacts(names=names)
        return [StatusAlert.new("critical", "outage", "x", " ".join(names), "step", facts)]

    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        b = made.daemons["b"]
        a.member.set_alerts(outage("api", "www"))
        await trio.sleep(POLL_INTERVAL_S + 2.5)
        assert b.rows == {("outage", "x"): "api www"}
        a.member.set_alerts(outage("www"))
        await trio.sleep(0.05)
        assert b.rows == {("outage", "x"): "www"}
        a.member.set_alerts(())
        await trio.sleep(0.05)
        assert b.rows == {}


async def test_forwarded_command_is_served_only_by_its_addressee_while_it_leads(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        await trio.sleep(0.5)
        b, carrier = made.daemons["b"], made.daemons["b"].member.forwarding
        a.works = 1.0
        async with trio.open_nursery() as nursery:

            async def forge() -> None:
                await trio.sleep(0.5)
                for ticket in carrier._waiting:
                    carrier.receive("c", LeaderReply(ticket, refusal="forged"))

            nursery.start_soon(forge)
            reply = await b.member.router.perform(Command("sync", (), "eve"), 5)
        assert reply.sentences == ("done by a",)
        with pytest.raises(NoLeader, match="c is no longer the leader"):
            await carrier.forward_raft_command("c", ClusterCommand("barrier", (), "eve"))
        a.works = 30.0
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_shut_later, made, a)
            with pytest.raises(CommandRefused, match="may or may not have been applied"):
                await b.member.router.perform(Command("sync", (), "eve"), 60)


async def _shut_later(made: RaftCluster, daemon: RaftDaemon) -> None:
    await trio.sleep(1)
    await made.shut(daemon)


async def test_request_to_a_stalled_leader_fails_soon_after_a_new_leader_is_elected(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """Its streams stay open and the request may have been executed, which the error reports
    promptly.
    """
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        await trio.sleep(0.5)
        b, began = made.daemons["b"].member, trio.current_time()
        a.member.node.transport.send = lambda *_: None  # type: ignore[method-assign]
        ended: list[float] = []

        async def read() -> None:
            with pytest.raises(CommandRefused, match="no response from a, the last known leader"):
                await b.read("/v1/changes", {})
            ended.append(trio.current_time() - began)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(read)
            with pytest.raises(CommandRefused, match="may or may not have been applied"):
                await b.router.perform(Command("sync", (), "eve"), 60)
        assert ended[0] <= 1
        assert trio.current_time() - began < 5
        assert len(a.performed) == 1


async def test_concurrent_forwarded_commands_are_limited(
    autojump_clock: Clock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(forwarding, "IN_FLIGHT_MAX", 2)
    async with raft_cluster(tmp_path, "b") as (made, a):
        await trio.sleep(0.5)
        b = made.daemons["b"].member
        a.works = 1.0
        async with trio.open_nursery() as nursery:
            for _ in range(2):
                nursery.start_soon(b.router.perform, Command("sync", (), "eve"), 5)
            await trio.sleep(0.5)
            with pytest.raises(CommandRefused, match="2 commands are already in progress"):
                await b.router.perform(Command("sync", (), "eve"), 5)
        assert len(a.performed) == 2
        assert (await b.router.perform(Command("sync", (), "eve"), 5)).sentences == ("done by a",)


async def test_nothing_is_forwarded_without_a_leader(autojump_clock: Clock, tmp_path: Path) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        b = made.daemons["b"]
        for daemon in (a, made.daemons["c"]):
            await made.shut(daemon)
        await trio.sleep(3)
        with pytest.raises(NoLeader, match="b cannot find a leader"):
            await b.raft("barrier")
        with pytest.raises(NoLeader):
            await b.member.router.perform(Command("sync", (), "eve"), 5)
        assert (await b.raft("get_configuration")).lines[1] == (
            'suffrage: VOTER id: "b" address: "b:1"'
        )


async def test_error_names_the_leader_if_there_is_no_connection_to_it(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        await trio.sleep(0.5)
        b = made.daemons["b"]
        made.isolate(b)
        while b.member.node.transport.peers:
            await trio.lowlevel.checkpoint()
        b.member.node.member._engine.leader = "a"
        with pytest.raises(NotLeader) as caught:
            await b.member.router.perform(Command("sync", (), "eve"), 0)
        assert (caught.value.leader_id, caught.value.leader_address) == ("a", "a:1")
        assert a.performed == []
