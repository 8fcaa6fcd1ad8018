"""Limits the messages about failovers to the names of a receiver's ``match``. No I/O.

The text is built from a status that has only those names, and their servers' names.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import override

from dnslb.api.labels import has_labels, parse_selector
from dnslb.config.tables.receivers import Receiver
from dnslb.daemon.notify.failover_detector import Failover
from dnslb.daemon.notify.failovers import FailoverBatch
from dnslb.incidents.matched.text import own_cause
from dnslb.incidents.notification import Notification
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.views.status import ControllerStatus


def failover_batch_for(receiver: Receiver) -> FailoverBatch:
    if receiver.match:
        return _MatchedFailoverBatch(receiver.match, is_for_program=receiver.is_program)
    return FailoverBatch(is_for_program=receiver.is_program)


class _MatchedFailoverBatch(FailoverBatch):
    def __init__(self, match: str, *, is_for_program: bool) -> None:
        super().__init__(is_for_program=is_for_program)
        self._match = match
        self._selector = parse_selector(match)
        # The last status, and its copy with only the receiver's names.
        self._statuses: tuple[ControllerStatus, ControllerStatus] | None = None

    @override
    def offer(self, failover: Failover, status: ControllerStatus) -> None:
        view = status.loadbalancers.get(failover.moves[0].name)
        if view is None or not has_labels(view.config.labels, self._selector):
            return
        # A move's cause may be that of another name on the same server.
        moves = [
            move._replace(cause=own_cause(view, move.address) if move.is_failure else None)
            for move in failover.moves
        ]
        self.add(failover._replace(moves=moves))

    @override
    def due_message(
        self, now: Now, status: ControllerStatus, open_incidents: Iterable[Incident]
    ) -> Notification | None:
        if self.is_idle:
            self._statuses = None
            return None
        own_incidents = (
            part.as_incident(incident.id)
            for incident in open_incidents
            for part in incident.matches or ()
            if part.match == self._match
        )
        return super().due_message(now, self._own_status(status), own_incidents)

    def _own_status(self, status: ControllerStatus) -> ControllerStatus:
        if self._statuses is None or self._statuses[0].loadbalancers is not status.loadbalancers:
            views = {
                name: view
                for name, view in status.loadbalancers.items()
                if has_labels(view.config.labels, self._selector)
            }
            servers = {a: s for view in views.values() for a, s in view.server_by_address.items()}
            self._statuses = status, replace(status, loadbalancers=views, server_by_address=servers)
        return self._statuses[1]
