"""Holds the Events that are due in one cluster, and decides which is next. No I/O.

Only the latest reports about a host are kept, so a backlog needs no more memory than the hosts do,
and a flapping name yields its current state instead of its history.
"""

import math
from collections.abc import Container, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from dnslb.discovery.declaring_object import namespace_of
from dnslb.discovery.events.report import Report

SETTLE_S = 1.5
"""How long a host's reports must stay the same, so that a passing state yields no Event."""
TRANSIENT_SETTLE_S = 30.0
"""The same for a state that is normal for a while, such as unknown health after a restart."""
CONFIRMATION_INTERVAL_S = 0.5
"""The interval at which a new leader confirms good news, which leaves most writes for changes."""
REPEAT_S = 3000.0
"""When an unresolved report is repeated. By default, Kubernetes deletes Events after an hour."""
OBJECT_BURST = 15
OBJECT_INTERVAL_S = 30.0
"""After `OBJECT_BURST` Events in quick succession, an object gets one per this interval."""

type Reports = tuple[Report, ...]


class DueEvent(NamedTuple):
    """One Event: a report about one or more hosts of an object."""

    label: str
    """The object, as "KIND NAMESPACE/NAME"."""
    hosts: tuple[str, ...]
    report: Report

    @property
    def namespace(self) -> str:
        return namespace_of(self.label)


@dataclass(slots=True)
class _Host:
    reports: Reports = ()
    settled_s: float = -math.inf
    """From when ``reports`` may be recorded."""
    recorded: dict[Report, float] = field(default_factory=dict)
    """The reports that the object's latest Events have made, each with its time."""

    def due_reports(self, now_s: float) -> list[Report]:
        if now_s < self.settled_s:
            return []
        if not self.recorded.keys() <= set(self.reports):
            # Something has ended. Repeat the rest, so that the newest Events are the true ones.
            self.recorded.clear()
        return [report for report in self.reports if self.due_s(report) <= now_s]

    def due_s(self, report: Report) -> float:
        if report not in self.recorded:
            return self.settled_s
        return self.recorded[report] + REPEAT_S if report.is_unresolved else math.inf


@dataclass(slots=True)
class _Object:
    hosts: dict[str, _Host] = field(default_factory=dict)
    confirmation_s: float | None = None
    """When its hosts have their turn to confirm good news."""
    refilled_s: float = -math.inf
    """When it will have its whole `OBJECT_BURST` again."""

    @property
    def allowed_s(self) -> float:
        return self.refilled_s - (OBJECT_BURST - 1) * OBJECT_INTERVAL_S


class Outbox:
    """The reports about each host of each object, and which of them have been recorded.

    Namespaces take turns, and so do the objects of a namespace.
    """

    def __init__(self) -> None:
        self._objects: dict[str, _Object] = {}
        # By namespace and object, when something may next be due. Both are in order of their turns.
        self._due_times: dict[str, dict[str, float]] = {}
        self._last_confirmation_s = -math.inf

    def has_object(self, label: str) -> bool:
        return label in self._objects

    def set_reports(
        self, label: str, host_name: str, reports: Reports, now_s: float, *, can_wait: bool = False
    ) -> None:
        """Replace the reports about a host. With ``can_wait``, they are probably no news."""
        if not reports and label not in self._objects:
            return
        obj = self._objects.setdefault(label, _Object())
        host = obj.hosts.setdefault(host_name, _Host())
        if reports == host.reports:
            return
        host.reports = reports
        is_transient = any(report.is_transient for report in reports)
        host.settled_s = now_s + (TRANSIENT_SETTLE_S if is_transient else SETTLE_S)
        if can_wait:
            host.settled_s = max(host.settled_s, self._take_confirmation_turn(obj, now_s))
        if host.recorded and not reports:
            self.repeat_reports(label, now_s)
        self._schedule(label, host.settled_s)

    def _take_confirmation_turn(self, obj: _Object, now_s: float) -> float:
        if obj.confirmation_s is None:
            obj.confirmation_s = max(self._last_confirmation_s, now_s) + CONFIRMATION_INTERVAL_S
            self._last_confirmation_s = obj.confirmation_s
        return obj.confirmation_s

    def repeat_reports(self, label: str, now_s: float) -> None:
        """Report everything again, because the object is new, or its newest Event is obsolete."""
        if label not in self._objects:
            return
        for host in self._objects[label].hosts.values():
            self._repeat_host(label, host, now_s)

    def _repeat_host(self, label: str, host: _Host, now_s: float) -> None:
        host.recorded.clear()
        host.settled_s = max(host.settled_s, now_s + SETTLE_S)
        self._schedule(label, host.settled_s)

    @property
    def waiting_namespaces(self) -> Container[str]:
        """The namespaces that have an Event to come, now or as a repetition."""
        return self._due_times

    def _schedule(self, label: str, due_s: float) -> None:
        due_by_label = self._due_times.setdefault(namespace_of(label), {})
        due_by_label[label] = min(due_s, due_by_label.get(label, math.inf))

    def next_event(self, now_s: float, skipped_namespaces: Container[str] = ()) -> DueEvent | None:
        """Return the Event whose turn it is. It stays due until `mark_recorded`."""
        for namespace in list(self._due_times):
            if namespace in skipped_namespaces:
                continue
            due_labels = [lbl for lbl, at in self._due_times[namespace].items() if at <= now_s]
            for label in due_labels:
                event = self._due_event(label, now_s)
                self._move_to_end(label, now_s if event else self._next_due_s(label))
                if event is not None:
                    return event
        return None

    def mark_recorded(self, event: DueEvent, now_s: float) -> None:
        obj = self._objects[event.label]
        obj.refilled_s = max(obj.refilled_s, now_s) + OBJECT_INTERVAL_S
        for host_name in event.hosts:
            obj.hosts[host_name].recorded[event.report] = now_s
        if not event.report.is_warning:
            # Good news must not hide a warning about the whole object, or about another host. The
            # delay keeps the two in order, because the time of an Event has only whole seconds.
            for host in obj.hosts.values():
                if any(report.is_warning for report in host.reports):
                    self._repeat_host(event.label, host, now_s)

    def _due_event(self, label: str, now_s: float) -> DueEvent | None:
        obj = self._objects[label]
        if now_s < obj.allowed_s:
            return None
        hosts_by_report: dict[Report, list[str]] = {}
        for host_name, host in obj.hosts.items():
            for report in host.due_reports(now_s):
                hosts_by_report.setdefault(report, []).append(host_name)
        for report, host_names in hosts_by_report.items():
            return DueEvent(label, tuple(sorted(host_names)), report)
        self._forget_ended_hosts(obj, now_s)
        return None

    @staticmethod
    def _forget_ended_hosts(obj: _Object, now_s: float) -> None:
        for host_name, host in list(obj.hosts.items()):
            has_ended = all(report.reason == "Released" for report in host.reports)
            if has_ended and now_s >= host.settled_s:
                del obj.hosts[host_name]

    def _next_due_s(self, label: str) -> float:
        obj = self._objects[label]
        return max(obj.allowed_s, min(_due_times_of(obj.hosts.values()), default=math.inf))

    def _move_to_end(self, label: str, due_s: float) -> None:
        """End the turn of an object and of its namespace."""
        namespace = namespace_of(label)
        due_by_label = self._due_times.pop(namespace)
        del due_by_label[label]
        if due_s < math.inf:
            due_by_label[label] = due_s
        elif not self._objects[label].hosts:
            del self._objects[label]
        if due_by_label:
            self._due_times[namespace] = due_by_label


def _due_times_of(hosts: Iterable[_Host]) -> Iterable[float]:
    for host in hosts:
        if host.recorded.keys() <= set(host.reports) and host.reports:
            yield from map(host.due_s, host.reports)
        else:
            yield host.settled_s
