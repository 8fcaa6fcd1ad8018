"""Idle connections to real servers that fail, close them, stall or serve only one at a time.

The intervals are so long that only a closed idle connection can explain a timely check.
"""

import contextlib
import itertools
import math
import select
import signal
import socket
import ssl
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from unittest import mock

import pytest
import trio
import trustme

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP, Report
from dnslb.net.tls import TlsFiles
from dnslb.net.watchable import Watchable
from dnslb.sources.prober import graceful_close, idle_connections
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.idle_connections import (
    DROPPED_BYTES_MAX,
    EARLY_CLOSES_MAX,
    INITIAL_BACKOFF_S,
    SLOW_CHECK_S,
    SPARE_CONNECTIONS,
    TRIAL_S,
    IdleConnectionManager,
)
from dnslb.sources.prober.prober import Prober
from tests.patience import WAIT_TIMEOUT_S as TEST_S
from tests.sources.prober import endpoints

LONG_INTERVAL_S = 3600.0
SERVER_SCRIPT = """
import http.server, sys

class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"ok")

    def log_message(self, *arguments):
        pass

server = getattr(http.server, sys.argv[1])(("127.0.0.1", 0), Handler)
print(server.server_port, flush=True)
server.serve_forever()
"""


@contextlib.contextmanager
def server_process(server_class_name: str) -> Iterator[tuple[subprocess.Popen[str], int]]:
    """A web server in a process of its own, and its port."""
    command = [sys.executable, "-S", "-c", SERVER_SCRIPT, server_class_name]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield process, int(process.stdout.readline())
        finally:
            process.kill()


async def wait_until(condition: Callable[[], bool]) -> None:
    with trio.fail_after(TEST_S):
        while not condition():  # noqa: ASYNC110 - counters and processes have no event
            await trio.sleep(0.01)


class RunningProber:
    """A running prober on real sockets, and its reports."""

    def __init__(self, prober: Prober) -> None:
        self.prober = prober
        self.vote_history: list[bytes] = []
        self.report_event = trio.Event()

    async def deliver(self, report: Report) -> None:
        await trio.lowlevel.checkpoint()
        self.vote_history.append(report.votes)
        self.report_event.set()
        self.report_event = trio.Event()

    async def wait_votes(self, *votes: int) -> None:
        with trio.fail_after(TEST_S):
            while not self.vote_history or self.vote_history[-1] != bytes(votes):
                await self.report_event.wait()

    async def wait_idle_count(self, count: int) -> None:
        await wait_until(lambda: self.prober.counts.idle_conns == count)


@contextlib.asynccontextmanager
async def running_prober(
    *monitors: Monitor, trust_store: TrustStore | None = None, timeout_s: float = TEST_S
) -> AsyncIterator[RunningProber]:
    """Run a prober. ``timeout_s`` is long, because these servers are slow on a busy machine."""
    run = RunningProber(Prober("fra-1", trust=trust_store))
    with mock.patch.multiple(idle_connections, SLOW_CHECK_S=timeout_s, TRIAL_S=timeout_s):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run.prober.run, run.deliver, Watchable(MonitorList(monitors)))
            yield run
            nursery.cancel_scope.cancel()


def http_monitor(port: int, **options: object) -> Monitor:
    options = {"interval_s": LONG_INTERVAL_S, "timeout_s": 60.0, **options}
    return Monitor("http", "127.0.0.1", port, **options)  # type: ignore[arg-type]


@pytest.mark.slow
async def test_server_process_exit_is_detected_immediately() -> None:
    with server_process("ThreadingHTTPServer") as (process, port):
        monitors = [http_monitor(port, host_header=f"{n}.example.org") for n in range(5)]
        async with running_prober(
            *monitors, Monitor("tcp", "127.0.0.1", port, interval_s=LONG_INTERVAL_S)
        ) as run:
            await run.wait_votes(*[UP] * 6)
            await run.wait_idle_count(1)
            process.send_signal(signal.SIGKILL)
            await run.wait_votes(*[DOWN] * 6)
            assert run.prober.counts.idle_conns == 0


@pytest.mark.slow
async def test_tcp_connection_is_kept_open_if_hold_is_set() -> None:
    with server_process("ThreadingHTTPServer") as (process, port):
        monitor = Monitor("tcp", "127.0.0.1", port, interval_s=LONG_INTERVAL_S, hold=True)
        async with running_prober(monitor) as run:
            await run.wait_votes(UP)
            await run.wait_idle_count(1)
            process.send_signal(signal.SIGKILL)
            await run.wait_votes(DOWN)


@pytest.mark.slow
async def test_no_connection_is_kept_to_single_threaded_server() -> None:
    """It serves no other client while an idle connection is open."""
    with server_process("HTTPServer") as (_, port):
        monitors = [http_monitor(port, fall=1, path=path) for path in ("/one", "/other")]
        async with running_prober(*monitors, timeout_s=SLOW_CHECK_S) as run:
            await run.wait_votes(UP, UP)
            await run.wait_idle_count(0)
            with trio.fail_after(TEST_S):
                stream = await trio.open_tcp_stream("127.0.0.1", port)
                async with stream:
                    await stream.send_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
                    assert await stream.receive_some(100)
            assert DOWN not in b"".join(run.vote_history)


class KeepAliveServer:
    """Responds to each request and, with ``closes_after_response``, then closes the connection."""

    def __init__(self, response: bytes, *, closes_after_response: bool = False) -> None:
        self.response = response
        self.closes_after_response = closes_after_response
        self.requests: list[bytes] = []
        self.streams_by_request_id: dict[int, trio.abc.Stream] = {}

    async def serve(self, stream: trio.abc.Stream) -> None:
        request = b""
        while not request.endswith(b"\r\n\r\n"):
            if not (chunk := await stream.receive_some(4096)):
                return
            request += bytes(chunk)
        self.requests.append(request)
        request_id = len(self.requests)
        await stream.send_all(self.response)
        if not self.closes_after_response and b"Connection: close" not in request:
            self.streams_by_request_id[request_id] = stream
            try:
                await stream.receive_some(1)
            finally:
                del self.streams_by_request_id[request_id]

    async def wait_requests(self, count: int) -> None:
        await wait_until(lambda: len(self.requests) >= count)


OK_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


async def test_graceful_restart_triggers_recheck_but_no_down_vote() -> None:
    server = KeepAliveServer(OK_RESPONSE)
    # With `fall=1`, no other check begins beside one that a busy machine makes slow.
    async with (
        endpoints.run_endpoint(server.serve) as port,
        running_prober(http_monitor(port, fall=1)) as run,
    ):
        await run.wait_votes(UP)
        # The second check finds out whether others are served meanwhile, and replaces the first.
        await wait_until(
            lambda: len(server.requests) == 2 and [*server.streams_by_request_id] == [2]
        )
        await server.streams_by_request_id[2].aclose()
        await server.wait_requests(3)
        await run.wait_idle_count(1)
        assert set(run.vote_history) <= {b"\0", bytes([UP])}


@pytest.mark.slow
async def test_a_gateway_that_drops_all_connections_costs_one_check_each() -> None:
    """Safety rule 4.11. How many checks are made at once is limited by the schedule."""
    server = KeepAliveServer(OK_RESPONSE)
    async with contextlib.AsyncExitStack() as stack:
        ports = [
            await stack.enter_async_context(endpoints.run_endpoint(server.serve)) for _ in range(50)
        ]
        # With `fall=1`, no second check begins beside one that a busy machine makes slow.
        monitors = [http_monitor(port, fall=1) for port in ports]
        run = await stack.enter_async_context(running_prober(*monitors))
        await wait_until(
            lambda: (
                run.prober.counts.passed_count == 100 and len(server.streams_by_request_id) == 50
            )
        )
        for stream in [*server.streams_by_request_id.values()]:
            await trio.aclose_forcefully(stream)
        await wait_until(lambda: run.prober.counts.passed_count == 150)
        await run.wait_idle_count(50)
        assert len(server.requests) == 150
        assert DOWN not in b"".join(run.vote_history)


class ConnectionLimitedServer(KeepAliveServer):
    """Disconnects clients beyond ``connections_max``, as Node does (server.maxConnections)."""

    def __init__(self, connections_max: int) -> None:
        super().__init__(OK_RESPONSE)
        self.connections_max = connections_max
        self.client_count = self.refusal_count = 0

    async def serve(self, stream: trio.abc.Stream) -> None:
        self.client_count += 1
        try:
            if self.client_count <= self.connections_max:
                await super().serve(stream)
            else:
                self.refusal_count += 1
        finally:
            self.client_count -= 1


@pytest.mark.parametrize("protocol", ["http", "https"])
async def test_connection_is_not_kept_if_it_takes_last_server_slot(
    protocol: str, tmp_path: Path
) -> None:
    server = ConnectionLimitedServer(1)
    ssl_context, trust_store = make_context_and_trust_store(tmp_path)
    async with endpoints.run_endpoint(
        server.serve, ssl_context if protocol == "https" else None
    ) as port:
        monitor = Monitor(protocol, "127.0.0.1", port, interval_s=0.1, timeout_s=60.0, fall=1)
        async with running_prober(monitor, trust_store=trust_store) as run:
            await wait_until(lambda: server.refusal_count > 0)
            # The first, the one that is made again, and one that came after all that was refused.
            await server.wait_requests(3)
            refusals_before = server.refusal_count
            await server.wait_requests(5)
            await wait_until(lambda: not server.client_count)
            assert (server.refusal_count, run.prober.counts.idle_conns) == (refusals_before, 0)
            assert DOWN not in b"".join(run.vote_history)


@pytest.mark.parametrize(
    ("connections_max", "is_kept"), [(SPARE_CONNECTIONS + 1, False), (SPARE_CONNECTIONS + 2, True)]
)
async def test_connection_is_kept_only_if_server_has_spare_slots(
    connections_max: int, is_kept: bool
) -> None:
    server = ConnectionLimitedServer(connections_max)
    async with (
        endpoints.run_endpoint(server.serve) as port,
        running_prober(http_monitor(port)) as run,
    ):
        await server.wait_requests(2)
        await wait_until(lambda: server.client_count == is_kept)
        assert run.prober.counts.idle_conns == is_kept
        assert set(run.vote_history) <= {b"\0", bytes([UP])}


async def test_idle_connection_does_not_block_graceful_server_shutdown() -> None:
    """The server accepts no more connections, and exits when its clients have disconnected."""
    server, accept_scope = KeepAliveServer(OK_RESPONSE), trio.CancelScope()
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")

    async def accept(handler_nursery: trio.Nursery) -> None:
        with accept_scope:
            await trio.serve_listeners(server.serve, [listener], handler_nursery=handler_nursery)

    async with trio.open_nursery() as handler_nursery:
        handler_nursery.start_soon(accept, handler_nursery)
        monitor = http_monitor(listener.socket.getsockname()[1], interval_s=0.1)
        async with running_prober(monitor) as run:
            await run.wait_votes(UP)
            await run.wait_idle_count(1)
            accept_scope.cancel()
            await run.wait_votes(DOWN)
            await wait_until(lambda: not server.streams_by_request_id)


async def test_a_server_that_closes_idle_connections_is_recognised() -> None:
    server = KeepAliveServer(OK_RESPONSE, closes_after_response=True)
    server_context = endpoints.run_endpoint(server.serve)
    async with server_context as port, running_prober(http_monitor(port, interval_s=0.1)) as run:
        await wait_until(
            lambda: bool(server.requests) and b"Connection: close" in server.requests[-1]
        )
        assert DOWN not in b"".join(run.vote_history)
    keep_alive_requests = [
        request for request in server.requests if b"Connection: keep-alive" in request
    ]
    assert len(keep_alive_requests) <= EARLY_CLOSES_MAX + 1


@pytest.mark.parametrize("protocol", ["http", "https"])
async def test_server_can_finish_response_after_check_is_decided(
    protocol: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It would log an error for each check."""
    monkeypatch.setattr(graceful_close, "DRAIN_S_MAX", TEST_S)
    response_sent = trio.Event()

    async def serve(stream: trio.abc.Stream) -> None:
        await stream.receive_some(4096)
        await stream.send_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n")
        await wait_until(lambda: run.vote_history[-1:] == [bytes([UP])])
        for _ in range(10):
            await stream.send_all(b"x" * 1000)
            await trio.sleep(0.001)
        response_sent.set()

    ssl_context, trust_store = make_context_and_trust_store(tmp_path)
    async with endpoints.run_endpoint(serve, ssl_context if protocol == "https" else None) as port:
        monitor = Monitor(protocol, "127.0.0.1", port, interval_s=LONG_INTERVAL_S, hold=False)
        async with running_prober(monitor, trust_store=trust_store) as run:
            with trio.fail_after(TEST_S):
                await response_sent.wait()


def make_context_and_trust_store(directory: Path) -> tuple[ssl.SSLContext, TrustStore]:
    """A server's context, and the trust in it."""
    authority = trustme.CA()
    authority.cert_pem.write_to_path(directory / "ca.pem")
    ssl_context = endpoints.make_server_tls_context(authority.issue_cert("127.0.0.1"))
    return ssl_context, TrustStore(TlsFiles(ca=directory / "ca.pem"))


@pytest.mark.parametrize(
    ("response", "is_kept"),
    [
        (OK_RESPONSE, True),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", True),
        (b"HTTP/1.1 204 None\r\n\r\n", True),
        (b"HTTP/1.0 200 OK\r\nConnection: Keep-Alive\r\nContent-Length: 2\r\n\r\nok", True),
        (b"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nok", False),
        (b"HTTP/1.1 200 OK\r\nConnection: x, close\r\nContent-Length: 2\r\n\r\nok", False),
        (b"HTTP/1.1 200 OK\r\n\r\nuntil the end", False),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n", False),
        (b"HTTP/1.1 200 OK\r\n", True),
        (b"HTTP/1.1 200 OK\r\nConnection: close\r\n", False),
    ],
)
async def test_response_determines_whether_connection_is_kept(
    response: bytes, is_kept: bool
) -> None:
    server = KeepAliveServer(response)
    async with (
        endpoints.run_endpoint(server.serve) as port,
        running_prober(http_monitor(port)) as run,
    ):
        await run.wait_votes(UP)
        if is_kept:
            await run.wait_idle_count(1)
        else:
            await wait_until(lambda: not server.streams_by_request_id)
            assert (run.prober.counts.idle_conns, len(server.requests)) == (0, 1)


async def test_https_connection_is_kept_open(tmp_path: Path) -> None:
    ssl_context, trust_store = make_context_and_trust_store(tmp_path)
    server = KeepAliveServer(OK_RESPONSE)
    async with endpoints.run_endpoint(server.serve, ssl_context) as port:
        monitor = Monitor("https", "127.0.0.1", port, interval_s=LONG_INTERVAL_S)
        async with running_prober(monitor, trust_store=trust_store) as run:
            await run.wait_votes(UP)
            await server.wait_requests(2)
            await run.wait_idle_count(1)
            assert run.vote_history[-1] == bytes([UP])


# ------------------------------------------------------------------------- alone, on a fake clock


class IdlePoolHarness:
    """Idle connections to endpoints that are ends of socket pairs."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, count_max: int = 100) -> None:
        self.now = 0.0
        for module in (idle_connections, graceful_close):
            monkeypatch.setattr(module, "mono_s", lambda: self.now)
        monkeypatch.setattr(graceful_close, "PORTS_RATE", math.inf)  # these sockets have no ports
        monkeypatch.setattr(idle_connections, "SPARE_CONNECTIONS", 0)
        self.epoll = select.epoll()
        self.connections = IdleConnectionManager[str](self.epoll, count_max)
        self.peer_sockets: list[socket.socket] = []

    def simulate_check(
        self, monitor: Monitor, key: str = "a", is_healthy: bool = True
    ) -> socket.socket | None:
        """Run a check that completes at once; return the server's end if the connection is kept."""
        request = self.connections.begin(key, monitor, monitor.port)
        peer_socket = None
        if request.keep_open and is_healthy:
            local_socket, peer_socket = socket.socketpair()
            self.peer_sockets.append(peer_socket)
            local_socket.setblocking(False)
            self.connections.keep(request, key, local_socket)
        self.connections.end(request, is_healthy)
        return peer_socket

    def run(self, seconds: float) -> None:
        """Time goes by, and the event loop runs."""
        for _ in range(10):
            self.now += seconds / 10
            self.connections.close_blocking_connections()

    def poll_recheck_keys(self) -> list[str]:
        keys = [self.connections.handle_readable(fd) for fd, _ in self.epoll.poll(0)]
        return [key for key in keys if key is not None]

    def close(self) -> None:
        self.connections.close()
        self.epoll.close()
        for sock in self.peer_sockets:
            sock.close()


@pytest.fixture
def pool_harness(monkeypatch: pytest.MonkeyPatch) -> Iterator[IdlePoolHarness]:
    with contextlib.closing(IdlePoolHarness(monkeypatch)) as harness:
        yield harness


def test_the_next_check_replaces_the_connection(pool_harness: IdlePoolHarness) -> None:
    first_socket = pool_harness.simulate_check(http_monitor(80))
    pool_harness.now = 1.0
    second_socket = pool_harness.simulate_check(http_monitor(80))
    assert first_socket is not None
    assert second_socket is not None
    assert first_socket.recv(1) == b""
    assert len(pool_harness.connections) == 1
    assert pool_harness.poll_recheck_keys() == []
    second_socket.close()
    assert pool_harness.poll_recheck_keys() == ["a"]
    assert len(pool_harness.connections) == 0


def test_checks_of_same_address_and_port_share_one_idle_connection(
    pool_harness: IdlePoolHarness,
) -> None:
    monitor = http_monitor(80, interval_s=1.0)
    assert pool_harness.simulate_check(monitor, "a")
    assert pool_harness.simulate_check(monitor, "b") is None
    pool_harness.now = 0.9
    assert pool_harness.simulate_check(monitor, "b") is None
    pool_harness.now = 1.1  # "a" is not checked any more
    assert pool_harness.simulate_check(monitor, "b")
    assert len(pool_harness.connections) == 1
    assert pool_harness.simulate_check(http_monitor(81), "c")
    pool_harness.connections.retain_servers({("127.0.0.1", 81)}, lambda key: True)
    assert len(pool_harness.connections) == 1


def test_reload_closes_idle_connection_of_changed_check(pool_harness: IdlePoolHarness) -> None:
    """No check would react to its closing, and `hold` may be off now."""
    changed_socket, kept_socket = (
        pool_harness.simulate_check(http_monitor(80), "old"),
        pool_harness.simulate_check(http_monitor(81), "same"),
    )
    assert changed_socket is not None
    assert kept_socket is not None
    pool_harness.connections.retain_servers(
        {("127.0.0.1", 80), ("127.0.0.1", 81)}, lambda key: key != "old"
    )
    assert changed_socket.recv(1) == b""
    assert len(pool_harness.connections) == 1
    assert pool_harness.simulate_check(http_monitor(80), "new")


def test_number_of_idle_connections_is_limited(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    with contextlib.closing(IdlePoolHarness(monkeypatch, count_max=3)) as pool:
        kept_ports = [port for port in range(1, 10) if pool.simulate_check(http_monitor(port))]
        assert kept_ports == [1, 2, 3]
        assert [record.args for record in caplog.records] == [(3,)]
        assert pool.simulate_check(http_monitor(2))


def test_backoff_grows_while_healthy_server_closes_idle_connections(
    pool_harness: IdlePoolHarness,
) -> None:
    attempt_times = []
    while pool_harness.now < 50_000:
        if peer_socket := pool_harness.simulate_check(http_monitor(80)):
            attempt_times.append(pool_harness.now)
            peer_socket.close()
            assert pool_harness.poll_recheck_keys() == ["a"]
        pool_harness.now += 10
    gaps_s = [later_at - earlier_at for earlier_at, later_at in itertools.pairwise(attempt_times)]
    assert gaps_s[:4] == [10, INITIAL_BACKOFF_S, 2 * INITIAL_BACKOFF_S, 4 * INITIAL_BACKOFF_S]
    assert len(attempt_times) < 15


def test_rate_limited_recheck_does_not_excuse_a_closed_connection(
    pool_harness: IdlePoolHarness,
) -> None:
    """Otherwise each repeat of that recheck would pass, be closed and prompt the next one."""
    monitor = http_monitor(80)
    for _ in range(EARLY_CLOSES_MAX):
        pool_harness.simulate_check(monitor).close()
        assert pool_harness.poll_recheck_keys() == ["a"]
        recheck = pool_harness.connections.begin("a", monitor, 80)
        pool_harness.connections.end(recheck, healthy=False, may_be_rate_limit=True)
        pool_harness.now += 1
    assert pool_harness.simulate_check(monitor) is None


def test_connection_is_kept_again_after_server_recovers(pool_harness: IdlePoolHarness) -> None:
    for _ in range(10):
        peer_socket = pool_harness.simulate_check(http_monitor(80))
        assert peer_socket is not None
        peer_socket.close()
        assert pool_harness.poll_recheck_keys() == ["a"]
        pool_harness.simulate_check(http_monitor(80), is_healthy=False)
        pool_harness.now += 1


def test_data_on_idle_connection_is_discarded_up_to_a_limit(pool_harness: IdlePoolHarness) -> None:
    peer_socket = pool_harness.simulate_check(http_monitor(80))
    assert peer_socket is not None
    peer_socket.setblocking(False)
    peer_socket.sendall(b"x" * 10_000)
    assert pool_harness.poll_recheck_keys() == []
    assert pool_harness.poll_recheck_keys() == []
    assert len(pool_harness.connections) == 1
    sent_bytes = 0
    with contextlib.suppress(BrokenPipeError, ConnectionResetError):
        while sent_bytes <= 2 * DROPPED_BYTES_MAX:
            sent_bytes += peer_socket.send(b"x" * 10_000)
            assert pool_harness.poll_recheck_keys() == []
    assert len(pool_harness.connections) == 0
    assert sent_bytes <= DROPPED_BYTES_MAX + 10_000


def test_idle_connection_is_closed_to_unblock_waiting_check(pool_harness: IdlePoolHarness) -> None:
    monitor = http_monitor(80)
    peer_socket = pool_harness.simulate_check(monitor)
    assert peer_socket is not None
    request = pool_harness.connections.begin("b", monitor, 80)
    pool_harness.run(TRIAL_S / 2)
    assert len(pool_harness.connections) == 1
    pool_harness.run(TRIAL_S)
    assert len(pool_harness.connections) == 0
    pool_harness.connections.end(request, True)
    pool_harness.now += 1
    assert pool_harness.simulate_check(monitor) is None
    pool_harness.now += INITIAL_BACKOFF_S
    assert pool_harness.simulate_check(monitor)


def test_connection_is_kept_to_occasionally_slow_server(pool_harness: IdlePoolHarness) -> None:
    """Several monitors check it, and it has served others while an idle connection was open."""
    monitor, kept_open_s = http_monitor(80, interval_s=1.0), 0
    for second in range(1000):
        pool_harness.now = float(second)
        if second % 50 == 49:
            requests = [pool_harness.connections.begin("a", monitor, 80) for _ in range(3)]
            pool_harness.run(2 * SLOW_CHECK_S)
            for request in requests:
                pool_harness.connections.end(request, True)
        else:
            pool_harness.simulate_check(monitor)
        kept_open_s += len(pool_harness.connections)
    assert kept_open_s > 900


def test_no_connection_is_kept_to_server_with_all_slots_busy(pool_harness: IdlePoolHarness) -> None:
    """It has several, but all are taken now."""
    monitor = http_monitor(80, interval_s=1.0)
    for second in range(10):
        pool_harness.now = float(second)
        pool_harness.simulate_check(monitor)
    while pool_harness.now < 20:
        request = pool_harness.connections.begin("a", monitor, 80)
        pool_harness.run(2 * SLOW_CHECK_S)
        pool_harness.connections.end(request, True)
        pool_harness.now += 0.5
        pool_harness.simulate_check(monitor)
        pool_harness.now += 1
    assert len(pool_harness.connections) == 0


def test_simultaneously_waiting_checks_do_not_prove_server_concurrency(
    pool_harness: IdlePoolHarness,
) -> None:
    monitor = http_monitor(80)
    assert pool_harness.simulate_check(monitor)
    requests = [pool_harness.connections.begin(key, monitor, 80) for key in "ab"]
    pool_harness.run(2 * SLOW_CHECK_S)
    assert len(pool_harness.connections) == 0
    for request in requests:
        pool_harness.connections.end(request, True)
    pool_harness.now += INITIAL_BACKOFF_S
    request = pool_harness.connections.begin("a", monitor, 80)
    local_socket, peer_socket = socket.socketpair()
    pool_harness.peer_sockets.append(peer_socket)
    assert pool_harness.connections.keep(request, "a", local_socket)  # It is checked again at once.


def test_failure_counts_only_if_no_idle_connection_was_open(pool_harness: IdlePoolHarness) -> None:
    monitor = http_monitor(80)
    peer_socket = pool_harness.simulate_check(monitor)
    assert peer_socket is not None
    other_request = pool_harness.connections.begin("b", http_monitor(80, path="/b"), 80)
    assert pool_harness.connections.end(
        pool_harness.connections.begin("a", monitor, 80), healthy=False
    )
    assert peer_socket.recv(1) == b""
    assert pool_harness.connections.end(other_request, healthy=False), (
        "it began beside the same connection"
    )
    assert pool_harness.simulate_check(http_monitor(80, path="/c")) is None, (
        "the repeated check must be alone"
    )
    assert not pool_harness.connections.end(
        pool_harness.connections.begin("a", monitor, 80), healthy=False
    )


def test_refusal_caused_by_idle_connection_suspends_keeping_one(
    pool_harness: IdlePoolHarness,
) -> None:
    monitor = http_monitor(80)
    for _ in range(20):
        assert pool_harness.simulate_check(monitor)
        pool_harness.now += 1
    assert pool_harness.connections.end(
        pool_harness.connections.begin("a", monitor, 80), healthy=False
    )
    assert pool_harness.simulate_check(monitor) is None
    pool_harness.now += 3500
    assert pool_harness.simulate_check(monitor) is None
    pool_harness.now += 500
    assert pool_harness.simulate_check(monitor)


def test_always_failing_monitor_does_not_close_shared_idle_connection(
    pool_harness: IdlePoolHarness,
) -> None:
    monitor, failing_monitor = http_monitor(80), http_monitor(80, path="/404")
    pool_harness.simulate_check(failing_monitor, "b", is_healthy=False)
    assert pool_harness.simulate_check(monitor)
    for _ in range(10):
        pool_harness.now += 1
        assert not pool_harness.connections.end(
            pool_harness.connections.begin("b", failing_monitor, 80), healthy=False
        )
        assert len(pool_harness.connections) == 1


def test_backoff_grows_when_second_check_is_cancelled(pool_harness: IdlePoolHarness) -> None:
    """It started while the first one waited, whose response decides for both."""
    monitor, attempt_times = http_monitor(80), []
    while pool_harness.now < 50_000:
        if pool_harness.simulate_check(monitor):
            attempt_times.append(pool_harness.now)
            first_request, second_request = (
                pool_harness.connections.begin("a", monitor, 80) for _ in range(2)
            )
            pool_harness.run(2 * SLOW_CHECK_S)
            pool_harness.connections.end(first_request, True)
            pool_harness.connections.end(second_request, None)
        pool_harness.now += 10
    assert 5 < len(attempt_times) < 15


def test_local_stall_does_not_close_idle_connection(pool_harness: IdlePoolHarness) -> None:
    monitor = http_monitor(80)
    assert pool_harness.simulate_check(monitor)
    pool_harness.connections.close_blocking_connections()
    request = pool_harness.connections.begin("a", monitor, 80)
    pool_harness.now += 3 * SLOW_CHECK_S
    # There has been no time to read its response.
    pool_harness.connections.close_blocking_connections()
    pool_harness.connections.end(request, True)
    pool_harness.now += SLOW_CHECK_S
    pool_harness.connections.close_blocking_connections()
    assert len(pool_harness.connections) == 1


def test_local_stall_does_not_prove_that_server_has_spare_slots(
    pool_harness: IdlePoolHarness,
) -> None:
    monitor = http_monitor(80)
    assert pool_harness.simulate_check(monitor)
    pool_harness.connections.close_blocking_connections()
    request = pool_harness.connections.begin("a", monitor, 80)
    pool_harness.now += 3 * TRIAL_S
    pool_harness.connections.close_blocking_connections()  # It closes what took the places.
    pool_harness.connections.end(request, True)
    request = pool_harness.connections.begin("a", monitor, 80)
    pool_harness.run(TRIAL_S * 2)
    pool_harness.connections.end(request, True)
    assert pool_harness.simulate_check(monitor) is None


def test_stalls_do_not_keep_a_check_waiting_until_it_fails(pool_harness: IdlePoolHarness) -> None:
    monitor = http_monitor(80)
    peer_socket = pool_harness.simulate_check(monitor)
    assert peer_socket is not None
    pool_harness.connections.begin("a", monitor, 80)
    for _ in range(2):
        pool_harness.now += monitor.timeout_s / 4
        pool_harness.connections.close_blocking_connections()
    assert len(pool_harness.connections) == 0
