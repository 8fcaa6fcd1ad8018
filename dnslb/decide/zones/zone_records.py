"""The last known contents of one zone at its provider."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from dnslb.advice.proxied_names import find_proxy_blockers
from dnslb.model.cname import CNAME
from dnslb.model.current_time import Now
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import (
    Plan,
    RRset,
    RRsetKey,
    WriteReceipt,
    ZoneReading,
)
from dnslb.model.dns.wildcards import Wildcard
from dnslb.model.names import is_within, plain_name
from dnslb.model.state.decision_settings import Settings


@dataclass(slots=True)
class ZoneRecords:
    """The records that the last read of a zone found, with our own writes since."""

    rrsets: dict[RRsetKey, RRset] = field(default_factory=dict)
    cnames: dict[str, str] = field(default_factory=dict)
    shadowed: frozenset[str] = frozenset()
    """The names for which a different zone is authoritative, so that records here have
    no effect.
    """
    proxied: frozenset[str] = frozenset()
    is_proxy_paused: bool = False
    ttl_min: int = 0
    """See `ZoneReading.ttl_min`."""
    replica_cache_s: int = 0
    """See `ZoneReading.replica_cache_s`."""
    names_read: frozenset[str] = frozenset()
    version: object = None
    """The provider's opaque version of the zone, which is passed back with each write."""
    revision: int = 0
    """Incremented by the first read, and whenever the contents may have changed since."""
    cached_until: Mapping[tuple[str, str], float] = field(default_factory=dict)
    """The names and addresses that a read found removed, with the time until which they may be
    cached.
    """
    old_zones: dict[str, str] = field(default_factory=dict)
    """The previous zone of each name that moved here, until this zone has been read."""
    is_missing: bool = False
    """Whether the provider has reported, since the last read, that the zone does not exist."""
    serial_fell: bool = False
    """Whether the serial must be incremented for secondaries; see `ZoneReading.serial_fell`."""
    needs_test_write: bool = False
    """Whether the provider requests a no-op write to test its servers."""
    wildcards_by_name: dict[str, Wildcard] = field(default_factory=dict)
    """The wildcard that currently matches each name; see `ZoneReading.wildcards`."""
    blockers: Mapping[RRsetKey, Blocker] = field(default_factory=dict)
    """The RRsets that a failover could not write, each with the cause that the last readiness check
    found.

    The mapping is replaced only when its contents change, so callers can compare it by identity.
    """
    blocked_read_count: int = 0
    """The number of consecutive reads in which the readiness check found a problem."""

    @property
    def actively_proxied_names(self) -> frozenset[str]:
        """The names whose records clients neither receive nor cache, because a proxy is active."""
        return frozenset() if self.is_proxy_paused else self.proxied

    def all_blockers(self, settings: Settings) -> Mapping[RRsetKey, Blocker]:
        """Return all reasons why RRsets cannot fail over.

        They come from the provider's readiness check, and from the configuration of proxied names.
        """
        if not self.proxied:
            return self.blockers
        lbs = (settings.by_name[name] for name in self.proxied if name in settings.by_name)
        return {**find_proxy_blockers(lbs), **self.blockers}

    def is_confirmed_by(self, reading: ZoneReading) -> bool:
        """Return whether ``reading`` matches the cached records, and nothing puts them in doubt.

        It may cover further names, if they have no records.
        """
        cache = (self.rrsets, self.cnames, self.shadowed)
        wildcards = {n: entry for n, entry in reading.wildcards.items() if n in self.names_read}
        if self.wildcards_by_name != wildcards or self.proxied != reading.proxied:
            return False
        flags = (self.needs_test_write, self.is_proxy_paused, self.ttl_min)
        if flags != (reading.needs_test_write, reading.is_proxy_paused, reading.ttl_min):
            return False
        if self.replica_cache_s != reading.replica_cache_s:
            return False
        read_contents = (reading.rrsets, reading.cnames, reading.hidden)
        is_in_doubt = self.is_missing or self.serial_fell or reading.serial_fell
        return not (is_in_doubt or self.old_zones) and cache == read_contents

    def record_reading(self, reading: ZoneReading, now: Now) -> None:
        """Replace the contents with the result of a read, except for the blockers."""
        is_reread = self.revision > 0 and self.names_read == reading.names
        if not (is_reread and self.is_confirmed_by(reading)):
            self.revision += 1
        if self.rrsets != reading.rrsets:
            self._record_removed_addresses(reading, now.wall)
        self.rrsets = dict(reading.rrsets)
        self.cnames = dict(reading.cnames)
        self.wildcards_by_name = dict(reading.wildcards)
        self.shadowed = reading.hidden
        self.proxied = reading.proxied
        self.is_proxy_paused = reading.is_proxy_paused
        self.ttl_min = reading.ttl_min
        self.replica_cache_s = reading.replica_cache_s
        self.names_read = reading.names
        self.version = reading.basis
        self.serial_fell = reading.serial_fell
        self.needs_test_write = reading.needs_test_write
        self.old_zones.clear()
        self.is_missing = False

    def _record_removed_addresses(self, reading: ZoneReading, wall: float) -> None:
        expiries = {pair: expiry for pair, expiry in self.cached_until.items() if expiry > wall}
        for key, old_rrset in self.rrsets.items():
            if key.name in reading.names and (new_rrset := reading.rrsets.get(key)) != old_rrset:
                stale_ips = set(old_rrset.values).difference(new_rrset.values if new_rrset else ())
                expiries |= {(key.name, address): wall + old_rrset.ttl for address in stale_ips}
        self.cached_until = expiries

    def set_blockers(self, blockers: Mapping[RRsetKey, Blocker]) -> None:
        self.blocked_read_count = self.blocked_read_count + 1 if blockers else 0
        if blockers != self.blockers:
            self.blockers = blockers

    def record_receipt(self, plan: Plan, receipt: WriteReceipt) -> None:
        """Update the known records after the provider accepted a plan."""
        self.revision += 1
        new_rrsets_by_key = {rrset.key: rrset for rrset in receipt.rrsets}
        for change in plan.changes:
            if change.after is None:
                self.rrsets.pop(change.key, None)
            else:
                self.rrsets[change.key] = new_rrsets_by_key.get(change.key, change.after)
            if change.key.rtype == CNAME:
                self.cnames.pop(change.key.name, None)
                if change.after is not None:
                    self.cnames[change.key.name] = change.after.values[0].removesuffix(".")
        old_proxied_names = self.proxied.intersection(change.key.name for change in plan.changes)
        if old_proxied_names != receipt.proxied:
            self.proxied = (self.proxied - old_proxied_names) | receipt.proxied
        if self.wildcards_by_name:
            self._drop_stale_wildcards([plain_name(c.key.name) for c in plan.changes if c.after])
        if receipt.basis is not None:
            self.version = receipt.basis
        self.serial_fell = False
        if any(change.is_renewal for change in plan.changes):
            self.needs_test_write = False

    def _drop_stale_wildcards(self, written_names: list[str]) -> None:
        """Forget the wildcards that no longer match, now that ``written_names`` exist."""
        for name, wildcard in list(self.wildcards_by_name.items()):
            branch = wildcard.top_ancestor(plain_name(name))
            if any(is_within(written_name, branch) for written_name in written_names):
                del self.wildcards_by_name[name]

    def mark_missing(self) -> None:
        self.is_missing = True

    def record_moved_name(self, name: str, old_zone: str) -> None:
        self.old_zones[name] = old_zone

    def forget_name(self, name: str) -> None:
        """Drop the records of a name that has moved to another zone."""
        self.names_read -= {name}
        self.rrsets = {key: rrset for key, rrset in self.rrsets.items() if key.name != name}
        self.cnames.pop(name, None)
        self.wildcards_by_name.pop(name, None)
        self.shadowed -= {name}
        self.proxied -= {name}
        self.old_zones.pop(name, None)
        self.revision += 1
