"""Logs the health changes of a controller pass, and sums them up if they are too many."""

from collections import Counter
from collections.abc import Iterable, Sequence
from heapq import nlargest
from itertools import chain
from typing import NamedTuple

from dnslb.api.server_names import (
    server_labels,
)
from dnslb.api.text import in_more_names, plural
from dnslb.decide.health.addresses import BalancerHealth, HealthChange
from dnslb.decide.health.votes import VoteTally
from dnslb.decide.status.endpoint_views import (
    describe_state_change,
)
from dnslb.decide.status.pass_log import PassLog
from dnslb.model.current_time import Now
from dnslb.model.grouping import group_pairs

_HEALTH_CHANGES_LOGGED_MAX = 20
"""The maximum number of endpoint health changes that one controller pass logs.

The failure of one shared server can change a thousand endpoints at once.
"""


class DescribedChange(NamedTuple):
    """A health change, with the parts of its log entry that a group has in common."""

    change: HealthChange
    address_label: str
    state_text: str


class HealthChangeLog:
    """Collects the health changes of a pass, to log them together at its end."""

    def __init__(self, log: PassLog) -> None:
        self._log = log
        # Each change as a load balancer's name and a message.
        self._changes: list[tuple[str, str]] = []
        # The fields of those messages that are about a named server.
        self._server_fields: dict[str, dict[str, str]] = {}

    def collect(self, health: BalancerHealth, changes: Iterable[DescribedChange]) -> None:
        lb = health.lb
        for (position, is_whole), address_label, state_text in changes:
            endpoint = lb.endpoints[position]
            server = lb.server_by_address.get(endpoint.address)
            # The checks that were auto-detected for an address count as one.
            names_check = not is_whole and len(lb.checks_by_address[endpoint.address]) > 1
            if not names_check:
                label = address_label
            elif server:
                label = f"{server} ({endpoint.address}, {endpoint.label})"
            else:
                label = lb.display_names[endpoint.id]
            text = f"{label}: {state_text}"
            self._changes.append((lb.name, text))
            if server and not names_check:
                self._server_fields[text] = {"server_name": server, "address": endpoint.address}

    def flush(self, now: Now) -> None:
        changes = sorted(self._changes, key=lambda c: c[0])
        self._changes = []
        for name, text in changes[:_HEALTH_CHANGES_LOGGED_MAX]:
            self._log.log("verdict", text, now, lb=name, **self._server_fields.get(text, {}))
        self._log_summaries(changes, now)
        self._server_fields = {}

    def _log_summaries(self, changes: Sequence[tuple[str, str]], now: Now) -> None:
        """Sum up the health changes that are too many to log one by one."""
        omitted = group_pairs((text, name) for name, text in changes[_HEALTH_CHANGES_LOGGED_MAX:])
        totals = Counter(text for _, text in changes)
        for text in nlargest(_HEALTH_CHANGES_LOGGED_MAX, omitted, key=lambda t: len(omitted[t])):
            if totals[text] > 1:  # Name a shared server, however many changes there are.
                names = [*dict.fromkeys(omitted.pop(text))]
                message = text + in_more_names(len(names))
                fields = self._server_fields.get(text, {})
                self._log.log("verdict", message, now, more_names=len(names), names=names, **fields)
        if names := [*chain.from_iterable(omitted.values())]:
            message = f"{plural(len(names), 'more endpoint')} changed state"
            self._log.log("verdict", message, now, names=sorted(set(names)))


def describe_change(
    change: HealthChange, health: BalancerHealth, votes: VoteTally
) -> DescribedChange:
    lb, position = health.lb, change.endpoint_position
    (label,) = server_labels([lb.endpoints[position].address], lb.server_by_address)
    index = health.indexes[position]
    state_text = describe_state_change(votes.verdict(index), index, votes.details)
    return DescribedChange(change, label, state_text)
