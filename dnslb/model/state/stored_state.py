"""The persistent state that survives restarts and leader changes, and the changes to it.

To store something new, add a field with a default to `State` or to one of its rows; no codec needs
to change. A row is an immutable value that JSON can represent, with wall-clock times.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from msgspec import structs

from dnslb.model.balancers.auto_checks.detected import StoredAutoCheck
from dnslb.model.balancers.discovered_names import Declarations, Discovered, Tombstone
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.balancers.provider_suffix_rules import ZoneHolder
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import (
    HISTORY_MAX,
    Approval,
    CommandRecord,
    OperatorState,
    Override,
    Pause,
)
from dnslb.model.override_records import (
    OverrideKey,
    OverrideRecord,
    drained_hosts,
    hidden_overrides,
    overrides_in_effect,
    records_from_rows,
)
from dnslb.model.state.decision_rows import ConfigDigests, GuardState, OwnedRRset
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.state.released_addresses import ReleasedAddress
from dnslb.model.state.replaced_instances import ReplacedInstance
from dnslb.model.state.stored_failures import StoredFailure, StoredLag, StoredTimer
from dnslb.model.state.table_rows import (
    ActiveName,
    AddressOwner,
    EmptiedName,
    HoldReason,
    NewName,
    Reservation,
    UncheckedRanges,
)
from dnslb.model.state.tables import RowChange, Tables
from dnslb.model.steered_facts import SteeredFacts
from dnslb.model.windows import Window


class State(Tables, frozen=True):
    """Everything that a state store persists. The field names are stored."""

    # What operators have commanded.
    overrides: Mapping[str, OverrideRecord] = {}
    """The drains and forces, one row per command; see `records_to_rows` for the keys."""
    pauses: Mapping[str, Pause] = {}
    """The pauses, by scope."""
    windows: Mapping[str, Window] = {}
    """The maintenance windows, scheduled drains and acknowledgements, by `Window.key`."""
    approvals: Mapping[str, Approval] = {}
    """The approved held changes, by id."""
    rejections: Mapping[str, Approval] = {}
    """The rejected held changes, by id."""
    deletions: Mapping[str, Approval] = {}
    """The released names whose RRsets are to be deleted, each with who requested it."""
    commands: Mapping[str, CommandRecord] = {}
    """The most recent commands, by `command_key`."""
    unchecked_names: Mapping[str, UncheckedRanges] = {}
    """By address, the names in which no check has passed since it was cleared."""

    # What the controller has decided. Only `RecordDecisions` changes the first four.
    owned: Mapping[RRsetKey, OwnedRRset] = {}
    guard: GuardState = GuardState()
    zone_locations: Mapping[str, str] = {}
    """By zone, a digest of the provider, server and owner id for which ``owned`` is valid.

    If it is empty, the location is unknown, and ``owned`` applies to the current provider.
    """
    zone_holders: Mapping[str, ZoneHolder] = {}
    """For each zone, the provider whose names have no ``@provider`` suffix."""
    released_addresses: Mapping[str, tuple[ReleasedAddress, ...]] = {}
    """By released name, the withdrawn addresses that resolvers may still have cached."""
    hold_reasons: Mapping[str, HoldReason] = {}
    """Why withdrawals are held, by `HeldWithdrawals.episode`."""
    emptied_names: Mapping[str, EmptiedName] = {}
    """The names with ``when-all-down = "none"`` that have had our records, and have none now."""

    # The configuration, and what completes it.
    active_config: ConfigDigests = ConfigDigests()
    """With Raft, the configuration under which DNS may be changed without approval."""
    active_names: Mapping[str, ActiveName] = {}
    """With a Lease, the names and ``[discover]`` tables that a leader has had in its file."""
    auto_checks: Mapping[str, StoredAutoCheck] = {}
    """The auto-detected checks, by load balancer name."""
    address_owners: Mapping[str, AddressOwner] = {}
    """The addresses in ``[servers]``, and those that left it and may still be served or cached."""
    steered_names: Mapping[str, SteeredFacts] = {}
    """The steered names that have been in service, and the TTLs that their drains wait for."""
    replaced_instances: Mapping[str, ReplacedInstance] = {}
    """The single instances that have handed their overrides to this cluster, by handover id."""

    # What discovery has found.
    discovered_endpoints: Mapping[str, tuple[Target, ...]] = {}
    """The discovered endpoints, by discovery source."""
    declarations: Mapping[str, Declarations] = {}
    """The declarations of each name below a ``[discover]`` table."""
    claims: Mapping[str, Declarations] = {}
    """The declarations that wait for the end of a name's reservation."""
    tombstones: Mapping[str, Tombstone] = {}
    """The undeclared names of tables with ``delete-after``."""
    reservations: Mapping[str, Reservation] = {}
    """The recently undeclared names, which no other namespace may have yet."""
    new_names: Mapping[str, NewName] = {}
    """The declared names that had no address records before, and have never been healthy."""

    # What alerts need across a restart.
    incidents: tuple[Incident, ...] = ()
    """The open incidents for which notifications were sent."""
    failures: Mapping[str, StoredFailure] = {}
    """The failed addresses that have stayed in DNS, by `failure_key`."""
    unknown_names: Mapping[str, StoredTimer] = {}
    """The names that have had no address of known health for some time."""
    disputes: Mapping[str, StoredTimer] = {}
    """The addresses that have had no majority since a down vote, by `failure_key`."""
    lagging_rrsets: Mapping[str, StoredLag] = {}
    """The RRsets with a withdrawal that a name server has not applied, by name and type."""
    recoveries: Mapping[str, StoredTimer] = {}
    """By name, the time since the first recovery from a total outage, during its grace period."""

    def apply(self, change: StateChange) -> State:
        return change.apply(self)

    @property
    def revision(self) -> int:
        """The number of commands that have been stored."""
        return self.commands[max(self.commands)].revision if self.commands else 0

    @property
    def history(self) -> tuple[CommandRecord, ...]:
        """The most recent commands, oldest first."""
        return tuple(self.commands[key] for key in sorted(self.commands))

    @property
    def discovered(self) -> Discovered:
        return Discovered(
            self.discovered_endpoints, self.declarations, self.claims, self.tombstones
        )

    @property
    def operator(self) -> OperatorState:
        """The operators' commands. Overrides apply only as far as their coverage is stored."""
        records = records_from_rows(self.overrides)
        in_effect = overrides_in_effect(records)
        return self.operator_with(in_effect, hidden_overrides(records, in_effect))

    def operator_with(
        self, in_effect: Mapping[OverrideKey, Override], hidden: tuple[Override, ...]
    ) -> OperatorState:
        """Return what operators have commanded, with these overrides."""
        return OperatorState(
            overrides=in_effect,
            pauses=self.pauses,
            approvals=self.approvals,
            rejections=self.rejections,
            deletions=self.deletions,
            history=self.history,
            hidden_overrides=hidden,
            windows=self.windows,
            drained_hosts=drained_hosts(self.overrides.values()),
        )


TIMER_TABLE_NAMES = ("failures", "unknown_names", "disputes", "lagging_rrsets", "recoveries")
"""The tables whose rows are a `StoredTimer`."""


@dataclass(frozen=True, slots=True)
class RecordDecisions:
    """The state change that the lease holder stores before and after each DNS write."""

    owned: Mapping[RRsetKey, OwnedRRset | None]
    """The RRsets that changed; None removes one that is no longer managed."""
    guard: GuardState
    """The complete guard state, which replaces the stored one."""
    zone_locations: Mapping[str, str] = field(default_factory=dict)
    """The rows of `State.zone_locations` that changed; "" removes one."""
    zone_holders: Mapping[str, ZoneHolder | None] = field(default_factory=dict)
    """The rows of `State.zone_holders` that changed; None removes one."""

    def apply(self, state: State) -> State:
        rrsets = dict(state.owned)
        for key, rrset in self.owned.items():
            # Changed RRsets go to the end, so that all members of a cluster have the same order.
            rrsets.pop(key, None)
            if rrset is not None:
                rrsets[key] = rrset
        locations = {zone: location or None for zone, location in self.zone_locations.items()}
        return structs.replace(
            state,
            owned=rrsets,
            guard=self.guard,
            zone_locations=merge_rows(state.zone_locations, locations),
            zone_holders=merge_rows(state.zone_holders, self.zone_holders),
        )


type StateChange = RowChange[State] | RecordDecisions


def merge_rows[Key, Row](
    rows: Mapping[Key, Row], updates: Mapping[Key, Row | None]
) -> Mapping[Key, Row]:
    """Return ``rows`` with ``updates``, in which None removes a row."""
    if not updates:
        return rows
    merged = dict(rows)
    for key, row in updates.items():
        if row is None:
            merged.pop(key, None)
        else:
            merged[key] = row
    return merged


def update_rows(**updates_by_table: Mapping[str, Any]) -> RowChange[State]:
    """Return the change that sets these rows of `State`; None removes a row."""
    updated: dict[str, Any] = {}
    removed = {}
    for name, updates in updates_by_table.items():
        updated[name] = {key: row for key, row in updates.items() if row is not None}
        if keys := tuple(key for key, row in updates.items() if row is None):
            removed[name] = keys
    return RowChange(State(**updated), removed)


def remove_rows(**keys_by_table: Iterable[str]) -> RowChange[State]:
    """Return the change that removes these rows of `State`."""
    return update_rows(**{name: dict.fromkeys(keys) for name, keys in keys_by_table.items()})


def replace_fields(**values: Any) -> RowChange[State]:
    """Return the change that replaces these fields of `State` in full."""
    return RowChange(State(**values), replaced=tuple(values))


def command_key(revision: int) -> str:
    """Return the key of a row in `State.commands`. The keys sort by revision."""
    return f"{revision:012}"


def record_command(record: CommandRecord) -> RowChange[State]:
    """Return the change that adds a command to the history, in place of the oldest if needed."""
    rows: dict[str, CommandRecord | None] = {command_key(record.revision): record}
    if record.revision > HISTORY_MAX:
        rows[command_key(record.revision - HISTORY_MAX)] = None
    return update_rows(commands=rows)
