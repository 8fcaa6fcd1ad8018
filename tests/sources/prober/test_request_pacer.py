"""Requests to a server with a rate limit are spaced out."""

from pathlib import Path
from unittest.mock import patch

import pytest
import trio

from dnslb.cli.check.endpoints import check_endpoints_once
from dnslb.model.balancers.auto_checks.responses import OK_RANGES
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.http_options import HttpOptions
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import Report
from dnslb.net.watchable import Watchable
from dnslb.sources.prober.prober import Prober
from dnslb.sources.prober.request_pacer import PACING_DURATION_S, REQUEST_GAP_S, RequestPacer
from dnslb.sources.prober.scheduling.request_budget import RequestBudget
from tests.doubles.nginx import free_ports, running_nginx
from tests.patience import WAIT_TIMEOUT_S

MONITOR = Monitor("http", "192.0.2.1", 80)
RATE_LIMITED_REASON = Reason("status", status=503)
CONFIG = """
limit_req_zone $binary_remote_addr zone=one:1m rate=10r/s;
server {{
  listen 127.0.0.1:{port}; limit_req zone=one;
  location = /login {{ empty_gif; }}
  location = /moved {{ root /nonexistent; error_page 404 =302 http://127.0.0.1:{port}/login; }}
}}
"""


def active_pacer() -> RequestPacer:
    pacer = RequestPacer()
    pacer.record_failure(MONITOR, RATE_LIMITED_REASON, 0.0)
    return pacer


def test_only_a_server_that_may_have_a_limit_is_paced() -> None:
    pacer, other_monitor = active_pacer(), Monitor("http", "192.0.2.2", 80)
    pacer.record_failure(other_monitor, Reason("status", status=502), 0.0)
    assert [pacer.reserve_slot(other_monitor, 0.0) for _ in range(2)] == [0, 0]
    assert [pacer.reserve_slot(MONITOR, 5.0) for _ in range(2)] == [0, REQUEST_GAP_S]


def test_no_request_waits_longer_than_a_second() -> None:
    pacer = active_pacer()
    assert [pacer.reserve_slot(MONITOR, 0.0) for _ in range(6)] == [0.25, 0.5, 0.75, 1.0, 0, 0]


def test_refused_connection_is_confirmed_without_a_wait() -> None:
    pacer = active_pacer()
    pacer.record_failure(MONITOR, Reason("refused"), 0.01)
    assert pacer.reserve_slot(MONITOR, 0.06) == 0


@pytest.mark.parametrize(("request_count", "is_paced"), [(1, False), (2, True)])
def test_pacing_lasts_while_it_is_needed(request_count: int, is_paced: bool) -> None:
    pacer = active_pacer()
    for _ in range(request_count):
        pacer.reserve_slot(MONITOR, PACING_DURATION_S - 1)
    assert pacer.is_paced(MONITOR, PACING_DURATION_S + 1) == is_paced
    pacer.forget_expired(PACING_DURATION_S + 1)
    assert bool(pacer.servers) == is_paced


async def test_redirect_passes_nginx_limit_without_a_burst(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    monitor = Monitor("http", "127.0.0.1", port, "/moved", timeout_s=30)
    prober = Prober("a", keep_alive_s=0.1)

    async def deliver(_: Report) -> None:
        if prober.counts.passed_count:
            scope.cancel()

    with running_nginx(tmp_path, CONFIG.format(port=port)), trio.fail_after(WAIT_TIMEOUT_S):
        lb = LoadBalancer("www.example.org", (EndpointSpec(monitor, monitor.host),))
        assert (await check_endpoints_once([lb])).failures == ()
        with trio.CancelScope() as scope:
            await prober.run(deliver, Watchable(MonitorList((monitor,))))
    assert scope.cancelled_caught


async def test_redirects_and_diagnoses_of_websites_take_turns(tmp_path: Path) -> None:
    """The turns are counted, because the time between requests depends on this machine's load."""
    (port,) = free_ports(1)
    options = HttpOptions(body="no such text")
    monitor = Monitor(
        "http",
        "127.0.0.1",
        port,
        "/moved",
        interval_s=10,
        timeout_s=30,
        expect=OK_RANGES,
        kind="website",
        http=options,
    )
    prober = Prober("a", keep_alive_s=0.1)

    async def deliver(report: Report) -> None:
        if any("received" in str(reason) for reason in report.reasons.values()):
            scope.cancel()

    config = CONFIG.format(port=port).replace("limit_req zone=one;", "")
    turn_counter = patch.object(
        RequestBudget, "take_turn", autospec=True, side_effect=RequestBudget.take_turn
    )
    with (
        running_nginx(tmp_path, config.replace("empty_gif", "return 200 hello")),
        turn_counter as take_turn,
        trio.fail_after(WAIT_TIMEOUT_S),
        trio.CancelScope() as scope,
    ):
        await prober.run(deliver, Watchable(MonitorList((monitor,))))
    request_count = len((tmp_path / "access.log").read_text().splitlines())
    assert 6 <= request_count <= take_turn.call_count
