"""The tcp check on real sockets."""

import contextlib
import errno
import resource
import socket
import struct
from collections.abc import Iterator

import pytest
import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks import tcp
from dnslb.sources.prober.result import CheckFailed
from tests.leaks import ProcessSnapshot
from tests.reasons import health_and_message
from tests.sources.prober import endpoints

LOOPBACK = "127.0.0.1"


@contextlib.contextmanager
def exhaust_file_descriptors() -> Iterator[None]:
    soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    # Only the standard streams fit. Garbage of an earlier test could free any higher descriptor.
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, hard_limit))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft_limit, hard_limit))


async def test_a_listener_is_healthy() -> None:
    async with endpoints.run_endpoint(endpoints.hang) as port:
        assert health_and_message(await tcp.check_tcp(Monitor("tcp", LOOPBACK, port))) == (
            True,
            "success",
        )


async def test_a_closed_port_is_refused() -> None:
    with endpoints.refusing_port() as port:
        result = await tcp.check_tcp(Monitor("tcp", LOOPBACK, port))
    assert health_and_message(result) == (False, "connection refused")


async def test_ipv6_listener_is_healthy() -> None:
    with socket.socket(socket.AF_INET6) as listener:
        try:
            listener.bind(("::1", 0))
        except OSError:
            # Without IPv6, the check reports a local problem.
            assert (await tcp.check_tcp(Monitor("tcp", "::1", 80))).healthy is None
            return
        listener.listen()
        monitor = Monitor("tcp", "::1", listener.getsockname()[1])
        assert (await tcp.check_tcp(monitor)).healthy


async def test_connection_is_closed_gracefully_without_reset() -> None:
    """Many servers log a reset as an error."""
    with socket.socket() as listener:
        listener.bind((LOOPBACK, 0))
        listener.listen()
        await tcp.check_tcp(Monitor("tcp", LOOPBACK, listener.getsockname()[1]))
        connection, _ = listener.accept()
        with connection:
            assert connection.recv(1) == b""


@pytest.mark.parametrize("allow_time_wait", [True, False])
def test_checks_at_high_volume_leave_no_port_in_time_wait(allow_time_wait: bool) -> None:
    with socket.socket() as listener, socket.socket() as sock, socket.socket() as rebind_socket:
        listener.bind((LOOPBACK, 0))
        listener.listen()
        sock.bind((LOOPBACK, 0))  # connect() may choose a port that other connections have, too
        sock.connect(listener.getsockname())
        local_address = sock.getsockname()
        connection, _ = listener.accept()
        tcp.close_gracefully(sock, allow_time_wait=allow_time_wait)
        assert connection.recv(1) == b""
        connection.close()
        with (
            pytest.raises(OSError, match="in use") if allow_time_wait else contextlib.nullcontext()
        ):
            rebind_socket.bind(local_address)


async def test_a_cancelled_check_closes_its_socket() -> None:
    before_listening = ProcessSnapshot()
    with endpoints.timeout_port() as port:
        before_check = ProcessSnapshot()
        with trio.move_on_after(0.01) as scope:
            await tcp.check_tcp(Monitor("tcp", LOOPBACK, port))
        assert scope.cancelled_caught
        assert not before_check.new_descriptors()
    assert not before_listening.new_descriptors()


async def test_file_descriptor_exhaustion_yields_unknown() -> None:
    with exhaust_file_descriptors():
        result = await tcp.check_tcp(Monitor("tcp", LOOPBACK, 80))
    assert health_and_message(result) == (None, "not checked: this process has too many open files")


async def test_local_routing_error_yields_unknown() -> None:
    # connect(2) rejects TCP to the broadcast address before anything is sent.
    result = await tcp.check_tcp(Monitor("tcp", "255.255.255.255", 80))
    assert result.healthy is None


def test_self_connected_socket_counts_as_refused() -> None:
    with socket.socket() as sock:
        sock.bind((LOOPBACK, 0))
        port = sock.getsockname()[1]
        sock.connect((LOOPBACK, port))
        assert health_and_message(tcp.finish_connect(sock, port)) == (False, "connection refused")


def test_connection_reset_after_accept_counts_as_success() -> None:
    with socket.socket() as listener:
        listener.bind((LOOPBACK, 0))
        listener.listen()
        port = listener.getsockname()[1]
        with tcp.start_connect(LOOPBACK, port) as sock:
            connection, _ = listener.accept()
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            connection.close()
            assert health_and_message(tcp.finish_connect(sock, port)) == (True, "success")


def test_immediate_connection_refusal_means_down(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket.socket, "connect_ex", lambda *_: errno.ECONNREFUSED)
    with pytest.raises(CheckFailed) as exc_info:
        tcp.start_connect(LOOPBACK, 80)
    assert health_and_message(exc_info.value.result) == (False, "connection refused")
