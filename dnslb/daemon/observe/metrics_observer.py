"""Records the daemon's latency and endpoint metrics."""

from collections.abc import Iterator

from dnslb.control.metrics.families import Counters
from dnslb.decide.events_and_actions import Event, LoopStalled, PublicationChecked, WriteEnded
from dnslb.model.dns.records import WriteReceipt
from dnslb.model.views.status import ChangeView, ControllerStatus


class MetricsObserver:
    """Updates the daemon's latency and endpoint metrics from controller events and statuses."""

    def __init__(self, counters: Counters) -> None:
        self._counters = counters
        self._changes: tuple[ChangeView, ...] = ()
        self._applied_keys: set[tuple[str, float]] = set()

    def record_event(self, event: Event) -> None:
        match event:
            case WriteEnded(outcome) if isinstance(outcome.result, WriteReceipt):
                self._counters.dns_sync_histogram_ms.observe(outcome.took_s * 1000)
            case PublicationChecked(report):
                for expectation, elapsed_s in report.seen:
                    if expectation.plan_id is not None:
                        self._counters.applied_to_published_s.observe(elapsed_s)
            case LoopStalled(stalled_s):
                self._counters.record_stall(stalled_s)
            case _:
                pass

    def record_status(self, status: ControllerStatus) -> None:
        writes = [] if status.changes is self._changes else [*self._collect_applied(status.changes)]
        for change in writes:
            if change.decided_to_applied_s is not None:
                self._counters.decided_to_applied_s.observe(change.decided_to_applied_s)
        self._counters.endpoint_tracker.enqueue(status.loadbalancers, writes, status.at.mono)

    def _collect_applied(self, changes: tuple[ChangeView, ...]) -> Iterator[ChangeView]:
        """Yield the DNS changes that have been applied since the previous status."""
        self._changes = changes
        old_keys, self._applied_keys = self._applied_keys, set[tuple[str, float]]()
        for change in changes:
            if change.applied_wall is not None:
                key = change.id, change.applied_wall
                self._applied_keys.add(key)
                if key not in old_keys:
                    yield change
