"""A provider and a real BIND or Knot, set up for the conformance suites."""

from collections.abc import AsyncIterator

import dns.update
import pytest
import trio

from dnslb.model.dns.records import RRset, RRsetKey
from dnslb.providers.bind.provider import Rfc2136Provider
from tests.conformance.fence import FencedProvider
from tests.conformance.provider import ALIAS_TARGET, API, INNER_ZONE, NEW_NAME, TOKEN, WWW, ZONE
from tests.patience import poll_attempts
from tests.system.servers.knot import Knot
from tests.system.servers.named import DNSLB_TSIG_KEY, UPDATE_POLICY, Named, NamedZone, StartNamed

ZONE_RECORDS_TEXT = f"""\
www 60 A 192.0.2.1
www 60 A 192.0.2.2
www 60 AAAA 2001:db8::1
www TXT "one ; two"
api 300 A 192.0.2.9
alias CNAME {ALIAS_TARGET}.
other A 198.51.100.2
* MX 10 other
sub NS ns1.sub
ns1.sub A 127.0.0.1
"""
INLINE_SIGNING_OPTIONS = UPDATE_POLICY + " dnssec-policy default; inline-signing yes;"


class BindHarness:
    def __init__(self, server: Named | Knot, provider: FencedProvider) -> None:
        self.server = server
        self.provider = provider

    async def edit(self, key: RRsetKey, rrset: RRset | None) -> None:
        def build_update(update: dns.update.UpdateMessage) -> None:
            if rrset is None or key.rtype != "CNAME":  # Knot would ignore the new CNAME.
                update.delete(f"{key.name}.", key.rtype)
            if rrset is not None:
                update.add(f"{key.name}.", rrset.ttl, key.rtype, *rrset.values)

        await trio.to_thread.run_sync(self.server.change, ZONE, build_update)

    async def set_cname(self, name: str, target: str) -> None:
        def build_update(update: dns.update.UpdateMessage) -> None:
            update.delete(f"{name}.")
            update.add(f"{name}.", 60, "CNAME", f"{target}.")

        await trio.to_thread.run_sync(self.server.change, ZONE, build_update)

    async def break_zone(self) -> None:
        self.server.stop()

    async def foreign(self) -> object:
        lines = await trio.to_thread.run_sync(self.server.records, ZONE)
        dnssec_types = ("RRSIG", "NSEC", "DNSKEY", "CDS", "CDNSKEY", "TYPE65534")
        return [
            line
            for line in lines
            if not line.startswith(tuple(f"{name}. " for name in (WWW, API, NEW_NAME)))
            or line.split()[3] not in ("A", "AAAA")
            if line.split()[3] not in dnssec_types
        ]


def _wait_until_signed(server: Named) -> None:
    """Wait until BIND has signed the zone. Meanwhile, it can fail an update with SERVFAIL."""
    for is_in_time in poll_attempts():
        # The last octet of this private record shows that signing is complete.
        if any(r.split()[3] == "TYPE65534" and r.endswith("01") for r in server.records(ZONE)):
            return
        assert is_in_time, "BIND did not sign the zone"


class BindFixtures:
    options = UPDATE_POLICY
    uses_marker = True

    @pytest.fixture
    async def provider_harness(self, start_named: StartNamed) -> AsyncIterator[BindHarness]:
        server = start_named(
            NamedZone(ZONE, ZONE_RECORDS_TEXT, self.options), NamedZone(INNER_ZONE)
        )
        if "dnssec-policy" in self.options and "inline-signing" not in self.options:
            await trio.to_thread.run_sync(_wait_until_signed, server)
        provider = Rfc2136Provider(server.address, DNSLB_TSIG_KEY, TOKEN.owner_id, self.uses_marker)
        if provider.fence is not None:
            await provider.fence.take(ZONE, TOKEN)
        yield BindHarness(server, provider)
        await provider.aclose()
