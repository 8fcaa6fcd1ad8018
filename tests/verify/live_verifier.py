"""Runs a verifier against real name servers."""

from collections.abc import Callable

import trio

from dnslb.model.dns.records import ExpectedRRset, RRset, RRsetKey, VerificationReport
from dnslb.net.clock import Clock
from dnslb.verify.dns_query import DnsQueryClient
from dnslb.verify.propagation import PropagationWatcher
from dnslb.verify.servers import ServerFinder
from tests.patience import WAIT_TIMEOUT_S

ZONE, WWW = "example.org", "www.example.org"


class LiveVerifier:
    """A verifier for real servers, and its reports."""

    def __init__(
        self,
        nursery: trio.Nursery,
        finder: ServerFinder,
        client: DnsQueryClient | None = None,
        timeout_s: float = 60.0,
    ) -> None:
        self.reports: list[VerificationReport] = []
        self.watch = PropagationWatcher(finder, client or DnsQueryClient(), Clock(), timeout_s)
        self._report_event = trio.Event()
        nursery.start_soon(self.watch.run, self._record_report)

    def _record_report(self, report: VerificationReport) -> None:
        self.reports.append(report)
        self._report_event.set()

    def expect(self, *values: str, name: str = WWW) -> None:
        key, now = RRsetKey(name, "A"), Clock().now()
        rrset = RRset(key, 60, values) if values else None
        self.watch.expect_nowait(ZONE, {key: ExpectedRRset(key, rrset, "plan", now.mono, now.wall)})

    @property
    def verified_keys(self) -> list[RRsetKey]:
        return [
            confirmation.expected.key for report in self.reports for confirmation in report.seen
        ]

    @property
    def lag_message_by_server(self) -> dict[str, str]:
        """Return the latest report for each lagging server."""
        return {
            lag.server: lag.sentence for lag in (self.reports[-1].lagging if self.reports else ())
        }

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        with trio.fail_after(WAIT_TIMEOUT_S):
            while not condition():
                self._report_event = trio.Event()
                await self._report_event.wait()
