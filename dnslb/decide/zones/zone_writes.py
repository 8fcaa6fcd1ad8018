"""The writes to one zone whose outcome is not known yet, and the pause between writes."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from dnslb.model.current_time import Now
from dnslb.model.dns.records import (
    WRITE_PAUSE_S_MAX,
    FailureKind,
    Plan,
    RRsetChange,
    RRsetKey,
)

_UNCONFIRMED_WRITES_MAX = 4
"""How many earlier writes with an unknown outcome are remembered per RRset.

A small number is enough, because only a few writes can be in flight at once.
"""

type Approvals = Mapping[str, tuple[RRsetKey, frozenset[str]]]
"""The approvals that a write consumes: the RRset and the addresses for each held change's id."""
type WriteBlockReason = Literal[
    "dry-run", "no-lease", "startup", "unclaimed", "in-flight", "back-off", "interval", "rate-limit"
]
"""Why a zone's planned changes are not being sent.

"unclaimed" refers to the ownership marker, and "interval" to the minimum time between writes.
"""


class UnconfirmedWrite(NamedTuple):
    """A change that was sent without a response, so it may or may not have been applied."""

    change: RRsetChange
    plan_id: str
    approvals_by_id: Mapping[str, frozenset[str]]
    """The approvals that this change uses up: for each held change id, the approved addresses."""
    failure_kind: FailureKind
    """Only "unknown" means that it may well have been applied; the others report an error."""


@dataclass(slots=True)
class ZoneWrites:
    """A write is in flight from `begin` to `finish`, and may then stay unanswered until a read."""

    plans_in_flight: dict[str, Plan] = field(default_factory=dict)
    """The writes in flight, by plan id."""
    _abandoned_plan_ids: set[str] = field(default_factory=set)
    """The ids of writes still in flight to the zone's previous server or account.

    Their outcome is ignored.
    """
    unanswered: dict[RRsetKey, list[UnconfirmedWrite]] = field(default_factory=dict)
    """For each RRset, the writes that may or may not have been applied.

    They are kept until the RRset is read again.
    """
    _last_write_mono: float = float("-inf")
    _pause_s: float = 0.0
    """The current minimum time between two writes."""
    last_success_wall: float | None = None
    block: WriteBlockReason | None = None
    """Why the zone's planned changes are not being sent; None if nothing blocks them."""

    def keys_in_flight(self) -> set[RRsetKey]:
        """Return the RRsets that have a write in flight."""
        return {change.key for plan in self.plans_in_flight.values() for change in plan.changes}

    def unconfirmed_addresses(self) -> dict[str, set[str]]:
        """Return, by name, the addresses of the writes in flight or with an unknown outcome."""
        changes = [change for plan in self.plans_in_flight.values() for change in plan.changes]
        changes += [write.change for writes in self.unanswered.values() for write in writes]
        addresses_by_name: dict[str, set[str]] = {}
        for change in changes:
            if change.after is not None:
                addresses_by_name.setdefault(change.key.name, set()).update(change.after.values)
        return addresses_by_name

    def next_write_mono(self, upload_s: float | None) -> float:
        """Return the earliest time for the next write to this zone.

        ``upload_s`` is the configured minimum interval between writes. If it is None, ``_pause_s``
        applies, which grows while changes keep coming.
        """
        return self._last_write_mono + (self._pause_s if upload_s is None else upload_s)

    def set_block(self, reason: WriteBlockReason | None) -> None:
        self.block = reason

    def begin(self, plan: Plan, min_pause_s: float, now_mono: float) -> None:
        """Record the start of a write, and set the pause before the next one.

        The first changes are sent at once. While changes continue, each pause doubles so that they
        are batched.
        """
        self.plans_in_flight[plan.id] = plan
        is_write_burst = now_mono < self._last_write_mono + self._pause_s + WRITE_PAUSE_S_MAX
        self._pause_s = min(2 * self._pause_s, WRITE_PAUSE_S_MAX) if is_write_burst else min_pause_s
        self._last_write_mono = now_mono

    def finish(self, plan: Plan) -> bool:
        """Stop tracking a write, and return whether its outcome still counts."""
        self.plans_in_flight.pop(plan.id, None)
        is_abandoned = plan.id in self._abandoned_plan_ids
        self._abandoned_plan_ids.discard(plan.id)
        return not is_abandoned

    def record_success(self, now: Now) -> None:
        self.last_success_wall = now.wall

    def record_unconfirmed(self, plan: Plan, approvals_by_id: Approvals, kind: FailureKind) -> None:
        """Remember a write with an unknown outcome; the next read shows whether it was applied."""
        approvals_by_key: dict[RRsetKey, dict[str, frozenset[str]]] = {}
        for change_id, (key, addresses) in approvals_by_id.items():
            approvals_by_key.setdefault(key, {})[change_id] = addresses
        for change in plan.changes:
            earlier_writes = self.unanswered.get(change.key, [])[-_UNCONFIRMED_WRITES_MAX:]
            approvals = approvals_by_key.get(change.key, {})
            new_write = UnconfirmedWrite(change, plan.id, approvals, kind)
            self.unanswered[change.key] = [*earlier_writes, new_write]

    def pop_unanswered(self, key: RRsetKey) -> list[UnconfirmedWrite]:
        """Return and forget an RRset's unanswered writes, oldest first."""
        return self.unanswered.pop(key)

    def abandon(self) -> None:
        """Stop tracking the writes in flight, because the zone's server, account or owner id has
        changed.
        """
        self._abandoned_plan_ids.update(self.plans_in_flight)
        self.plans_in_flight.clear()
        self.unanswered.clear()

    def forget_name(self, name: str) -> None:
        self.unanswered = {key: queue for key, queue in self.unanswered.items() if key.name != name}
