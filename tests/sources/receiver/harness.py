"""A receiver on loopback, its delivered reports, and clients with each kind of certificate."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import httpx
import trio
import trio.testing

from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import Report
from dnslb.net.clock import Clock
from dnslb.net.http.server_connection import HttpLimits, RejectionReason
from dnslb.net.tls import TlsFiles, client_context
from dnslb.net.watchable import Watchable
from dnslb.sources.receiver.receiver import HTTP_LIMITS, HealthdReceiver
from tests.doubles.pki import Authority
from tests.patience import WAIT_TIMEOUT_S

HTTP_MONITOR = Monitor("http", "10.0.0.1", 80)
TCP_MONITOR = Monitor("tcp", "10.0.0.1", 80)
IPV6_MONITOR = Monitor("tcp", "2001:db8::1", 443)
EMPTY_STATUS = {"IP": "", "Port": 0, "Healthy": False, "Message": "", "DidChange": False}


def monitor_list(*monitors: Monitor) -> MonitorList:
    return MonitorList(monitors, tuple(range(len(monitors))))


def status(monitor: Monitor, is_healthy: bool, **extra_fields: object) -> dict[str, object]:
    fields = {"IP": monitor.host, "Port": monitor.port, "Healthy": is_healthy}
    return {**fields, "Message": "", "DidChange": False, **extra_fields}


class ReceiverHarness:
    """A receiver, its delivered reports, and the credentials for connecting to it."""

    def __init__(
        self, directory: Path, *monitors: Monitor, limits: HttpLimits = HTTP_LIMITS
    ) -> None:
        self.authority = Authority(directory / "ca")
        self.untrusted_ca = Authority(directory / "stranger")
        self.server_tls_files = self.authority.issue("127.0.0.1", "localhost", name="server")
        self.agents = {"fra-1", "ams-1.example.org"}
        self.monitors = Watchable(monitor_list(*monitors))
        self.reports: list[Report] = []
        self.delivery_gate = trio.Event()
        self.delivery_gate.set()
        self.clock = Clock()
        self.alerts = ActiveAlerts(lambda: 0.0, lambda: None)
        self.receiver = HealthdReceiver(
            host="127.0.0.1",
            port=0,
            tls_files=self.server_tls_files,
            get_agent_names=lambda: self.agents,
            clock=self.clock,
            alerts=self.alerts,
            limits=limits,
        )

    async def deliver(self, report: Report) -> None:
        self.reports.append(report)
        await self.delivery_gate.wait()

    @property
    def url(self) -> str:
        return f"https://127.0.0.1:{self.receiver.port}/"

    def client(
        self, tls_files: TlsFiles | None = None, name: str | None = "fra-1"
    ) -> httpx.AsyncClient:
        tls_files = tls_files or self.authority.issue(common_name="fra-1")
        headers = {} if name is None else {"X-Agent-Name": name}
        return httpx.AsyncClient(
            verify=client_context(tls_files),
            trust_env=False,
            base_url=self.url,
            headers=headers,
            timeout=60,
        )

    async def wait_refused(self, reason: RejectionReason) -> None:
        while not self.receiver.http.rejections[reason]:  # noqa: ASYNC110  # a counter has no event
            await trio.sleep(0.001)


@asynccontextmanager
async def running_receiver(harness: ReceiverHarness) -> AsyncIterator[ReceiverHarness]:
    await harness.receiver.open()
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(harness.receiver.run, harness.deliver, harness.monitors)
            yield harness
            nursery.cancel_scope.cancel()
