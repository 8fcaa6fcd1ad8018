"""Compares the providers' steering records with the configuration, on the leader.

Answers cannot show a record's weights, so it is read through the provider's API: after a reload, a
sync, a leader change or ``dnslb steer``, every minute while it differs, and otherwise rarely. One
name is read at a time, at the lowest rank in the provider's queue. A failed read changes no result.
"""

import logging
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import NamedTuple

import trio

from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.errors import ProviderError
from dnslb.model.names import plain_name
from dnslb.model.steering import SteeredName
from dnslb.model.views.status import ControllerStatus, ZoneView
from dnslb.model.views.steered_pools import PoolLookup
from dnslb.net.clock import Clock
from dnslb.net.watchable import Watchable
from dnslb.ports import Observable
from dnslb.providers.common.steering import NameRecord, SupportsSteering

log = logging.getLogger(__name__)

EQUAL_INTERVAL_S = 600.0
DIFFERENT_INTERVAL_S = 60.0
RETRY_S_MIN = 2.0
"""The first wait after a failed read. It doubles up to `DIFFERENT_INTERVAL_S`."""
READ_S_MAX = 30.0
PAUSE_S = 0.5
"""The pause after each name, which leaves most of a provider's rate limit to other work."""

type ScanSlot = Callable[[str], AbstractAsyncContextManager[None]]
"""Holds a slot of the lowest rank in the queue of the provider with this name."""


class _Reading(NamedTuple):
    """A name's records at one provider."""

    records: Sequence[NameRecord]
    is_applied: bool


@dataclass(slots=True)
class Comparison:
    """The results of reading one name's records."""

    steered: SteeredName
    is_applied: bool | None = None
    """None until this leader has compared the records with the current table."""
    zones: Sequence[str] = ()
    """The providers' copies of the zone that the last read has covered."""
    has_had_records: bool = False
    returns_addresses: bool = False
    """Whether any provider's record returns addresses rather than a CNAME."""
    differs_since_mono: float = math.inf
    error: str = ""
    """Why the last read failed, if it did."""
    due_mono: float = -math.inf
    retry_s: float = RETRY_S_MIN

    def invalidate(self) -> None:
        """Read again as soon as possible. A known difference stands until then."""
        self.due_mono = -math.inf
        if self.is_applied:
            self.is_applied = None

    def record_result(self, readings: Sequence[_Reading], mono: float) -> None:
        records = [record for reading in readings for record in reading.records]
        self.is_applied = all(reading.is_applied for reading in readings)
        self.has_had_records |= bool(records)
        self.returns_addresses = any(not record.returns_cname for record in records)
        self.error = ""
        self.retry_s = RETRY_S_MIN
        if self.is_applied:
            self.differs_since_mono = math.inf
            self.due_mono = mono + EQUAL_INTERVAL_S
        else:
            self.differs_since_mono = min(self.differs_since_mono, mono)
            self.due_mono = mono + DIFFERENT_INTERVAL_S

    def record_error(self, error: str, mono: float) -> None:
        self.error = error
        self.due_mono = mono + self.retry_s
        self.retry_s = min(2 * self.retry_s, DIFFERENT_INTERVAL_S)


class RecordComparer:
    """The background task that reads the records. ``bundles`` is by provider."""

    def __init__(
        self,
        status: Observable[ControllerStatus],
        bundles: Mapping[str, ProviderBundle],
        scan_slot: ScanSlot,
        clock: Clock,
    ) -> None:
        self._status = status
        self._bundles = bundles
        self._scan_slot = scan_slot
        self._clock = clock
        self._by_name: Watchable[dict[str, Comparison]] = Watchable({})

    def get(self, name: str) -> Comparison | None:
        """Return a name's comparison; None unless ``dnslb steer`` writes its record."""
        return self._by_name.value.get(name)

    def reconfigure(self, names: Iterable[SteeredName]) -> None:
        """Compare all names again, beginning with those whose tables have changed."""
        by_name = {}
        for steered in names:
            if steered.is_only_watched:
                continue
            comparison = self.get(steered.name) or Comparison(steered)
            if comparison.steered.used_pools != steered.used_pools:
                comparison.invalidate()
            comparison.steered = steered
            comparison.due_mono = min(comparison.due_mono, self._clock.now().mono)
            by_name[steered.name] = comparison
        self._by_name.set(by_name)

    def compare_zone_soon(self, zone: str) -> None:
        """Compare a zone's names again. Their results stand until then."""
        for comparison in self._by_name.value.values():
            if zone in comparison.zones:
                comparison.due_mono = min(comparison.due_mono, self._clock.now().mono)

    def check_zones(self, steered: SteeredName, lookup: PoolLookup) -> None:
        """Compare a name again if it has other zones now, as when a second provider is slower."""
        comparison = self.get(steered.name)
        zones = [zone.name for zone in lookup.zones_to_query(steered)]
        if comparison and comparison.zones != zones:
            comparison.invalidate()

    def forget(self, name: str) -> None:
        """Discard the result for a name that this instance does not watch at the moment."""
        if comparison := self.get(name):
            self._by_name.value[name] = Comparison(comparison.steered)

    async def run(self, on_result: Callable[[str], None]) -> None:
        """Compare the names that are due, and call ``on_result`` with each, until cancelled."""
        while True:
            await self._by_name.wait_value(bool)
            if comparison := self._next_due():
                await self._compare(comparison)
                on_result(comparison.steered.name)
            await trio.sleep(PAUSE_S)

    def _next_due(self) -> Comparison | None:
        mono = self._clock.now().mono
        due = [c for c in self._by_name.value.values() if c.due_mono <= mono]
        if not (due and self._status.value.is_writer):
            return None
        lookup = PoolLookup(self._status.value)
        for comparison in sorted(due, key=lambda c: c.due_mono):
            steered = comparison.steered
            if lookup.zones_to_query(steered) and not lookup.loadbalancers(steered.name):
                return comparison
        return None

    async def _compare(self, comparison: Comparison) -> None:
        comparison.due_mono = math.inf
        lookup = PoolLookup(self._status.value)
        zones = lookup.zones_to_query(comparison.steered)
        comparison.zones = [zone.name for zone in zones]
        try:
            with trio.fail_after(READ_S_MAX):
                readings = [await self._read(comparison.steered, zone, lookup) for zone in zones]
        except trio.TooSlowError:
            error = f"the provider did not respond within {READ_S_MAX:g} s"
        except ProviderError as provider_error:
            error = str(provider_error)
        except Exception as bug:
            # This must not stop failovers. Only the log masks secrets in the exception's text.
            log.exception("reading a steering record failed: this is a bug in dnslb")
            error = f"this is a bug in dnslb ({type(bug).__name__})"
        else:
            # If the name became due again meanwhile, the result predates a reload or a write.
            if comparison.due_mono == math.inf:
                comparison.record_result(readings, self._clock.now().mono)
            return
        comparison.record_error(error, self._clock.now().mono)

    async def _read(self, steered: SteeredName, zone: ZoneView, lookup: PoolLookup) -> _Reading:
        bundle = self._bundles.get(zone.provider)
        if bundle is None or not isinstance(bundle.raw_provider, SupportsSteering):
            raise ProviderError(f"the provider of {zone.name} has no steering records")
        steering_zone = bundle.raw_provider.steering_zone(plain_name(zone.name))
        rtypes = {pool: lookup.published_rtypes(pool, zone.name) for pool in steered.pool_names}
        async with self._scan_slot(zone.provider):
            current = await steering_zone.read(steered.name)
            is_applied = await steering_zone.is_applied(steered, current, rtypes)
        return _Reading(current.records, is_applied)
