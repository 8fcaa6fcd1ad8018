"""Slow, oversized, malformed and hostile requests to the receiver do not affect other agents."""

from dataclasses import replace
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from dnslb.model.votes.health import UP
from dnslb.net.http.server_connection import RejectionReason
from dnslb.net.tls import client_context
from dnslb.sources.receiver.receiver import HTTP_LIMITS
from tests.sources.receiver.harness import HTTP_MONITOR, ReceiverHarness, running_receiver, status

STRICT_LIMITS = replace(HTTP_LIMITS, handshake_s=0.2, header_s=0.2, body_s=0.2, linger_s=0.1)


async def open_tcp(harness: ReceiverHarness) -> trio.SocketStream:
    return await trio.open_tcp_stream("127.0.0.1", harness.receiver.port)


async def open_tls(harness: ReceiverHarness) -> trio.SSLStream[trio.SocketStream]:
    tls_context = client_context(harness.authority.issue(common_name="fra-1"))
    address = ("127.0.0.1", harness.receiver.port)
    stream = await trio.open_ssl_over_tcp_stream(*address, ssl_context=tls_context)
    await stream.do_handshake()
    return stream


async def read_all(stream: trio.abc.Stream) -> bytes:
    data = b""
    try:
        async for chunk in stream:
            data += chunk
    except trio.BrokenResourceError:
        pass
    return data


REQUEST_HEAD = b"POST / HTTP/1.1\r\nHost: x\r\nX-Agent-Name: fra-1\r\n"

HOSTILE_REQUESTS = {
    "silent": (b"", b""),
    "half a head": (b"POST / HT", b"408"),
    "half a body": (REQUEST_HEAD + b"Content-Length: 100\r\n\r\n[", b"408"),
    "garbage": (b"\x00\x01\x02\r\n\r\n", b"400"),
    "huge head": (REQUEST_HEAD + b"A: " + b"a" * 70_000 + b"\r\n\r\n", b"431"),
    "huge length": (REQUEST_HEAD + b"Content-Length: 99999999999\r\n\r\n", b"413"),
    "negative length": (REQUEST_HEAD + b"Content-Length: -1\r\n\r\n", b"400"),
    "two lengths": (
        REQUEST_HEAD + b"Content-Length: 2\r\nTransfer-Encoding: chunked\r\n\r\n",
        b"400",
    ),
    "endless chunks": (
        REQUEST_HEAD
        + b"Transfer-Encoding: chunked\r\n\r\n"
        + (b"10000\r\n" + b" " * 65536 + b"\r\n") * (HTTP_LIMITS.body_bytes_max // 65536 + 2),
        b"413",
    ),
    "deep nesting": (REQUEST_HEAD + b"Content-Length: 200000\r\n\r\n" + b"[" * 200_000, b"400"),
    "strange name": (b"GET / HTTP/1.1\r\nHost: x\r\nX-Agent-Name: \xff\xfe\r\n\r\n", b"403"),
}


@pytest.mark.slow
@pytest.mark.parametrize("case_name", HOSTILE_REQUESTS)
async def test_malicious_agent_does_not_affect_other_agents(
    tmp_path: Path, case_name: str, mock_clock: MockClock
) -> None:
    # Time stands still until the honest agent is served: its handshake may take long here.
    payload, expected_status = HOSTILE_REQUESTS[case_name]
    async with running_receiver(
        ReceiverHarness(tmp_path, HTTP_MONITOR, limits=STRICT_LIMITS)
    ) as harness:
        stream = await open_tls(harness)
        await stream.send_all(payload)
        async with harness.client() as client:
            assert (await client.post("", json=[status(HTTP_MONITOR, True)])).status_code == 200
        if case_name in {"silent", "half a head", "half a body"}:
            mock_clock.rate = 1.0
            response = await read_all(stream)
        else:  # before any time is over: then the server closes, whatever it has not read yet
            response = bytes(await stream.receive_some(10_000))
            mock_clock.rate = 1.0
        assert response.partition(b"\r\n")[0].split(b" ")[1:2] == (
            [expected_status] if expected_status else []
        )
        await trio.aclose_forcefully(stream)
        assert [report.votes for report in harness.reports] == [bytes([UP])]
        assert harness.receiver.counters["errors"] == 0


@pytest.mark.parametrize(
    "payload", [b"", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", b"\x16\x03\x01\xff\xff"]
)
async def test_non_tls_client_is_disconnected(
    tmp_path: Path, payload: bytes, mock_clock: MockClock
) -> None:
    async with running_receiver(
        ReceiverHarness(tmp_path, HTTP_MONITOR, limits=STRICT_LIMITS)
    ) as harness:
        stream = await open_tcp(harness)
        if payload:
            await stream.send_all(payload)
        mock_clock.rate = 1.0
        await read_all(stream)
        await stream.aclose()
        mock_clock.rate = 0.0  # for the honest agent
        async with harness.client() as client:
            assert (await client.get("")).status_code == 200
        rejection_counts = harness.receiver.http.rejections
        assert (
            rejection_counts[RejectionReason.HANDSHAKE_FAILED]
            + rejection_counts[RejectionReason.HANDSHAKE_TIMEOUT]
            == 1
        )


@pytest.mark.slow
async def test_idle_connections_do_not_exhaust_connection_limit(tmp_path: Path) -> None:
    limits = replace(HTTP_LIMITS, connections_max=8, connections_per_peer_max=8)
    async with running_receiver(ReceiverHarness(tmp_path, HTTP_MONITOR, limits=limits)) as harness:
        idle_streams = [await open_tcp(harness) for _ in range(30)]
        async with harness.client() as client:
            assert (await client.get("")).status_code == 200
        for stream in idle_streams:
            await stream.aclose()
