"""Relaying health reports between members: ages, differing lists, limits and loop prevention."""

import math
from pathlib import Path

import pytest
import trio
import trio.testing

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
from dnslb.model.balancers.limits import ENDPOINTS_MAX
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, PRESUMED_DOWN, UNKNOWN, UP, Report
from dnslb.model.votes.server_errors import ErrorCount
from dnslb.net.watchable import Watchable
from tests.election.raft.daemons import raft_cluster
from tests.fake_clock import FakeClock
from tests.reasons import decode_reasons, reason_texts

type Clock = trio.testing.MockClock
MONITOR_1, MONITOR_2, MONITOR_3 = (Monitor.from_url(f"tcp://192.0.2.{i}:80") for i in (1, 2, 3))
MONITORS = MonitorList((MONITOR_1, MONITOR_2), (0, 1))


def make_report(agent: str, votes: bytes = bytes((UP, DOWN)), **overrides: object) -> Report:
    now = FakeClock().now()
    fields: dict[str, object] = {
        "monitors": MONITORS,
        "reasons": decode_reasons({1: "refused"}),
        "arrived_mono": now.mono,
        "arrived_wall": now.wall,
        **overrides,
    }
    return Report(agent=agent, votes=votes, **fields)  # type: ignore[arg-type]


async def relay_report(
    sent_report: Report, receiver_monitors: MonitorList, delay_s: float = 0.0
) -> list[Report]:
    """Return a report as another member decodes it, with its own list and clocks."""
    sent_messages: list[PeerMessage] = []
    sender = ReportRelay(FakeClock(), lambda peer, message: sent_messages.append(message))
    sender.on_connected("b")
    await trio.sleep(delay_s)
    sender.relay(sent_report)
    receiver = ReportRelay(FakeClock(boot_at=5, wall_at=99), lambda peer, message: None)
    receiver.on_connected("a")
    received_reports: list[Report] = []

    async def deliver(received_report: Report) -> None:
        await trio.lowlevel.checkpoint()
        received_reports.append(received_report)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(receiver.run, deliver, Watchable(receiver_monitors))
        await trio.testing.wait_all_tasks_blocked()
        for message in sent_messages:
            decoded_message = peer_messages.decode_peer_message(
                peer_messages.encode_peer_message(message)
            )
            assert isinstance(decoded_message, MonitorIdsMessage | RelayedReport)
            receiver.receive("a", decoded_message)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert list(receiver.latest_reports) == received_reports
    return received_reports


async def test_a_report_arrives_with_its_age(autojump_clock: Clock) -> None:
    (received_report,) = await relay_report(make_report("a", age_s=2.0), MONITORS, delay_s=3.0)
    assert (
        received_report.agent,
        received_report.votes,
        reason_texts(received_report.reasons),
        received_report.complete,
    ) == (
        *("a", bytes((UP, DOWN)), {1: "refused"}),
        True,
    )
    assert received_report.age_s == pytest.approx(5.0)
    assert received_report.arrived_mono == pytest.approx(3.0)
    assert (received_report.via, received_report.sent_wall) == ("member a", None)


@pytest.mark.parametrize(("sent", "received"), [(None, None), ({}, {}), ({0: 1.5, 1: 2}, {1: 1.5})])
async def test_passes_are_relayed_for_the_checks_that_both_members_have(
    autojump_clock: Clock, sent: dict[int, float] | None, received: dict[int, float] | None
) -> None:
    own_monitors = MonitorList((MONITOR_3, MONITOR_1), (0, 1))
    (report,) = await relay_report(make_report("a", pass_ages_s=sent), own_monitors)
    assert report.pass_ages_s == received


@pytest.mark.parametrize(
    ("sent", "received"),
    [(None, None), ({}, {}), ({0: ErrorCount(2, 9), 1: ErrorCount(1, 9)}, {1: (2, 9)})],
)
async def test_error_counts_are_relayed_for_the_checks_that_both_members_have(
    autojump_clock: Clock, sent: dict[int, ErrorCount] | None, received: object
) -> None:
    own_monitors = MonitorList((MONITOR_3, MONITOR_1), (0, 1))
    (report,) = await relay_report(make_report("a", error_counts=sent), own_monitors)
    assert report.error_counts == received


@pytest.mark.parametrize("vote", [DOWN, UNKNOWN], ids=["passed before", "unchecked"])
async def test_presumptions_do_not_count_towards_the_limit_on_messages(
    autojump_clock: Clock, vote: int
) -> None:
    count = REPORT_MESSAGES_MAX + 2
    monitors = MonitorList(tuple(Monitor("tcp", "192.0.2.1", 1 + n) for n in range(count)))
    reasons = {**dict.fromkeys(range(count), PRESUMED_DOWN), **decode_reasons({count - 1: "bad"})}
    report = make_report("a", bytes([vote] * count), monitors=monitors, reasons=reasons)
    (received_report,) = await relay_report(report, monitors)
    assert (received_report.votes, received_report.reasons) == (report.votes, reasons)


async def test_reason_is_relayed_with_its_fields_and_as_printable_text(
    autojump_clock: Clock,
) -> None:
    reasons = {0: Reason("other", "timed out, it says"), 1: Reason("certificate", " a\nb", 403)}
    (received_report,) = await relay_report(make_report("a", reasons=reasons), MONITORS)
    assert received_report.reasons == {0: reasons[0], 1: Reason("certificate", " a b", 403)}


async def test_agent_timestamp_is_relayed_as_an_age(autojump_clock: Clock) -> None:
    now_wall = FakeClock().now().wall
    (received_report,) = await relay_report(
        make_report("a", sent_wall=now_wall - 7), MONITORS, delay_s=1.0
    )
    assert received_report.sent_wall is not None
    assert received_report.arrived_wall - received_report.sent_wall == pytest.approx(8.0)


async def test_votes_are_matched_by_monitor_id_if_the_monitor_lists_differ(
    autojump_clock: Clock,
) -> None:
    (received_report,) = await relay_report(
        make_report("a"), MonitorList((MONITOR_3, MONITOR_2, MONITOR_1), (0, 1, 2))
    )
    assert received_report.votes == bytes((UNKNOWN, DOWN, UP))
    assert reason_texts(received_report.reasons) == {
        0: "its configuration does not have this check",
        1: "refused",
    }
    assert not received_report.complete, "it says nothing about one of ours"
    assert received_report.has_finished_round


async def test_incomplete_report_that_lacks_a_check_is_no_full_round(autojump_clock: Clock) -> None:
    report = make_report("a", complete=False)
    (received_report,) = await relay_report(report, MonitorList((MONITOR_3, MONITOR_1), (0, 1)))
    assert (received_report.reasons, received_report.has_finished_round) == ({}, False)


@pytest.mark.parametrize("is_disconnected", [False, True])
async def test_votes_that_arrived_before_a_reload_count_for_the_checks_that_it_adds(
    autojump_clock: Clock, is_disconnected: bool
) -> None:
    relay = ReportRelay(FakeClock(), lambda peer, message: None)
    monitors = Watchable(MonitorList((MONITOR_1,), (0,)))
    send_channel, receive_channel = trio.open_memory_channel[Report](10)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(relay.run, send_channel.send, monitors)
        await trio.testing.wait_all_tasks_blocked()
        relay.on_connected("a")
        relay.receive("a", MonitorIdsMessage(MONITORS.ids))
        relay.receive("a", RelayedReport("a", bytes((UP, DOWN)), 1.0, None, True, {}))
        relay.receive("a", MonitorIdsMessage((MONITOR_3.id,)))  # For another agent's report.
        first_report = await receive_channel.receive()
        if is_disconnected:
            relay.on_disconnected("a")
            assert (await receive_channel.receive()).is_cut_off
        await trio.sleep(3)
        monitors.set(MONITORS)
        await trio.testing.wait_all_tasks_blocked()
        if not is_disconnected:
            second_report = receive_channel.receive_nowait()
            assert (second_report.votes, second_report.produced_mono) == (
                bytes((UP, DOWN)),
                first_report.produced_mono,
            )
        assert receive_channel.statistics().current_buffer_used == 0
        nursery.cancel_scope.cancel()


async def test_unrecognized_vote_value_is_treated_as_unknown(autojump_clock: Clock) -> None:
    (received_report,) = await relay_report(make_report("a", bytes((9, UP))), MONITORS)
    assert received_report.votes == bytes((UNKNOWN, UP))


async def test_relayed_and_stored_reports_are_not_relayed_again(
    autojump_clock: Clock,
) -> None:
    assert await relay_report(make_report("a", via="member c"), MONITORS) == []
    assert await relay_report(make_report("a", stored=True), MONITORS) == []


async def test_monitor_list_is_sent_once_and_a_new_peer_gets_the_latest_report() -> None:
    sent_messages: list[tuple[str, PeerMessage]] = []
    relay = ReportRelay(FakeClock(), lambda peer, message: sent_messages.append((peer, message)))
    relay.on_connected("b")
    relay.relay(make_report("a"))
    relay.relay(make_report("a", bytes((UP, UP))))
    assert [type(message) for _, message in sent_messages] == [
        MonitorIdsMessage,
        RelayedReport,
        RelayedReport,
    ]
    sent_messages.clear()
    relay.on_connected("c")
    assert [(peer, type(message)) for peer, message in sent_messages] == [
        ("c", MonitorIdsMessage),
        ("c", RelayedReport),
    ]
    relay.on_disconnected("b")
    relay.on_disconnected("c")
    sent_messages.clear()
    relay.relay(make_report("a"))
    assert sent_messages == []


async def test_votes_without_a_monitor_list_or_with_the_wrong_length_are_ignored() -> None:
    relay = ReportRelay(FakeClock(), lambda peer, message: None)
    relay._monitors = Watchable(MONITORS)
    relayed_report = RelayedReport("a", bytes((UP,)), 0.0, None, True, {})
    relay.receive("b", relayed_report)
    relay.on_connected("b")
    relay.receive("b", relayed_report)
    relay.receive("b", MonitorIdsMessage((MONITOR_1.id, MONITOR_2.id)))
    relay.receive("b", relayed_report)
    assert relay.latest_reports == ()


@pytest.mark.parametrize("age_s", [-1.0, math.nan, math.inf])
def test_relayed_report_with_an_invalid_age_is_rejected(age_s: float) -> None:
    data = peer_messages.encode_peer_message(RelayedReport("a", b"", age_s, None, True, {}))
    with pytest.raises(InvalidValue):
        peer_messages.decode_peer_message(data)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc0",
        peer_messages.encode_peer_message(["farewell"]),
        peer_messages.encode_peer_message(["facts", "x"]),
    ],
)
def test_malformed_peer_message_is_rejected(data: bytes) -> None:
    with pytest.raises(InvalidValue, match="invalid peer message"):
        peer_messages.decode_peer_message(data)
    assert peer_messages.decode_peer_message(
        peer_messages.encode_peer_message(SoftwareInfoMessage("0.1.0", "ab"))
    ) == SoftwareInfoMessage("0.1.0", "ab")


@pytest.mark.slow
async def test_members_relay_reports_and_alert_on_differing_configs(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        daemon_b = cluster.daemons_by_name["b"]
        for daemon in cluster.daemons_by_name.values():
            daemon.monitors.set(MONITORS)
            daemon.member.announce_config_digest("d1")
        await trio.sleep(0.5)
        daemon_a.member.report_relay.relay(make_report("a"))
        await trio.sleep(0.1)
        for name in "bc":
            (received_report,) = cluster.daemons_by_name[name].reports
            assert (received_report.agent, received_report.votes, received_report.via) == (
                "a",
                bytes((UP, DOWN)),
                "member a",
            )
        assert "config-differs" not in str(daemon_a.alerts_by_key)
        daemon_b.member.announce_config_digest("d2")
        await trio.sleep(1.5)
        assert daemon_a.alerts_by_key["config-differs", "b"].startswith(
            "the configuration of b differs from that of a"
        )
        assert daemon_a.advice["config-differs", "b"].endswith("; a is the leader")
        assert {
            key: text for key, text in daemon_b.alerts_by_key.items() if key[0] == "config-differs"
        } == {("config-differs", "a"): "the configuration of b differs from that of a and c"}
        assert (
            cluster.daemons_by_name["c"]
            .advice["config-differs", "b"]
            .endswith("; c matches the leader a")
        )
        views_by_id = {member.id: member for member in daemon_a.member.view().members}
        assert [views_by_id[name].config_digest for name in "abc"] == ["d1", "d2", "d1"]
        assert [views_by_id[name].lag for name in "abc"] == [0, 0, 0]
        last_contact_s = views_by_id["b"].last_contact_s
        assert last_contact_s is not None
        assert last_contact_s < 0.2
        daemon_b.member.announce_config_digest("d1")
        await trio.sleep(1.5)
        assert ("config-differs", "b") not in daemon_a.alerts_by_key
        get_unchecked_reason = daemon_a.member.status.unchecked_alert_reason
        assert get_unchecked_reason("config-differs", "b") == ""
        daemon_b.member.announce_config_digest("d3")
        await trio.sleep(1.5)
        assert ("config-differs", "b") in daemon_a.alerts_by_key
        await cluster.kill(daemon_b)
        await trio.sleep(1.5)
        assert ("config-differs", "b") not in daemon_a.alerts_by_key
        assert (
            get_unchecked_reason("config-differs", "b")
            == "cannot be checked while b is disconnected"
        )


@pytest.mark.slow
async def test_config_is_agreed_only_while_all_voters_announce_the_same_digest(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """A voter that is unreachable, or has not announced a digest on this stream, does not agree."""
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        daemon_b = cluster.daemons_by_name["b"]
        for daemon in cluster.daemons_by_name.values():
            daemon.member.announce_config_digest("d1")
            await trio.sleep(0.1)
        assert [daemon.agreed_digests for daemon in cluster.daemons_by_name.values()] == [
            ["d1"]
        ] * 3
        daemon_b.member.announce_config_digest("d2")
        await trio.sleep(0.1)
        assert [daemon.agreed_digests for daemon in cluster.daemons_by_name.values()] == [
            ["d1", ""]
        ] * 3
        daemon_b.member.announce_config_digest("d1")
        await trio.sleep(0.1)
        assert [daemon.agreed_digests[-1] for daemon in cluster.daemons_by_name.values()] == [
            "d1"
        ] * 3
        await cluster.kill(daemon_b)
        assert daemon_a.agreed_digests == ["d1", "", "d1", ""]
        await cluster.open("b")
        await trio.sleep(3)
        assert daemon_a.agreed_digests == ["d1", "", "d1", ""]
        daemon_b.member.announce_config_digest("d1")
        await trio.sleep(0.1)
        assert daemon_a.agreed_digests[4:] == ["d1"]
        await daemon_a.run_raft_command("demote_voter", "b", "0")
        daemon_b.member.announce_config_digest("d3")
        await trio.sleep(0.1)
        assert daemon_a.agreed_digests[4:] == ["d1"]
        assert daemon_b.agreed_digests[-1] == ""


@pytest.mark.slow
async def test_leader_with_a_config_error_transfers_to_a_member_with_another_config(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with (
        raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a),
        trio.open_nursery() as nursery,
    ):
        for daemon in cluster.daemons_by_name.values():
            daemon.member.announce_config_digest("bad")
        nursery.start_soon(daemon_a.member.yield_to_other_config)
        await trio.sleep(10)
        assert daemon_a.member.node.member.role == "leader"  # the others are no better
        cluster.daemons_by_name["c"].member.announce_config_digest("good")
        await trio.sleep(5)
        assert daemon_a.member.node.member.leader == "c"
        await cluster.daemons_by_name["c"].run_raft_command(
            "leadership_transfer_to_server", "a", "a:1"
        )
        await trio.sleep(10)
        assert daemon_a.member.node.member.role == "leader"  # only once
        nursery.cancel_scope.cancel()


# ---------------------------------------------------------------------------------- how much it is


def test_the_largest_report_of_the_largest_configuration_fits() -> None:
    """Nothing needs truncating, even with a message of four-byte characters for each possible
    check.
    """
    ids_message = MonitorIdsMessage((MONITOR_1.id,) * ENDPOINTS_MAX)
    text = "\U0001f600" * 200
    reason = Reason("external-redirect", text, 302, text, text, "intermediate-certificate")
    reasons_by_index = dict.fromkeys(range(9_000, 9_000 + REPORT_MESSAGES_MAX), reason.sanitized())
    largest_report = RelayedReport(
        "a" * 300,
        bytes(ENDPOINTS_MAX),
        1.5,
        1.5,
        True,
        reasons_by_index,
        (15_000,) * ENDPOINTS_MAX,
    )
    for message in (ids_message, largest_report):
        data = peer_messages.encode_peer_message(message)
        assert peer_messages.decode_peer_message(data) == message
        assert len(data) < PEER_PAYLOAD_BYTES_MAX / 2


async def test_oversized_peer_message_is_dropped_and_logged_once(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b") as (_, daemon_a):
        for _ in range(2):
            daemon_a.member.forwarder.send("b", LeaderReply(1, read=bytes(PEER_PAYLOAD_BYTES_MAX)))
        (notice,) = [text for kind, text in daemon_a.events if kind == "notice"]
        assert notice.startswith("dropped a message of type answered to another member: 2097")


@pytest.mark.slow
async def test_own_report_of_a_disconnected_member_is_marked_as_cut_off(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """Reports that it only relayed for other agents expire by themselves."""
    async with raft_cluster(tmp_path, "b") as (cluster, daemon_a):
        daemon_b = cluster.daemons_by_name["b"]
        for daemon in (daemon_a, daemon_b):
            daemon.monitors.set(MONITORS)
        for agent in ("b", "x"):
            daemon_b.member.report_relay.relay(make_report(agent))
        await trio.sleep(0.5)
        assert [peer_report.agent for peer_report in daemon_a.reports] == ["b", "x"]
        for duration_s, cut_off_count in ((9.0, 0), (12.0, 1)):
            await cluster.kill(daemon_b)
            await trio.sleep(duration_s)
            assert [
                peer_report.agent for peer_report in daemon_a.reports if peer_report.is_cut_off
            ] == ["b"] * cut_off_count
            await cluster.open("b")
            daemon_b.monitors.set(MONITORS)
            await trio.sleep(2.0)


async def test_reports_that_arrive_before_the_checks_are_known_are_not_lost(
    autojump_clock: Clock,
) -> None:
    """A member connects before it has loaded its state, and the next report may be 10 s away."""
    receiver = ReportRelay(FakeClock(), lambda peer, message: None)
    receiver.on_connected("a")
    sender = ReportRelay(FakeClock(), lambda peer, message: receiver.receive("a", message))
    sender.relay(make_report("a"))
    sender.relay(make_report("standalone", bytes((DOWN, UP))))
    sender.on_connected("b")
    await trio.sleep(2)
    delivered: list[Report] = []

    async def deliver(report: Report) -> None:
        await trio.lowlevel.checkpoint()
        delivered.append(report)

    with trio.move_on_after(0.1):
        await receiver.run(deliver, Watchable(MONITORS))
    votes_by_agent = {report.agent: tuple(report.votes) for report in delivered}
    assert votes_by_agent == {"a": (UP, DOWN), "standalone": (DOWN, UP)}
    assert receiver.clock.now().mono - delivered[0].produced_mono >= 2
