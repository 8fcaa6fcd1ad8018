"""Relaying health reports between members: ages, differing lists, limits and loop prevention."""

from __future__ import annotations

import math
from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.config.tables.loadbalancers import ENDPOINTS_MAX
from dnslb.election.raft.consensus.messages import PEER_PAYLOAD_BYTES_MAX
from dnslb.election.raft.network import peer_messages
from dnslb.election.raft.network.peer_messages import (
    REPORT_MESSAGES_MAX,
    LeaderReply,
    MonitorIdsMessage,
    PeerMessage,
    RelayedReport,
    SoftwareInfoMessage,
)
from dnslb.election.raft.peers.report_relay import ReportRelay
from dnslb.errors import InvalidValue
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP, Report
from dnslb.net.clock import FakeClock
from dnslb.net.watchable import Watchable
from tests.election.raft.daemons import raft_cluster
from tests.reasons import decoded, texts

Clock = trio.testing.MockClock
ONE, TWO, THREE = (Monitor.from_url(f"tcp://192.0.2.{i}:80") for i in (1, 2, 3))
LIST = MonitorList((ONE, TWO), (0, 1))


def report(agent: str, votes: bytes = bytes((UP, DOWN)), **more: object) -> Report:
    now = FakeClock().now()
    given: dict[str, object] = {
        "monitors": LIST,
        "reasons": decoded({1: "refused"}),
        "arrived_mono": now.mono,
        "arrived_wall": now.wall,
        **more,
    }
    return Report(agent=agent, votes=votes, **given)  # type: ignore[arg-type]


async def hand(given: Report, ours: MonitorList, later_s: float = 0.0) -> list[Report]:
    """Return a report as another member decodes it, with its own list and clocks."""
    said: list[PeerMessage] = []
    here = ReportRelay(FakeClock(), lambda peer, aside: said.append(aside))
    here.connected("b")
    await trio.sleep(later_s)
    here.relay(given)
    there = ReportRelay(FakeClock(boot_at=5, wall_at=99), lambda peer, aside: None)
    there.connected("a")
    got: list[Report] = []

    async def deliver(one: Report) -> None:
        await trio.lowlevel.checkpoint()
        got.append(one)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(there.run, deliver, Watchable(ours))
        await trio.testing.wait_all_tasks_blocked()
        for aside in said:
            heard = peer_messages.from_bytes(peer_messages.to_bytes(aside))
            assert isinstance(heard, MonitorIdsMessage | RelayedReport)
            there.receive("a", heard)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert list(there.latest_reports) == got
    return got


async def test_a_report_arrives_with_its_age(autojump_clock: Clock) -> None:
    (got,) = await hand(report("a", age_s=2.0), LIST, later_s=3.0)
    assert (got.agent, got.votes, texts(got.reasons), got.complete) == (
        *("a", bytes((UP, DOWN)), {1: "refused"}),
        True,
    )
    assert got.age_s == pytest.approx(5.0)
    assert got.arrived_mono == pytest.approx(3.0)
    assert (got.via, got.sent_wall) == ("member a", None)


async def test_agent_timestamp_is_relayed_as_an_age(autojump_clock: Clock) -> None:
    wall = FakeClock().now().wall
    (got,) = await hand(report("a", sent_wall=wall - 7), LIST, later_s=1.0)
    assert got.sent_wall is not None
    assert got.arrived_wall - got.sent_wall == pytest.approx(8.0)


async def test_votes_are_matched_by_monitor_id_if_the_monitor_lists_differ(
    autojump_clock: Clock,
) -> None:
    (got,) = await hand(report("a"), MonitorList((THREE, TWO, ONE), (0, 1, 2)))
    assert got.votes == bytes((UNKNOWN, DOWN, UP))
    assert texts(got.reasons) == {1: "refused"}
    assert not got.complete, "it says nothing about one of ours"


@pytest.mark.parametrize("is_gone", [False, True])
async def test_votes_that_arrived_before_a_reload_count_for_the_checks_that_it_adds(
    autojump_clock: Clock, is_gone: bool
) -> None:
    relay = ReportRelay(FakeClock(), lambda peer, aside: None)
    ours = Watchable(MonitorList((ONE,), (0,)))
    send, delivered = trio.open_memory_channel[Report](10)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(relay.run, send.send, ours)
        await trio.testing.wait_all_tasks_blocked()
        relay.connected("a")
        relay.receive("a", MonitorIdsMessage(LIST.ids))
        relay.receive("a", RelayedReport("a", bytes((UP, DOWN)), 1.0, None, True, {}))
        relay.receive("a", MonitorIdsMessage((THREE.id,)))  # For another agent's report.
        first = await delivered.receive()
        if is_gone:
            relay.disconnected("a")
            assert (await delivered.receive()).cut_off
        await trio.sleep(3)
        ours.set(LIST)
        await trio.testing.wait_all_tasks_blocked()
        if not is_gone:
            again = delivered.receive_nowait()
            assert (again.votes, again.seen_mono) == (bytes((UP, DOWN)), first.seen_mono)
        assert delivered.statistics().current_buffer_used == 0
        nursery.cancel_scope.cancel()


async def test_unrecognized_vote_value_is_treated_as_unknown(autojump_clock: Clock) -> None:
    (got,) = await hand(report("a", bytes((9, UP))), LIST)
    assert got.votes == bytes((UNKNOWN, UP))


async def test_relayed_and_stored_reports_are_not_relayed_again(
    autojump_clock: Clock,
) -> None:
    assert await hand(report("a", via="member c"), LIST) == []
    assert await hand(report("a", stored=True), LIST) == []


async def test_monitor_list_is_sent_once_and_a_new_peer_gets_the_latest_report() -> None:
    said: list[tuple[str, PeerMessage]] = []
    relay = ReportRelay(FakeClock(), lambda peer, aside: said.append((peer, aside)))
    relay.connected("b")
    relay.relay(report("a"))
    relay.relay(report("a", bytes((UP, UP))))
    assert [type(aside) for _, aside in said] == [MonitorIdsMessage, RelayedReport, RelayedReport]
    said.clear()
    relay.connected("c")
    assert [(peer, type(aside)) for peer, aside in said] == [
        ("c", MonitorIdsMessage),
        ("c", RelayedReport),
    ]
    relay.disconnected("b")
    relay.disconnected("c")
    said.clear()
    relay.relay(report("a"))
    assert said == []


async def test_votes_without_a_monitor_list_or_with_the_wrong_length_are_ignored() -> None:
    relay = ReportRelay(FakeClock(), lambda peer, aside: None)
    relay._monitors = Watchable(LIST)
    handed = RelayedReport("a", bytes((UP,)), 0.0, None, True, {})
    relay.receive("b", handed)
    relay.connected("b")
    relay.receive("b", handed)
    relay.receive("b", MonitorIdsMessage((ONE.id, TWO.id)))
    relay.receive("b", handed)
    assert relay.latest_reports == ()


@pytest.mark.parametrize("age_s", [-1.0, math.nan, math.inf])
def test_relayed_report_with_an_invalid_age_is_rejected(age_s: float) -> None:
    data = peer_messages.to_bytes(RelayedReport("a", b"", age_s, None, True, {}))
    with pytest.raises(InvalidValue):
        peer_messages.from_bytes(data)


@pytest.mark.parametrize(
    "data",
    [b"", b"\xc0", peer_messages.to_bytes(["farewell"]), peer_messages.to_bytes(["facts", "x"])],
)
def test_malformed_peer_message_is_rejected(data: bytes) -> None:
    with pytest.raises(InvalidValue, match="invalid peer message"):
        peer_messages.from_bytes(data)
    assert peer_messages.from_bytes(
        peer_messages.to_bytes(SoftwareInfoMessage("0.1.0", "ab"))
    ) == SoftwareInfoMessage("0.1.0", "ab")


async def test_members_relay_reports_and_alert_on_differing_configs(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        b = made.daemons["b"]
        for daemon in made.daemons.values():
            daemon.monitors.set(LIST)
            daemon.member.announce_config_digest("d1")
        await trio.sleep(0.5)
        a.member.source.relay(report("a"))
        await trio.sleep(0.1)
        for name in "bc":
            (got,) = made.daemons[name].reports
            assert (got.agent, got.votes, got.via) == ("a", bytes((UP, DOWN)), "member a")
        assert "config-differs" not in str(a.rows)
        b.member.announce_config_digest("d2")
        await trio.sleep(1.5)
        assert a.rows["config-differs", "b"].startswith(
            "the configuration of b differs from that of a"
        )
        assert a.steps["config-differs", "b"].endswith("; a is the leader")
        assert {key: row for key, row in b.rows.items() if key[0] == "config-differs"} == {
            ("config-differs", "a"): "the configuration of b differs from that of a and c"
        }
        assert made.daemons["c"].steps["config-differs", "b"].endswith("; c matches the leader a")
        views = {one.id: one for one in a.member.view().members}
        assert [views[name].config_digest for name in "abc"] == ["d1", "d2", "d1"]
        assert [views[name].lag for name in "abc"] == [0, 0, 0]
        last_contact_s = views["b"].last_contact_s
        assert last_contact_s is not None
        assert last_contact_s < 0.2
        b.member.announce_config_digest("d1")
        await trio.sleep(1.5)
        assert ("config-differs", "b") not in a.rows
        why_unchecked = a.member.status.why_alert_is_unchecked
        assert why_unchecked("config-differs", "b") == ""
        b.member.announce_config_digest("d3")
        await trio.sleep(1.5)
        assert ("config-differs", "b") in a.rows
        await made.shut(b)
        await trio.sleep(1.5)
        assert ("config-differs", "b") not in a.rows
        assert why_unchecked("config-differs", "b") == "cannot be checked while b is disconnected"


async def test_config_is_agreed_only_while_all_voters_announce_the_same_digest(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """A voter that is unreachable, or has not announced a digest on this stream, does not agree."""
    async with raft_cluster(tmp_path, "b", "c") as (made, a):
        b = made.daemons["b"]
        for daemon in made.daemons.values():
            daemon.member.announce_config_digest("d1")
            await trio.sleep(0.1)
        assert [one.agreed for one in made.daemons.values()] == [["d1"]] * 3
        b.member.announce_config_digest("d2")
        await trio.sleep(0.1)
        assert [one.agreed for one in made.daemons.values()] == [["d1", ""]] * 3
        b.member.announce_config_digest("d1")
        await trio.sleep(0.1)
        assert [one.agreed[-1] for one in made.daemons.values()] == ["d1"] * 3
        await made.shut(b)
        assert a.agreed == ["d1", "", "d1", ""]
        await made.open("b")
        await trio.sleep(3)
        assert a.agreed == ["d1", "", "d1", ""]
        b.member.announce_config_digest("d1")
        await trio.sleep(0.1)
        assert a.agreed[4:] == ["d1"]
        await a.raft("demote_voter", "b", "0")
        b.member.announce_config_digest("d3")
        await trio.sleep(0.1)
        assert a.agreed[4:] == ["d1"]
        assert b.agreed[-1] == ""


async def test_leader_with_a_config_error_transfers_to_a_member_with_another_config(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (made, a), trio.open_nursery() as nursery:
        for daemon in made.daemons.values():
            daemon.member.announce_config_digest("bad")
        nursery.start_soon(a.member.yield_to_other_config)
        await trio.sleep(10)
        assert a.member.node.member.role == "leader"  # the others are no better
        made.daemons["c"].member.announce_config_digest("good")
        await trio.sleep(5)
        assert a.member.node.member.leader == "c"
        await made.daemons["c"].raft("leadership_transfer_to_server", "a", "a:1")
        await trio.sleep(10)
        assert a.member.node.member.role == "leader"  # only once
        nursery.cancel_scope.cancel()


# ---------------------------------------------------------------------------------- how much it is


def test_the_largest_report_of_the_largest_configuration_fits() -> None:
    """Nothing needs truncating, even with a message of four-byte characters for each possible
    check.
    """
    ids = MonitorIdsMessage((ONE.id,) * ENDPOINTS_MAX)
    messages = dict.fromkeys(range(9_000, 9_000 + REPORT_MESSAGES_MAX), "\U0001f600" * 200)
    worst = RelayedReport("a" * 300, bytes(ENDPOINTS_MAX), 1.5, 1.5, True, messages)
    for aside in (ids, worst):
        data = peer_messages.to_bytes(aside)
        assert peer_messages.from_bytes(data) == aside
        assert len(data) < PEER_PAYLOAD_BYTES_MAX / 2


async def test_oversized_peer_message_is_dropped_and_logged_once(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b") as (_, a):
        for _ in range(2):
            a.member.forwarding.send("b", LeaderReply(1, read=bytes(PEER_PAYLOAD_BYTES_MAX)))
        (noted,) = [text for kind, text in a.events if kind == "notice"]
        assert noted.startswith("dropped a message of type answered to another member: 2097")


async def test_own_report_of_a_disconnected_member_is_marked_as_cut_off(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """Reports that it only relayed for other agents expire by themselves."""
    async with raft_cluster(tmp_path, "b") as (made, a):
        b = made.daemons["b"]
        for daemon in (a, b):
            daemon.monitors.set(LIST)
        for agent in ("b", "x"):
            b.member.source.relay(report(agent))
        await trio.sleep(0.5)
        assert [one.agent for one in a.reports] == ["b", "x"]
        for lasts_s, cut_off in ((9.0, 0), (12.0, 1)):
            await made.shut(b)
            await trio.sleep(lasts_s)
            assert [one.agent for one in a.reports if one.cut_off] == ["b"] * cut_off
            await made.open("b")
            b.monitors.set(LIST)
            await trio.sleep(2.0)
