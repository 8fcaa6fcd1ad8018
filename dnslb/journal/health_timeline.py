"""Derives the health and drain history of endpoints and load balancers from a journal. No I/O.

`HealthChangeCollector` reduces one file to its changes, and `TimelineBuilder` joins those of
consecutive files. Periods in which dnslb was not running have no state.
"""

from collections.abc import Iterable
from operator import attrgetter

import msgspec

from dnslb.api.legacy_text import is_service_failure
from dnslb.errors import InvalidValue
from dnslb.journal.codec.line_format import (
    AnyLine,
    CorruptionMarker,
    EndpointLine,
    InputLine,
    LoadBalancerLine,
    LoadBalancerRemovedLine,
)
from dnslb.journal.reader import OnSkip
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.views.status import LoadBalancerState
from dnslb.model.votes.availability import DrainPeriod, RecordedState, StateTransition, Timelines
from dnslb.model.votes.health import VerdictState
from dnslb.model.votes.spares import is_expected_failure, is_spare_gap

_INPUT_LINE_KINDS = tuple(str(line.__struct_config__.tag) for line in InputLine.__subclasses__())
HEALTH_LINE_KINDS = ("lb", "lb-gone", *_INPUT_LINE_KINDS)
"""The kinds of lines that the timelines depend on. Any input shows that dnslb was running."""
_HEALTH_BY_LB_STATE: dict[LoadBalancerState, VerdictState] = {
    "healthy": "up",
    "degraded": "up",
    "down": "down",
    "unknown": "unknown",
}
_IPV4_ID = "IPv4"
"""Stands for all IPv4 addresses of a dual-stack name, in place of an endpoint's id."""
_OUTAGE_S_MIN = 0.001
_get_condition = attrgetter("state", "is_drained", "is_service_failure")


class HealthChange(msgspec.Struct, array_like=True, gc=False):
    """A new health state of an endpoint or a load balancer, or the start or end of a drain."""

    wall: float
    lb: str
    """The load balancer; "" if lines are missing here, which ends all timelines."""
    endpoint_id: str = ""
    """The endpoint; "" for the load balancer as a whole."""
    state: RecordedState | None = None
    """None if it is no longer monitored."""
    since_wall: float = 0.0
    """When the state began, which may be before the file."""
    is_drained: bool = False
    is_service_failure: bool = False
    """Whether it is down in a way that no replica's role can explain."""


def name_health(line: LoadBalancerLine) -> RecordedState:
    """Return the state with which a name counts in the availability and the outage report."""
    return _unless_planned(_HEALTH_BY_LB_STATE[line.state], line)


def _unless_planned(state: VerdictState, line: LoadBalancerLine) -> RecordedState:
    return "planned" if state == "down" and line.maintenance is not None else state


class HealthChangeCollector:
    """Collects the health changes in the lines of one file."""

    def __init__(self, on_skip: OnSkip) -> None:
        self.changes: list[HealthChange] = []
        self._on_skip = on_skip
        self._latest_by_lb: dict[str, dict[str, HealthChange]] = {}
        self._valid_ids: set[str] = set()
        # A name's state decides whether these are spares, but a line omits unchanged endpoints.
        self._failed_by_lb: dict[str, dict[str, EndpointLine]] = {}

    def add_line(self, line: AnyLine, last_step_wall: float) -> None:
        match line:
            case LoadBalancerLine(wall=wall, name=name):
                self._add(HealthChange(wall, name, "", name_health(line), wall))
                if line.ipv4 or _IPV4_ID in self._latest_by_lb[name]:
                    ipv4 = line.ipv4 and _unless_planned(line.ipv4, line)
                    self._add(HealthChange(wall, name, _IPV4_ID, ipv4, wall))
                self._remove(wall, name, line.gone)
                endpoints = self._failed_by_lb.pop(name, {})
                endpoints.update((endpoint.id, endpoint) for endpoint in line.endpoints)
                for endpoint in endpoints.values():
                    self._add_endpoint(line, endpoint)
            case LoadBalancerRemovedLine(wall=wall, name=name):
                self._remove(wall, name, [*self._latest_by_lb.get(name, ())])
            case CorruptionMarker() if self._latest_by_lb or not self.changes:
                self._latest_by_lb.clear()
                self._failed_by_lb.clear()
                self.changes.append(HealthChange(last_step_wall, ""))
            case _:
                pass

    def add_pause(self, start_wall: float, end_wall: float) -> None:
        """Leave a period without states, and resume the present ones after it."""
        self.changes.append(HealthChange(start_wall, ""))
        self.changes += (
            msgspec.structs.replace(latest, wall=end_wall, since_wall=end_wall)
            for latest_by_endpoint in self._latest_by_lb.values()
            for latest in latest_by_endpoint.values()
            if latest.state is not None
        )

    def _add_endpoint(self, lb: LoadBalancerLine, line: EndpointLine) -> None:
        if line.id not in self._valid_ids:
            try:
                EndpointSpec.from_id(line.id)
            except InvalidValue as error:
                self._on_skip(str(error))
                return
            self._valid_ids.add(line.id)
        # A drained address counts as healthy while it is the last resort, and a cordoned node has
        # no override.
        has_drain = line.override is not None and line.override.kind == "drain"
        is_drained = has_drain or line.counts_as == "drained"
        state: RecordedState = line.state
        if line.state == "down":
            self._failed_by_lb.setdefault(lb.name, {})[line.id] = line
            is_expected = is_expected_failure(
                line.reason,
                line.counts_as,
                lb.state,
                is_published=line.published,
                has_override=line.override is not None,
            )
            state = "spare" if is_expected else "down"
        change = HealthChange(lb.wall, lb.name, line.id, state, line.since_wall, is_drained)
        change.is_service_failure = state == "down" and is_service_failure(line.reason)
        self._add(change)

    def _remove(self, wall: float, lb: str, endpoint_ids: Iterable[str]) -> None:
        for endpoint_id in endpoint_ids:
            self._failed_by_lb.get(lb, {}).pop(endpoint_id, None)
            if endpoint_id in self._latest_by_lb[lb]:
                self._add(HealthChange(wall, lb, endpoint_id, None, wall))

    def _add(self, change: HealthChange) -> None:
        latest_by_endpoint = self._latest_by_lb.setdefault(change.lb, {})
        latest = latest_by_endpoint.get(change.endpoint_id)
        if latest is None or _get_condition(latest) != _get_condition(change):
            # Further digits would only enlarge the responses to other members.
            change.wall = round(change.wall, 3)
            change.since_wall = round(change.since_wall, 3)
            latest_by_endpoint[change.endpoint_id] = change
            self.changes.append(change)


class TimelineBuilder:
    """Builds the timelines since ``since_wall`` from health changes added oldest first."""

    def __init__(self, since_wall: float) -> None:
        self.timelines_by_lb: Timelines = {}
        self.ipv4_timelines: dict[str, list[StateTransition]] = {}
        self._since_wall = since_wall
        # The timelines that have a state at present, by load balancer and endpoint id.
        self._open_timelines: dict[tuple[str, str], list[StateTransition]] = {}
        # The endpoints whose service has failed at some time in their present down period.
        self._failed_services: set[tuple[str, str]] = set()
        self._drain_starts: dict[tuple[str, str], float] = {}
        self._ended_drains: list[DrainPeriod] = []
        self._last_step_wall = since_wall

    @property
    def drains(self) -> list[DrainPeriod]:
        active = (DrainPeriod(*key, wall, None) for key, wall in self._drain_starts.items())
        return [*self._ended_drains, *active]

    def add_file(self, changes: Iterable[HealthChange], last_step_wall: float | None) -> None:
        for change in changes:
            if change.lb:
                self._add_change(change)
            else:
                self._last_step_wall = max(self._last_step_wall, change.wall)
                self.close_timelines()
        self._last_step_wall = last_step_wall or self._last_step_wall

    def _add_change(self, change: HealthChange) -> None:
        key = change.lb, change.endpoint_id
        if change.is_drained:
            self._drain_starts.setdefault(key, max(change.wall, self._since_wall))
        elif key in self._drain_starts:
            self._end_drain(key, change.wall)
        timeline = self._open_timelines.get(key)
        if timeline is None and change.endpoint_id == _IPV4_ID:
            timeline = self.ipv4_timelines.setdefault(change.lb, [])
        elif timeline is None:
            timelines_by_endpoint = self.timelines_by_lb.setdefault(change.lb, {})
            timeline = timelines_by_endpoint.setdefault(change.endpoint_id, [])
        has_service_failed = self._track_service_failure(key, change)
        if timeline:
            if not has_service_failed:
                _close_spare_gap(timeline, change)
            last_wall, last_state = timeline[-1]
            if change.state == last_state:
                return
            # A failure dates from its address's, which may be older than this state.
            at_wall = change.wall if change.state in ("down", "spare") else change.since_wall
            # Drop the previous state if it had zero duration or ended before the requested period.
            if at_wall <= last_wall:
                at_wall = last_wall
                timeline.pop()
            if change.state == "spare" and timeline and timeline[-1][1] == "up":
                # It has failed and was withdrawn at once, which is still an outage.
                timeline.append((at_wall, "down"))
                at_wall += _OUTAGE_S_MIN
        else:
            at_wall = max(change.since_wall, self._since_wall)
        timeline.append((at_wall, change.state))
        if change.state is None:
            self._open_timelines.pop(key, None)
        else:
            self._open_timelines[key] = timeline

    def _track_service_failure(self, key: tuple[str, str], change: HealthChange) -> bool:
        """Return whether the service had failed in the down period before ``change``."""
        has_failed = key in self._failed_services
        if change.is_service_failure:
            self._failed_services.add(key)
        elif change.state != "down":
            self._failed_services.discard(key)
        return has_failed

    def _end_drain(self, key: tuple[str, str], end_wall: float) -> None:
        start_wall = self._drain_starts.pop(key)
        if start_wall < end_wall:
            self._ended_drains.append(DrainPeriod(*key, start_wall, end_wall))

    def close_timelines(self) -> None:
        """End all timelines and drains at the last recorded step; what follows is unknown."""
        for timeline in self._open_timelines.values():
            last_wall, _ = timeline[-1]
            timeline.append((max(self._last_step_wall, last_wall), None))
        self._open_timelines.clear()
        for key in [*self._drain_starts]:
            self._end_drain(key, self._last_step_wall)

    def shift(self, offset_s: float) -> None:
        """Shift the open timelines by a wall-clock jump, which preserves their durations."""
        for index, (lb, endpoint_id, start_wall, end_wall) in enumerate(self._ended_drains):
            timeline = self._open_timelines.get((lb, endpoint_id))
            if not (timeline and end_wall):
                continue
            run_start_wall, _ = timeline[_start_of_last_run(timeline)]
            if end_wall > run_start_wall:
                drain = DrainPeriod(lb, endpoint_id, start_wall + offset_s, end_wall + offset_s)
                self._ended_drains[index] = drain
        self._drain_starts = {key: wall + offset_s for key, wall in self._drain_starts.items()}
        for timeline in self._open_timelines.values():
            start = _start_of_last_run(timeline)
            timeline[start:] = [(wall + offset_s, state) for wall, state in timeline[start:]]


def _close_spare_gap(timeline: list[StateTransition], change: HealthChange) -> None:
    """Count the brief failure that ``change`` ends as spare time, if only the name had changed."""
    start_wall, state = timeline[-1]
    if state != "down" or change.state == "down":
        return
    earlier_state = timeline[-2][1] if len(timeline) > 1 else None
    if is_spare_gap(earlier_state, change.wall - start_wall, change.state):
        timeline.pop()
        if earlier_state != "spare":
            timeline.append((start_wall, "spare"))


def _start_of_last_run(timeline: list[StateTransition]) -> int:
    """Return the index from which a timeline has had a state without interruption."""
    return max((index + 1 for index, (_, state) in enumerate(timeline) if state is None), default=0)
