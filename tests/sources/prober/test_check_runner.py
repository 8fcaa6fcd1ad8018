"""Many concurrent checks: their results, cancellation and cleanup."""

from __future__ import annotations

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
from dnslb.sources.prober.checks.web.http import TrustStore
from dnslb.sources.prober.result import (
    ALWAYS_HEALTHY_RESULT,
    PASS_RESULT,
    CheckResult,
    RunningCheck,
    failed,
    not_checked,
)
from tests.patience import WAIT_TIMEOUT_S
from tests.reasons import outcome
from tests.sources.prober import endpoints

OK_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
REDIRECT = b"HTTP/1.1 302 Found\r\nLocation: /again\r\n\r\n"


def monitor(protocol: str, port: int, **options: object) -> Monitor:
    return Monitor(protocol, "127.0.0.1", port, **options)  # type: ignore[arg-type]


class Waker:
    """Stands for the loop that collects results."""

    def __init__(self) -> None:
        self.woken = trio.Event()

    def wake(self) -> None:
        self.woken.set()


@contextlib.asynccontextmanager
async def open_runner() -> AsyncIterator[tuple[CheckRunner[str], Waker]]:
    waker = Waker()
    async with trio.open_nursery() as nursery:
        with CheckRunner[str](nursery, TrustStore(), waker.wake) as checker:
            yield checker, waker


async def collect_results(checker: CheckRunner[str], count: int) -> dict[str, CheckResult]:
    results: dict[str, CheckResult] = {}
    with trio.fail_after(WAIT_TIMEOUT_S):
        while len(results) < count:
            await checker.wait()
            results.update(checker.collect())
    return results


def open_fds() -> set[str]:
    return set(os.listdir("/proc/self/fd"))


async def test_tcp_checks_are_collected_by_key() -> None:
    with endpoints.listening_port() as port, endpoints.refusing_port() as closed_port:
        async with open_runner() as (checker, _):
            fds_before = open_fds()
            for i in range(10):
                checker.start(f"good {i}", monitor("tcp", port))
                checker.start(f"bad {i}", monitor("tcp", closed_port))
            results = await collect_results(checker, 20)
            assert open_fds() == fds_before
    assert {key.partition(" ")[0]: result.message for key, result in results.items()} == {
        "good": "success",
        "bad": "connection refused",
    }
    assert len(results) == 20


async def test_http_checks_are_collected_by_key() -> None:
    async with (
        endpoints.run_endpoint(endpoints.responder(OK_RESPONSE)) as port,
        open_runner() as (checker, _),
    ):
        for i in range(5):
            checker.start(f"good {i}", monitor("http", port, hold=False))
            checker.start(f"bad {i}", monitor("http", port, hold=False, expect=(300, 300)))
        results = await collect_results(checker, 10)
    for key, result in results.items():
        expected = (True, "success") if key.startswith("good") else (False, "HTTP 200")
        assert outcome(result) == expected


async def test_passing_http_check_is_repeated_once_while_its_connection_is_kept() -> None:
    async with (
        endpoints.run_endpoint(endpoints.responder(OK_RESPONSE)) as port,
        open_runner() as (checker, _),
    ):
        results: list[tuple[str, CheckResult | None]] = []
        checker.start("a", monitor("http", port))
        with trio.fail_after(WAIT_TIMEOUT_S):
            while not results:
                await checker.wait()
                results = checker.collect()
        assert results == [("a", PASS_RESULT), ("a", None)]
        assert checker.collect() == []


async def test_checks_that_are_redirected_wake_their_collector() -> None:
    server = endpoints.run_endpoint(endpoints.responder(REDIRECT))
    async with server as port, open_runner() as (checker, waker):
        checker.start("a", monitor("http", port))
        await wait_for_wake(checker, waker)
        assert checker.collect() == [("a", failed("stopped after 10 redirects"))]
        assert checker.collect() == []


async def test_redirects_to_https_load_the_cas_in_a_thread_until_that_succeeds(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    unreadable = not_checked("too many open files")
    threads: list[threading.Thread] = []

    def build(_: TrustStore) -> ssl.SSLContext | CheckResult:
        threads.append(threading.current_thread())
        return unreadable if len(threads) == 1 else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

    monkeypatch.setattr(TrustStore, "_build_context", build)
    with endpoints.refusing_port() as closed:
        redirect = REDIRECT.replace(b"/again", b"https://127.0.0.1:%d/" % closed)
        serving = endpoints.run_endpoint(endpoints.responder(redirect))
        async with serving as port, open_runner() as (checker, waker):
            for expected in (None, False, False):
                waker.woken = trio.Event()
                checker.start("a", monitor("http", port))
                await wait_for_wake(checker, waker)
                ((_, result),) = checker.collect()
                assert result is not None
                assert result.healthy is expected
    assert len(threads) == 2
    assert threading.current_thread() not in threads


async def wait_for_wake(checker: CheckRunner[str], waker: Waker) -> None:
    """Wait until a check that runs as a task has ended."""

    async def collect() -> None:
        while True:
            await checker.wait()
            assert checker.collect() == []

    with trio.fail_after(WAIT_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(collect)
            await waker.woken.wait()
            nursery.cancel_scope.cancel()


async def test_protocol_none_passes_immediately() -> None:
    async with open_runner() as (checker, _):
        assert checker.start("a", monitor("none", 80)) == ALWAYS_HEALTHY_RESULT
    assert outcome(ALWAYS_HEALTHY_RESULT) == (True, "unknown")


async def test_cancelled_tcp_check_yields_no_result() -> None:
    with endpoints.listening_port() as port:
        async with open_runner() as (checker, _):
            fds_before = open_fds()
            handle = checker.start("a", monitor("tcp", port))
            assert not isinstance(handle, CheckResult)
            await checker.wait()
            handle.cancel()
            handle.cancel()
            assert checker.collect() == []
            assert open_fds() == fds_before


async def test_check_completes_while_forked_child_holds_its_socket() -> None:
    """Between fork and exec a child process has a copy of each descriptor."""
    with endpoints.listening_port() as port:
        async with open_runner() as (checker, _):
            fds_before = socket_fds()
            handle = checker.start("cancelled", monitor("tcp", port))
            (new_fd,) = socket_fds() - fds_before
            duplicate_fd = os.dup(new_fd)
            assert not isinstance(handle, CheckResult)
            handle.cancel()
            checker.start("a", monitor("tcp", port))
            assert list(await collect_results(checker, 1)) == ["a"]
            assert checker.collect() == []
            os.close(duplicate_fd)


def socket_fds() -> set[int]:
    """The descriptors of those that are open."""
    fds = set()
    for descriptor in open_fds():
        with contextlib.suppress(OSError):  # that of the directory itself
            if os.readlink(f"/proc/self/fd/{descriptor}").startswith("socket:"):
                fds.add(int(descriptor))
    return fds


async def test_cancelled_http_check_yields_no_result() -> None:
    async with endpoints.run_endpoint(endpoints.responder(REDIRECT)) as port:
        async with open_runner() as (checker, waker):
            fds_before = open_fds()
            handles = [checker.start("early", monitor("http", port))]
            handles.append(checker.start("late", monitor("http", port)))
            cancel_twice(handles.pop(0))
            await wait_for_wake(checker, waker)
            cancel_twice(handles.pop())
            assert checker.collect() == []
            assert open_fds() == fds_before
        assert checker.ended_checks == []


async def test_http_check_is_cancelled_while_it_waits_for_a_response() -> None:
    requests: list[bytes] = []
    server = endpoints.run_endpoint(endpoints.responder(requests=requests))
    async with server as port, open_runner() as (checker, _):
        handle = checker.start("a", monitor("http", port))
        with trio.fail_after(WAIT_TIMEOUT_S):
            while not requests:
                assert checker.collect() == []
                await trio.lowlevel.checkpoint()
        cancel_twice(handle)
        assert checker.collect() == []


def cancel_twice(handle: RunningCheck | CheckResult) -> None:
    """Cancel twice, which must be the same as once."""
    assert not isinstance(handle, CheckResult)
    handle.cancel()
    handle.cancel()


async def test_nothing_is_left_open_at_the_end() -> None:
    with endpoints.timeout_port() as port:
        fds_before = open_fds()
        async with open_runner() as (checker, _):
            for i in range(5):
                checker.start(str(i), monitor("tcp", port))
            assert len(open_fds()) > len(fds_before)
        assert open_fds() == fds_before


async def test_full_epoll_set_yields_unknown_instead_of_down(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    class FullEpoll:
        def register(self, *_: object) -> None:
            raise OSError(28, "No space left on device")

    with endpoints.listening_port() as port:
        async with open_runner() as (checker, _):
            fds_before = open_fds()
            with monkeypatch.context() as patch:
                patch.setattr(checker, "epoll", FullEpoll())
                result = checker.start("a", monitor("tcp", port))
            assert isinstance(result, CheckResult)
            assert result.healthy is None
            assert open_fds() == fds_before


async def test_epoll_creation_failure_raises_local_error(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse() -> None:
        raise OSError(24, "Too many open files")

    monkeypatch.setattr(select, "epoll", refuse)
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
    assert outcome(result) == (False, "timed out after 0.5 s")
    assert trio.current_time() == pytest.approx(0.5)


@pytest.mark.parametrize("protocol", ["http", "https"])
async def test_endpoint_that_accepts_and_hangs_times_out(
    protocol: str, autojump_clock: MockClock
) -> None:
    async with endpoints.run_endpoint(endpoints.hang) as port:
        result = await check_once(
            monitor(protocol, port, timeout_s=2.0), CheckContext(TrustStore())
        )
    assert outcome(result) == (False, "timed out after 2 s")
    assert trio.current_time() == pytest.approx(2.0)


async def test_an_endpoint_that_trickles_cannot_outlast_the_time_out(
    autojump_clock: MockClock,
) -> None:
    async def trickle(stream: trio.abc.Stream) -> None:
        await stream.send_all(b"HTTP/1.1 103 Early Hints\r\n")
        while True:
            await stream.send_all(b"X: y\r\n")
            await trio.sleep(0.1)

    async with endpoints.run_endpoint(trickle) as port:
        result = await check_once(monitor("http", port, timeout_s=1.0), CheckContext(TrustStore()))
    assert outcome(result) == (False, "timed out after 1 s")


async def test_check_once_passes_for_tcp_http_and_none() -> None:
    async with endpoints.run_endpoint(endpoints.responder(OK_RESPONSE)) as port:
        for protocol in ("tcp", "http", "none"):
            result = await check_once(monitor(protocol, port), CheckContext(TrustStore()))
            assert result.healthy
