"""In-memory name servers and a verifier, on a mock clock. `test_named` uses real servers."""

from collections import Counter

import trio

from dnslb.errors import NameServersUnknown
from dnslb.model.dns.records import ExpectedRRset, RRset, RRsetKey, ServerLag, VerificationReport
from dnslb.net.dns.wire import DnsResponse
from dnslb.verify.dns_query import (
    Answer,
    DnsQueryClient,
    NameServer,
    QueryFailure,
    Question,
    Records,
)
from dnslb.verify.propagation import PropagationWatcher
from dnslb.verify.servers import ServerFinder, ZoneServers
from tests.fake_clock import FakeClock
from tests.verify.responses import make_response

ZONE = "example.org"
NS1, NS2, NS3 = (NameServer(f"192.0.2.{i}", 53, f"ns{i}.example.org") for i in (1, 2, 3))
OLD, NEW_IPS = ("192.0.2.101",), ("192.0.2.102",)
NO_RESPONSE = QueryFailure("does not respond within 1 s")
NO_ROUTE = QueryFailure("cannot be reached from here (network is unreachable)", is_unreachable=True)


def key(name: str = "www", rtype: str = "A") -> RRsetKey:
    return RRsetKey(f"{name}.{ZONE}", rtype)


class FakeNameServers(DnsQueryClient):
    """In-memory name servers, each with a response per key or one for all queries.

    ``query_counts`` counts each server's queries, except those for the serial.
    ``delay_by_server_s`` is a server's response time. With ``fails_all_queries``,
    ``fixed_response_by_server`` also applies to other zones.
    """

    def __init__(self, *servers: NameServer) -> None:
        super().__init__()
        self.records_by_server: dict[NameServer, dict[RRsetKey, Answer]] = {
            server: {} for server in servers
        }
        self.fixed_response_by_server: dict[NameServer, Answer] = {}
        self.delay_by_server_s: dict[NameServer, float] = {}
        self.query_counts: Counter[NameServer] = Counter()
        self.queries: list[tuple[NameServer, str]] = []
        self.serial_by_server: dict[NameServer, int] = {}
        self.fails_all_queries = True

    def set_records(
        self, values: tuple[str, ...], *keys: RRsetKey, servers: tuple[NameServer, ...] = ()
    ) -> None:
        for server in servers or tuple(self.records_by_server):
            for rrset_key in keys or (key(),):
                self.records_by_server[server][rrset_key] = (
                    Records(values, 60) if values else Records()
                )

    async def exchange(
        self, server: NameServer, asked: Question, limit_s: float
    ) -> DnsResponse | QueryFailure:
        await trio.sleep(0.001)
        if server not in self.serial_by_server:
            return NO_RESPONSE
        soa = f"{ZONE}. 60 IN SOA ns1 hostmaster {self.serial_by_server[server]} 1 1 1 1"
        return make_response(asked, soa)

    async def query(self, server: NameServer, asked: Question, limit_s: float) -> Answer:
        self.query_counts[server] += 1
        self.queries.append((server, asked.name))
        await trio.sleep(min(self.delay_by_server_s.get(server, 0.001), limit_s))
        if server in self.fixed_response_by_server and (
            self.fails_all_queries or asked.name != "invalid"
        ):
            return self.fixed_response_by_server[server]
        return self.records_by_server[server].get(RRsetKey(asked.name, asked.rtype), Records())


class FakeServerFinder(ServerFinder):
    """Returns these servers for any zone, unless ``errors`` has errors for the next lookups."""

    def __init__(self, *servers: NameServer) -> None:
        super().__init__(DnsQueryClient())
        self.result = ZoneServers(servers)
        self.errors: list[str] = []
        self.lookup_count = 0

    async def find(self, zone: str) -> ZoneServers:
        self.lookup_count += 1
        await trio.sleep(0.001)
        if self.errors:
            raise NameServersUnknown(self.errors.pop(0))
        return self.result


class VerifierHarness:
    """A verifier and its servers. ``reports`` has its events in order, and `state` the latest."""

    def __init__(self, *servers: NameServer, timeout_s: float = 60.0) -> None:
        self.servers = FakeNameServers(*servers)
        self.finder = FakeServerFinder(*servers)
        self.watch = PropagationWatcher(
            self.finder, self.servers, FakeClock(), timeout_s, jitter=lambda: 0.0
        )
        self.reports: list[VerificationReport] = []
        self.report_times: list[float] = []
        self.started_at = trio.current_time()

    def record_report(self, report: VerificationReport) -> None:
        self.reports.append(report)
        self.report_times.append(trio.current_time() - self.started_at)

    def make_expectations(
        self, *keys: RRsetKey, values: tuple[str, ...] = NEW_IPS, plan_id: str | None = "plan"
    ) -> dict[RRsetKey, ExpectedRRset]:
        now = FakeClock().now()
        return {
            rrset_key: ExpectedRRset(
                rrset_key,
                RRset(rrset_key, 60, values) if values else None,
                plan_id,
                now.mono,
                now.wall,
            )
            for rrset_key in keys or (key(),)
        }

    def expect(
        self, *keys: RRsetKey, values: tuple[str, ...] = NEW_IPS
    ) -> dict[RRsetKey, ExpectedRRset]:
        expected_by_key = self.make_expectations(*keys, values=values)
        self.watch.expect_nowait(ZONE, expected_by_key)
        return expected_by_key

    @property
    def verified_keys(self) -> list[RRsetKey]:
        return [
            confirmation.expected.key for report in self.reports for confirmation in report.seen
        ]

    @property
    def lagging_servers(self) -> tuple[ServerLag, ...]:
        return self.reports[-1].lagging if self.reports else ()
