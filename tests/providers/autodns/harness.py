"""An AutoDNS provider and the double of its API, on one mock clock.

The sockets are real, but time is not. The clock jumps only after a moment of real time without
traffic on loopback, so waiting for the call budget takes a few hundredths of a second, and results
are repeatable.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

import trio
from trio.testing import MockClock

from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey, WriteReceipt
from dnslb.model.election.lease import FencingToken
from dnslb.providers.autodns.http import AutoDnsHttp
from dnslb.providers.autodns.provider import AutoDnsProvider
from dnslb.providers.common import marker
from tests.doubles.autodns.server import ACCOUNT_CONTEXT, USER, FakeAutoDns
from tests.doubles.autodns.zones import record

AUTOJUMP_THRESHOLD_S = 0.01
ZONE, WWW, API = "example.org", "www.example.org", "api.example.org"
TOKEN = FencingToken("tests", 1, 1, "nonce")


def run_on_mock_clock(test: Any, *, clock: trio.abc.Clock | None = None, **options: Any) -> object:
    """Call `trio.run` with a mock clock; for use as ``pytest.mark.trio(run=...)``."""
    return trio.run(
        test, clock=clock or MockClock(autojump_threshold=AUTOJUMP_THRESHOLD_S), **options
    )


def marker_record(token: FencingToken) -> dict[str, Any]:
    return record("_dnslb", "TXT", marker.format_marker(token), ttl=300)


def address_rrset(name: str, *values: str, ttl: int = 60) -> RRset:
    rtype = "AAAA" if ":" in values[0] else "A"
    return RRset(RRsetKey(name, rtype), ttl, tuple(sorted(values)))


def foreign_records(count: int) -> list[dict[str, Any]]:
    """Return unmanaged records of every awkward kind."""
    return [
        record("", "MX", "mail", pref=10),
        record("", "TXT", "v=spf1 -all", ttl=3600),
        record("ftp", "CNAME", "www"),
        record("ns", "A", "198.51.100.53", ttl=0),
        {"type": "CAA", "value": '0 issue "ca.example.net"'},
        *(record(f"host{n}", "A", f"198.51.100.{n % 250}", ttl=300) for n in range(count)),
    ]


@dataclass
class AutoDnsHarness:
    """A provider and the AutoDNS double. ``dump_lines`` collects the HTTP dump."""

    api: FakeAutoDns
    dump_lines: list[str] = field(default_factory=list)
    provider: AutoDnsProvider = field(init=False)

    def __post_init__(self) -> None:
        self.provider = self.make_provider()

    def make_provider(
        self, *, name_server: str | None = None, use_bulk: bool = False, **options: Any
    ) -> AutoDnsProvider:
        """Create another provider, which AutoDNS sees as another process."""
        defaults: dict[str, Any] = {
            "url": self.api.url,
            "username": USER,
            "password": lambda: self.api.password,
            "context": ACCOUNT_CONTEXT,
            "dump": self.dump_lines.append,
            "jitter": lambda: 0.5,
        }
        http_client = AutoDnsHttp(**{**defaults, **options})
        return AutoDnsProvider(
            http_client, TOKEN.owner_id, name_server=name_server, use_bulk=use_bulk
        )

    async def write(
        self, *rrsets: RRset, deleted_keys: Iterable[RRsetKey] = (), token: FencingToken = TOKEN
    ) -> WriteReceipt:
        """Reads, plans, prepares and sends, as the daemon does."""
        prepared_write = await self.provider.prepare(
            await self.plan(*rrsets, deleted_keys=deleted_keys), token
        )
        try:
            return await prepared_write.send()
        finally:
            await prepared_write.aclose()

    async def plan(self, *rrsets: RRset, deleted_keys: Iterable[RRsetKey] = ()) -> Plan:
        desired_by_key: dict[RRsetKey, RRset | None] = {r.key: r for r in rrsets} | dict.fromkeys(
            deleted_keys
        )
        reading = await self.provider.read(ZONE, frozenset(key.name for key in desired_by_key))
        return Plan(
            ZONE,
            tuple(
                RRsetChange(key, reading.rrsets.get(key), rrset, "a test", "health", "a test")
                for key, rrset in desired_by_key.items()
            ),
            TOKEN.term,
        )

    async def read_refusal_reasons(self, *names: str) -> dict[str, str]:
        """Return the names that cannot be written, with the reasons that `prepare` would give."""
        return (await self.provider.read_snapshot(ZONE, names)).refused

    def values(self, name: str, rtype: str = "A") -> list[str]:
        """Return the values that the double currently stores."""
        return sorted(
            stored_record["value"]
            for stored_record in self.api.zones.records(ZONE)
            if stored_record.get("name") == name and stored_record["type"] == rtype
        )
