"""The messages for connection errors."""

import socket

import pytest
import trio

from dnslb.net.dial_errors import describe_connect_error


async def test_closed_port_reports_connection_refused_once() -> None:
    with socket.socket() as bound_socket:
        bound_socket.bind(("127.0.0.1", 0))  # bound, but not listening
        for host in ("127.0.0.1", "localhost"):
            with pytest.raises(OSError, match="all attempts") as exc_info:
                await trio.open_tcp_stream(host, bound_socket.getsockname()[1])
            assert describe_connect_error(exc_info.value) == "Connection refused"


def test_other_connection_errors_use_system_message() -> None:
    lookup_error = socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    assert describe_connect_error(lookup_error) == "Name or service not known"
    assert describe_connect_error(OSError("odd")) == "odd"
    assert describe_connect_error(OSError()) == "unknown error"
    combined_error = OSError("all attempts failed")
    combined_error.__cause__ = ExceptionGroup(
        "", [OSError(113, "x"), OSError(111, "y"), OSError(111, "")]
    )
    assert describe_connect_error(combined_error) == "Connection refused; No route to host"
