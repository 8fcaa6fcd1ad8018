"""Turns today's stored state into the plain form of the ``expected.json`` files.

Those files never change, so this module translates whatever has been renamed or moved since. In the
plain form, a pair is one string with a space, bytes are hexadecimal, and a set is a sorted list.
Empty tables are left out, and so is a field whose value is empty, zero or false by default.
"""

from __future__ import annotations

import inspect
from collections.abc import Mapping
from dataclasses import is_dataclass
from typing import Any

from dnslb.compat.address_override_encoding import decode_override
from dnslb.compat.override_copies import reconcile
from dnslb.election.state_codec import SavedState
from dnslb.incidents.display import completed
from dnslb.journal.codec.line_format import EndpointLine
from dnslb.model.balancers.discovered_names import (
    CLAIMED,
    DECLARED,
    UNDECLARED,
    decode_declarations,
)
from dnslb.model.balancers.merge_discovered_endpoints import DiscoveredTargets, Target
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.facts import TABLE_NAMES
from dnslb.model.state.stored_state import Checkpoint, StoredState

Plain = dict[str, Any]


def describe(saved_state: SavedState, guard_reference_age_s: float = 0.0) -> Plain:
    """Return the metadata and all tables of a state.

    The guard's ages in a Raft member's state refer to a time that lies ``guard_reference_age_s``
    before ``guard_wall``. Those in the result refer to ``guard_wall``.
    """
    state = saved_state.state
    operator = state.operator
    checkpoint = state.checkpoint
    owned = to_plain(checkpoint.owned)
    released_addresses = [row for rrset in owned.values() for row in rrset.pop("released", ())]
    parts = {
        "epoch": saved_state.epoch,
        "clean_stop": saved_state.clean_stop,
        "saved_wall": saved_state.saved_wall,
        "guard_wall": saved_state.guard_wall,
        "runs": saved_state.runs,
        **{name: state.facts.table(name) for name in TABLE_NAMES},
        "overrides": _override_records(state),
        "pauses": operator.pauses,
        "approvals": operator.approvals,
        "rejections": operator.dropped,
        "deletions": operator.deletions,
        "commands": operator.history,
        "owned": owned,
        "released_addresses": released_addresses,
        "guard": _older(to_plain(checkpoint.guard), guard_reference_age_s),
        "active_config": checkpoint.precedent,
        "zones": _zones(checkpoint),
        **describe_discovery(checkpoint.found),
        "auto_checks": checkpoint.checks,
        "incidents": [completed(incident) for incident in state.incidents],
    }
    return {name: plain for name, part in parts.items() if (plain := to_plain(part))}


def describe_discovery(targets_by_source: DiscoveredTargets) -> Plain:
    """Return the discovered endpoints, and the declared, undeclared and claimed names."""
    tables: Plain = {"discovered": {}, "declarations": {}, "tombstones": {}, "claims": {}}
    for source, targets in targets_by_source.items():
        name = source.partition("://")[2]
        if source.startswith(DECLARED):
            tables["declarations"][name] = decode_declarations(targets)
        elif source.startswith(CLAIMED):
            tables["claims"][name] = decode_declarations(targets)
        elif source.startswith(UNDECLARED):
            (row,) = targets
            tables["tombstones"][name] = {"domain": row.name, "since_wall": int(row.path)}
            if row.priority:
                tables["tombstones"][name]["needs_approval"] = True
        else:
            tables["discovered"][source] = targets
    return {name: to_plain(rows) for name, rows in tables.items() if rows}


def describe_override(line: EndpointLine) -> Plain:
    """Return the override of an endpoint in the journal."""
    return to_plain(decode_override(line.override))


def to_plain(value: Any) -> Any:
    """Return the plain form of a table, a row or a field."""
    if isinstance(value, Target) and value.cordoned_node:
        return {**to_plain(value._replace(path="")), "cordoned_node": value.cordoned_node}
    if is_dataclass(value) or hasattr(value, "_fields") or hasattr(value, "__struct_fields__"):
        fields = inspect.signature(type(value)).parameters.values()
        pairs = ((field, getattr(value, field.name)) for field in fields)
        return {f.name: to_plain(v) for f, v in pairs if v or not _is_default(f, v)}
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


def _override_records(state: StoredState) -> list[object]:
    """Return the records, oldest first; releases up to 0.5.0 stored only their copies."""
    stored_records = tuple(row for _, row in sorted(state.facts.overrides.items()))
    records = reconcile(stored_records, state.operator.overrides, Settings(), ())
    return sorted(records, key=lambda record: record.created_wall)


def _zones(checkpoint: Checkpoint) -> Plain:
    zones: Plain = {zone: {"location": digest} for zone, digest in checkpoint.places.items()}
    for zone, holder in checkpoint.naming.items():
        zones.setdefault(zone, {})["holder"] = holder
    return zones


def _older(plain: Any, by_s: float, name: str = "") -> Any:
    """Return a part of the guard, called ``name``, with ``by_s`` added to all its ages."""
    if name == "lost":
        return {key: age_s + by_s for key, age_s in plain.items()}
    if isinstance(plain, dict):
        return {key: _older(value, by_s, key) for key, value in plain.items()}
    return plain + by_s if name.endswith("age_s") and plain is not None else plain
