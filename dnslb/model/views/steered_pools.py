"""Finds the pools and the zone of a steered name in the status."""

from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.names import plain_name, qualify_name
from dnslb.model.steering import SteeredName
from dnslb.model.views.status import ControllerStatus, LoadBalancerView, ZoneView


class PoolLookup:
    """Looks up plain DNS names in one status, which may have a copy of each for every provider."""

    def __init__(self, status: ControllerStatus) -> None:
        self._status = status
        self._providers = sorted({zone.provider for zone in status.zones.values()} - {""})

    def _spellings(self, name: str) -> list[str]:
        return [name, *(qualify_name(name, provider) for provider in self._providers)]

    def loadbalancers(self, name: str) -> list[LoadBalancerView]:
        lbs = self._status.loadbalancers
        return [lbs[spelling] for spelling in self._spellings(name) if spelling in lbs]

    def published(self, pool: str) -> frozenset[str]:
        """Return the values that a pool is known to have at any provider."""
        return frozenset(value for lb in self.loadbalancers(pool) for value in lb.published or ())

    def is_read(self, pool: str) -> bool:
        """Return whether a pool's records are known at any provider."""
        return any(lb.published is not None for lb in self.loadbalancers(pool))

    def published_rtypes(self, pool: str, zone: str | None = None) -> set[str]:
        """Return the record types that a pool has at any provider, or in one provider's zone."""
        lbs = (lb for lb in self.loadbalancers(pool) if zone in (None, lb.zone))
        return {rtype_of(value) for lb in lbs for value in lb.published or ()}

    def is_released(self, name: str) -> bool:
        """Return whether dnslb still tracks the records of a former load balancer of this name."""
        return any(spelling in self._status.released_names for spelling in self._spellings(name))

    def zones_to_query(self, steered: SteeredName) -> list[ZoneView]:
        """Return each provider's copy of the zone whose name servers should have a steered name.

        If dnslb manages nothing in the name's own zone, that of a pool stands in for it.
        """
        zones = self._status.zones
        labels = steered.name.split(".")
        candidates = [".".join(labels[start:]) for start in range(len(labels))]
        for pool in steered.pool_names:
            candidates += (plain_name(lb.zone) for lb in self.loadbalancers(pool) if lb.zone)
        for candidate in candidates:
            if copies := [zones[name] for name in self._spellings(candidate) if name in zones]:
                return copies
        return []
