"""Gives the verifier the records that are in DNS according to the latest status."""

from __future__ import annotations

from collections.abc import Callable, Collection

from dnslb.decide.events_and_actions import Event, ZonesPossiblyChanged
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.dns.records import RRsetKey
from dnslb.model.names import plain_name, qualify_if_known
from dnslb.model.views.status import Status
from dnslb.ports import Observable


class StatusPublishedRecords:
    """A view of the published records in the latest status. Implements
    `dnslb.ports.PublishedRecords`.

    ``is_leader`` returns whether this instance is the leader. ``provider`` is the provider's name
    if there are several.
    """

    def __init__(
        self,
        status: Observable[Status],
        is_leader: Callable[[], bool],
        post_event: Callable[[Event], None],
        provider: str = "",
    ) -> None:
        self._status = status
        self._is_leader = is_leader
        self._post_event = post_event
        self._provider = provider

    def names(self) -> Collection[str]:
        lbs_by_name = self._status.value.loadbalancers if self._is_leader() else ()
        return list(dict.fromkeys(map(plain_name, lbs_by_name)))

    def records(self, name: str) -> tuple[str, dict[RRsetKey, tuple[str, ...]]] | None:
        status = self._status.value
        lb = status.loadbalancers.get(qualify_if_known(name, self._provider, status.loadbalancers))
        zone = None if lb is None else status.zones.get(lb.zone or "")
        if lb is None or zone is None or not self._is_leader() or zone.provider != self._provider:
            return None
        # Skip verification while a write is in flight, unless the zone's writes are failing. Failed
        # writes change nothing, so the published records can still be verified.
        is_changing = zone.is_in_flight and not zone.error
        if lb.is_unserved or is_changing or not zone.is_confirmed or lb.name in zone.proxied_lbs:
            return None
        addresses_by_key: dict[RRsetKey, tuple[str, ...]] = {}
        for address in lb.published or ():
            key = RRsetKey(name, rtype_of(address))
            addresses_by_key[key] = (*addresses_by_key.get(key, ()), address)
        # A name without any record is left out, because a wildcard may answer for it.
        for address in lb.watched_ips if addresses_by_key else ():
            addresses_by_key.setdefault(RRsetKey(name, rtype_of(address)), ())
        return plain_name(zone.name), addresses_by_key

    def watched_names(self) -> list[str]:
        lbs = self._status.value.loadbalancers.values() if self._is_leader() else ()
        return list(dict.fromkeys(plain_name(lb.name) for lb in lbs if lb.watched_ips))

    def withdrawn_as_down(self) -> dict[str, set[str]]:
        lbs = self._status.value.loadbalancers.values() if self._is_leader() else ()
        return {plain_name(lb.name): addresses for lb in lbs if (addresses := lb.withdrawn_as_down)}

    def report_mismatch(self, zone: str) -> None:
        zones_by_name = self._status.value.zones
        zone_view = zones_by_name.get(qualify_if_known(zone, self._provider, zones_by_name))
        # Request a fresh read of the zone, unless the zone has an error: it is then already being
        # reread as soon as possible.
        if zone_view is not None and not zone_view.error:
            self._post_event(ZonesPossiblyChanged((zone_view.name,)))
