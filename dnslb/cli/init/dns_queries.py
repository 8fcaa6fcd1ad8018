"""Queries a zone's authoritative name servers for its records; a resolver might return different
ones.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from ipaddress import ip_address

from dnslb.errors import DnslbError
from dnslb.model.names import ancestors
from dnslb.net.dns.wire import CNAME, MX, NS, RTYPES, SOA, DnsResponse, decode_name
from dnslb.verify.dns_query import (
    DnsQueryClient,
    NameServer,
    QueryFailure,
    Question,
    is_authoritative,
)

QUERY_TIMEOUT_S = 3.0
NONEXISTENT_LABEL = "dnslb-asks-for-nobody"
"""A label that should not exist, used to detect wildcard records."""


@dataclass(frozen=True, slots=True)
class ExistingRecords:
    """The existing address or CNAME records of a name."""

    addresses: tuple[str, ...] = ()
    cname: str = ""
    """The target of the name's CNAME, if it has one."""
    wildcard: str = ""
    """The wildcard name that appears to answer for this name, if any."""
    ttl: int = 0
    is_proxied: bool = False
    """Whether Cloudflare proxies the name, so that ``addresses`` are its origin servers."""
    blocker: str = ""
    """Why dnslb cannot replace the provider's alias record at the name, and how to fix that."""
    is_plain_cname: bool = True
    """False if ``cname`` is a provider's own record type, such as ALIAS, or a wildcard's CNAME."""


async def find_zone_on_server(server: NameServer, name: str) -> str | None:
    """Return the closest zone of ``name`` that the server is authoritative for, or None."""
    client = DnsQueryClient()
    for zone in _name_and_parents(name.removeprefix("*.")):
        response = await client.exchange(server, Question(zone, "SOA"), QUERY_TIMEOUT_S)
        if isinstance(response, QueryFailure):
            return None
        if is_authoritative(response) and response.find_rrset(zone, SOA) is not None:
            return zone
    return None


def _name_and_parents(name: str) -> Iterator[str]:
    """Yield ``name`` and each of its parent domains, except the top-level domain."""
    while "." in name:
        yield name
        name = name.partition(".")[2]


class AuthoritativeLookup:
    """Looks up records in one zone, using the first server that responds authoritatively."""

    def __init__(self, zone: str, servers: Sequence[NameServer]) -> None:
        self._zone = zone
        self._servers = servers
        self._client = DnsQueryClient()
        self._mx_targets: set[str] | None = None

    async def _query(self, name: str, rtype: str) -> DnsResponse:
        """Return the first authoritative response to a query.

        Raises `DnslbError` if there is none.
        """
        failure_reason = "cannot be looked up: its zone has no usable name server"
        for server in self._servers:
            response = await self._client.exchange(server, Question(name, rtype), QUERY_TIMEOUT_S)
            if not isinstance(response, QueryFailure) and is_authoritative(response):
                return response
            reason = response if isinstance(response, QueryFailure) else "is not authoritative"
            failure_reason = f"cannot be looked up: {server} {reason}"
        raise DnslbError(f"{name} {failure_reason}")

    async def find_records(self, name: str) -> ExistingRecords:
        """Return the records of ``name``, noting if they come from a wildcard.

        Raises `DnslbError`.
        """
        records = await self._query_records(name)
        if not records.addresses or name.startswith("*."):
            return records
        for ancestor in ancestors(name, self._zone):
            parent = ancestor.partition(".")[2]
            if await self._query_records(f"{NONEXISTENT_LABEL}.{parent}") == records:
                return replace(records, wildcard=f"*.{parent}")
        return records

    async def _query_records(self, name: str) -> ExistingRecords:
        ips: list[str] = []
        ttl = 0
        for rtype in ("A", "AAAA"):
            response = await self._query(name, rtype)
            if cname := response.find_rrset(name, CNAME):
                return ExistingRecords(cname=decode_name(cname.rdatas[0]).lower(), ttl=cname.ttl)
            if address_rrset := response.find_rrset(name, RTYPES[rtype]):
                ips += (str(ip_address(rdata)) for rdata in address_rrset.rdatas)
            ttl = max([ttl, *(rrset.ttl for rrset in response.answer)])
        return ExistingRecords(tuple(sorted(ips)), ttl=ttl)

    async def find_name_servers(self) -> tuple[str, ...]:
        """Return the host names in the zone's NS records. Raises `DnslbError`."""
        ns_rrset = (await self._query(self._zone, "NS")).find_rrset(self._zone, NS)
        return tuple(decode_name(rdata).lower() for rdata in ns_rrset.rdatas) if ns_rrset else ()

    async def is_mx_target(self, name: str) -> bool:
        """Return whether one of the zone's MX records points to ``name``."""
        if self._mx_targets is None:
            self._mx_targets = await self._find_mx_targets()
        return name in self._mx_targets

    async def _find_mx_targets(self) -> set[str]:
        try:
            rrset = (await self._query(self._zone, "MX")).find_rrset(self._zone, MX)
        except DnslbError:
            return set()  # The result is only a hint, so ignore errors.
        # The first two bytes of an MX record are its preference.
        return {decode_name(rdata[2:]).lower() for rdata in rrset.rdatas} if rrset else set()
