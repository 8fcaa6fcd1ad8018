"""The limit on concurrent https requests, against simulated servers."""

import pytest
import trio
from trio.testing import MockClock

from dnslb.model.checks.monitor import HostPort
from dnslb.sources.prober.https_limiter import CONCURRENCY_MIN, HandshakeLimiter

pytestmark = pytest.mark.slow

TIMEOUT_S = 1.0
CLIENT_COUNT = 2000
ADDRESS = ("192.0.2.1", 443)


class SerialServer:
    """Serves requests one at a time, each of which takes ``service_time_s``."""

    def __init__(self, service_time_s: float) -> None:
        self.service_time_s = service_time_s
        self.response_count = 0
        self.timeout_count = 0
        self._cpu_lock = trio.Lock()

    async def respond(self) -> None:
        async with self._cpu_lock:
            await trio.sleep(self.service_time_s)


async def request_forever(
    limiter: HandshakeLimiter, server: SerialServer, timeout_s: float = TIMEOUT_S
) -> None:
    while True:
        owner = object()
        request = await limiter.admit(owner, ADDRESS, timeout_s)
        with trio.move_on_after(timeout_s) as scope:
            await server.respond()
        server.response_count += not scope.cancelled_caught
        server.timeout_count += scope.cancelled_caught
        limiter.release(owner, request, 0.0)


@pytest.mark.parametrize("requests_per_s", [80, 200, pytest.param(1000, marks=pytest.mark.long)])
async def test_pacing_prevents_timeouts_on_overloaded_server(
    requests_per_s: int, autojump_clock: MockClock
) -> None:
    """All at once would wait for 2 to 25 s, and time out."""
    limiter, server = HandshakeLimiter(), SerialServer(1 / requests_per_s)
    async with trio.open_nursery() as nursery:
        for _ in range(CLIENT_COUNT):
            nursery.start_soon(request_forever, limiter, server)
        await trio.sleep(10)
        nursery.cancel_scope.cancel()
    assert server.timeout_count == 0
    assert server.response_count > 0.95 * 10 * requests_per_s
    assert limiter.backlog == 0


async def test_overloaded_server_is_not_taken_for_a_hung_one(autojump_clock: MockClock) -> None:
    limiter, server = HandshakeLimiter(), SerialServer(1 / 10)
    async with trio.open_nursery() as nursery:
        for _ in range(150):
            nursery.start_soon(request_forever, limiter, server, 10.0)
        await trio.sleep(30)
        nursery.cancel_scope.cancel()
    assert server.timeout_count == 0
    assert server.response_count > 290


async def test_hung_server_does_not_hold_up_other_requests(autojump_clock: MockClock) -> None:
    limiter, server = HandshakeLimiter(), SerialServer(3600)
    async with trio.open_nursery() as nursery:
        for _ in range(2 * CONCURRENCY_MIN):
            nursery.start_soon(request_forever, limiter, server, 10.0)
        await trio.sleep(0.1)
        request = await limiter.admit(object(), ("192.0.2.2", 443), TIMEOUT_S)
        assert request.began_at < 2.5
        await trio.sleep_until(12.5)
        assert server.timeout_count == 2 * CONCURRENCY_MIN
        nursery.cancel_scope.cancel()


async def test_high_latency_servers_are_requested_concurrently(autojump_clock: MockClock) -> None:
    limiter, response_count = HandshakeLimiter(), 0

    async def send_request() -> None:
        nonlocal response_count
        request = await limiter.admit(owner := object(), ADDRESS, TIMEOUT_S)
        await trio.sleep(0.3)
        limiter.release(owner, request, 0.0)
        response_count += 1

    async with trio.open_nursery() as nursery:
        for _ in range(CLIENT_COUNT):
            nursery.start_soon(send_request)
        await trio.sleep(0.1)
        assert limiter.backlog == CLIENT_COUNT - CONCURRENCY_MIN
        await trio.sleep(4)
        assert response_count == CLIENT_COUNT


async def test_endpoints_that_always_take_long_are_not_held_up(autojump_clock: MockClock) -> None:
    limiter, response_count = HandshakeLimiter(), 0

    async def request_forever(address: HostPort) -> None:
        nonlocal response_count
        while True:
            request = await limiter.admit(owner := object(), address, TIMEOUT_S)
            await trio.sleep(0.6)
            limiter.release(owner, request, 0.0)
            response_count += 1

    async with trio.open_nursery() as nursery:
        for i in range(200):
            nursery.start_soon(request_forever, (f"192.0.2.{i}", 443))
        await trio.sleep(30)
        response_count = 0
        await trio.sleep(6)
        assert response_count >= 200 * 9
        nursery.cancel_scope.cancel()


async def test_one_request_is_admitted_per_event_loop_iteration(autojump_clock: MockClock) -> None:
    limiter, iteration_count, admissions = HandshakeLimiter(), 0, []

    async def take_turn() -> None:
        await limiter.wait_for_cpu_turn()
        admissions.append(iteration_count)

    async with trio.open_nursery() as nursery:
        for _ in range(20):
            nursery.start_soon(take_turn)
        while len(admissions) < 20:
            await trio.lowlevel.checkpoint()
            iteration_count += 1
            assert limiter.is_busy == (limiter.backlog > 0)
    assert max(map(admissions.count, admissions)) <= 2  # this task runs before or after the others
