"""``dnslb plan`` makes no trials, because repeated runs would add up to a ban."""

import json
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import trio

from dnslb.cli.zones import plan
from dnslb.config.config import Config
from dnslb.daemon.source_factory import make_prober
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.votes.health import UP, Report
from dnslb.net.clock import Clock
from dnslb.net.watchable import Watchable
from dnslb.sources.prober.scheduling.website_query import WebsiteQuery
from dnslb.sources.prober.website_store import WORKING_FILE_NAME
from tests.config.loading import ConfigLoader
from tests.doubles.threaded_server import serve_in_thread
from tests.patience import WAIT_TIMEOUT_S

ADDRESS = "127.0.0.1"
NAMES = ("a.example", "b.example")


@dataclass
class CachingServer:
    """Serves each front page from a cache that ignores the query."""

    port: int = 0
    hosts_with_query: set[str] = field(default_factory=set)

    def endpoint(self, name: str) -> EndpointSpec:
        endpoint = expand_check(template_endpoint(name, ADDRESS), AutoCheck("http", 80))[0]
        return replace(endpoint, monitor=replace(endpoint.monitor, port=self.port))


@pytest.fixture
def server() -> Iterator[CachingServer]:
    server = CachingServer()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if "?" in self.path:
                server.hosts_with_query.add(self.headers["Host"].partition(":")[0])
            self.send_response(200)
            self.send_header("X-Cache", "HIT")
            self.send_header("Content-Length", "0")
            self.end_headers()

    with serve_in_thread(ThreadingHTTPServer((ADDRESS, 0), Handler)) as server.port:
        yield server


@pytest.fixture
def config(tmp_path: Path) -> Config:
    config = ConfigLoader(tmp_path).load(f'[lb]\n"{NAMES[0]}" = ["{ADDRESS}"]')
    (directory := tmp_path / "agent").mkdir()
    return replace(config, state_dir=directory)


async def cached_names(config: Config, server: CachingServer, names: tuple[str, ...]) -> set[str]:
    """Check ``names`` three times, and return those that are reported to come from a cache."""
    monitors = MonitorList.of(LoadBalancer(name, (server.endpoint(name),)) for name in names)
    assert {monitor.port for monitor in monitors.monitors} == {server.port}
    prober = make_prober(config, Clock(), print, lambda: False)
    reports: Watchable[Report | None] = Watchable(None)

    async def deliver(report: Report) -> None:
        reports.set(report)

    with trio.fail_after(WAIT_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(prober.run, deliver, Watchable(monitors))
            await reports.wait_value(lambda report: report is not None and report.complete)
            for _ in range(3):
                await prober.recheck_and_wait(monitors.monitors, trio.current_time())
            await reports.wait_changed(reports.revision)
            nursery.cancel_scope.cancel()
    assert reports.value is not None
    assert set(reports.value.votes) == {UP}
    return {monitors.monitors[index].host_header for index in reports.value.origins}


@pytest.mark.slow
@pytest.mark.parametrize("admitted_names", [set(), {NAMES[0]}])
async def test_plan_sends_the_query_and_reports_a_cache_only_where_it_was_admitted(
    server, config, tmp_path, admitted_names
):
    stored = {}
    for name in admitted_names:
        WebsiteQuery.of(server.endpoint(name).monitor, stored).is_admitted = True
    (config.state_dir / WORKING_FILE_NAME).write_text(json.dumps(stored))
    (directory := tmp_path / "plan").mkdir()
    plan_config = plan._isolated_config(config, directory)
    assert await cached_names(plan_config, server, NAMES) == admitted_names
    assert server.hosts_with_query == admitted_names


@pytest.mark.slow
async def test_daemon_in_a_dry_run_tries_the_query(server, config):
    assert await cached_names(replace(config, dry_run=True), server, NAMES) == set(NAMES)
    assert server.hosts_with_query == set(NAMES)
