"""A complete agent, with its prober and client, reports to our receiver and to a Go healthd."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from dnslb.agent.agent import (
    HealthAgent,
    HostResolver,
    UpstreamSession,
    UpstreamSessionGroup,
    resolve_host,
)
from dnslb.agent.upstream import UpstreamClient
from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.daemon.reported_passes import ReportedPasses
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP, Report
from dnslb.net.clock import Clock
from dnslb.net.listeners import bound_port, open_tcp_listeners
from dnslb.net.tls import client_context
from dnslb.net.watchable import Watchable
from dnslb.sources.prober.prober import Prober
from dnslb.sources.receiver.receiver import HealthdReceiver
from tests.doubles.healthd import FakeGoHealthd
from tests.doubles.pki import Authority
from tests.patience import WAIT_TIMEOUT_S
from tests.sources.prober.endpoints import make_responder, run_endpoint
from tests.system.ports import free_port


class Endpoint:
    """A listener on loopback that the test can stop."""

    def __init__(self, listener: trio.SocketListener) -> None:
        self._listener = listener
        self.port = bound_port(listener)

    @classmethod
    async def open(cls, port: int = 0) -> Endpoint:
        (listener,) = await open_tcp_listeners(port or free_port())
        return cls(listener)

    def monitor(self, **options: object) -> Monitor:
        return Monitor("tcp", "127.0.0.1", self.port, **options)  # type: ignore[arg-type]

    async def close(self) -> None:
        await self._listener.aclose()


class AgentPipeline:
    def __init__(self, directory: Path) -> None:
        self.authority = Authority(directory)
        self.clock = Clock()
        self.alerts = ActiveAlerts(lambda: 0.0, lambda: None)
        self.server_tls_files = self.authority.issue("127.0.0.1", name="server")
        self.reports: list[Report] = []
        self._report_event = trio.Event()

    def make_receiver(self, host: str = "127.0.0.1", port: int = 0) -> HealthdReceiver:
        return HealthdReceiver(
            host=host,
            port=port or free_port(),
            tls_files=self.server_tls_files,
            get_agent_names=lambda: {"fra-1"},
            clock=self.clock,
            alerts=self.alerts,
        )

    def make_session(self, url: str, address: str | None = None) -> UpstreamSession:
        tls_context = client_context(self.authority.issue(common_name="fra-1"))
        return UpstreamSession(
            UpstreamClient(url, "fra-1", lambda: tls_context, address=address), interval_s=0.1
        )

    def make_agent(self, *urls: str, **options: Any) -> HealthAgent:
        sessions = [self.make_session(url) for url in urls]
        prober = Prober("fra-1", clock=self.clock)
        return HealthAgent(
            sessions,
            prober,
            self.clock,
            recheck_if_up=prober.recheck_if_up,
            force_recheck=prober.force_recheck,
            **options,
        )

    def make_fan_out_agent(self, *urls: str, resolve: HostResolver = resolve_host) -> HealthAgent:
        resolved_upstreams = [
            UpstreamSessionGroup(url, partial(self.make_session, url), resolve_host=resolve)
            for url in urls
        ]
        prober = Prober("fra-1", clock=self.clock)
        return HealthAgent(
            [], prober, self.clock, groups=resolved_upstreams, recheck_if_up=prober.recheck_if_up
        )

    async def deliver(self, report: Report) -> None:
        self.reports.append(report)
        event, self._report_event = self._report_event, trio.Event()
        event.set()
        await trio.lowlevel.checkpoint()

    async def wait_votes(self, *votes: int) -> Report:
        """Wait for the next report with these votes, and return it."""
        while not self.reports or self.reports[-1].votes != bytes(votes):
            await self._report_event.wait()
        return self.reports[-1]

    async def wait_reports(self, count: int) -> None:
        while len(self.reports) < count:
            await self._report_event.wait()


@pytest.fixture
def pipeline(tmp_path: Path) -> AgentPipeline:
    return AgentPipeline(tmp_path)


@asynccontextmanager
async def endpoint() -> AsyncIterator[Endpoint]:
    server = await Endpoint.open()
    try:
        yield server
    finally:
        await server.close()


@pytest.mark.slow
async def test_agent_results_reach_receiver(pipeline: AgentPipeline, nursery: trio.Nursery) -> None:
    """In the rich format: the configured interval is used, IPv6 works, and changes are reported."""
    receiver = pipeline.make_receiver()
    await receiver.open()
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with endpoint() as up_server, endpoint() as failing_server:
            closed_port_monitor = Monitor("tcp", "::1", failing_server.port, interval_s=0.1)
            monitors = (
                up_server.monitor(interval_s=0.1),
                failing_server.monitor(interval_s=0.1),
                closed_port_monitor,
            )
            watchable_monitors = Watchable(MonitorList(monitors, (0, 1, 2)))
            nursery.start_soon(receiver.run, pipeline.deliver, watchable_monitors)
            nursery.start_soon(
                pipeline.make_agent(f"https://127.0.0.1:{receiver.port}/", sync_interval_s=0.2).run
            )
            report = await pipeline.wait_votes(UP, UP, DOWN)
            assert report.complete
            assert report.agent == "fra-1"
            assert report.monitors is watchable_monitors.value
            await failing_server.close()
            report = await pipeline.wait_votes(UP, DOWN, DOWN)
            assert report.reasons[1].kind == "refused"
            restarted_server = await Endpoint.open(failing_server.port)
            await pipeline.wait_votes(UP, UP, DOWN)
            # Removing a monitor does not affect the state of the others.
            watchable_monitors.set(MonitorList((monitors[1], monitors[0]), (0, 1)))
            report_count = len(pipeline.reports)
            await pipeline.wait_votes(UP, UP)
            assert all(UNKNOWN not in report.votes for report in pipeline.reports[report_count:])
            await restarted_server.close()
    assert receiver.http.accepted_connections <= 2, (
        "one connection for lists and posts, one to hear doubts"
    )
    assert receiver.counters["errors"] == 0
    nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("upstream_mode", ["first", "all"])
async def test_what_another_agent_sees_fail_is_checked_at_once(
    upstream_mode: str, pipeline: AgentPipeline, nursery: trio.Nursery
) -> None:
    receiver = pipeline.make_receiver()
    await receiver.open()
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with endpoint() as failing_server:
            monitor = failing_server.monitor(interval_s=3600)
            nursery.start_soon(receiver.run, pipeline.deliver, Watchable(MonitorList((monitor,))))
            url = f"https://127.0.0.1:{receiver.port}/"
            agent = (
                pipeline.make_agent(url)
                if upstream_mode == "first"
                else pipeline.make_fan_out_agent(url)
            )
            nursery.start_soon(agent.run)
            await pipeline.wait_votes(UP)
            await failing_server.close()
            while pipeline.reports[-1].votes != bytes([DOWN]):
                receiver.recheck_if_up([monitor], "ams-1")
                await trio.sleep(0.05)
    assert pipeline.reports[-1].reasons[0].kind == "refused", "long before the next turn"
    nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_endpoint_restored_by_operator_is_rechecked_immediately(
    pipeline: AgentPipeline, nursery: trio.Nursery
) -> None:
    """The recheck also happens if the agent currently considers the endpoint down."""
    status = b"503 Starting"

    async def serve(stream: trio.abc.Stream) -> None:
        await make_responder(b"HTTP/1.1 %s\r\nContent-Length: 0\r\n\r\n" % status)(stream)

    receiver = pipeline.make_receiver()
    await receiver.open()
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with run_endpoint(serve) as port:
            monitor = Monitor("http", "127.0.0.1", port, interval_s=3600, fall=1)
            nursery.start_soon(receiver.run, pipeline.deliver, Watchable(MonitorList((monitor,))))
            nursery.start_soon(pipeline.make_agent(f"https://127.0.0.1:{receiver.port}/").run)
            await pipeline.wait_votes(DOWN)
            status = b"200 OK"
            while pipeline.reports[-1].votes != bytes([UP]):
                receiver.recheck([monitor])
                await trio.sleep(0.05)
    nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_pass_of_a_forced_recheck_is_reported_although_the_vote_is_unchanged(
    pipeline: AgentPipeline, nursery: trio.Nursery
) -> None:
    receiver = pipeline.make_receiver()
    await receiver.open()
    passes = ReportedPasses()
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with endpoint() as server:
            monitor = server.monitor(interval_s=3600)
            nursery.start_soon(receiver.run, pipeline.deliver, Watchable(MonitorList((monitor,))))
            nursery.start_soon(pipeline.make_agent(f"https://127.0.0.1:{receiver.port}/").run)
            assert (await pipeline.wait_votes(UP)).pass_ages_s == {}
            requested_mono = pipeline.clock.now().mono
            while not passes.has_passed_since(monitor, requested_mono):
                receiver.recheck([monitor])
                await trio.sleep(0.05)
                passes.add_report(pipeline.reports[-1])
    assert not passes.has_passed_since(monitor, pipeline.clock.now().mono)
    nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_unchanged_votes_reach_a_restarted_receiver_before_the_keep_alive(
    pipeline: AgentPipeline, nursery: trio.Nursery
) -> None:
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with endpoint() as server:
            monitors, port = Watchable(MonitorList((server.monitor(),))), 0
            for _ in range(2):
                pipeline.reports.clear()
                receiver = pipeline.make_receiver(port=port)
                await receiver.open()
                if not port:
                    port = receiver.port
                    url = f"https://127.0.0.1:{port}/"
                    nursery.start_soon(
                        pipeline.make_agent(url, keep_alive_s=3600, sync_interval_s=3600).run
                    )
                async with trio.open_nursery() as receiver_nursery:
                    receiver_nursery.start_soon(receiver.run, pipeline.deliver, monitors)
                    assert (await pipeline.wait_votes(UP)).complete
                    await trio.sleep(0.2)  # Lets the response arrive, so that no retry posts again.
                    receiver_nursery.cancel_scope.cancel()
                await receiver.aclose()
    nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_go_healthd_receives_reports_in_legacy_format(
    pipeline: AgentPipeline, nursery: trio.Nursery
) -> None:
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with endpoint() as up_server, endpoint() as failing_server:
            healthd = FakeGoHealthd(
                pipeline.server_tls_files,
                [
                    f"tcp://127.0.0.1:{up_server.port}",
                    "none://192.0.2.1:1",
                    f"tcp://127.0.0.1:{failing_server.port}",
                    f"tcp://127.0.0.1:{up_server.port}",
                ],
            )
            await nursery.start(healthd.serve)
            agent = pipeline.make_agent(healthd.url, sync_interval_s=0.3, keep_alive_s=0.2)
            nursery.start_soon(agent.run)
            await healthd.wait_for_statuses("fra-1", True, True, True, True)
            await failing_server.close()
            statuses = await healthd.wait_for_statuses("fra-1", True, True, False, True)
            assert statuses[0] == {
                "IP": "127.0.0.1",
                "Port": up_server.port,
                "Healthy": True,
                "Message": "success",
                "DidChange": False,
            }
            assert statuses[1]["Message"] == "unknown"
            assert "refused" in statuses[2]["Message"]
            # Kept alive without a change, and the list fetched again and again.
            post_count, fetch_count = len(healthd.posts_by_agent["fra-1"]), healthd.fetch_count
            await healthd.wait_for_posts("fra-1", post_count + 3)
            while healthd.fetch_count < fetch_count + 2:
                await healthd.request_event.wait()
            healthd.monitors = [
                f"tcp://127.0.0.1:{failing_server.port}",
                f"tcp://127.0.0.1:{up_server.port}",
            ]
            await healthd.wait_for_statuses("fra-1", False, True)
    assert healthd.refusals == []
    nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_second_upstream_takes_over_while_the_first_fails(
    pipeline: AgentPipeline, nursery: trio.Nursery
) -> None:
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with endpoint() as failing_server:
            monitors = [f"tcp://127.0.0.1:{failing_server.port}"]
            primary = FakeGoHealthd(pipeline.server_tls_files, monitors)
            secondary = FakeGoHealthd(pipeline.server_tls_files, monitors)
            await nursery.start(primary.serve)
            await nursery.start(secondary.serve)
            nursery.start_soon(pipeline.make_agent(primary.url, secondary.url).run)
            await primary.wait_for_statuses("fra-1", True)
            primary.failure_status = 500
            await failing_server.close()
            await secondary.wait_for_statuses("fra-1", False)
    assert primary.posts_by_agent["fra-1"][-1][0]["Healthy"]
    nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_mode_all_reports_to_every_upstream(
    pipeline: AgentPipeline, nursery: trio.Nursery
) -> None:
    receiver = pipeline.make_receiver()
    await receiver.open()
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with endpoint() as failing_server:
            healthd = FakeGoHealthd(
                pipeline.server_tls_files, [f"tcp://127.0.0.1:{failing_server.port}"]
            )
            await nursery.start(healthd.serve)
            watchable_monitors = Watchable(
                MonitorList((failing_server.monitor(interval_s=0.1),), (0,))
            )
            nursery.start_soon(receiver.run, pipeline.deliver, watchable_monitors)
            urls = (healthd.url, f"https://127.0.0.1:{receiver.port}/")
            nursery.start_soon(pipeline.make_fan_out_agent(*urls).run)
            await healthd.wait_for_statuses("fra-1", True)
            await pipeline.wait_votes(UP)
            await failing_server.close()
            await healthd.wait_for_statuses("fra-1", False)
            await pipeline.wait_votes(DOWN)
    assert healthd.refusals == []
    nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_mode_all_reports_to_every_address_of_a_host(
    pipeline: AgentPipeline, nursery: trio.Nursery
) -> None:
    """Two receivers at one port of two addresses; certificates name the host alone."""
    pipeline.server_tls_files = pipeline.authority.issue("lb.example.org", name="service")
    first_receiver = pipeline.make_receiver()
    await first_receiver.open()
    second_receiver = pipeline.make_receiver("127.0.0.2", first_receiver.port)
    await second_receiver.open()

    async def resolve(host: str) -> list[str]:
        await trio.lowlevel.checkpoint()
        assert host == "lb.example.org"
        return ["127.0.0.1", "127.0.0.2"]

    last_report_by_receiver: dict[str, Report] = {}
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with endpoint() as failing_server:
            watchable_monitors = Watchable(
                MonitorList((failing_server.monitor(interval_s=0.1),), (0,))
            )
            report_event = trio.Event()

            def start_receiver(receiver: HealthdReceiver, name: str) -> None:
                async def deliver(report: Report) -> None:
                    nonlocal report_event
                    last_report_by_receiver[name] = report
                    report_event.set()
                    report_event = trio.Event()
                    await trio.lowlevel.checkpoint()

                nursery.start_soon(receiver.run, deliver, watchable_monitors)

            async def wait_reported(votes_by_receiver: dict[str, int]) -> None:
                while {
                    name: report.votes[0] for name, report in last_report_by_receiver.items()
                } != votes_by_receiver:
                    await report_event.wait()

            start_receiver(first_receiver, "first")
            start_receiver(second_receiver, "second")
            url = f"https://lb.example.org:{first_receiver.port}/"
            nursery.start_soon(pipeline.make_fan_out_agent(url, resolve=resolve).run)
            await wait_reported({"first": UP, "second": UP})
            await failing_server.close()
            await wait_reported({"first": DOWN, "second": DOWN})
    nursery.cancel_scope.cancel()


async def test_a_receiver_that_starts_late_is_found(
    pipeline: AgentPipeline, nursery: trio.Nursery
) -> None:
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with endpoint() as up_server:
            receiver = pipeline.make_receiver()
            port_holder = await Endpoint.open()
            await port_holder.close()
            nursery.start_soon(pipeline.make_agent(f"https://127.0.0.1:{port_holder.port}/").run)
            await trio.sleep(0.1)
            receiver = HealthdReceiver(
                host="127.0.0.1",
                port=port_holder.port,
                tls_files=pipeline.server_tls_files,
                get_agent_names=lambda: {"fra-1"},
                clock=pipeline.clock,
                alerts=pipeline.alerts,
            )
            watchable_monitors = Watchable(MonitorList((up_server.monitor(),), (0,)))
            nursery.start_soon(receiver.run, pipeline.deliver, watchable_monitors)
            report = await pipeline.wait_votes(UP)
    assert report.agent == "fra-1"
    nursery.cancel_scope.cancel()
