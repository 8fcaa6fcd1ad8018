"""Estimates how long a replica of a native zone keeps returning replaced records.

PowerDNS caches whole responses for ``cache-ttl``, separately for each form of a query, and a
database that changes underneath does not clear that cache. A replica can therefore return the new
records to dnslb while resolvers still get the old ones, with their full TTL.
"""

import logging

from dnslb.errors import ProviderError
from dnslb.model.dns.records import POWERDNS_CACHE_S
from dnslb.providers.powerdns.api import ApiZone, PowerDnsApi

log = logging.getLogger("dnslb.providers.powerdns")

_SETTINGS_AGE_S_MAX = 60.0


class ReplicaCache:
    """Takes the replicas' ``cache-ttl``, which dnslb cannot read, to be that of the API's server.

    It is never taken to be below the default, because a hidden primary may need no cache.
    """

    def __init__(self, api: PowerDnsApi) -> None:
        self._api = api
        self._cache_s = POWERDNS_CACHE_S

    async def duration_s(self, zone: ApiZone) -> int:
        """Return the time for this zone, or 0 if it is not replicated through the database.

        Even a single NS record may stand for several machines.
        """
        if zone.kind != "Native":
            return 0
        try:
            settings = await self._api.settings.get(_SETTINGS_AGE_S_MAX)
        except ProviderError as error:
            # Do not fail the read: a failover may be waiting for these records.
            log.warning("could not read cache-ttl, so dnslb assumes %d s: %s", self._cache_s, error)
            return self._cache_s
        text = settings.get("cache-ttl", "")
        self._cache_s = max(int(text) if text.isdecimal() else 0, POWERDNS_CACHE_S)
        return self._cache_s
