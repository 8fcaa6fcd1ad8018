"""Detects a PowerDNS primary, whose database replicas keep replaced records in their caches.

Dynamic updates show neither a zone's kind nor ``cache-ttl``, so every zone of such a server is
taken to have replicas with the default; see `dnslb.providers.powerdns.replica_cache`.
"""

import logging
from functools import partial

import trio

from dnslb.errors import ProviderError
from dnslb.model.dns.records import POWERDNS_CACHE_S
from dnslb.net.dns import wire
from dnslb.providers.bind.connections import DnsServerClient
from dnslb.providers.bind.primary_server import PrimaryServer

log = logging.getLogger(__name__)

_VERSION_QUERY = partial(wire.encode_query, "version.bind", "TXT", rclass=wire.CLASS_CHAOS)
_QUERY_S_MAX = 1.0
"""A failover may be waiting for the read that makes the query."""


class ReplicaCacheDetector:
    """Queries each primary server once for its version."""

    def __init__(self, client: DnsServerClient) -> None:
        self._client = client
        self._lock = trio.Lock()
        self._queried_server: PrimaryServer | None = None
        self._cache_s = 0

    async def duration_s(self) -> int:
        """Return `ZoneReading.replica_cache_s` for the zones of the current server."""
        async with self._lock:
            if (server := self._client.server) is not self._queried_server:
                self._cache_s = POWERDNS_CACHE_S if await self._may_be_powerdns() else 0
                self._queried_server = server
            return self._cache_s

    async def _may_be_powerdns(self) -> bool:
        reason = "the query timed out"
        try:
            with trio.move_on_after(_QUERY_S_MAX):
                async with self._client.checkout() as checkout:
                    # A server need not sign this response, and a forged one only adds a wait.
                    (response,) = await checkout.query_unverified([_VERSION_QUERY])
                return b"PowerDNS" in response
        except ProviderError as error:
            reason = str(error)
        log.warning(
            "cannot read version.bind (%s); in case the server is PowerDNS, dnslb allows its "
            "replicas %d s to drop replaced records from their caches",
            reason,
            POWERDNS_CACHE_S,
        )
        return True
