"""The parts of an instance on which its subsystems are built."""

from collections.abc import Callable
from dataclasses import dataclass

from dnslb.control.metrics.families import Counters
from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.daemon.coordinators.base import Coordinator
from dnslb.daemon.event_loop import ZoneDispatcher
from dnslb.daemon.provider_set import ProviderSet
from dnslb.daemon.publish.zone_worker import (
    WriteGate,
)
from dnslb.decide.events_and_actions import (
    Event,
)
from dnslb.election.interfaces import EventRecorder
from dnslb.model.views.status import ControllerStatus
from dnslb.net.clock import Clock
from dnslb.net.watchable import Watchable


@dataclass(frozen=True, kw_only=True)
class Foundation:
    """The shared parts that exist once the controller has produced its first status."""

    clock: Clock
    counters: Counters
    alerts: ActiveAlerts
    providers: ProviderSet
    write_gate: WriteGate
    coordinator: Coordinator
    dispatcher: ZoneDispatcher
    status: Watchable[ControllerStatus]
    post_event: Callable[[Event], None]
    """Queues an event for the controller."""
    record_event: EventRecorder
    """Adds an entry to the event log and the journal."""
    rebuild_status: Callable[[], None]
    """Makes the controller publish a new status."""

    def is_leader(self) -> bool:
        return self.write_gate.lease is not None
