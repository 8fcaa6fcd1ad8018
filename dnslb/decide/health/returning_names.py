"""Lets a name that is declared again wait for its other sources (`votes.md` 3.19).

The sources of a table are read at different times, so the first declaration may list only some of
the addresses that the name still has in DNS. No source has removed the others. For `SOURCE_WAIT_S`,
a source that does not declare the name therefore counts as having no result, and those addresses
wait for it like any removed address (`removed_addresses.py`).
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import replace

from dnslb.decide.health.name_waits import NameWaits
from dnslb.model.balancers.discovered_names import NameTable, table_of
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.names import plain_name
from dnslb.model.state.decision_settings import Settings

SOURCE_WAIT_S = 10.0
"""About twice the time that it may take to read a new version of a targets file."""


class ReturningNames:
    """The names that have just been declared, and have published addresses that are not listed."""

    def __init__(self) -> None:
        self._waits = NameWaits(SOURCE_WAIT_S)
        self._is_started = False

    def start(self) -> None:
        """Begin to look for such names. Those that were stored before a restart are not new."""
        self._is_started = True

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
        """Return ``settings`` with `LoadBalancer.late_sources` filled in."""
        if not (self._is_started and settings.name_tables):
            self._waits.set_names((), now_mono)
            return settings
        added_names = settings.by_name.keys() - old_settings.by_name.keys()
        waiting_lbs = {}
        for name in added_names | self._waits.names:
            lb = settings.by_name.get(name)
            if lb is None or not lb.table or self._waits.has_expired(name, now_mono):
                continue
            has_unlisted = set(owned(name)).difference(lb.addresses, lb.policy.fallback)
            if has_unlisted and (sources := _other_sources(lb, settings.name_tables)):
                waiting_lbs[name] = replace(lb, late_sources=sources)
        self._waits.set_names(waiting_lbs, now_mono)
        if not waiting_lbs:
            return settings
        lbs = tuple(waiting_lbs.get(lb.name, lb) for lb in settings.loadbalancers)
        return replace(settings, loadbalancers=lbs)


def _other_sources(lb: LoadBalancer, tables: Iterable[NameTable]) -> tuple[tuple[str, int], ...]:
    """Return the sources of a name's table and provider that do not declare it."""
    table = table_of(lb.name, tables)
    assert table is not None
    return tuple(
        (source.place, source.best_priority)
        for template in table.templates
        if _provider_suffix(template) == _provider_suffix(lb)
        for source in template.sources
        if source.place not in lb.places
    )


def _provider_suffix(lb: LoadBalancer) -> str:
    return lb.name.removeprefix(plain_name(lb.name))
