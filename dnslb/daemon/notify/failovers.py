"""Turns applied DNS changes into the opt-in messages about failovers and recoveries. No I/O."""

from __future__ import annotations

import math
from collections import Counter
from typing import NamedTuple

from dnslb.alerts.incidents import Notification
from dnslb.alerts.problems import digest
from dnslb.api.alert_titles import outage_subject
from dnslb.api.text import and_more, join_limited, join_words, plural
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import ChangeView, Status

BATCH_WINDOW_S = 5.0
"""How long a change waits for others that can share its message."""
MESSAGE_INTERVAL_S_MIN = 30.0
"""The minimum interval between two messages, so that a flapping server does not flood a channel."""
_LINES_MAX = 20


class Failover(NamedTuple):
    """An applied DNS change that withdrew a failed address or restored a recovered one."""

    category: str
    """Either "failover" or "recovery"."""
    change: ChangeView
    at: Now


class FailoverDetector:
    """Finds the failovers and recoveries that this instance applies."""

    def __init__(self) -> None:
        # By name, the addresses that have been down and were not added to DNS again since.
        self._failed_addrs_by_lb: dict[str, set[str]] = {}
        self._seen_keys: set[tuple[str, float | None]] = set()
        # The changes in the first status were applied before these messages were enabled.
        self._has_observed = False

    def observe(self, status: Status) -> list[Failover]:
        """Return the new changes. Call this for every status, because some appear in only one.

        A status lists only this instance's own writes, so the lease does not matter.
        """
        changes = [change for change in reversed(status.changes) if change.applied_wall is not None]
        self._failed_addrs_by_lb = {
            n: addrs for n, addrs in self._failed_addrs_by_lb.items() if n in status.loadbalancers
        }
        down_by_lb = {
            name: {down_address.address for down_address in lb_view.down_addresses}
            for name, lb_view in status.loadbalancers.items()
            if lb_view.down_addresses
        }
        for name, addresses in down_by_lb.items():
            self._failed_addrs_by_lb.setdefault(name, set()).update(addresses)
        failovers = []
        for change in changes:
            if change.cause == "health" and (change.id, change.applied_wall) not in self._seen_keys:
                category = self._classify_change(change, down_by_lb.get(change.key.name, set()))
                if category and self._has_observed:
                    failovers.append(Failover(category, change, status.at))
        self._seen_keys = {(change.id, change.applied_wall) for change in changes}
        self._has_observed = True
        return failovers

    def _classify_change(self, change: ChangeView, down_addresses: set[str]) -> str:
        """Return "failover" or "recovery", or "" for another change, such as a new endpoint."""
        bad_ips = self._failed_addrs_by_lb.get(change.key.name, set())
        recoveries = (bad_ips - down_addresses).intersection(change.after).difference(change.before)
        bad_ips -= recoveries
        if bad_ips.intersection(change.before).difference(change.after):
            return "failover"
        return "recovery" if recoveries else ""


class FailoverBatch:
    """Combines the failovers and recoveries that one receiver has not been sent yet."""

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()
        self._names: set[str] = set()
        self._batch_lines: list[str] = []
        self._batch_start: Now | None = None
        self._pending_notification: Notification | None = None
        self._not_before_mono = -math.inf

    def add(self, failover: Failover) -> None:
        category, change, now = failover
        self._batch_start = self._batch_start or now
        self._counts[category] += 1
        self._names.add(change.key.name)
        if len(self._batch_lines) < _LINES_MAX:
            withdrawn = [address for address in change.before if address not in change.after]
            added = [address for address in change.after if address not in change.before]
            clauses = [f"withdrew {join_limited(withdrawn, 3)}"] if withdrawn else []
            clauses += [f"added {join_limited(added, 3)}"] if added else []
            self._batch_lines.append(f"{category} of {change.key}: {' and '.join(clauses)}")

    def due_message(self, now: Now) -> Notification | None:
        """Return the message that is due, which stays the same until `finish_message` is called."""
        start = self._batch_start
        if self._pending_notification is not None or start is None:
            return self._pending_notification
        if now.mono < max(start.mono + BATCH_WINDOW_S, self._not_before_mono):
            return None
        subject = outage_subject("", "info", sorted(self._names))
        title = f"{join_words(sorted(self._counts))} ({subject})"
        summary, *notes = self._batch_lines
        if notes:
            total = self._counts.total()
            summary = f"{title}: {plural(total, 'DNS change')}"
            notes = self._batch_lines
            if footer := and_more(total - len(notes), "", "; see dnslbctl changes", grouped=True):
                notes.append(footer)
        incident = Incident(digest(start.wall, summary), "info", start.wall, summary, (), title)
        self._pending_notification = Notification(incident, "event", notes=tuple(notes))
        self._counts = Counter()
        self._names = set()
        self._batch_lines = []
        self._batch_start = None
        return self._pending_notification

    def finish_message(self, now: Now) -> None:
        """Forget the message that was due, because it was delivered or is given up."""
        self._pending_notification = None
        self._not_before_mono = now.mono + MESSAGE_INTERVAL_S_MIN
