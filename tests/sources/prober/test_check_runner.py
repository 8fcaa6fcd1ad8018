"""Many concurrent checks: their results, cancellation and cleanup."""

import contextlib
import os
import select
import ssl
import threading
from collections.abc import AsyncIterator

import pytest
import trio
from trio.testing import MockClock

from dnslb.errors import LocalError
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.check_runner import CheckRunner
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import (
    ALWAYS_HEALTHY_RESULT,
    PASS_RESULT,
    CheckResult,
    RunningCheck,
    failed,
    inconclusive,
)
from tests.leaks import ProcessSnapshot
from tests.patience import WAIT_TIMEOUT_S
from tests.reasons import health_and_message
from tests.sources.prober import endpoints

OK_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
REDIRECT_RESPONSE = b"HTTP/1.1 302 Found\r\nLocation: /again\r\n\r\n"


def monitor(protocol: str, port: int, **options: object) -> Monitor:
    return Monitor(protocol, "127.0.0.1", port, **options)  # type: ignore[arg-type]


class Waker:
    """Stands for the loop that collects results."""

    def __init__(self) -> None:
        self.wake_event = trio.Event()

    def wake(self) -> None:
        self.wake_event.set()


@contextlib.asynccontextmanager
async def open_runner() -> AsyncIterator[tuple[CheckRunner[str], Waker]]:
    waker = Waker()
    async with trio.open_nursery() as nursery:
        with CheckRunner[str](nursery, TrustStore(), waker.wake) as runner:
            yield runner, waker


async def collect_results(runner: CheckRunner[str], count: int) -> dict[str, CheckResult]:
    results_by_key: dict[str, CheckResult] = {}
    with trio.fail_after(WAIT_TIMEOUT_S):
        while len(results_by_key) < count:
            await runner.wait()
            results_by_key.update(runner.collect())
    return results_by_key


async def test_tcp_checks_are_collected_by_key() -> None:
    with endpoints.listening_port() as port, endpoints.refusing_port() as closed_port:
        async with open_runner() as (runner, _):
            snapshot = ProcessSnapshot()
            for i in range(10):
                runner.start(f"good {i}", monitor("tcp", port))
                runner.start(f"bad {i}", monitor("tcp", closed_port))
            results_by_key = await collect_results(runner, 20)
            assert not snapshot.new_descriptors()
    assert {key.partition(" ")[0]: result.message for key, result in results_by_key.items()} == {
        "good": "success",
        "bad": "connection refused",
    }
    assert len(results_by_key) == 20


async def test_http_checks_are_collected_by_key() -> None:
    async with (
        endpoints.run_endpoint(endpoints.make_responder(OK_RESPONSE)) as port,
        open_runner() as (runner, _),
    ):
        for i in range(5):
            runner.start(f"good {i}", monitor("http", port, hold=False))
            runner.start(f"bad {i}", monitor("http", port, hold=False, expect=(300, 300)))
        results_by_key = await collect_results(runner, 10)
    for key, result in results_by_key.items():
        expected_outcome = (True, "success") if key.startswith("good") else (False, "HTTP 200")
        assert health_and_message(result) == expected_outcome


async def test_passing_http_check_is_repeated_once_while_its_connection_is_kept() -> None:
    async with (
        endpoints.run_endpoint(endpoints.make_responder(OK_RESPONSE)) as port,
        open_runner() as (runner, _),
    ):
        results: list[tuple[str, CheckResult | None]] = []
        runner.start("a", monitor("http", port))
        with trio.fail_after(WAIT_TIMEOUT_S):
            while not results:
                await runner.wait()
                results = runner.collect()
        assert results == [("a", PASS_RESULT), ("a", None)]
        assert runner.collect() == []


async def test_checks_that_are_redirected_wake_their_collector() -> None:
    server_context = endpoints.run_endpoint(endpoints.make_responder(REDIRECT_RESPONSE))
    async with server_context as port, open_runner() as (runner, waker):
        runner.start("a", monitor("http", port))
        await wait_for_wake(runner, waker)
        assert runner.collect() == [("a", failed("redirect loop"))]
        assert runner.collect() == []


async def test_redirects_to_https_load_the_cas_in_a_thread_until_that_succeeds(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    ca_load_failure = inconclusive("too many open files")
    threads: list[threading.Thread] = []

    def build_context(_: TrustStore) -> ssl.SSLContext | CheckResult:
        threads.append(threading.current_thread())
        return ca_load_failure if len(threads) == 1 else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

    monkeypatch.setattr(TrustStore, "_build_context", build_context)
    with endpoints.refusing_port() as closed_port:
        redirect_response = REDIRECT_RESPONSE.replace(
            b"/again", b"https://127.0.0.1:%d/" % closed_port
        )
        server_context = endpoints.run_endpoint(endpoints.make_responder(redirect_response))
        async with server_context as port, open_runner() as (runner, waker):
            for expected_health in (None, False, False):
                waker.wake_event = trio.Event()
                runner.start("a", monitor("http", port))
                await wait_for_wake(runner, waker)
                ((_, result),) = runner.collect()
                assert result is not None
                assert result.healthy is expected_health
    assert len(threads) == 2
    assert threading.current_thread() not in threads


async def wait_for_wake(runner: CheckRunner[str], waker: Waker) -> None:
    """Wait until a check that runs as a task has ended."""

    async def assert_no_results_arrive() -> None:
        while True:
            await runner.wait()
            assert runner.collect() == []

    with trio.fail_after(WAIT_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(assert_no_results_arrive)
            await waker.wake_event.wait()
            nursery.cancel_scope.cancel()


async def test_protocol_none_passes_immediately() -> None:
    async with open_runner() as (runner, _):
        assert runner.start("a", monitor("none", 80)) == ALWAYS_HEALTHY_RESULT
    assert health_and_message(ALWAYS_HEALTHY_RESULT) == (True, "unknown")


async def test_cancelled_tcp_check_yields_no_result() -> None:
    with endpoints.listening_port() as port:
        async with open_runner() as (runner, _):
            snapshot = ProcessSnapshot()
            handle = runner.start("a", monitor("tcp", port))
            assert not isinstance(handle, CheckResult)
            await runner.wait()
            handle.cancel()
            handle.cancel()
            assert runner.collect() == []
            assert not snapshot.new_descriptors()


async def test_check_completes_while_forked_child_holds_its_socket() -> None:
    """Between fork and exec a child process has a copy of each descriptor."""
    with endpoints.listening_port() as port:
        async with open_runner() as (runner, _):
            snapshot = ProcessSnapshot()
            handle = runner.start("cancelled", monitor("tcp", port))
            (new_fd,) = snapshot.new_descriptors()
            duplicate_fd = os.dup(new_fd)
            assert not isinstance(handle, CheckResult)
            handle.cancel()
            runner.start("a", monitor("tcp", port))
            assert list(await collect_results(runner, 1)) == ["a"]
            assert runner.collect() == []
            os.close(duplicate_fd)


async def test_cancelled_http_check_yields_no_result() -> None:
    async with endpoints.run_endpoint(endpoints.make_responder(REDIRECT_RESPONSE)) as port:
        async with open_runner() as (runner, waker):
            snapshot = ProcessSnapshot()
            handles = [runner.start("early", monitor("http", port))]
            handles.append(runner.start("late", monitor("http", port)))
            cancel_twice(handles.pop(0))
            await wait_for_wake(runner, waker)
            cancel_twice(handles.pop())
            assert runner.collect() == []
            assert not snapshot.new_descriptors()
        assert runner.ended_checks == []


async def test_http_check_is_cancelled_while_it_waits_for_a_response() -> None:
    requests: list[bytes] = []
    server_context = endpoints.run_endpoint(endpoints.make_responder(requests=requests))
    async with server_context as port, open_runner() as (runner, _):
        handle = runner.start("a", monitor("http", port))
        with trio.fail_after(WAIT_TIMEOUT_S):
            while not requests:
                assert runner.collect() == []
                await trio.lowlevel.checkpoint()
        cancel_twice(handle)
        assert runner.collect() == []


def cancel_twice(handle: RunningCheck | CheckResult) -> None:
    """Cancel twice, which must be the same as once."""
    assert not isinstance(handle, CheckResult)
    handle.cancel()
    handle.cancel()


async def test_nothing_is_left_open_at_the_end() -> None:
    with endpoints.timeout_port() as port:
        snapshot = ProcessSnapshot()
        async with open_runner() as (runner, _):
            for i in range(5):
                runner.start(str(i), monitor("tcp", port))
            assert snapshot.new_descriptors()
        assert not snapshot.new_descriptors()


async def test_full_epoll_set_yields_unknown_instead_of_down(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    class FullEpoll:
        def register(self, *_: object) -> None:
            raise OSError(28, "No space left on device")

    with endpoints.listening_port() as port:
        async with open_runner() as (runner, _):
            snapshot = ProcessSnapshot()
            with monkeypatch.context() as patch:
                patch.setattr(runner, "epoll", FullEpoll())
                result = runner.start("a", monitor("tcp", port))
            assert isinstance(result, CheckResult)
            assert result.healthy is None
            assert not snapshot.new_descriptors()


async def test_epoll_creation_failure_raises_local_error(monkeypatch: pytest.MonkeyPatch) -> None:
    def failing_epoll() -> None:
        raise OSError(24, "Too many open files")

    monkeypatch.setattr(select, "epoll", failing_epoll)
    async with trio.open_nursery() as nursery:
        with pytest.raises(LocalError, match="cannot start: Too many open files"):
            CheckRunner[str](nursery, TrustStore(), Waker().wake)


@pytest.mark.parametrize("protocol", ["tcp", "http", "https"])
async def test_a_whole_check_is_bounded_by_its_time_out(
    protocol: str, autojump_clock: MockClock
) -> None:
    with endpoints.timeout_port() as port:
        result = await check_once(
            monitor(protocol, port, timeout_s=0.5), CheckContext(TrustStore())
        )
    assert health_and_message(result) == (False, "timed out after 0.5 s")
    assert trio.current_time() == pytest.approx(0.5)


@pytest.mark.parametrize("protocol", ["http", "https"])
async def test_endpoint_that_accepts_and_hangs_times_out(
    protocol: str, autojump_clock: MockClock
) -> None:
    async with endpoints.run_endpoint(endpoints.hang) as port:
        result = await check_once(
            monitor(protocol, port, timeout_s=2.0), CheckContext(TrustStore())
        )
    assert health_and_message(result) == (False, "timed out after 2 s")
    assert trio.current_time() == pytest.approx(2.0)


async def test_an_endpoint_that_trickles_cannot_outlast_the_time_out(
    autojump_clock: MockClock,
) -> None:
    async def trickle_headers(stream: trio.abc.Stream) -> None:
        await stream.send_all(b"HTTP/1.1 103 Early Hints\r\n")
        while True:
            await stream.send_all(b"X: y\r\n")
            await trio.sleep(0.1)

    async with endpoints.run_endpoint(trickle_headers) as port:
        result = await check_once(monitor("http", port, timeout_s=1.0), CheckContext(TrustStore()))
    assert health_and_message(result) == (False, "timed out after 1 s")


async def test_check_once_passes_for_tcp_http_and_none() -> None:
    async with endpoints.run_endpoint(endpoints.make_responder(OK_RESPONSE)) as port:
        for protocol in ("tcp", "http", "none"):
            result = await check_once(monitor(protocol, port), CheckContext(TrustStore()))
            assert result.healthy
