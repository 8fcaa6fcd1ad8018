"""Keeps checking a published name for a while after it is undeclared (`votes.md` 3.19).

Its object may only have been deleted and created again. If the checks restarted each time, a
name that returns only briefly would never get a majority against a failed address.
"""

from collections.abc import Callable, Collection
from dataclasses import replace

from dnslb.decide.health.name_waits import NameWaits
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.state.decision_settings import Settings

LINGER_S = 60.0
"""After a longer absence, the warning about the released name is sent."""
_SPARE_ENDPOINTS = 1000
"""Above this many endpoints, lingering names only keep their room, so that no limit is exceeded."""


class LingeringNames:
    """The undeclared names that are still checked. Their results have no effect meanwhile."""

    def __init__(self) -> None:
        self._waits = NameWaits(LINGER_S)

    @property
    def due_mono(self) -> float:
        """The next expiry, at which `add_to` must be called even without new settings."""
        return self._waits.due_mono

    def add_to(
        self,
        settings: Settings,
        old_settings: Settings,
        owned: Callable[[str], Collection[str]],
        now_mono: float,
    ) -> Settings:
        """Return ``settings`` with `Settings.lingering` filled in, the newest name first."""
        old_lbs = (*old_settings.loadbalancers, *old_settings.lingering)
        absent_lbs = [lb for lb in old_lbs if lb.table and lb.name not in settings.by_name]
        if not absent_lbs or settings.name_tables != old_settings.name_tables:
            self._waits.set_names((), now_mono)
            return settings
        room = max(count_endpoints(old_lbs), _SPARE_ENDPOINTS)
        room -= count_endpoints(settings.loadbalancers)
        lingering = []
        for lb in absent_lbs:
            if self._waits.has_expired(lb.name, now_mono):
                continue
            if owned(lb.name) and count_endpoints([lb]) <= room:
                room -= count_endpoints([lb])
                lingering.append(lb)
        self._waits.set_names((lb.name for lb in lingering), now_mono)
        return replace(settings, lingering=tuple(lingering)) if lingering else settings


def count_endpoints(lbs: Collection[LoadBalancer]) -> int:
    return sum(len(lb.endpoints) + len(lb.removed) for lb in lbs)
