"""Tests whether a member could update all names at a DNS provider. No record is changed.

A sweep tests the permission to write every name. It is spread over rounds of limited size, because
the followers share the provider's rate limit with the leader. It does not move past a failure, so
each later round repeats that test until it passes.
"""

import math
from collections.abc import Collection, Container, Iterable
from itertools import islice
from typing import NamedTuple

from dnslb.daemon.handover.provider_probe import provider_timeout, read_zone_of, zone_of
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.errors import ProviderError
from dnslb.net.clock import mono_s

METERED_READ_INTERVAL_S = 300.0
"""The interval between reads from a provider that limits calls, or may lock the account."""
PERMISSION_TEST_INTERVAL_S = 3600.0
"""The minimum interval between the starts of two sweeps, whose requests providers log."""


class RoundLimit(NamedTuple):
    """The maximum numbers of zones and names that one round tests."""

    zones: int
    names: int


ROUND_LIMIT = RoundLimit(zones=10, names=100)
METERED_ROUND_LIMIT = RoundLimit(zones=1, names=10)


class ProviderAccessTest:
    """The schedule and progress of the tests of one provider."""

    def __init__(self) -> None:
        # The names that the sweep has yet to test, as an ordered set.
        self._pending: dict[str, None] = {}
        self._is_reloaded = False
        self.has_passed = False
        """Whether every name has passed since the start or the last reload."""
        self._next_sweep_mono = -math.inf
        self._next_read_mono = -math.inf
        self._next_round_mono = -math.inf

    def restart(self) -> None:
        """Make all tests due. Those that have failed, or have yet to run, stay first."""
        self._is_reloaded = True
        self.has_passed = False

    def test_first(self, names: Iterable[str]) -> None:
        """Put these names ahead of the sweep."""
        self._pending = dict.fromkeys(names) | self._pending

    @property
    def is_due(self) -> bool:
        """Whether a round may run. After a failure, a metered provider is left alone for a time."""
        return self._is_reloaded or mono_s() >= self._next_round_mono

    async def run_round(
        self, bundle: ProviderBundle, names: Collection[str], templates: Container[str]
    ) -> None:
        """Read from the provider if that is due, and test the next of its ``names``.

        A name in ``templates`` is not in DNS, and only selects a zone. Raises `ProviderError`.
        """
        now_mono = mono_s()
        self._update_pending(names, now_mono)
        is_read_due = self._is_reloaded or now_mono >= self._next_read_mono
        self._is_reloaded = False
        self._next_round_mono = now_mono
        interval_s = 0.0 if bundle.is_watched else METERED_READ_INTERVAL_S
        try:
            if is_read_due:
                self._next_read_mono = now_mono + interval_s
                await read_zone_of(bundle, min(names))
            await self._test_next_names(bundle, templates)
        except ProviderError:
            self._next_round_mono = now_mono + interval_s
            raise
        self.has_passed |= not (self._pending or self._is_reloaded)

    def _update_pending(self, names: Collection[str], now_mono: float) -> None:
        """Forget the names that are no longer configured, and start a sweep if one is due."""
        self._pending = dict.fromkeys(name for name in self._pending if name in names)
        if self._is_reloaded or (not self._pending and now_mono >= self._next_sweep_mono):
            # This order keeps the names of a zone together.
            self._pending |= dict.fromkeys(sorted(names, key=lambda name: name.split(".")[::-1]))
            self._next_sweep_mono = now_mono + PERMISSION_TEST_INTERVAL_S

    async def _test_next_names(self, bundle: ProviderBundle, templates: Container[str]) -> None:
        for zone, names in (await self._next_names_by_zone(bundle)).items():
            with provider_timeout():
                await bundle.rehearse(zone, [name for name in names if name not in templates])
            for name in names:
                del self._pending[name]

    async def _next_names_by_zone(self, bundle: ProviderBundle) -> dict[str, list[str]]:
        limit = ROUND_LIMIT if bundle.is_watched else METERED_ROUND_LIMIT
        names_by_zone: dict[str, list[str]] = {}
        for name in islice(self._pending, limit.names):
            with provider_timeout():
                zone = await zone_of(bundle, name)
            if zone not in names_by_zone and len(names_by_zone) == limit.zones:
                break
            names_by_zone.setdefault(zone, []).append(name)
        return names_by_zone
