"""``clear`` checks a sample of a server's names first, with the real prober in simulated time."""

from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon.commands.submit import DaemonOperations
from dnslb.daemon.observe.event_log import EventLog
from dnslb.daemon.reported_passes import ReportedPasses
from dnslb.decide.events_and_actions import CommandReceived, RespondToCommand
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from dnslb.model.balancers.auto_checks.rates import WEBSITE_REQUESTS_PER_S
from dnslb.model.checks.monitor import Monitor
from dnslb.model.operator_commands import Command, CommandReply, OperatorState, Override
from dnslb.model.votes.health import DOWN, UP, Report
from dnslb.net.watchable import Watchable
from dnslb.sources.prober.prober import Prober
from dnslb.sources.prober.result import PASS_RESULT, RETRY_RESULT, CheckResult
from tests.daemon.commands.deploy_rig import no_routes, no_unchecked_names
from tests.doubles.operations import ep, make_lb_view, make_status
from tests.fake_clock import FakeClock
from tests.sources.prober.hosting_sim import BAD_GATEWAY, A, B
from tests.sources.prober.prober_harness import NO_RESPONSE, REFUSED_RESULT, ProberHarness

pytestmark = pytest.mark.slow

PORT = Monitor("tcp", A, 80, kind="port")


def website_checks(names: Iterable[str], address: str) -> list[Monitor]:
    servers = (template_endpoint(name, address, interval_s=2560.0) for name in names)
    # With this status, the checks have no body pattern, and so load no CA certificates.
    return [expand_check(server, AutoCheck("http", 80, 404))[0].monitor for server in servers]


class DrainedServer(ProberHarness):
    """A drained server, whose status follows the prober's reports after ``vote_delay_s``.

    Its names also have a healthy server, without which it could not have been drained.
    """

    prober: Prober

    def __init__(self, name_count: int) -> None:
        self.names = [f"s{number:03}.example.org" for number in range(name_count)]
        self.pages = website_checks(self.names, A)
        super().__init__(PORT, *self.pages, *website_checks(self.names, B))
        self.check_duration_s = 0.005
        self.vote_delay_s = 0.0
        self.is_remote_agent = False
        self.reports_passes = True
        self.down_after_ends_wall: float | None = None
        self.up_count_at_clear: int | None = None
        self.waited_s = 0.0
        self._passes = ReportedPasses()
        self._status = Watchable(make_status())

    async def deliver(self, report: Report) -> None:
        await trio.sleep(self.vote_delay_s)
        await super().deliver(report)
        if self.reports_passes:
            self._passes.add_report(report)
        lb_views = {}
        overrides = {}
        for name, page, vote in zip(self.names, self.pages, self._votes_in(report), strict=True):
            drain = Override(name, A, "drain", "deployment", "kim", 0.0, match="address")
            overrides[drain.key] = drain
            view = ep(
                PORT.url,
                "down" if vote == DOWN else "up",
                override=drain,
                published=False,
                monitors=(page, PORT),
                request_url=f"http://{name}/",
                settles_wall=self.down_after_ends_wall if vote == DOWN else None,
            )
            lb_views[name] = make_lb_view(name, view)
        operator = OperatorState(overrides)
        self._status.set(replace(self._status.value, loadbalancers=lb_views, operator=operator))

    def _votes_in(self, report: Report) -> bytes:
        return report.votes[1 : 1 + len(self.pages)]

    def fail(self, monitors: Iterable[Monitor], result: CheckResult | None = BAD_GATEWAY) -> None:
        self.results_by_monitor = dict.fromkeys(monitors, result)

    @property
    def requested_pages(self) -> list[Monitor]:
        return [monitor for _, monitor in self.check_starts if monitor in self.pages]

    async def _check(self, monitors: Sequence[Monitor], since_mono: float) -> dict[Monitor, int]:
        if self.is_remote_agent:
            self.prober.force_recheck(monitors)
            return {}
        return await self.prober.recheck_and_wait(monitors, since_mono)

    async def clear(
        self, timeout_s: float = 30.0, *, wait: bool = True, **options: Any
    ) -> CommandReply:
        began_at = trio.current_time()

        def accept(event: CommandReceived) -> None:
            self.waited_s = trio.current_time() - began_at
            self.up_count_at_clear = self._votes_in(self.last_report).count(UP)
            operations.deliver_reply(RespondToCommand(event.ticket, True, "cleared"))

        unused = [pytest.fail] * 4
        operations = DaemonOperations(
            self._status,
            EventLog(),
            FakeClock(),
            accept,
            self._check,
            *unused,
            no_routes(),
            no_unchecked_names(self._passes),
        )
        return await operations.perform(
            Command("clear", (A,), "kim", wait=wait, **options), timeout_s
        )


@asynccontextmanager
async def drained_server(name_count: int) -> AsyncIterator[DrainedServer]:
    server = DrainedServer(name_count)
    async with server.run_prober() as server.prober:
        await trio.sleep(name_count / WEBSITE_REQUESTS_PER_S + 4.5)
        server.check_starts.clear()
        yield server


async def test_healthy_server_is_cleared_after_twenty_evenly_spaced_names(
    autojump_clock: MockClock,
) -> None:
    async with drained_server(60) as server:
        assert (await server.clear()).sentences[0] == "cleared"
    assert server.requested_pages == server.pages[::3]
    assert server.waited_s < 20 / WEBSITE_REQUESTS_PER_S


@pytest.mark.parametrize(("timeout_s", "sample_size"), [(1, 1), (10, 7), (20, 13), (600, 20)])
async def test_sample_fits_the_request_budget_of_a_short_timeout(
    autojump_clock: MockClock, timeout_s: float, sample_size: int
) -> None:
    async with drained_server(60) as server:
        assert (await server.clear(timeout_s)).sentences[0] == "cleared"
    assert len(server.requested_pages) == sample_size


@pytest.mark.parametrize(("broken_count", "sample_count"), [(2, 1), (3, 2)])
async def test_another_sample_follows_if_more_than_a_tenth_failed(
    autojump_clock: MockClock, broken_count: int, sample_count: int
) -> None:
    async with drained_server(60) as server:
        server.fail(server.pages[::15][:broken_count])
        assert (await server.clear(60.0)).sentences[0] == "cleared"
    assert len(set(server.requested_pages)) == 20 * sample_count
    assert server.up_count_at_clear == 60 - broken_count


@pytest.mark.parametrize("name_count", [1, 45])
@pytest.mark.parametrize("is_remote_agent", [False, True])
async def test_broken_server_is_cleared_only_when_it_is_voted_down_in_all_names(
    autojump_clock: MockClock, name_count: int, is_remote_agent: bool
) -> None:
    async with drained_server(name_count) as server:
        server.vote_delay_s = 1.0
        server.is_remote_agent = is_remote_agent
        server.fail(server.pages)
        assert (await server.clear()).ok
    assert server.up_count_at_clear == 0


async def test_names_that_passed_in_a_failed_sample_must_pass_again(
    autojump_clock: MockClock,
) -> None:
    async with drained_server(20) as server, trio.open_nursery() as nursery:
        server.fail(server.pages[10:])
        nursery.start_soon(server.clear)
        await trio.sleep(1.5)
        server.fail(server.pages)
    assert server.up_count_at_clear == 0


async def test_failure_that_is_only_retried_does_not_count_as_a_result(
    autojump_clock: MockClock,
) -> None:
    async with drained_server(1) as server, trio.open_nursery() as nursery:
        server.check_duration_s = 0.7
        server.fail(server.pages, RETRY_RESULT)
        nursery.start_soon(server.clear)
        await trio.sleep(0.5)
        server.fail(server.pages)
    assert server.up_count_at_clear == 0


async def test_stopped_server_is_cleared_at_once(autojump_clock: MockClock) -> None:
    async with drained_server(45) as server:
        server.fail([PORT, *server.pages], REFUSED_RESULT)
        assert (await server.clear()).sentences[0] == "cleared"
    assert server.waited_s < 0.5


@pytest.mark.parametrize(
    ("result", "problem"),
    [
        (BAD_GATEWAY, "failed its checks in 3 of 3 sampled names"),
        (NO_RESPONSE, "its checks did not finish within 4 s"),
    ],
)
@pytest.mark.parametrize("wait", [False, True])
async def test_only_clear_with_wait_keeps_the_drain_if_no_sample_passes(
    autojump_clock: MockClock, result: CheckResult | None, problem: str, wait: bool
) -> None:
    async with drained_server(60) as server:
        server.fail(server.pages, result)
        reply = await server.clear(5.0, wait=wait)
    text = "\n".join(reply.sentences)
    assert problem in text
    assert reply.ok != wait
    assert (server.up_count_at_clear is None) == wait
    assert ("the override stays in effect" if wait else "warning: ") in text


async def test_failed_server_stays_drained_while_down_after_would_publish_it(
    autojump_clock: MockClock,
) -> None:
    async with drained_server(1) as server:
        server.down_after_ends_wall = 2e9
        server.fail(server.pages)
        assert not (await server.clear(5.0, wait=True)).ok
    assert server.up_count_at_clear is None


async def test_other_names_do_not_hold_up_a_clear_of_one_name(autojump_clock: MockClock) -> None:
    async with drained_server(45) as server:
        server.fail(server.pages[1:])
        assert (await server.clear(lb="S000.example.org.")).sentences[0] == "cleared"
    assert server.requested_pages == server.pages[:1]


async def test_server_that_another_job_keeps_drained_needs_no_sample(
    autojump_clock: MockClock,
) -> None:
    async with drained_server(1) as server:
        server.fail(server.pages, NO_RESPONSE)
        reply = await server.clear(5.0, keep_others=True, reason="backup")
    assert reply.sentences[0] == "cleared"


@pytest.mark.parametrize("timeout_s", [30.0, 60.0])
async def test_wait_outlasts_a_hanging_check_of_a_standalone_agent(
    autojump_clock: MockClock, timeout_s: float
) -> None:
    async with drained_server(5) as server:
        server.is_remote_agent = True
        server.fail(server.pages, NO_RESPONSE)
        await server.clear(timeout_s, wait=True)
    assert server.up_count_at_clear == 0


@pytest.mark.parametrize(("wait", "waited_s"), [(False, 3.1), (True, 17.4)])
async def test_only_clear_with_wait_gives_agents_without_passes_the_time_for_a_hang(
    autojump_clock: MockClock, wait: bool, waited_s: float
) -> None:
    async with drained_server(5) as server:
        server.is_remote_agent = True
        server.reports_passes = False
        assert (await server.clear(60.0, wait=wait)).ok
    assert server.waited_s == pytest.approx(waited_s, abs=0.5)


async def test_passes_of_a_standalone_agent_end_the_wait_for_its_votes(
    autojump_clock: MockClock,
) -> None:
    async with drained_server(5) as server:
        server.is_remote_agent = True
        assert (await server.clear(60.0)).ok
    assert 2 < server.waited_s < 5


@pytest.mark.parametrize("is_remote_agent", [False, True])
@pytest.mark.parametrize("result", [PASS_RESULT, BAD_GATEWAY, NO_RESPONSE])
async def test_clear_without_wait_returns_within_ten_seconds(
    autojump_clock: MockClock, result: CheckResult | None, is_remote_agent: bool
) -> None:
    async with drained_server(40) as server:
        server.is_remote_agent = is_remote_agent
        server.fail(server.pages, result)
        with trio.fail_after(9.5):
            reply = await server.clear(600.0, wait=False)
    assert reply.ok
    if result is not None and result.healthy:
        assert reply.sentences == ("cleared",)


@pytest.mark.parametrize(
    ("timeout_s", "wait", "waited_s"), [(60.0, True, 24.0), (8.0, True, 4.0), (30.0, False, 4.0)]
)
async def test_other_passes_replace_a_sample_that_never_gets_its_turn(
    autojump_clock: MockClock,
    monkeypatch: pytest.MonkeyPatch,
    timeout_s: float,
    wait: bool,
    waited_s: float,
) -> None:
    async def check_other_names(monitors: Sequence[Monitor], since_mono: float) -> None:
        server.prober.force_recheck([PORT, *server.pages[1::3]])
        await trio.sleep_forever()

    async with drained_server(60) as server:
        monkeypatch.setattr(server, "_check", check_other_names)
        reply = await server.clear(timeout_s, wait=wait)
    assert reply.ok
    assert "did not finish" not in " ".join(reply.sentences)
    assert server.waited_s == pytest.approx(waited_s, abs=1)
