"""Remembers which receivers have accepted an incident's messages. No I/O.

A stored incident describes the receiver that is furthest behind: a change stays unsent, and a
resolved incident stays stored, until every receiver has accepted it. A *receipt* records how far
one receiver is ahead of that, so that it gets each message once and without waiting for the others.
Receipts are not stored, so a restart or leader change repeats what any receiver still lacks.
"""

from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from msgspec import UNSET

from dnslb.model.state.notified_incidents import Incident


class Recipient(NamedTuple):
    """The receiver that a message is for."""

    id: int
    all_ids: frozenset[int]
    """The ids of all configured receivers that have the same ``match``."""
    match: str = ""
    """The labels that it selects, such as ``customer=acme``; "" if it gets every incident."""


SOLE_RECIPIENT = Recipient(0, frozenset({0}))


class _Receipt(NamedTuple):
    change_count: int = 0
    """How many of the incident's unsent changes the receiver has accepted."""
    sent_wall: float = 0.0
    """When it accepted its latest firing message."""
    is_skipped: bool = False
    """Whether that message was not sent, because its severity is too low for the receiver."""


@dataclass(slots=True)
class Receipts:
    """The receipts of one incident."""

    firing: dict[int, _Receipt] = field(default_factory=dict)
    """The receipts for its firing messages, by receiver."""
    resolved_ids: set[int] = field(default_factory=set)
    """The receivers that have accepted its resolution."""

    def as_known_to(self, receiver_id: int, incident: Incident) -> Incident:
        """Return the incident as it would be stored if this were the only receiver."""
        if (receipt := self.firing.get(receiver_id)) is None:
            return incident
        unsent = incident.unsent - receipt.change_count
        return replace(incident, unsent=unsent, sent_wall=receipt.sent_wall)

    def record_firing(
        self, receiver_id: int, sent: Incident, unsent: int, now_wall: float, *, is_skipped: bool
    ) -> None:
        """Record a firing message about ``sent``, which has ``unsent`` changes by now."""
        change_count = self.firing.get(receiver_id, _Receipt()).change_count + sent.unsent
        self.firing[receiver_id] = _Receipt(min(change_count, unsent), now_wall, is_skipped)

    def settle(self, incident: Incident, receiver_ids: AbstractSet[int]) -> Incident:
        """Move what every receiver has accepted from the receipts to the returned incident."""
        if receiver_ids <= self.firing.keys():
            incident = self._without_accepted_changes(incident, receiver_ids)
        change_counts = (one.change_count for one in self.firing.values() if not one.is_skipped)
        is_partly_sent = 0 < incident.unsent <= max(change_counts, default=0)
        return replace(incident, is_partly_sent=True if is_partly_sent else UNSET)

    def _without_accepted_changes(
        self, incident: Incident, receiver_ids: AbstractSet[int]
    ) -> Incident:
        receipts = {receiver_id: self.firing[receiver_id] for receiver_id in receiver_ids}
        slowest = min(receipts.values())
        self.firing = {
            receiver_id: receipt._replace(change_count=receipt.change_count - slowest.change_count)
            for receiver_id, receipt in receipts.items()
            if receipt.change_count > slowest.change_count
        }
        unsent = incident.unsent - slowest.change_count
        return replace(incident, unsent=unsent, sent_wall=slowest.sent_wall)
