"""Finds the objects that list each name of a ``[discover]`` table. No I/O.

Only an object that has changed is examined again, so hosts that are refused cost nothing later.
"""

from collections.abc import Generator, Mapping, Sequence
from typing import NamedTuple

from dnslb.discovery.declaring_object import DeclaringObject, HostProblem
from dnslb.discovery.refusal import Refusal
from dnslb.errors import InvalidValue
from dnslb.model.balancers.discovered_names import NameTable, table_of
from dnslb.model.caches import CacheKey
from dnslb.model.names import MARKER_LABEL, is_within, to_name

type Readings = Mapping[str, Sequence[DeclaringObject]]
"""The objects of each source that has been read completely."""
type _Key = tuple[str, str, tuple[str, ...]]
"""An object's source, label and first host, which tells the parts of a route apart."""


class Listing(NamedTuple):
    """The mention of one name by one object."""

    place: str
    obj: DeclaringObject
    is_declared: bool
    """False if the name appears only in the object's ``host_problems``."""
    problems: tuple[HostProblem, ...]


class ObjectIndex:
    """The objects of a table's sources, by the names that they list."""

    def __init__(self, table: NameTable, tables: Sequence[NameTable]) -> None:
        self._table = table
        self._tables = tables
        self._readings_key = CacheKey()
        self._objects: dict[_Key, DeclaringObject] = {}
        self._names_by_key: dict[_Key, tuple[str, ...]] = {}
        self.listings_by_name: dict[str, dict[_Key, Listing]] = {}
        self.invalid_objects: dict[tuple[str, str], DeclaringObject] = {}
        """The objects that are invalid as a whole, by source and `DeclaringObject.identity`."""
        self.host_refusals: dict[_Key, list[Refusal]] = {}
        """The hosts of each object that cannot be names."""

    def update(self, readings: Readings) -> Generator[None, None, set[str]]:
        """Index the objects that have changed, and return the names that they list or listed."""
        names: set[str] = set()
        if not self._readings_key.update({place: tuple(readings[place]) for place in readings}):
            return names
        old_objects = self._objects
        self._objects = {
            (place, obj.label, obj.hosts[:1]): obj
            for place in self._table.sources
            for obj in readings.get(place, ())
        }
        for key, obj in old_objects.items():
            if self._objects.get(key) != obj:
                names.update(self._remove(key, obj))
        for key, obj in self._objects.items():
            if old_objects.get(key) != obj:
                names.update((yield from self._add(key, obj)))
        return names

    def _remove(self, key: _Key, obj: DeclaringObject) -> tuple[str, ...]:
        self.invalid_objects.pop((key[0], obj.identity), None)
        self.host_refusals.pop(key, None)
        names = self._names_by_key.pop(key)
        for name in names:
            del self.listings_by_name[name][key]
            if not self.listings_by_name[name]:
                del self.listings_by_name[name]
        return names

    def _add(self, key: _Key, obj: DeclaringObject) -> Generator[None, None, tuple[str, ...]]:
        place = key[0]
        declared_hosts = set(obj.hosts)
        problems_by_host = {problem.host: (problem,) for problem in obj.host_problems}
        shared_problems = tuple(problem for problem in obj.host_problems if not problem.host)
        listings: dict[str, Listing] = {}
        for host in dict.fromkeys((*obj.hosts, *filter(None, problems_by_host))):
            name = self._name_of(host)
            if isinstance(name, HostProblem):
                refusal = Refusal(
                    place,
                    obj.label,
                    name.host,
                    name.reason,
                    is_kept=False,
                    kind=name.kind,
                    uid=obj.uid,
                )
                self.host_refusals.setdefault(key, []).append(refusal)
            elif name:
                problems = problems_by_host.get(host, shared_problems)
                listings[name] = Listing(place, obj, host in declared_hosts, problems)
            yield
        for name, listing in listings.items():
            self.listings_by_name.setdefault(name, {})[key] = listing
        if obj.error and (listings or not obj.hosts):
            self.invalid_objects[place, obj.identity] = obj
        self._names_by_key[key] = tuple(listings)
        return self._names_by_key[key]

    def _name_of(self, host: str) -> str | HostProblem:
        """Return a host's name, or why it cannot have one; "" if it is not in the table."""
        host = host.strip().lower().removesuffix(".")
        if not is_within(host, self._table.domain):
            return ""
        try:
            name = to_name(host)
        except InvalidValue as error:
            return HostProblem(host, "invalid-host", str(error))
        if table_of(name, self._tables) is not self._table:
            return ""
        if name.startswith("*"):
            return HostProblem(name, "wildcard", "it is a wildcard")
        if MARKER_LABEL in name.split("."):
            return HostProblem(name, "reserved", f"the label {MARKER_LABEL} is reserved")
        return name
