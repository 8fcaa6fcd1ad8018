"""The PowerDNS provider and a real server, set up for the conformance suites."""

from dnslb.model.dns.records import RRset, RRsetKey
from dnslb.providers.common import marker
from dnslb.providers.powerdns.provider import PowerDnsProvider, PowerDnsService
from tests.conformance.provider import (
    ALIAS_NAME,
    ALIAS_TARGET,
    API,
    INITIAL_RRSETS,
    INNER_ZONE,
    NEW_NAME,
    TOKEN,
    WWW,
    ZONE,
)
from tests.system.servers.pdns import API_KEY, Pdns, make_api_rrset

MARKER_NAME = f"_dnslb.{ZONE}"


class PowerDnsHarness:
    def __init__(self, server: Pdns) -> None:
        self.server = server
        server.add_zone(
            ZONE,
            *(
                make_api_rrset(*initial_rrset.key, *initial_rrset.values, ttl=initial_rrset.ttl)
                for initial_rrset in INITIAL_RRSETS
            ),
            make_api_rrset(ALIAS_NAME, "CNAME", f"{ALIAS_TARGET}."),
            make_api_rrset(MARKER_NAME, "TXT", f'"{marker.format_marker(TOKEN)}"', ttl=300),
            make_api_rrset(WWW, "TXT", '"at our name, yet not ours"'),
            make_api_rrset(f"other.{ZONE}", "A", "198.51.100.2"),
        )
        server.add_zone(INNER_ZONE)
        self.provider = PowerDnsProvider(
            PowerDnsService(server.url, lambda: API_KEY), TOKEN.owner_id
        )

    async def edit(self, key: RRsetKey, rrset_: RRset | None) -> None:
        values, ttl = (rrset_.values, rrset_.ttl) if rrset_ else ((), 60)
        self.server.change(ZONE, make_api_rrset(*key, *values, ttl=ttl))

    async def set_cname(self, name: str, target: str) -> None:
        self.server.change(ZONE, make_api_rrset(name, "CNAME", f"{target}."))

    async def break_zone(self) -> None:
        self.server.call_api("DELETE", f"/{ZONE}.")

    async def foreign(self) -> object:
        managed_keys = {(name, rtype) for name in (WWW, API, NEW_NAME) for rtype in ("A", "AAAA")}
        return {k: v for k, v in self.server.records(ZONE).items() if k not in managed_keys}
