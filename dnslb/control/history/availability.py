"""Computes the availability of load balancers and endpoints from several members' journals.

No I/O.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from dnslb.api import messages
from dnslb.api.codec import from_time
from dnslb.control.history.merge import CLOCK_SKEW_S_MAX, is_applied_by_peer
from dnslb.model.balancers.loadbalancer import Endpoint
from dnslb.model.names import plain_name
from dnslb.model.votes.availability import AvailabilityStats, StateTransition, Timelines
from dnslb.model.votes.health import VerdictState


def compute_availability(
    timelines: Sequence[Timelines], changes: Iterable[messages.Change], until_wall: float
) -> Iterator[AvailabilityStats]:
    """Yield the availability of each load balancer, followed by that of its endpoints.

    ``timelines`` holds each member's health timelines, starting with this member's.
    """
    withdrawal_times_by_lb = _withdrawal_times(changes)
    for lb in _names_without_aliases(timelines):
        lb_timelines = [by_lb[lb] for by_lb in timelines if lb in by_lb]
        for id_ in _unique_keys(lb_timelines):
            candidates = [by_endpoint[id_] for by_endpoint in lb_timelines if id_ in by_endpoint]
            transitions = candidates[0] if len(candidates) == 1 else merge_timelines(candidates)
            withdrawal_times: Sequence[float] = ()
            if id_ and lb in withdrawal_times_by_lb:
                withdrawal_times = withdrawal_times_by_lb[lb].get(Endpoint.from_id(id_).address, ())
            yield _summarize_timeline(lb, id_, transitions, sorted(withdrawal_times), until_wall)


def _names_without_aliases(timelines: Sequence[Timelines]) -> list[str]:
    """Return the load balancer names in the timelines, without transient aliases.

    Until an instance has loaded its state, it may use another spelling for a name in a zone that
    several providers share. Such an alias never has a known health state.
    """
    names = _unique_keys(timelines)
    spelling_counts = Counter(map(plain_name, names))

    def had_known_state(lb: str) -> bool:
        transitions = (t for lbs in timelines for line in lbs.get(lb, {}).values() for t in line)
        return any(state in ("up", "down") for _, state in transitions)

    return [lb for lb in names if spelling_counts[plain_name(lb)] == 1 or had_known_state(lb)]


def _unique_keys(mappings: Iterable[Mapping[str, object]]) -> list[str]:
    return [*dict.fromkeys(key for mapping in mappings for key in mapping)]


class _Segment(NamedTuple):
    """The start of a timeline segment, with the member that supplied its health state."""

    start_wall: float
    member: int
    """Index of the member whose timeline supplies ``state``, or -1 if no member has one."""
    state: VerdictState | None


def merge_timelines(timelines: Sequence[Sequence[StateTransition]]) -> list[StateTransition]:
    """Merge the health timelines that several members recorded into one.

    For each point in time, the state comes from the first timeline in ``timelines`` that has a
    state for it.
    """
    segments: list[_Segment] = []
    for segment in _iter_segments(timelines):
        if len(segments) > 1 and _is_spurious_transition(segments[-2], segments[-1], segment):
            segments.pop()
        elif not segments or segments[-1].state != segment.state:
            segments.append(segment)
    return [StateTransition(segment.start_wall, segment.state) for segment in segments]


def _iter_segments(timelines: Sequence[Sequence[StateTransition]]) -> Iterator[_Segment]:
    states: list[VerdictState | None] = [None] * len(timelines)
    transitions = (
        (wall, index, state) for index, line in enumerate(timelines) for wall, state in line
    )
    for at_wall, member_index, state in sorted(transitions, key=lambda transition: transition[0]):
        states[member_index] = state
        known_indexes = [i for i, state in enumerate(states) if state in ("up", "down")]
        seen = known_indexes or [i for i, state in enumerate(states) if state is not None]
        yield _Segment(at_wall, seen[0], states[seen[0]]) if seen else _Segment(at_wall, -1, None)


def _is_spurious_transition(prev: _Segment, middle: _Segment, next_segment: _Segment) -> bool:
    """Return whether the segment ``middle`` is only an artifact of merging several members'
    timelines.

    Members notice the same health transition at slightly different times, so the merged timeline
    can briefly switch to another state and back.
    """
    is_short = next_segment.start_wall - middle.start_wall < CLOCK_SKEW_S_MAX
    is_revert = prev.state == next_segment.state
    return is_short and is_revert and len({prev.member, middle.member, next_segment.member}) > 1


def _summarize_timeline(
    lb: str,
    endpoint_id: str,
    transitions: Sequence[StateTransition],
    withdrawal_times: Sequence[float],
    until_wall: float,
) -> AvailabilityStats:
    """Sum up a timeline into availability figures.

    ``withdrawal_times`` lists when the endpoint's address was withdrawn from DNS, oldest first.
    """
    stats = AvailabilityStats(lb, endpoint_id)
    index = 0
    for at_wall, state in (*transitions, StateTransition(until_wall, None)):
        # Count a withdrawal that slightly precedes an outage as part of that outage. The leader may
        # have noticed the failure earlier than the member that recorded this timeline.
        cutoff_wall = at_wall if stats.outage_since is not None else at_wall - CLOCK_SKEW_S_MAX
        while index < len(withdrawal_times) and withdrawal_times[index] < cutoff_wall:
            if stats.outage_since is not None:
                stats.withdrawals_s.append(max(0.0, withdrawal_times[index] - stats.outage_since))
            index += 1
        stats.record_transition(state, min(at_wall, until_wall))
    return stats


def _withdrawal_times(changes: Iterable[messages.Change]) -> dict[str, dict[str, list[float]]]:
    """Return the times at which failed addresses were withdrawn from DNS, by name and address."""
    times_by_name: dict[str, dict[str, list[float]]] = {}
    for change in changes:
        if change["applied_at"] and change["cause"] == "health" and not is_applied_by_peer(change):
            for address in {*change["before"]} - {*change["after"]}:
                times = times_by_name.setdefault(change["name"], {}).setdefault(address, [])
                times.append(from_time(change["applied_at"]))
    return times_by_name
