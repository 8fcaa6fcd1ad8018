"""Runs the etcd source in this process against a real etcd, and records its reports and alerts."""

import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import pytest
import trio

from dnslb.config.syntax.value_parsing import Secret
from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.daemon.observe.logs import secret_file_of
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import VOTE_STATES, Report
from dnslb.net.backoff import Backoff
from dnslb.net.clock import Clock
from dnslb.net.tls import TlsFiles
from dnslb.net.watchable import Watchable
from dnslb.sources.etcd import source
from dnslb.sources.etcd.client import Credentials, EtcdHttp
from dnslb.sources.etcd.source import EtcdSource
from tests.patience import WAIT_TIMEOUT_S

ADDR_A, ADDR_B = "192.0.2.1:80", "192.0.2.2:80"
AGENTS = ("ams", "fra", "waw")


def monitor_list(*urls: str) -> MonitorList:
    monitors = tuple(Monitor.from_url(url) for url in dict.fromkeys(urls))
    index_by_url = {monitor.url: i for i, monitor in enumerate(monitors)}
    return MonitorList(monitors, tuple(index_by_url[url] for url in urls))


MONITORS = monitor_list(f"http://{ADDR_A}", f"http://{ADDR_B}")


@dataclass
class EtcdSourceHarness:
    source: EtcdSource
    agents: Watchable[tuple[str, ...]]
    monitors: Watchable[MonitorList]
    alerts: ActiveAlerts
    reports: list[Report] = field(default_factory=list)

    @property
    def alert_texts_by_kind(self) -> dict[str, str]:
        return {kind: alert.sentence for (kind, _), alert in self.alerts._alerts.items()}

    def last_report(self, agent: str) -> Report | None:
        return next((r for r in reversed(self.reports) if r.agent == agent), None)

    def votes_text(self, agent: str) -> str:
        report = self.last_report(agent)
        return " ".join(VOTE_STATES[vote] for vote in report.votes) if report else "-"

    def counter_equals(self, counter_name: str, expected_count: int) -> bool:
        return self.source.counters[counter_name] == expected_count

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        """Wait until the condition holds. The timeout only bounds a failing test."""
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while not condition():
            assert time.monotonic() < deadline, (
                self.alert_texts_by_kind,
                self.source.counters,
                self.reports[-2:],
            )
            await trio.sleep(0.01)

    async def wait_votes(self, agent: str, expected_votes: str) -> None:
        await self.wait_until(lambda: self.votes_text(agent) == expected_votes)

    async def wait_alert(self, kind: str) -> None:
        await self.wait_until(lambda: kind in self.alert_texts_by_kind)

    async def wait_connected(self) -> None:
        await self.wait_until(lambda: self.source._connected_at_mono is not None)

    async def put_monitor_list(self) -> None:
        """Write the monitor list as the lease holder's worker does."""
        with trio.fail_after(WAIT_TIMEOUT_S):
            list_write = await self.source.prepare(self.monitors.value)
            if list_write is not None:
                await list_write.send()


@pytest.fixture
def fast_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the retry delays, for tests that do not concern timing."""
    # A value that is written before the watch begins is found by a read, which load can delay.
    monkeypatch.setattr(source, "FRESH_VALUE_AGE_S_MAX", WAIT_TIMEOUT_S)
    monkeypatch.setattr(source, "STABLE_CONNECTION_S", 0.3)
    monkeypatch.setattr(source, "_RECONNECT_BACKOFF", Backoff(initial_s=0.05, max_s=0.2))


@asynccontextmanager
async def running_source(
    *urls: str,
    api_version: str = "auto",
    tls_files: TlsFiles | None = None,
    monitors: MonitorList = MONITORS,
    user: str | None = None,
    password: str | Secret = "",
    poll_interval_s: float = 0.5,
) -> AsyncIterator[EtcdSourceHarness]:
    clock = Clock()
    secret = password if isinstance(password, Secret) else Secret(password)
    alerts = ActiveAlerts(lambda: clock.now().wall, lambda: None)
    agents: Watchable[tuple[str, ...]] = Watchable(AGENTS)
    source = EtcdSource(
        EtcdHttp(urls, tls_files or TlsFiles()),
        api=api_version,
        poll_interval_s=poll_interval_s,
        agents=agents,
        clock=clock,
        alerts=alerts,
        login=Credentials(user, secret.reveal, secret_file_of(secret)),
        jitter=lambda: 0.0,
    )
    harness = EtcdSourceHarness(source, agents, Watchable(monitors), alerts)

    async def record_report(report: Report) -> None:
        harness.reports.append(report)
        await trio.lowlevel.checkpoint()

    try:
        await source.open()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(source.run, record_report, harness.monitors)
            yield harness
            nursery.cancel_scope.cancel()
    finally:
        await source.aclose()
