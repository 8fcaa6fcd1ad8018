"""Asks the name servers of a zone what stands in it. A resolver might answer with other records."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from ipaddress import ip_address

from dnslb.errors import DnslbError
from dnslb.model.names import ancestors
from dnslb.net.dns.wire import CNAME, MX, RTYPES, SOA, Response, name_text
from dnslb.verify.dns_query import Exchange, Question, Server, Silence, counts

ASK_S_MAX = 3.0
NOBODY = "dnslb-asks-for-nobody"


@dataclass(frozen=True, slots=True)
class Standing:
    """The records at a name. ``alias``: the target of a CNAME. ``wildcard``: the name whose records
    seem to answer for it. ``proxy``: who answers with addresses of its own, so that those in the
    zone are not known."""

    addresses: tuple[str, ...] = ()
    alias: str = ""
    wildcard: str = ""
    ttl: int = 0
    proxy: str = ""


async def zone_at(server: Server, name: str) -> str | None:
    """The closest zone of ``name`` that a server has."""
    exchange = Exchange()
    for zone in _above(name.removeprefix("*.")):
        response = await exchange.exchange(server, Question(zone, "SOA"), ASK_S_MAX)
        if isinstance(response, Silence):
            return None
        if counts(response) and response.find(zone, SOA) is not None:
            return zone
    return None


def _above(name: str) -> Iterator[str]:
    """``name`` and all above it but the last label."""
    while "." in name:
        yield name
        name = name.partition(".")[2]


class ZoneQuestions:
    """About one zone, to the first of its ``servers`` that answers for it."""

    def __init__(self, zone: str, servers: Sequence[Server]) -> None:
        self._zone = zone
        self._servers = servers
        self._exchange = Exchange()

    async def _ask(self, name: str, rtype: str) -> Response:
        """Raises `DnslbError` if no server gives an answer that counts."""
        silence = "has no name server that could be asked"
        for server in self._servers:
            response = await self._exchange.exchange(server, Question(name, rtype), ASK_S_MAX)
            if not isinstance(response, Silence) and counts(response):
                return response
            why = response if isinstance(response, Silence) else "answers without authority"
            silence = f"cannot be asked for: {server} {why}"
        raise DnslbError(f"{name} {silence}")

    async def find(self, name: str) -> Standing:
        """Raises `DnslbError`."""
        standing = await self._records(name)
        if not standing.addresses or name.startswith("*."):
            return standing
        for one in ancestors(name, self._zone):
            above = one.partition(".")[2]
            if await self._records(f"{NOBODY}.{above}") == standing:
                return replace(standing, wildcard=f"*.{above}")
        return standing

    async def _records(self, name: str) -> Standing:
        found: list[str] = []
        ttl = 0
        for rtype in ("A", "AAAA"):
            response = await self._ask(name, rtype)
            if alias := response.find(name, CNAME):
                return Standing(alias=name_text(alias.rdatas[0]).lower())
            if addresses := response.find(name, RTYPES[rtype]):
                found += (str(ip_address(rdata)) for rdata in addresses.rdatas)
            ttl = max([ttl, *(rrs.ttl for rrs in response.answer)])
        return Standing(tuple(sorted(found)), ttl=ttl)

    async def receives_mail(self, name: str) -> bool:
        """Whether an MX record of the zone leads to ``name``."""
        try:
            found = (await self._ask(self._zone, "MX")).find(self._zone, MX)
        except DnslbError:
            return False  # the answer is only a hint
        # Two bytes say how much it is preferred.
        return found is not None and name in (name_text(r[2:]).lower() for r in found.rdatas)
