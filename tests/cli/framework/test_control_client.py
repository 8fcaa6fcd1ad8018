"""`call_control_api` returns the daemon's response, or raises one clear error."""

import socket
from pathlib import Path

import pytest
import trio

from dnslb.cli.framework import control_client
from dnslb.cli.framework.control_client import DaemonNotRunning, UnknownToDaemon, call_control_api
from dnslb.errors import CommandRefused, LocalError


async def serve(nursery: trio.Nursery, path: Path, response: bytes | None) -> None:
    """Send ``response`` to one client, or nothing if it is None."""
    listening_socket = trio.socket.socket(socket.AF_UNIX)
    await listening_socket.bind(str(path))
    listening_socket.listen()

    async def respond() -> None:
        listener = trio.SocketListener(listening_socket)
        async with listener, await listener.accept() as stream:
            await stream.receive_some()
            if response is None:
                await trio.sleep_forever()
            await stream.send_all(response)

    nursery.start_soon(respond)


async def test_body_and_headers_are_returned(nursery: trio.Nursery, tmp_path: Path) -> None:
    await serve(nursery, tmp_path / "s", b"HTTP/1.1 200 OK\r\nX-A: b\r\n\r\n[1]")
    assert await call_control_api(tmp_path / "s", "/status") == ([1], {"x-a": "b"})


@pytest.mark.parametrize(
    ("response", "error_type", "message"),
    [
        (b'HTTP/1.1 404 No\r\n\r\n{"error": "no such name"}', UnknownToDaemon, "^no such name$"),
        (b'HTTP/1.1 409 No\r\n\r\n{"sentences": ["A.", "B."]}', CommandRefused, "^A. B.$"),
        (b"HTTP/1.1 200 OK\r\n\r\n[1", LocalError, "sent an incomplete response"),
        (b"HTTP/1.1 200 OK\r\n\r\n" + b" " * 101, LocalError, "exceeds 100 bytes"),
        (b"", LocalError, r"closed the connection before completing its response\)$"),
    ],
)
async def test_refusal_or_broken_response_raises(
    nursery, tmp_path, monkeypatch, response, error_type, message
) -> None:
    monkeypatch.setattr(control_client, "BODY_BYTES_MAX", 100)
    await serve(nursery, tmp_path / "s", response)
    with pytest.raises(error_type, match=message):
        await call_control_api(tmp_path / "s", "/status")


async def test_daemon_that_does_not_respond_times_out(nursery, tmp_path, autojump_clock) -> None:
    await serve(nursery, tmp_path / "s", None)
    with pytest.raises(LocalError, match="no response within 40 s"):
        await call_control_api(tmp_path / "s", "/status")


@pytest.mark.parametrize("is_stale", [False, True])
async def test_missing_or_stale_socket_means_not_running(tmp_path: Path, is_stale: bool) -> None:
    if is_stale:
        with socket.socket(socket.AF_UNIX) as stale_socket:
            stale_socket.bind(str(tmp_path / "s"))
    with pytest.raises(DaemonNotRunning):
        await call_control_api(tmp_path / "s", "/status")
