"""Keeps checking a published name for a while after it is undeclared (`votes.md` 3.19).

Its object may only have been deleted and created again. If the checks restarted each time, a
name that returns only briefly would never get a majority against a failed address.
"""

import math
from collections.abc import Callable, Collection
from dataclasses import replace

from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.state.decision_settings import Settings

LINGER_S = 60.0
"""After a longer absence, the warning about the released name is sent."""
_SPARE_ENDPOINTS = 1000
"""Above this many endpoints, lingering names only keep their room, so that no limit is exceeded."""


class LingeringNames:
    """The undeclared names that are still checked. Their results have no effect meanwhile."""

    def __init__(self) -> None:
        self._expiry_by_name: dict[str, float] = {}

    @property
    def due_mono(self) -> float:
        """The next expiry, at which `add_to` must be called even without new settings."""
        return min(self._expiry_by_name.values(), default=math.inf)

    def add_to(
        self,
        settings: Settings,
        old_settings: Settings,
        owned: Callable[[str], Collection[str]],
        now_mono: float,
    ) -> Settings:
        """Return ``settings`` with `Settings.lingering` filled in, the newest name first."""
        old_lbs = (*old_settings.loadbalancers, *old_settings.lingering)
        old_expiries = self._expiry_by_name
        self._expiry_by_name = {}
        absent_lbs = [lb for lb in old_lbs if lb.table and lb.name not in settings.by_name]
        if not absent_lbs or settings.name_tables != old_settings.name_tables:
            return settings
        room = max(count_endpoints(old_lbs), _SPARE_ENDPOINTS)
        room -= count_endpoints(settings.loadbalancers)
        lingering = []
        for lb in absent_lbs:
            expiry_mono = old_expiries.get(lb.name, now_mono + LINGER_S)
            if now_mono < expiry_mono and owned(lb.name) and count_endpoints([lb]) <= room:
                room -= count_endpoints([lb])
                self._expiry_by_name[lb.name] = expiry_mono
                lingering.append(lb)
        return replace(settings, lingering=tuple(lingering)) if lingering else settings


def count_endpoints(lbs: Collection[LoadBalancer]) -> int:
    return sum(len(lb.endpoints) + len(lb.removed) for lb in lbs)
