"""A stored value that consists of tables, and the one kind of change that applies to it."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from msgspec import Struct, structs


class Tables(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The base class of stored states. Each field is a table of rows by key, or a single value.

    A table is never modified in place, so an unchanged table keeps its identity.
    """

    def table(self, name: str) -> Mapping[str, Any]:
        """Return the table with this field name."""
        rows: Mapping[str, Any] = getattr(self, name)
        return rows


@dataclass(frozen=True)
class RowChange[T: Tables]:
    """A state change that sets and removes rows, and replaces whole fields."""

    updated: T
    """The rows that are new or have changed, and the values of the ``replaced`` fields."""
    removed: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """By table name, the keys of the rows to remove."""
    replaced: tuple[str, ...] = ()
    """The fields that ``updated`` has in full. A single value can change only in this way."""

    def apply(self, state: T) -> T:
        fields = {}
        for name in state.__struct_fields__:
            value = getattr(self.updated, name)
            if name in self.replaced:
                fields[name] = value
            elif isinstance(value, Mapping) and (value or self.removed.get(name)):
                rows = {**state.table(name), **value}
                for key in self.removed.get(name, ()):
                    rows.pop(key, None)
                fields[name] = rows
        return structs.replace(state, **fields) if fields else state


def diff_tables[T: Tables](old: T, new: T) -> RowChange[T] | None:
    """Return the change that turns ``old`` into ``new``, or None if they are equal."""
    updated: dict[str, Any] = {}
    removed = {}
    replaced = []
    for name in old.__struct_fields__:
        old_value = getattr(old, name)
        new_value = getattr(new, name)
        if old_value is new_value or old_value == new_value:
            continue
        if not isinstance(new_value, Mapping):
            updated[name] = new_value
            replaced.append(name)
            continue
        updated[name] = {key: row for key, row in new_value.items() if old_value.get(key) != row}
        if keys := old_value.keys() - new_value.keys():
            removed[name] = tuple(sorted(keys))
    return RowChange(type(new)(**updated), removed, tuple(replaced)) if updated else None
