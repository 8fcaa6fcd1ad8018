"""The tables of stored facts that releases up to 0.5.0 do not know (`leadership.md` 5.5).

A table is either current or empty, never outdated or partial: every store drops a table as soon as
a release that does not know it has written. Its reader must therefore treat a missing row as
unknown, and rebuild what it can from the rest of the state.

To store a new kind of fact, add a field to `Facts`; no codec needs to change. A row is an immutable
value that JSON can represent, and has wall-clock times instead of ages. A field that is added to a
released row needs a default, which it gets again whenever an older release rewrites the row.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from msgspec import Struct, structs

from dnslb.model.override_records import OverrideRecord
from dnslb.model.state.replaced_instances import ReplacedInstance
from dnslb.model.state.stored_failures import StoredFailure, StoredLag, StoredTimer
from dnslb.model.steered_facts import SteeredFacts


@dataclass(frozen=True, slots=True)
class ActiveName:
    """The time and file of a name's addition (`dnslb.decide.changes.active_names`)."""

    since_wall: float = 0.0
    previous_names: str = ""
    """A digest of the names that were active until then."""


@dataclass(frozen=True, slots=True)
class NewName:
    """Marks a declared name that has never been in service (`dnslb.decide.state.new_names`)."""

    declared_wall: int = 0


@dataclass(frozen=True, slots=True)
class Reservation:
    """The namespace that last declared a name (`dnslb.decide.state.name_reservations`)."""

    namespace: str = ""
    since_wall: int = 0


@dataclass(frozen=True, slots=True)
class HoldReason:
    """The health of an RRset's held addresses when the guard last judged them."""

    healthy: tuple[str, ...] = ()
    failed: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class EmptiedName:
    """Marks a name whose records dnslb has deleted, and may restore without approval."""


@dataclass(frozen=True, slots=True)
class FiringTimes:
    """An alert's recent samples, each a wall-clock time and the seconds that it counts for."""

    samples: tuple[tuple[float, float], ...] = ()


@dataclass(frozen=True, slots=True)
class OutageWait:
    """The wait before the page for a name's first outage (`dnslb.incidents.outage_waits`)."""

    ends_wall: float = 0.0


@dataclass(frozen=True, slots=True)
class EndedDrain:
    """The end of the drain of an address that has yet to return to a name."""

    ended_wall: float = 0.0


@dataclass(frozen=True, slots=True)
class AddressOwner:
    """The server that last had an address (`dnslb.daemon.commands.routes.address_owners`)."""

    server: str = ""


class Facts(Struct, frozen=True, omit_defaults=True):
    """One table per kind of fact. The field names are stored, and must not change."""

    active_names: Mapping[str, ActiveName] = {}
    """With a Lease, the names and ``[discover]`` tables that a leader has had in its file."""
    overrides: Mapping[str, OverrideRecord] = {}
    """The drains and forces, one row per command. Older releases read `OperatorState.overrides`."""
    failures: Mapping[str, StoredFailure] = {}
    """The failed addresses that have stayed in DNS, by `failure_key`."""
    unknown_names: Mapping[str, StoredTimer] = {}
    """The names that have had no address of known health for some time."""
    disputes: Mapping[str, StoredTimer] = {}
    """The addresses that have had no majority since a down vote, by `failure_key`."""
    lagging_rrsets: Mapping[str, StoredLag] = {}
    """The RRsets with a withdrawal that a name server has not applied, by name and type."""
    new_names: Mapping[str, NewName] = {}
    """The declared names that had no address records before, and have never been healthy."""
    replaced_instances: Mapping[str, ReplacedInstance] = {}
    """The single instances that have handed their overrides to this cluster, by handover id."""
    reservations: Mapping[str, Reservation] = {}
    """The recently undeclared names, which no other namespace may have yet."""
    recoveries: Mapping[str, StoredTimer] = {}
    """By name, the time since the first recovery from a total outage, during its grace period."""
    hold_reasons: Mapping[str, HoldReason] = {}
    """Why withdrawals are held, by `HeldWithdrawals.episode`."""
    emptied_names: Mapping[str, EmptiedName] = {}
    """The names with ``when-all-down = "none"`` that have had our records, and have none now."""
    hold_downs: Mapping[str, FiringTimes] = {}
    """In an instance's own store, the critical alerts that it had yet to send when it stopped."""
    steered_names: Mapping[str, SteeredFacts] = {}
    """The steered names that have been in service, and the TTLs that their drains wait for."""
    ended_drains: Mapping[str, EndedDrain] = {}
    """In an instance's own store, the addresses still out after a drain, by `failure_key`."""
    address_owners: Mapping[str, AddressOwner] = {}
    """The addresses in ``[servers]``, and those that left it and may still be served or cached."""
    outage_waits: Mapping[str, OutageWait] = {}
    """In an instance's own store, the waits of the last six hours, by alert kind and name."""

    def table(self, name: str) -> Mapping[str, Any]:
        """Return the table with this field name."""
        rows: Mapping[str, Any] = getattr(self, name)
        return rows

    @property
    def tables_in_use(self) -> tuple[str, ...]:
        """The names of the tables that have rows."""
        return tuple(name for name in TABLE_NAMES if self.table(name))


TABLE_NAMES: tuple[str, ...] = Facts.__struct_fields__
TIMER_TABLE_NAMES = ("failures", "unknown_names", "disputes", "lagging_rrsets", "recoveries")
"""The tables whose rows are a `StoredTimer`."""


@dataclass(frozen=True, slots=True)
class RecordFacts:
    """A state change that sets and removes rows of `Facts`."""

    updated: Facts = field(default_factory=Facts)
    """The rows that are new or have changed."""
    removed: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """By table name, the keys of the rows to remove."""

    @property
    def table_names(self) -> tuple[str, ...]:
        """The tables that this change affects."""
        return tuple(n for n in TABLE_NAMES if self.updated.table(n) or self.removed.get(n))

    def apply(self, facts: Facts) -> Facts:
        """Return ``facts`` with this change. Unaffected tables keep their identity."""
        tables = {}
        for name in self.table_names:
            rows = {**facts.table(name), **self.updated.table(name)}
            for key in self.removed.get(name, ()):
                rows.pop(key, None)
            tables[name] = rows
        return structs.replace(facts, **tables) if tables else facts


def diff_facts(old: Facts, new: Facts) -> RecordFacts | None:
    """Return the change that turns ``old`` into ``new``, or None if they are equal."""
    updated = {}
    removed = {}
    for name in TABLE_NAMES:
        old_rows = old.table(name)
        new_rows = new.table(name)
        if old_rows is new_rows:
            continue
        if rows := {key: row for key, row in new_rows.items() if old_rows.get(key) != row}:
            updated[name] = rows
        if keys := old_rows.keys() - new_rows.keys():
            removed[name] = tuple(sorted(keys))
    return RecordFacts(Facts(**updated), removed) if updated or removed else None
