"""Notices and warnings about service checks that pass, but see too little or harm the server."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from dnslb.advice.service_checks import POSTGRES_POOLER_ADVICE
from dnslb.cli.check.endpoints import check_endpoints_once
from dnslb.daemon.alerters.shallow_service_check_alerts import ServiceCheckAlerter
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import UP, Report
from dnslb.ports import Alerts
from tests.sources.prober import endpoints
from tests.sources.prober.checks.services.scripted_servers import (
    MYSQL_GREETING,
    make_postgres_handler,
)


def test_notice_lasts_while_any_agent_only_connects() -> None:
    alerts = Mock(Alerts)
    service_alerts, agents = ServiceCheckAlerter(alerts), ("a", "b")
    monitors = MonitorList((Monitor("tcp", "192.0.2.1", 6379, service="redis"),))
    connect_only_report = Report(
        agent="a",
        monitors=monitors,
        votes=bytes([UP]),
        reasons={0: Reason("connect-only")},
        arrived_mono=0.0,
        arrived_wall=0.0,
    )
    service_alerts.add_report(connect_only_report, agents)
    severity, kind, _, message, _ = alerts.put.call_args.args
    assert (severity, kind) == ("info", "connect-only")
    assert "redis://192.0.2.1:6379" in message
    alerts.reset_mock()
    service_alerts.add_report(replace(connect_only_report, agent="b", reasons={}), agents)
    assert not alerts.mock_calls
    service_alerts.add_report(replace(connect_only_report, reasons={}), agents)
    alerts.clear.assert_any_call("connect-only", "health checks")


async def test_dnslb_check_warns_of_a_plain_tcp_check_on_mysql() -> None:
    async with endpoints.run_endpoint(lambda stream: stream.send_all(MYSQL_GREETING)) as port:
        monitor = Monitor("tcp", "127.0.0.1", port)
        lb = LoadBalancer("db.example.org", (EndpointSpec(monitor, monitor.host),))
        (notice,) = (await check_endpoints_once([lb])).notices
    assert notice.sentence.endswith(f"never logs in, so use mysql://127.0.0.1:{port}")


async def test_dnslb_check_does_not_count_a_closed_connection_as_healthy() -> None:
    async with endpoints.run_endpoint(endpoints.hang_up) as port:
        monitor = Monitor("tcp", "127.0.0.1", port, service="redis")
        lb = LoadBalancer("db.example.org", (EndpointSpec(monitor, monitor.host),))
        summary = await check_endpoints_once([lb])
    assert (summary.n_up, summary.n_connect_only, summary.n_run) == (0, 1, 1)


@pytest.mark.parametrize("is_pooler", [True, False])
async def test_dnslb_check_warns_of_a_postgres_pooler(is_pooler: bool) -> None:
    async with endpoints.run_endpoint(make_postgres_handler(is_pooler=is_pooler)) as port:
        monitor = Monitor("tcp", "127.0.0.1", port, service="postgres", timeout_s=9)
        lb = LoadBalancer("db.example.org", (EndpointSpec(monitor, monitor.host),))
        notices = (await check_endpoints_once([lb])).notices
    assert [notice.sentence for notice in notices] == [POSTGRES_POOLER_ADVICE] * is_pooler
