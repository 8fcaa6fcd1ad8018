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
    ALWAYS_HEALTHY,
    SUCCESS,
    CheckResult,
    RunningCheck,
    failed,
    not_checked,
)
from tests.patience import PATIENCE_S
from tests.reasons import outcome
from tests.sources.prober import endpoints

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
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
async def checking() -> AsyncIterator[tuple[CheckRunner[str], Waker]]:
    waker = Waker()
    async with trio.open_nursery() as nursery:
        with CheckRunner[str](nursery, TrustStore(), waker.wake) as checker:
            yield checker, waker


async def collected(checker: CheckRunner[str], count: int) -> dict[str, CheckResult]:
    found: dict[str, CheckResult] = {}
    with trio.fail_after(PATIENCE_S):
        while len(found) < count:
            await checker.wait()
            found.update(checker.collect())
    return found


def descriptors() -> set[str]:
    return set(os.listdir("/proc/self/fd"))


async def test_tcp_checks_are_collected_by_key() -> None:
    with endpoints.listening() as port, endpoints.refusing() as refusing:
        async with checking() as (checker, _):
            before = descriptors()
            for number in range(10):
                checker.start(f"good {number}", monitor("tcp", port))
                checker.start(f"bad {number}", monitor("tcp", refusing))
            found = await collected(checker, 20)
            assert descriptors() == before
    assert {key.partition(" ")[0]: result.message for key, result in found.items()} == {
        "good": "success",
        "bad": "connection refused",
    }
    assert len(found) == 20


async def test_http_checks_are_collected_by_key() -> None:
    async with endpoints.serving(endpoints.answering(OK)) as port, checking() as (checker, _):
        for number in range(5):
            checker.start(f"good {number}", monitor("http", port, hold=False))
            checker.start(f"bad {number}", monitor("http", port, hold=False, expect=(300, 300)))
        found = await collected(checker, 10)
    for key, result in found.items():
        expected = (True, "success") if key.startswith("good") else (False, "HTTP 200")
        assert outcome(result) == expected


async def test_passing_http_check_is_repeated_once_while_its_connection_is_kept() -> None:
    async with endpoints.serving(endpoints.answering(OK)) as port, checking() as (checker, _):
        told: list[tuple[str, CheckResult | None]] = []
        checker.start("a", monitor("http", port))
        with trio.fail_after(PATIENCE_S):
            while not told:
                await checker.wait()
                told = checker.collect()
        assert told == [("a", SUCCESS), ("a", None)]
        assert checker.collect() == []


async def test_checks_that_are_redirected_wake_their_collector() -> None:
    serving = endpoints.serving(endpoints.answering(REDIRECT))
    async with serving as port, checking() as (checker, waker):
        checker.start("a", monitor("http", port))
        await woken(checker, waker)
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

    monkeypatch.setattr(TrustStore, "_build", build)
    with endpoints.refusing() as closed:
        redirect = REDIRECT.replace(b"/again", b"https://127.0.0.1:%d/" % closed)
        serving = endpoints.serving(endpoints.answering(redirect))
        async with serving as port, checking() as (checker, waker):
            for expected in (None, False, False):
                waker.woken = trio.Event()
                checker.start("a", monitor("http", port))
                await woken(checker, waker)
                ((_, result),) = checker.collect()
                assert result is not None
                assert result.healthy is expected
    assert len(threads) == 2
    assert threading.current_thread() not in threads


async def woken(checker: CheckRunner[str], waker: Waker) -> None:
    """Wait until a check that runs as a task has ended."""

    async def collect() -> None:
        while True:
            await checker.wait()
            assert checker.collect() == []

    with trio.fail_after(PATIENCE_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(collect)
            await waker.woken.wait()
            nursery.cancel_scope.cancel()


async def test_protocol_none_passes_immediately() -> None:
    async with checking() as (checker, _):
        assert checker.start("a", monitor("none", 80)) == ALWAYS_HEALTHY
    assert outcome(ALWAYS_HEALTHY) == (True, "unknown")


async def test_cancelled_tcp_check_yields_no_result() -> None:
    with endpoints.listening() as port:
        async with checking() as (checker, _):
            before = descriptors()
            flight = checker.start("a", monitor("tcp", port))
            assert not isinstance(flight, CheckResult)
            await checker.wait()
            flight.cancel()
            flight.cancel()
            assert checker.collect() == []
            assert descriptors() == before


async def test_check_completes_while_forked_child_holds_its_socket() -> None:
    """Between fork and exec a child process has a copy of each descriptor."""
    with endpoints.listening() as port:
        async with checking() as (checker, _):
            before = sockets()
            flight = checker.start("cancelled", monitor("tcp", port))
            (new,) = sockets() - before
            copy = os.dup(new)
            assert not isinstance(flight, CheckResult)
            flight.cancel()
            checker.start("a", monitor("tcp", port))
            assert list(await collected(checker, 1)) == ["a"]
            assert checker.collect() == []
            os.close(copy)


def sockets() -> set[int]:
    """The descriptors of those that are open."""
    found = set()
    for descriptor in descriptors():
        with contextlib.suppress(OSError):  # that of the directory itself
            if os.readlink(f"/proc/self/fd/{descriptor}").startswith("socket:"):
                found.add(int(descriptor))
    return found


async def test_cancelled_http_check_yields_no_result() -> None:
    async with endpoints.serving(endpoints.answering(REDIRECT)) as port:
        async with checking() as (checker, waker):
            before = descriptors()
            flights = [checker.start("early", monitor("http", port))]
            flights.append(checker.start("late", monitor("http", port)))
            cancel(flights.pop(0))
            await woken(checker, waker)
            cancel(flights.pop())
            assert checker.collect() == []
            assert descriptors() == before
        assert checker.ended == []


async def test_http_check_is_cancelled_while_it_waits_for_a_response() -> None:
    asked: list[bytes] = []
    serving = endpoints.serving(endpoints.answering(asked=asked))
    async with serving as port, checking() as (checker, _):
        flight = checker.start("a", monitor("http", port))
        with trio.fail_after(PATIENCE_S):
            while not asked:
                assert checker.collect() == []
                await trio.lowlevel.checkpoint()
        cancel(flight)
        assert checker.collect() == []


def cancel(flight: RunningCheck | CheckResult) -> None:
    """Cancel twice, which must be the same as once."""
    assert not isinstance(flight, CheckResult)
    flight.cancel()
    flight.cancel()


async def test_nothing_is_left_open_at_the_end() -> None:
    with endpoints.silent() as port:
        before = descriptors()
        async with checking() as (checker, _):
            for number in range(5):
                checker.start(str(number), monitor("tcp", port))
            assert len(descriptors()) > len(before)
        assert descriptors() == before


async def test_full_epoll_set_yields_unknown_instead_of_down(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    class Full:
        def register(self, *_: object) -> None:
            raise OSError(28, "No space left on device")

    with endpoints.listening() as port:
        async with checking() as (checker, _):
            before = descriptors()
            with monkeypatch.context() as patch:
                patch.setattr(checker, "epoll", Full())
                result = checker.start("a", monitor("tcp", port))
            assert isinstance(result, CheckResult)
            assert result.healthy is None
            assert descriptors() == before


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
    with endpoints.silent() as port:
        result = await check_once(
            monitor(protocol, port, timeout_s=0.5), CheckContext(TrustStore())
        )
    assert outcome(result) == (False, "timed out after 0.5 s")
    assert trio.current_time() == pytest.approx(0.5)


@pytest.mark.parametrize("protocol", ["http", "https"])
async def test_endpoint_that_accepts_and_hangs_times_out(
    protocol: str, autojump_clock: MockClock
) -> None:
    async with endpoints.serving(endpoints.hang) as port:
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

    async with endpoints.serving(trickle) as port:
        result = await check_once(monitor("http", port, timeout_s=1.0), CheckContext(TrustStore()))
    assert outcome(result) == (False, "timed out after 1 s")


async def test_check_once_passes_for_tcp_http_and_none() -> None:
    async with endpoints.serving(endpoints.answering(OK)) as port:
        for protocol in ("tcp", "http", "none"):
            result = await check_once(monitor(protocol, port), CheckContext(TrustStore()))
            assert result.healthy
