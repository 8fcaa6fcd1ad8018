"""Reads the records of the names that several namespaces claim and none has (`votes.md` 3.19).

Admission waits for them, because such a name goes to the claimant whose addresses are in DNS.
"""

from collections.abc import Iterable, Mapping

from dnslb.decide.zones.registry import ZoneRegistry
from dnslb.model.balancers.discovered_names import table_of
from dnslb.model.names import plain_name

CONTESTED_NAMES_MAX = 1000
"""How many names are read. Any others count as having no records."""


class ContestedNames:
    """The contested names, which the zone registry must track, and their addresses in DNS."""

    def __init__(self, zones: ZoneRegistry) -> None:
        self._zones = zones
        self._names: list[str] = []
        self._reported_addresses: Mapping[str, frozenset[str]] = {}

    def set_names(self, names: Iterable[str]) -> None:
        self._names = sorted(names)

    def _spellings(self, name: str) -> list[str]:
        """Return the name with the suffix of each provider of its table."""
        settings = self._zones.settings
        table = table_of(name, settings.name_tables) if settings.providers else None
        templates = table.templates if table else ()
        return [name + lb.name.removeprefix(plain_name(lb.name)) for lb in templates]

    @property
    def names_to_track(self) -> set[str]:
        names = self._names[:CONTESTED_NAMES_MAX]
        return {spelling for name in names for spelling in self._spellings(name)}

    def pop_changed_addresses(self) -> Mapping[str, frozenset[str]] | None:
        """Return the addresses of the names that have been read; None if nothing has changed."""
        addresses_by_name = dict.fromkeys(self._names[CONTESTED_NAMES_MAX:], frozenset[str]())
        for name in self._names[:CONTESTED_NAMES_MAX]:
            readings = [self._addresses_at(spelling) for spelling in self._spellings(name)]
            if None not in readings:
                addresses_by_name[name] = frozenset(a for found in readings for a in found or ())
        if addresses_by_name == self._reported_addresses:
            return None
        self._reported_addresses = addresses_by_name
        return addresses_by_name

    def _addresses_at(self, name: str) -> tuple[str, ...] | None:
        reason = self._zones.not_served_reason(name)
        return () if reason and reason.cause == "no-zone" else self._zones.published_addresses(name)
