"""Derives the history of a server's state from the histories of its endpoints."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from operator import itemgetter
from typing import NamedTuple

from dnslb.model.votes.conditions import FIRST_CHECKS_S, Condition

_STATES_BY_PRECEDENCE: tuple[Condition, ...] = (
    "partly-down",
    "down",
    "up",
    "planned",
    "unknown",
    "spare",
)


class EndpointHistory(NamedTuple):
    """The states of an endpoint or a whole address, and the start and end of each drain."""

    transitions: Sequence[tuple[float, Condition | None]]
    drains: Sequence[tuple[float, float]] = ()


class ServerTransition(NamedTuple):
    """A server's state from a time on. It is "planned" while the server is drained."""

    wall: float
    state: Condition | None
    is_passing: bool = False
    """Whether any check passes, even if its endpoint is drained."""
    awaits_results: bool = False
    """Whether the health of any endpoint is unknown."""


def _combined_state(counts: Mapping[str | None, int]) -> Condition | None:
    """Return a server's state, given how many of its endpoints or addresses have each state."""
    if counts.get("down") and counts.get("up"):
        return "partly-down"
    return next((state for state in _STATES_BY_PRECEDENCE if counts.get(state)), None)


def server_transitions(endpoints: Sequence[EndpointHistory]) -> list[ServerTransition]:
    """Return the server's state at each time when the health or drain of an endpoint changed.

    After a start, a partly down server looks down until its first passing check has a result. That
    time counts as unknown, or each restart of dnslb could add an outage.
    """
    transitions = [*_observed_transitions(endpoints)]
    # The transitions to "down" since the state was last unknown, while results were outstanding.
    early: list[int] = []
    is_starting = True
    for index, step in enumerate(transitions):
        if step.state == "down" and step.awaits_results and is_starting:
            early.append(index)
            continue
        is_soon = bool(early) and step.wall - transitions[early[0]].wall < FIRST_CHECKS_S
        if is_soon and step.state == "partly-down":
            for early_index in early:
                transitions[early_index] = transitions[early_index]._replace(state="unknown")
        early.clear()
        is_starting = step.state in (None, "unknown")
    return transitions


def _observed_transitions(endpoints: Sequence[EndpointHistory]) -> Iterator[ServerTransition]:
    steps: list[tuple[float, int, str | bool | None]] = []
    for index, endpoint in enumerate(endpoints):
        steps += [(wall, index, state) for wall, state in endpoint.transitions]
        for start_wall, end_wall in endpoint.drains:
            steps += [(start_wall, index, True), (end_wall, index, False)]
    health: list[str | None] = [None] * len(endpoints)
    is_drained = [False] * len(endpoints)
    counts: Counter[str | None] = Counter()
    passing_count = 0

    def condition(index: int) -> str | None:
        return "planned" if is_drained[index] and health[index] else health[index]

    for wall, simultaneous in groupby(sorted(steps, key=itemgetter(0)), itemgetter(0)):
        for _, index, value in simultaneous:
            counts[condition(index)] -= 1
            if isinstance(value, bool):
                is_drained[index] = value
            else:
                passing_count += (value == "up") - (health[index] == "up")
                health[index] = value
            counts[condition(index)] += 1
        yield ServerTransition(
            wall, _combined_state(counts), passing_count > 0, counts["unknown"] > 0
        )
