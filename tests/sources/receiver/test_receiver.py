"""The receiver's responses and refusals, over real mutual TLS on loopback."""

import json
import logging
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.model.sanitize_text import MESSAGE_LENGTH_MAX
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.net.clock import Clock
from dnslb.net.listeners import ListenError
from dnslb.net.tls import TlsError
from dnslb.sources.receiver.codec import BODY_BYTES_MAX
from dnslb.sources.receiver.media_types import MONITORS_MEDIA_TYPE, RECHECK_MEDIA_TYPE
from dnslb.sources.receiver.messages import RECHECKS_MAX, RecheckRequests
from dnslb.sources.receiver.receiver import (
    HTTP_LIMITS,
    LIST_PROPAGATION_S,
    POSTS_BURST,
    POSTS_PER_S,
    HealthdReceiver,
    RecheckQueue,
)
from tests.reasons import reason_texts
from tests.sources.receiver.harness import (
    HTTP_MONITOR,
    IPV6_MONITOR,
    TCP_MONITOR,
    ReceiverHarness,
    monitor_list,
    running_receiver,
    status,
)
from tests.sources.statuses import result


@pytest.fixture
async def receiver_harness(tmp_path: Path) -> AsyncIterator[ReceiverHarness]:
    async with running_receiver(
        ReceiverHarness(tmp_path, HTTP_MONITOR, TCP_MONITOR, IPV6_MONITOR)
    ) as harness:
        yield harness


# -------------------------------------------------------------------------------------- responses


async def test_legacy_monitor_list_is_served_by_default(receiver_harness: ReceiverHarness) -> None:
    async with receiver_harness.client() as client:
        for accept_header in ("*/*", "application/json", ""):
            response = await client.get("any/path", headers={"Accept": accept_header})
            assert response.status_code == 200
            assert response.json() == ["http://10.0.0.1:80", "tcp://10.0.0.1:80"]


async def test_rich_monitor_list_is_served_if_accepted(receiver_harness: ReceiverHarness) -> None:
    async with receiver_harness.client() as client:
        accept_header = f"application/json;q=0.5, {MONITORS_MEDIA_TYPE}"
        response = await client.get("", headers={"Accept": accept_header})
    assert response.headers["content-type"] == MONITORS_MEDIA_TYPE
    assert [entry["url"] for entry in response.json()["checks"]] == [
        HTTP_MONITOR.url,
        TCP_MONITOR.url,
        IPV6_MONITOR.url,
    ]
    assert [entry["id"] for entry in response.json()["checks"]] == [
        HTTP_MONITOR.id,
        TCP_MONITOR.id,
        IPV6_MONITOR.id,
    ]


async def test_agent_receives_failures_seen_by_other_agents(
    receiver_harness: ReceiverHarness,
) -> None:
    async with receiver_harness.client() as client:
        await client.post("", json=[])
        receiver_harness.receiver.recheck_if_up([IPV6_MONITOR], "fra-1")
        receiver_harness.receiver.recheck_if_up([HTTP_MONITOR, TCP_MONITOR], "ams-1.example.org")
        receiver_harness.receiver.recheck([IPV6_MONITOR])
        response = await client.get("", headers={"Accept": RECHECK_MEDIA_TYPE})
    assert response.headers["content-type"] == RECHECK_MEDIA_TYPE
    assert response.json() == {
        "doubted": [HTTP_MONITOR.id, TCP_MONITOR.id],
        "forced": [IPV6_MONITOR.id],
    }


async def test_agent_that_has_not_posted_is_asked_for_a_report_once(
    receiver_harness: ReceiverHarness,
) -> None:
    async with receiver_harness.client() as client:
        assert (await client.get("", headers={"Accept": RECHECK_MEDIA_TYPE})).json() == {
            "send_report": True
        }
        receiver_harness.receiver.recheck_if_up([HTTP_MONITOR], "ams-1.example.org")
        assert (await client.get("", headers={"Accept": RECHECK_MEDIA_TYPE})).json() == {
            "doubted": [HTTP_MONITOR.id]
        }


async def test_request_for_reports_waits_for_an_agent_that_polls_late(
    receiver_harness: ReceiverHarness,
) -> None:
    async with receiver_harness.client() as client:
        await client.post("", json=[])
        receiver_harness.receiver.request_reports()
        response = await client.get("", headers={"Accept": RECHECK_MEDIA_TYPE})
    assert response.json() == {"send_report": True}


async def test_request_for_a_report_is_repeated_after_a_poll_that_may_have_timed_out() -> None:
    queue, clock, unset_event = RecheckQueue(), Clock(), trio.Event()
    queue.needs_report = False
    responses = []

    async def poll_twice() -> None:
        responses.extend([await queue.wait(unset_event, clock) for _ in range(2)])

    async with trio.open_nursery() as nursery:
        nursery.start_soon(poll_twice)
        await trio.testing.wait_all_tasks_blocked()
        queue.request_report()
    assert responses == [RecheckRequests(send_report=True)] * 2
    assert not queue.needs_report


@pytest.mark.parametrize(
    ("parameter", "version"), [("", 1), ("; version=2", 2), ("; version=4", 4)]
)
async def test_agent_with_another_protocol_version_gets_no_list_and_has_no_vote(
    receiver_harness: ReceiverHarness, parameter: str, version: int
) -> None:
    list_type = f"application/vnd.dnslb.monitors+json{parameter}"
    poll_type = f"application/vnd.dnslb.doubts+json{parameter}"
    async with receiver_harness.client() as client:
        responses = [
            await client.get("", headers={"Accept": f"{list_type}, application/json;q=0.5"}),
            await client.post("", json=[], headers={"Content-Type": list_type}),
            await client.get("", headers={"Accept": poll_type}),
        ]
    assert [response.status_code for response in responses] == [406, 415, 406]
    assert all(f"speaks version {version} of" in response.text for response in responses)
    assert receiver_harness.reports == []


async def test_newer_recheck_poll_supersedes_older(receiver_harness: ReceiverHarness) -> None:
    queue, clock, unset_event = RecheckQueue(), Clock(), trio.Event()
    queue.needs_report = False
    responses_by_poll: dict[int, RecheckRequests] = {}

    async def poll(poll_id: int) -> None:
        responses_by_poll[poll_id] = await queue.wait(unset_event, clock)

    async with trio.open_nursery() as nursery:
        for poll_id in (1, 2):
            nursery.start_soon(poll, poll_id)
            await trio.testing.wait_all_tasks_blocked()
        queue.add(["a"], clock.now().mono)
        await trio.testing.wait_all_tasks_blocked()
        assert responses_by_poll == {2: RecheckRequests(doubted=["a"])}
        nursery.cancel_scope.cancel()
    queue.add(["old"], clock.now().mono - 60)
    queue.add(map(str, range(1000)), clock.now().mono)
    assert (await queue.wait(unset_event, clock)).doubted == [str(i) for i in range(RECHECKS_MAX)]


async def test_monitors_omitted_for_legacy_agent_are_logged_once(
    receiver_harness: ReceiverHarness, caplog: pytest.LogCaptureFixture
) -> None:
    async with receiver_harness.client() as client:
        await client.get("")
        await client.get("")
    (record,) = caplog.records
    assert record.getMessage() == (
        "agent fra-1 supports only the legacy monitor list, so it does not run or vote on "
        "1 health checks: "
        "tcp://[2001:db8::1]:443"
    )


async def test_legacy_agent_with_an_empty_list_is_reported_as_unable_to_run_the_checks(
    tmp_path: Path,
) -> None:
    harness = ReceiverHarness(tmp_path, IPV6_MONITOR)
    async with running_receiver(harness), harness.client() as client:
        assert (await client.get("")).json() == []
    (report,) = harness.reports
    assert report.votes == bytes([UNKNOWN])
    assert report.reasons[0].kind == "unsupported"


async def test_a_post_becomes_a_report_stamped_when_it_arrived(
    receiver_harness: ReceiverHarness,
) -> None:
    start_time = receiver_harness.clock.now()
    async with receiver_harness.client() as client:
        await client.get("")
        body = [
            status(HTTP_MONITOR, False, Message="status code is `503`"),
            status(TCP_MONITOR, True),
        ]
        response = await client.post("", json=body)
    end_time = receiver_harness.clock.now()
    assert (response.status_code, response.content) == (200, b"")
    (report,) = receiver_harness.reports
    assert report.agent == "fra-1"
    assert report.monitors is receiver_harness.monitors.value
    assert report.votes == bytes([DOWN, UP, UNKNOWN])
    assert reason_texts(report.reasons) == {
        0: "HTTP 503",
        2: "the Go healthagent cannot run this check",
    }
    assert report.complete
    assert report.via == "receiver"
    assert start_time.mono <= report.arrived_mono <= end_time.mono
    assert start_time.wall <= report.arrived_wall <= end_time.wall
    assert (report.age_s, report.sent_wall, report.stored) == (0.0, None, False)


async def test_rich_post_is_matched_by_monitor_id(receiver_harness: ReceiverHarness) -> None:
    async with receiver_harness.client() as client:
        body = {"complete": False, "results": [result(IPV6_MONITOR, "up")]}
        headers = {"Content-Type": f"{MONITORS_MEDIA_TYPE}; charset=utf-8"}
        response = await client.post("", content=json.dumps(body), headers=headers)
    assert response.status_code == 200
    assert receiver_harness.reports[0].votes == bytes([UNKNOWN, UNKNOWN, UP])
    assert not receiver_harness.reports[0].complete


async def test_an_unchanged_post_is_a_fresh_report_with_the_same_votes(
    receiver_harness: ReceiverHarness,
) -> None:
    async with receiver_harness.client() as client:
        for _ in range(3):
            await client.post("", json=[status(HTTP_MONITOR, True)])
        await client.post("", json=[status(HTTP_MONITOR, True, DidChange=True)])
    first_report, second_report, third_report, fourth_report = receiver_harness.reports
    assert (
        first_report.arrived_mono
        < second_report.arrived_mono
        < third_report.arrived_mono
        < fourth_report.arrived_mono
    )
    assert first_report.votes is second_report.votes is third_report.votes is fourth_report.votes
    assert receiver_harness.receiver.counters["posts"] == 4
    assert receiver_harness.receiver.counters["unchanged"] == 2


async def test_positions_are_trusted_only_from_agents_that_fetched_current_list(
    receiver_harness: ReceiverHarness,
) -> None:
    """HTTP and TCP share an address. After the two change places in the configuration, an agent
    that has not fetched the new list must not have its votes swapped."""
    async with receiver_harness.client() as client:
        body = [status(HTTP_MONITOR, False), status(TCP_MONITOR, True)]
        await client.post("", json=body)
        assert receiver_harness.reports[-1].votes == bytes([UNKNOWN, UNKNOWN, UNKNOWN])
        await client.get("")
        await client.post("", json=body)
        assert receiver_harness.reports[-1].votes == bytes([DOWN, UP, UNKNOWN])
        receiver_harness.monitors.set(monitor_list(TCP_MONITOR, HTTP_MONITOR))
        while True:
            await client.post("", json=body)
            if len(receiver_harness.reports[-1].votes) == 2:
                break
        assert receiver_harness.reports[-1].votes == bytes([UNKNOWN, UNKNOWN])
        await client.get("")
        await client.post("", json=[status(TCP_MONITOR, True), status(HTTP_MONITOR, False)])
        assert receiver_harness.reports[-1].votes == bytes([UP, DOWN])


async def test_agent_with_an_earlier_interval_still_votes_and_gets_rechecks(
    receiver_harness: ReceiverHarness,
) -> None:
    body = {"complete": True, "results": [result(HTTP_MONITOR, "down")]}
    async with receiver_harness.client() as client:
        for interval_s in (20.0, 40.0):
            monitor = replace(HTTP_MONITOR, interval_s=interval_s)
            receiver_harness.monitors.set(monitor_list(TCP_MONITOR, monitor))
            while True:
                await client.post("", json=body, headers={"Content-Type": MONITORS_MEDIA_TYPE})
                if monitor in receiver_harness.reports[-1].monitors.index_of:
                    break
            assert receiver_harness.reports[-1].votes == bytes([UNKNOWN, DOWN])
        receiver_harness.receiver.recheck([monitor])
        response = await client.get("", headers={"Accept": RECHECK_MEDIA_TYPE})
    assert {monitor.id, HTTP_MONITOR.id} <= set(response.json()["forced"])


async def test_reload_with_same_list_keeps_position_trust(
    receiver_harness: ReceiverHarness,
) -> None:
    async with receiver_harness.client() as client:
        await client.get("")
        receiver_harness.monitors.set(monitor_list(HTTP_MONITOR, TCP_MONITOR, IPV6_MONITOR))
        await trio.testing.wait_all_tasks_blocked()
        await client.post("", json=[status(HTTP_MONITOR, False), status(TCP_MONITOR, True)])
    assert receiver_harness.reports[-1].votes == bytes([DOWN, UP, UNKNOWN])


# ---------------------------------------------------------------------------------- what is refused


@pytest.mark.parametrize("method", ["PUT", "DELETE", "PATCH", "OPTIONS", "HEAD"])
async def test_other_methods_get_400(receiver_harness: ReceiverHarness, method: str) -> None:
    async with receiver_harness.client() as client:
        assert (await client.request(method, "", content=b"[]")).status_code == 400
    assert receiver_harness.receiver.counters["refused_method"] == 1


@pytest.mark.slow
@pytest.mark.parametrize("body_size", [0, BODY_BYTES_MAX + 1])
async def test_empty_or_oversized_body_returns_400(
    receiver_harness: ReceiverHarness, body_size: int
) -> None:
    async with receiver_harness.client() as client:
        response = await client.post(
            "", content=b"[" + b" " * (body_size - 2) + b"]" if body_size else b""
        )
    assert response.status_code == 400
    assert response.text == f"Expected a body of 1 to {BODY_BYTES_MAX} bytes.\n"


@pytest.mark.slow
async def test_mass_failure_report_with_long_messages_is_accepted(
    receiver_harness: ReceiverHarness,
) -> None:
    reason = "Get http://10.0.0.1:80: ".ljust(MESSAGE_LENGTH_MAX, "x")
    async with receiver_harness.client() as client:
        body = [status(HTTP_MONITOR, False, Message=reason)] * 10_000
        assert (await client.post("", json=body)).status_code == 200
    assert receiver_harness.reports[-1].votes == bytes([DOWN, DOWN, UNKNOWN])


@pytest.mark.slow
async def test_body_of_maximum_size_is_accepted(receiver_harness: ReceiverHarness) -> None:
    async with receiver_harness.client() as client:
        body = b"[" + b" " * (BODY_BYTES_MAX - 2) + b"]"
        assert (await client.post("", content=body)).status_code == 200


@pytest.mark.slow
async def test_far_oversized_body_returns_413(receiver_harness: ReceiverHarness) -> None:
    async with receiver_harness.client() as client:
        response = await client.post("", content=b" " * 2 * BODY_BYTES_MAX)
    assert response.status_code == 413


async def test_a_malformed_post_changes_nothing(
    receiver_harness: ReceiverHarness, caplog: pytest.LogCaptureFixture
) -> None:
    async with receiver_harness.client() as client:
        await client.post("", json=[status(HTTP_MONITOR, True)])
        for _ in range(2):
            response = await client.post("", json=[status(HTTP_MONITOR, True), {"IP": 1}])
            assert response.status_code == 400
            assert response.text == "status 2, IP: expected str, got int\n"
        await client.post("", json=[status(HTTP_MONITOR, True)])
    assert len(receiver_harness.reports) == 2
    assert receiver_harness.reports[0].votes is receiver_harness.reports[1].votes
    assert receiver_harness.receiver.counters["refused_malformed"] == 2
    (record,) = caplog.records
    assert record.levelno == logging.WARNING


@pytest.mark.slow
async def test_agent_that_fetches_too_often_gets_429(receiver_harness: ReceiverHarness) -> None:
    async with receiver_harness.client() as client:
        status_codes = [(await client.get("")).status_code for _ in range(20)]
        assert status_codes == [200] * 20

        async def fetch() -> None:
            status_codes.append((await client.get("")).status_code)

        # Concurrently, since the allowance grows while a slow machine serves them in turn.
        async with trio.open_nursery() as nursery:
            for _ in range(200):
                nursery.start_soon(fetch)
        assert 429 in status_codes
        assert (await client.post("", json=[])).status_code == 200


@pytest.mark.slow
async def test_a_burst_of_posts_ends_with_the_newest(tmp_path: Path) -> None:
    """In a mass failure, a Go agent sends one POST per endpoint, all at once."""
    # Both sides of all 100 handshakes share this event loop, which a busy machine slows down.
    limits = replace(HTTP_LIMITS, handshake_s=60.0, header_s=60.0)
    async with running_receiver(ReceiverHarness(tmp_path, HTTP_MONITOR, limits=limits)) as server:
        server.delivery_gate = trio.Event()
        started_at = trio.current_time()
        async with server.client() as client, trio.open_nursery() as nursery:

            async def post(is_healthy: bool) -> None:
                assert (
                    await client.post("", json=[status(HTTP_MONITOR, is_healthy)])
                ).status_code == 200

            for _ in range(100):
                nursery.start_soon(post, True)
            while server.receiver.counters["posts"] < 100:  # noqa: ASYNC110  # it has no event
                await trio.sleep(0.001)
            # A post is counted when it comes, and joins the others a little later.
            await trio.testing.wait_all_tasks_blocked(0.1)
            burst_duration_s = trio.current_time() - started_at
            server.delivery_gate.set()
        async with server.client() as client:
            assert (await client.post("", json=[status(HTTP_MONITOR, False)])).status_code == 200
    assert server.reports[-1].votes[0] == DOWN
    assert len(server.reports) <= POSTS_BURST + POSTS_PER_S * burst_duration_s + 2
    arrival_times = [report.arrived_mono for report in server.reports]
    assert arrival_times == sorted(arrival_times)


# ------------------------------------------------------------------------------- start and end


async def test_port_in_use_raises_listen_error(
    receiver_harness: ReceiverHarness, tmp_path: Path
) -> None:
    second_receiver = HealthdReceiver(
        host="127.0.0.1",
        port=receiver_harness.receiver.port,
        tls_files=receiver_harness.server_tls_files,
        get_agent_names=set,
        clock=receiver_harness.clock,
        alerts=receiver_harness.alerts,
    )
    with pytest.raises(ListenError, match="already in use"):
        await second_receiver.open()


async def test_missing_certificate_raises_tls_error(tmp_path: Path) -> None:
    harness = ReceiverHarness(tmp_path)
    harness.server_tls_files.cert.unlink()  # type: ignore[union-attr]
    with pytest.raises(TlsError, match=r"server\.crt cannot be read: No such file"):
        await harness.receiver.open()


async def test_port_is_released_on_shutdown(tmp_path: Path) -> None:
    harness = ReceiverHarness(tmp_path)
    async with running_receiver(harness):
        address = ("127.0.0.1", harness.receiver.port)
    with pytest.raises(OSError, match=r"refused|failed"):
        await trio.open_tcp_stream(*address)


async def test_a_receiver_that_never_ran_can_be_closed(tmp_path: Path) -> None:
    harness = ReceiverHarness(tmp_path)
    await harness.receiver.open()
    await harness.receiver.aclose()


def test_idle_timeout_and_settle_time_exceed_agent_intervals() -> None:
    assert HTTP_LIMITS.idle_s >= 75
    assert LIST_PROPAGATION_S > 2 * 30
