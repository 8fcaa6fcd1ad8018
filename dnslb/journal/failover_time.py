"""How long it takes from a failure until DNS follows, apart from deciding about it."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable
from typing import NamedTuple

from dnslb.model.loadbalancer import Monitor
from dnslb.model.status import ChangeView
from dnslb.sources.prober.monitor_state import APART_S

WRITES_MAX = 20
"""The newest ones tell how long the next one takes."""
_USUAL = 0.9


class Span(NamedTuple):
    """At least and at most, in seconds."""

    least_s: float
    most_s: float

    def __str__(self) -> str:
        least, most = f"{self.least_s:.2f}", f"{self.most_s:.2f}"
        return f"{most} s" if least == most else f"{least} to {most} s"


def one_after_the_other(*parts: Span) -> Span:
    return Span(sum(part.least_s for part in parts), sum(part.most_s for part in parts))


class Noticing(NamedTuple):
    """Until the agents see that a process has ended, or that a host is silent. ``is_held``: most
    often they see the end at once, since they hold a connection."""

    ended: Span
    silent: Span
    is_held: bool

    @property
    def either(self) -> Span:
        return Span(min(self.ended.least_s, self.silent.least_s), self.silent.most_s)


def noticing(monitors: Collection[Monitor]) -> Noticing:
    """A failure may come just before a check, or just after one. The further checks that `fall`
    wants follow at once, also while the first one still waits."""
    again = [(one, (one.fall - 1) * APART_S) for one in monitors]
    return Noticing(
        Span(min(s for _, s in again), max(one.interval_s + s for one, s in again)),
        Span(
            min(one.timeout_s + s for one, s in again),
            max(one.interval_s + one.timeout_s + s for one, s in again),
        ),
        all(one.hold for one in monitors),
    )


class Writing(NamedTuple):
    """From the decision until all name servers answered it, or until the provider had accepted it
    if nobody asks them. ``measured``: how many changes say so."""

    span: Span
    measured: int


def writing(newest_first: Iterable[ChangeView]) -> Writing | None:
    """Without the slowest tenth. None if this instance has written nothing lately."""
    written = [one for one in newest_first if one.decided_to_applied_s is not None][:WRITES_MAX]
    if not written:
        return None
    took_s = sorted(map(_took_s, written))[: math.ceil(_USUAL * len(written))]
    return Writing(Span(took_s[0], took_s[-1]), len(written))


def _took_s(change: ChangeView) -> float:
    published_s = 0.0
    if change.published_wall is not None and change.applied_wall is not None:
        published_s = max(0.0, change.published_wall - change.applied_wall)
    return (change.decided_to_applied_s or 0.0) + published_s
