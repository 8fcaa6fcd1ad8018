"""The console's connection to the real control server, and to servers that are something else."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest

from dnslb.errors import CommandRefused
from dnslb.model.election.cluster import ClusterView
from dnslbctl import client as control_api
from dnslbctl.client import Broken, Client, NoLeader, Refused, Unreached
from dnslbctl.console.connection import DaemonConnection
from tests.dnslbctl.console.fault_proxy import fault_proxy
from tests.dnslbctl.daemon import running_daemon
from tests.doubles.operations import ep, make_lb_view, make_log_entry, make_status

STATUS = make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80")))


async def consume_events(events: AsyncGenerator[object]) -> None:
    async for _ in events:
        pass


def test_requests_return_replies_or_raise_typed_errors(tmp_path: Path) -> None:
    with running_daemon(tmp_path / "s", STATUS) as daemon:
        connection = DaemonConnection([Client(str(daemon.path), 10.0)])

        async def send_requests() -> None:
            reply = await connection.get("/status")
            assert reply.value["instance_id"] == "here"
            assert reply.at == "2026-01-01T00:00:00Z"
            assert len((await connection.get("/endpoints")).value) == 1, (
                "streamed, without a length"
            )
            command_reply = await connection.post("/commands", {"kind": "sync"}, wait_s=5)
            assert command_reply.value == {"ok": True, "sentences": ["done"]}
            with pytest.raises(Refused, match="unknown load balancer nobody"):
                await connection.get("/why/nobody")
            daemon.fake_ops.command_reply = CommandRefused("not now")
            with pytest.raises(Refused, match=r"^not now$"):
                await connection.post("/commands", {"kind": "sync"})
            daemon.fake_ops.members = ClusterView("candidate", 1, None, ())
            with pytest.raises(NoLeader):
                await connection.post("/commands", {"kind": "sync"})

        asyncio.run(send_requests())


def test_watch_yields_snapshot_then_events_until_shutdown(tmp_path: Path) -> None:
    with running_daemon(tmp_path / "s", STATUS) as daemon:

        async def watch_events() -> None:
            connection = DaemonConnection([Client(str(daemon.path), 10.0)])
            async with aclosing(connection.watch()) as events:
                first_event = await anext(events)
                assert first_event["lbs"]["www.example.org"]["rows"]
                daemon.emit_event_soon(make_log_entry("news"))
                while not (event := await anext(events)).get("events"):
                    pass
                assert event["events"][0]["message"] == "news"
                daemon.stop_soon()
                with pytest.raises(Broken, match="is shutting down"):
                    await consume_events(events)

        asyncio.run(watch_events())


def test_interrupted_connection_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(control_api, "QUIET_S", 0.3)
    with running_daemon(tmp_path / "s", STATUS) as daemon:

        async def watch_events() -> None:
            async with fault_proxy(tmp_path / "w", daemon.path) as proxy:
                connection = DaemonConnection([Client(str(proxy.path), 10.0)])
                async with aclosing(connection.watch()) as events:
                    await anext(events)
                    proxy.pause()
                    with pytest.raises(Broken, match=r"has not responded for 0\.3 s"):
                        await consume_events(events)
                proxy.resume()
                proxy.disconnect_trigger = "POST /v1/commands"
                with pytest.raises(Unreached, match="may or may not have been executed"):
                    await connection.post("/commands", {"kind": "sync"})
                assert len(daemon.fake_ops.commands) == 1
                await proxy.disconnect()
                with pytest.raises(Unreached, match="does not exist"):
                    await connection.get("/status")

        asyncio.run(watch_events())


type ConnectionHandler = Callable[
    [asyncio.StreamReader, asyncio.StreamWriter], Coroutine[Any, Any, None]
]
RESPONSE_HEAD = b"HTTP/1.1 200 OK\r\nDnslb-Version: 1\r\nDnslb-Time: 2026-01-01T00:00:00Z\r\n"


def make_responder(response: bytes) -> ConnectionHandler:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(response)
        await writer.drain()
        writer.close()

    return serve


@pytest.mark.parametrize(
    ("response", "error_pattern"),
    [
        (b"", "closed the connection without a response"),
        (b"SSH-2.0-OpenSSH\r\n\r\n", "sent a response that is not HTTP"),
        (b"x" * 300_000, "sent a response that is not HTTP"),
        (b"HTTP/1.1 200 OK\r\n\r\n[]", "is not dnslb"),
        (RESPONSE_HEAD + b"Content-Length: 9\r\n\r\n[]", "sent a truncated response"),
        (RESPONSE_HEAD + b"\r\n[", "malformed response"),
        (RESPONSE_HEAD + b"\r\n7", "unexpected type"),
    ],
)
def test_malformed_response_raises_error(
    tmp_path: Path, response: bytes, error_pattern: str
) -> None:
    async def send_request() -> None:
        path = tmp_path / "s"
        async with await asyncio.start_unix_server(make_responder(response), path):
            with pytest.raises(Broken, match=error_pattern):
                await DaemonConnection([Client(str(path), 10.0)]).get("/status")

    asyncio.run(send_request())


@pytest.mark.parametrize(
    ("body", "error_pattern"),
    [
        (b'data: {"seq":1}\n\ndata: {"seq":3}\n\n', "with a gap after event number 1"),
        (b'data: {"at":1}\n\n', "with a gap after event number None"),
        (b": hello\n\n", "without data"),
        (b"data: [1]\n\n", "unexpected type"),
        (b"data: {\n\n", "malformed response"),
        (b'data: {"seq":1}', "is shutting down"),
    ],
)
def test_malformed_event_stream_raises_error(
    tmp_path: Path, body: bytes, error_pattern: str
) -> None:
    async def watch_events() -> None:
        path = tmp_path / "s"
        async with await asyncio.start_unix_server(
            make_responder(RESPONSE_HEAD + b"\r\n" + body), path
        ):
            with pytest.raises(Broken, match=error_pattern):
                async for _ in DaemonConnection([Client(str(path), 10.0)]).watch():
                    pass

    asyncio.run(watch_events())


def test_request_to_unresponsive_daemon_times_out(tmp_path: Path) -> None:
    async def send_request() -> None:
        client_finished = asyncio.Event()

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await client_finished.wait()
            writer.close()

        path = tmp_path / "s"
        async with await asyncio.start_unix_server(serve, path):
            with pytest.raises(Broken, match=r"did not respond within 0\.2 s"):
                await DaemonConnection([Client(str(path), 0.2)]).get("/status")
            client_finished.set()

    asyncio.run(send_request())
