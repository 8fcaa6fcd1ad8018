"""Finds the objects of a source of names whose targets need resolving or filtering. No I/O."""

from collections.abc import Sequence

from dnslb.discovery.declaring_object import DeclaringObject
from dnslb.model.balancers.allowed_addresses import target_problem
from dnslb.model.balancers.discovered_names import NameTable


class SourceObjects:
    """The objects of one source of a table, and those whose targets cannot be used as they are."""

    def __init__(self, table: NameTable) -> None:
        self._networks = table.networks
        self.objects: Sequence[DeclaringObject] = ()
        self.unresolved: dict[int, DeclaringObject] = {}
        """The objects with a host name or an unusable address, by their position."""

    def update(self, objects: Sequence[DeclaringObject]) -> None:
        """Adopt the source's current objects, and examine only those that are new."""
        if objects != self.objects:
            usable_objects = set(self.objects).difference(self.unresolved.values())
            self.unresolved = {
                index: obj
                for index, obj in enumerate(objects)
                if not (obj in usable_objects or self._is_usable(obj))
            }
        self.objects = objects  # An older, equal copy would be compared in depth on every call.

    def _is_usable(self, obj: DeclaringObject) -> bool:
        return all(t.host and not target_problem(t, self._networks) for t in obj.targets)
