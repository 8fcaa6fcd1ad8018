"""Decides which alerts are listed, and which are hidden below their cause."""

from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

_GRAVITY_BY_SEVERITY = {"info": 1, "warning": 2, "critical": 3}


class AlertLink(NamedTuple):
    """An alert's place among the others; ``part_of`` is the subject of its cause."""

    severity: str
    subject: str
    part_of: str | None


def visibility(alerts: Sequence[AlertLink]) -> list[bool]:
    """Return whether each alert is listed.

    An alert is hidden only below a listed one that is at least as severe. That may also be the
    cause of its cause.
    """
    subjects = {alert.subject for alert in alerts}
    gravities = [_GRAVITY_BY_SEVERITY[alert.severity] for alert in alerts]
    effects_by_cause: dict[str, list[int]] = {}
    # Each alert to visit, with the gravity of the most severe one that is listed above it.
    pending: deque[tuple[int, int]] = deque()
    # Of several alerts with the subject of a cause, the most severe one counts.
    for index, alert in sorted(enumerate(alerts), key=lambda item: -gravities[item[0]]):
        if alert.part_of and alert.part_of in subjects:
            effects_by_cause.setdefault(alert.part_of, []).append(index)
        else:
            pending.append((index, 0))
    is_listed = [True] * len(alerts)
    while pending:
        index, gravity_above = pending.popleft()
        is_listed[index] = gravities[index] > gravity_above
        for effect in effects_by_cause.pop(alerts[index].subject, ()):
            pending.append((effect, max(gravities[index], gravity_above)))
    return is_listed
