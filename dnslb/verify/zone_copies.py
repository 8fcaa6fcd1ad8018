"""Decides which name servers serve one provider's copy of a zone that several providers host.

With redundant DNS services, each copy's NS records list the servers of all providers. Verifying a
copy against another provider's server would blame that server whenever the copies differ.

A server belongs to a copy if that is certain (`ZoneCopy.is_certainly_own`), or if no other copy
lists it, as with split-horizon views. A server that may belong to another copy is not queried.
"""

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import NamedTuple

import trio

from dnslb.errors import NameServersUnknown
from dnslb.net.concurrency import gather
from dnslb.verify.dns_query import NameServer, SocketAddress
from dnslb.verify.servers import ServerFinder, ZoneServers

SURVEY_TIMEOUT_S = 3.0
"""How long another provider's outage may delay the verification of a copy."""


class _Claims(NamedTuple):
    """The known facts about the name servers of one copy of a zone."""

    provider: str
    primary: frozenset[SocketAddress] = frozenset()
    own: frozenset[SocketAddress] = frozenset()
    """The servers that certainly serve this copy."""
    listed: frozenset[SocketAddress] | None = None
    """The servers in the copy's NS records; None if those have never been read."""

    def may_include(self, address: SocketAddress) -> bool:
        return self.listed is None or address in self.listed


class ZoneCopy:
    """One provider's copy of each zone that it shares with other providers.

    ``own_host_pattern`` matches the host names of servers that only this provider operates.
    """

    def __init__(self, provider: str, finder: ServerFinder, own_host_pattern: str = "") -> None:
        self._provider = provider
        self._finder = finder
        self._own_host_pattern = own_host_pattern
        self._claims_by_zone: dict[str, _Claims] = {}

    def is_certainly_own(self, server: NameServer) -> bool:
        """Return whether a server is this provider's primary, or has one of its host names."""
        pattern = self._own_host_pattern
        host = (server.name or "").lower()
        return server.owns_key or bool(pattern and re.search(pattern, host))

    async def select_own(
        self, zone: str, listed: ZoneServers, others: Sequence[ZoneCopy]
    ) -> ZoneServers:
        """Return those of the ``listed`` servers that serve this copy rather than the ``others``.

        Raises `NameServersUnknown` if there are none.
        """
        if all(map(self.is_certainly_own, listed.servers)):
            return listed
        primary = _addresses(await self._finder.find_primary())
        surveys = await gather(others, lambda other: other._survey(zone))
        # Copies with the same primary are views of one server, and share its secondaries.
        rivals = [claims for claims in surveys if primary.isdisjoint(claims.primary)]
        own_servers: list[NameServer] = []
        skip_reasons = list(listed.skip_reasons)
        for server in listed.servers:
            address = server.address, server.port
            if self.is_certainly_own(server):
                own_servers.append(server)
            elif any(address in rival.own for rival in rivals):
                continue
            elif rival := next((r for r in rivals if r.may_include(address)), None):
                skip_reasons.append(
                    f"{server} is skipped because it may serve provider {rival.provider}'s copy "
                    "of the zone"
                )
            else:
                own_servers.append(server)
        if not own_servers:
            reason = "the zone's NS records list only the name servers of other providers"
            raise NameServersUnknown("; ".join(skip_reasons) or reason)
        return ZoneServers(tuple(own_servers), tuple(skip_reasons))

    async def _survey(self, zone: str) -> _Claims:
        """Return this copy's servers. What cannot be looked up now stays as it was last known."""
        claims = self._claims_by_zone.get(zone, _Claims(self._provider))
        with trio.move_on_after(SURVEY_TIMEOUT_S), suppress(NameServersUnknown):
            primary = _addresses(await self._finder.find_primary())
            configured = primary | _addresses(await self._finder.find_configured())
            claims = claims._replace(primary=primary, own=claims.own | configured)
            servers = await self._finder.find_in_own_records(zone)
            own = configured | _addresses(filter(self.is_certainly_own, servers))
            claims = claims._replace(own=own, listed=_addresses(servers))
        self._claims_by_zone[zone] = claims
        return claims


def _addresses(servers: Iterable[NameServer]) -> frozenset[SocketAddress]:
    return frozenset((server.address, server.port) for server in servers)
