"""The messages for connection errors."""

from __future__ import annotations

import socket

import pytest
import trio

from dnslb.net.dial_errors import describe_connect_error


async def test_closed_port_reports_connection_refused_once() -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))  # bound, but not listening
        for host in ("127.0.0.1", "localhost"):
            with pytest.raises(OSError, match="all attempts") as failed:
                await trio.open_tcp_stream(host, taken.getsockname()[1])
            assert describe_connect_error(failed.value) == "Connection refused"


def test_other_connection_errors_use_system_message() -> None:
    unknown = socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    assert describe_connect_error(unknown) == "Name or service not known"
    assert describe_connect_error(OSError("odd")) == "odd"
    assert describe_connect_error(OSError()) == "unknown error"
    several = OSError("all attempts failed")
    several.__cause__ = ExceptionGroup("", [OSError(113, "x"), OSError(111, "y"), OSError(111, "")])
    assert describe_connect_error(several) == "Connection refused; No route to host"
