"""Runs the control server on a Unix socket."""

import contextlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from dnslb.control.handlers import ControlHandlers
from dnslb.control.server import ControlServer
from dnslb.net.listeners import open_unix_listener
from tests.doubles.operations import INSTANCE_INFO, FakeOperations, ep, make_lb_view, make_status
from tests.fake_clock import FakeClock

STATUS = make_status(
    make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"), ep("tcp://192.0.2.2:80", "down"))
)


class ControlServerHarness:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.operations = FakeOperations(STATUS)
        self.errors: list[Exception] = []
        self.server = ControlServer(
            ControlHandlers(self.operations, self.operations, INSTANCE_INFO, FakeClock()),
            on_error=self.errors.append,
        )

    async def request(self, raw_request: bytes) -> bytes:
        """Send these bytes, and return everything received until the server closes the
        connection.
        """
        async with await trio.open_unix_socket(self.path) as stream:
            # Refused before it was all sent, but the response is still there.
            with contextlib.suppress(trio.BrokenResourceError):
                await stream.send_all(raw_request)
            return b"".join([bytes(chunk) async for chunk in stream])


@asynccontextmanager
async def running_server(path: Path) -> AsyncIterator[ControlServerHarness]:
    harness = ControlServerHarness(path)
    listener = await open_unix_listener(path)
    async with trio.open_nursery() as nursery:
        await nursery.start(lambda **kwargs: harness.server.serve([listener], **kwargs))
        yield harness
        harness.server.shutdown()
    assert harness.errors == []


def raw_get_request(path: str, version: str = "1.0") -> bytes:
    return f"GET {path} HTTP/{version}\r\nHost: x\r\nConnection: close\r\n\r\n".encode()
