"""Turns today's stored state into the plain form of the ``expected.json`` files.

Those files never change, so this module translates whatever has been renamed or moved since. In the
plain form, a pair is one string with a space, bytes are hexadecimal, and a set is a sorted list.
Empty tables are left out, and so is a field whose value is empty, zero or false by default.
"""

import inspect
from collections.abc import Mapping
from dataclasses import is_dataclass
from typing import Any

from msgspec import structs

from dnslb.election.state_codec import SavedState
from dnslb.journal.codec.line_format import EndpointLine
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.override_records import records_from_rows
from dnslb.model.state.stored_state import State

_RECORDED_NAMES = {"withdrawal_ages": "lost", "by_name": "prints"}
"""The names that the ``expected.json`` files have for today's fields."""
_MIGRATION_MARKS = ("lbs_without_providers", "migrated_names")
"""The fields in which the migration notes what the data lacks. They have their own tests."""
type Plain = dict[str, Any]


def describe(saved_state: SavedState, guard_reference_age_s: float = 0.0) -> Plain:
    """Return the metadata and all tables of a state.

    The guard's ages in a Raft member's state refer to a time that lies ``guard_reference_age_s``
    before ``guard_wall``. Those in the result refer to ``guard_wall``.
    """
    state = saved_state.state
    tables = structs.asdict(state)
    for name in ("zone_locations", "zone_holders", "discovered_endpoints"):
        del tables[name]
    parts = {
        "epoch": saved_state.epoch,
        "clean_stop": saved_state.clean_stop,
        "saved_wall": saved_state.saved_wall,
        "guard_wall": saved_state.guard_wall,
        "runs": saved_state.runs,
        **tables,
        "overrides": records_from_rows(state.overrides),
        "commands": state.history,
        "released_addresses": [a for rows in state.released_addresses.values() for a in rows],
        "guard": _older(to_plain(state.guard), guard_reference_age_s),
        "zones": _zones(state),
        **describe_discovery(state.discovered),
    }
    return {name: plain for name, part in parts.items() if (plain := to_plain(part))}


def describe_discovery(discovered: Discovered) -> Plain:
    """Return the discovered endpoints, and the declared, undeclared and claimed names."""
    tables = to_plain(discovered)
    return {"discovered" if name == "endpoints" else name: rows for name, rows in tables.items()}


def describe_override(line: EndpointLine) -> Plain:
    """Return the override of an endpoint in the journal."""
    return to_plain(line.override)


def to_plain(value: Any) -> Any:
    """Return the plain form of a table, a row or a field."""
    if is_dataclass(value) or hasattr(value, "_fields") or hasattr(value, "__struct_fields__"):
        fields = inspect.signature(type(value)).parameters.values()
        pairs = ((f, getattr(value, f.name)) for f in fields if f.name not in _MIGRATION_MARKS)
        return {
            _RECORDED_NAMES.get(field.name, field.name): to_plain(item)
            for field, item in pairs
            if item or not _is_default(field, item)
        }
    if isinstance(value, Mapping):
        return {_to_key(key): to_plain(row) for key, row in value.items()}
    if isinstance(value, set | frozenset):
        return sorted(map(_to_key, value))
    if isinstance(value, tuple | list):
        return [to_plain(item) for item in value]
    return value.hex() if isinstance(value, bytes) else value


def _is_default(field: inspect.Parameter, value: object) -> bool:
    # A default factory hides its value, which is an empty mapping.
    return value == field.default or (value == {} and field.default is not field.empty)


def _to_key(key: str | tuple[str, ...]) -> str:
    return key if isinstance(key, str) else " ".join(key)


def _zones(state: State) -> Plain:
    zones: Plain = {zone: {"location": digest} for zone, digest in state.zone_locations.items()}
    for zone, holder in state.zone_holders.items():
        zones.setdefault(zone, {})["holder"] = holder
    return zones


def _older(plain: Any, by_s: float, name: str = "") -> Any:
    """Return a part of the guard, called ``name``, with ``by_s`` added to all its ages."""
    if name == "lost":
        return {key: age_s + by_s for key, age_s in plain.items()}
    if isinstance(plain, dict):
        return {key: _older(value, by_s, key) for key, value in plain.items()}
    return plain + by_s if name.endswith("age_s") and plain is not None else plain
