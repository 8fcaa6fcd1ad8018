"""One monitor: when its checks start, and what their results make of its vote.

Pure: instants are arguments, on the monotonic clock.
"""

from __future__ import annotations

import math

from dnslb.model.health import DOWN, UNKNOWN, UP
from dnslb.model.loadbalancer import Monitor
from dnslb.model.reason import Reason
from dnslb.sources.prober.checks.registry import CHECK_TYPES
from dnslb.sources.prober.result import CheckResult, RunningCheck

_GOLDEN = (math.sqrt(5) - 1) / 2


def phase(index: int) -> float:
    """Where in the interval endpoint number ``index`` has its turn, within 0 and 1.

    Multiples of the golden ratio: however many endpoints there are, their turns lie evenly
    (Knuth, TAOCP 6.4), so that one more or one fewer moves nobody else's turn.
    """
    return index * _GOLDEN % 1.0


def gathered(turn: float, interval_s: float) -> float:
    """``turn``, moved back so that turns lie `GATHERED_S` apart. It lies a millisecond later, so
    that rounding errors cannot decide at which point of the grid it begins."""
    at_s = turn * interval_s
    return (at_s - at_s % GATHERED_S + 0.001) / interval_s


class Cadence:
    """When one endpoint's checks start: at ``origin + k × interval``, whatever happened before.
    Seconds.

    A late check does not delay the next one. What could not start in time is skipped and counted,
    never made up for in a burst.
    """

    __slots__ = ("_interval_s", "_origin_at", "_slot", "next_at")

    def __init__(self, origin_at: float, interval_s: float) -> None:
        self._origin_at = origin_at
        self._interval_s = interval_s
        self._slot = 0
        self.next_at = origin_at

    def take(self, now: float) -> int:
        """Uses up the next slot, and every further one that has come by ``now``: how many those
        were. Before `next_at` nothing is used up."""
        if now < self.next_at:
            return 0
        next_at = self._origin_at + (self._slot + 1) * self._interval_s
        if now < next_at:
            self._slot += 1
            self.next_at = next_at
            return 0
        # A sum of intervals would drift; a multiple has only its own rounding.
        slot = max(self._slot, math.floor((now - self._origin_at) / self._interval_s)) + 1
        if self._origin_at + slot * self._interval_s <= now:
            slot += 1
        skipped = slot - self._slot - 1
        self._slot = slot
        self.next_at = self._origin_at + slot * self._interval_s
        return skipped


class Streak:
    """Turns one endpoint's check results into this agent's ``vote``.

        vote       good check                  bad check             check that proves nothing
        unknown    up (after down: `rise`)     `fall` in a row: down  unknown
        up         up                          `fall` in a row: down  unknown
        down       `rise` in a row: up         down                   unknown

    An endpoint that was down before its vote became unknown still needs `rise` good checks.
    """

    __slots__ = ("_bad", "_fall", "_good", "_rise", "_was_down", "vote")

    def __init__(self, rise: int, fall: int) -> None:
        self._rise = rise
        self._fall = fall
        self._good = 0
        self._bad = 0
        self._was_down = False
        self.vote = UNKNOWN

    def good(self) -> None:
        self._bad = 0
        if self.vote == UP:
            return
        self._good += 1
        if not self._was_down or self._good >= self._rise:
            self.vote = UP
            self._was_down = False

    def bad(self) -> None:
        self._good = 0
        if self.vote == DOWN:
            return
        self._bad += 1
        if self._bad >= self._fall:
            self.vote = DOWN
            self._was_down = True

    def lost(self) -> None:
        """A check proved nothing, or none has ended for too long."""
        self._good = self._bad = 0
        self.vote = UNKNOWN

    @property
    def is_rising(self) -> bool:
        """Whether the last check was good and the next one may make it "up"."""
        return self._good > 0 and self.vote != UP

    @property
    def is_failing(self) -> bool:
        """Whether the last check was bad and the next one may make it "down"."""
        return self._bad > 0 and self.vote != DOWN


NEVER = math.inf
GRID_S = 0.1
"""Turns begin at multiples of this, so that one wake-up of the event loop starts several checks. A
wake-up costs more than a check."""
GATHERED_S = 0.25
"""The same where there are few checks, so that wake-ups are much of what dnslb costs."""
APART_S = 0.05
"""Failed checks that begin closer together count as one: a shorter break is no failure."""
SLOW = 3.0
"""A check that lasts so many times longer than the one before may fail."""
RELOADS = 3
"""Time-outs for which an endpoint that lived may take a connection and not answer: gunicorn does so
while it loads an application anew. Visitors wait, and are served. A server that hangs looks the
same."""
RELOADS_S_MAX = 3.0
"""The same in seconds, unless the time-out itself is longer."""
NO_ANSWER_YET = Reason("other", "no answer yet")
NOT_CHECKED_YET = Reason("other", "not checked yet")
NOT_CHECKED_LATELY = Reason("other", "not checked for too long")


class Probe:
    """State of one monitor. Instants are on the monotonic clock.

    It has one check at a time. When an endpoint that lived does not answer soon, a ``second`` one
    begins, whose own `Probe` has it as ``first``. So a silent host is found after one time-out, by
    two checks all the same. While it is silent, the next check begins before the last has ended, so
    that its return is found sooner. ``slow_at``: when a second one begins. ``is_silent``: whether
    the last check got no connection in time to a host that once lived. ``has_waited``: whether a
    check has taken longer than its time-out since the last good one.

    A turn that comes while a check is under way is taken as soon as that one ends, so that an
    endpoint that always hangs is still checked at the pace of its time-out.

    ``turn``: its place among all turns (`phase`). ``checked_round``: the newest round in
    which a check of it ended. ``alarm_at``: when the schedule is to look at it next.
    ``flight``: what ends the check under way. ``reason``: why the vote is not up, or, while it is,
    why the last check failed or that it warns.
    ``asked_at``: when the newest check was sent. ``round_trip_s``: how long the answer to the
    last check took; None where none came. ``still_s``: what `Schedule.still_s` was at its start.
    ``status``: the HTTP status code of the last good answer; 0 where none came.
    ``turned_at``: when its vote changed last.
    ``was_voided``: whether a check was thrown away since the last good one. ``is_doubted``: whether
    others have said since then that it fails.
    """

    __slots__ = (
        "_extra_at",
        "_failed_at",
        "_follow_up_at",
        "_overdue",
        "alarm_at",
        "asked_at",
        "began_at",
        "cadence",
        "check_type",
        "checked_at",
        "checked_round",
        "deadline_at",
        "explained",
        "first",
        "flight",
        "has_lived",
        "has_waited",
        "index",
        "is_doubted",
        "is_gone",
        "is_silent",
        "is_waiting",
        "monitor",
        "reason",
        "round_trip_s",
        "second",
        "slow_at",
        "status",
        "still_s",
        "streak",
        "suspected_at",
        "turn",
        "turned_at",
        "was_explained",
        "was_voided",
    )

    def __init__(self, monitor: Monitor, turn: float, now: float) -> None:
        self.monitor = monitor
        self.turn = turn
        self.index = -1
        first_at = now + turn * monitor.interval_s
        self.cadence = Cadence(first_at - first_at % GRID_S, monitor.interval_s)
        self.streak = Streak(monitor.rise, monitor.fall)
        self.reason: Reason | None = NOT_CHECKED_YET
        self.check_type = CHECK_TYPES[monitor.protocol]
        self.explained: Reason | None = None
        self.has_lived = self.was_explained = False
        self.checked_at = self.asked_at = self.turned_at = now
        self.round_trip_s: float | None = None
        self.status = 0
        self.still_s = 0.0
        self.checked_round: float = 0
        self.deadline_at = NEVER
        self.alarm_at = NEVER
        self.flight: RunningCheck | None = None
        self.is_waiting = False
        self.is_gone = self.is_silent = False
        self.was_voided = self.is_doubted = self.has_waited = False
        self.began_at = self._failed_at = self._follow_up_at = -NEVER
        self.suspected_at = self.slow_at = NEVER
        self.first: Probe | None = None
        self.second: Probe | None = None
        self._extra_at = NEVER
        self._overdue = False
        if self.asks_nobody:
            self.streak.good()
            self.reason, self.checked_at, self.checked_round = None, NEVER, NEVER

    @property
    def asks_nobody(self) -> bool:
        """Whether it lives by definition, so that there is never anything to check."""
        return self.check_type.runner == "constant"

    @property
    def in_flight(self) -> bool:
        return self.deadline_at != NEVER

    @property
    def unanswered_since(self) -> float:
        """When the check under way began; `NEVER` where there is none."""
        return NEVER if self.deadline_at == NEVER else self.began_at

    @property
    def delayed_s(self) -> float:
        """Of the check under way, for how long we had no time to read its answer."""
        return 0.0 if self.flight is None else self.flight.delayed_s

    @property
    def gives_up_at(self) -> float:
        """When the check under way has failed if there is no answer."""
        if self.streak.vote != UP or self.has_waited or self.flight is None:
            return self.deadline_at
        reload_s = min(RELOADS * self.monitor.timeout_s, RELOADS_S_MAX)
        return max(self.deadline_at, self.flight.is_connected * (self.began_at + reload_s))

    @property
    def next_at(self) -> float:
        """When its next check is to start, if none is under way then."""
        return min(self.cadence.next_at, self._extra_at)

    def bring_forward(self, at: float) -> None:
        """Wants one check more, not later than ``at``; the cadence does not move."""
        self._extra_at = min(self._extra_at, at)

    def share_turns(self, share: float, ahead_s: float, now: float) -> None:
        """Moves its cadence to this agent's part of the interval; see `Schedule.share_turns`."""
        interval_s, due_at = self.monitor.interval_s, self.cadence.next_at
        phase_s = (self.turn + share) % 1.0 * interval_s
        # Its own moments on the grid: agents may share a processor, and so may what they check.
        phase_s -= (phase_s - share * GRID_S) % GRID_S
        next_at = now + (phase_s - now - ahead_s) % interval_s
        self.cadence = Cadence(next_at, interval_s)
        if due_at < next_at:
            self.bring_forward(due_at)

    def start(self, now: float, until: float) -> int:
        """A check starts, which stands for all turns ``until`` then; how many too many those
        are."""
        self._extra_at = NEVER
        self.began_at = now
        self.deadline_at = now + self.monitor.timeout_s
        return self.cadence.take(until)

    def pass_turn(self, until: float) -> int:
        """Turns come while a check is under way: the last of them is made up for when that one
        ends; how many are not."""
        skipped = self.cadence.take(until) + (1 if self._overdue else 0)
        self._overdue = True
        return skipped

    def land(self, now: float) -> None:
        """The check under way is over, whatever came of it."""
        self.deadline_at = self.slow_at = NEVER
        self.flight = None
        if self._overdue:
            self._overdue = False
            self._extra_at = now

    def begin_second(self, now: float) -> Probe:
        """Another check of the same, beside the one that is under way."""
        second = self.second = Probe(self.monitor, self.turn, now)
        second.first, second.index = self, self.index
        second.start(now, now)
        return second

    def go_on_with(self, second: Probe) -> None:
        """The first check has failed; the second one, still under way, takes its place."""
        self._extra_at = NEVER
        self.flight, self.deadline_at = second.flight, second.deadline_at
        self.began_at, self.asked_at = second.began_at, second.asked_at
        self.still_s = second.still_s

    def judge(self, result: CheckResult, now: float) -> bool:
        """Counts a result; whether the vote changed."""
        streak = self.streak
        before = streak.vote
        self.checked_at = now
        self.round_trip_s = None
        self.status = getattr(result, "status", 0)
        if result.healthy:
            streak.good()
            self.was_voided = self.is_doubted = self.has_waited = False
            self.has_lived = True
            if streak.is_rising and self.monitor.rise == Monitor.rise:
                self.bring_forward(now + FOLLOW_UP_S)
        elif result.healthy is None:
            streak.lost()
        else:
            if not streak.is_failing or self.began_at >= self._failed_at + APART_S:
                streak.bad()
                self._failed_at = self.began_at
                self._follow_up_at = now + FOLLOW_UP_S
            if streak.is_failing:
                self.bring_forward(self._follow_up_at)
        if not result.healthy:
            if result.reason != self.explained:
                self.reason, self.explained = result.reason, None
        elif streak.vote == UP:
            self.reason = result.reason if result.reason.kind == "warning" else None
            self.explained, self.was_explained = None, False
        if streak.vote == before:
            return False
        self.turned_at = now
        return True

    def retry_s(self, now: float) -> float:
        """How soon to ask a dead server again that cannot be reached: that costs it nothing."""
        return max(RETRY_S, (now - self.turned_at) * RETRY_SHARE)

    def overlaps_at(self, now: float) -> float:
        """When the next check of a silent host is to begin, while this one waits for its time-out.
        `NEVER`: not before that."""
        if not self.is_silent or self.streak.vote != DOWN:
            return NEVER
        after_s = max(self.monitor.timeout_s / 2, self.retry_s(now))
        return self.began_at + after_s if after_s < self.monitor.timeout_s else NEVER

    def explain(self, why: Reason, explanation: str) -> bool:
        """Append to the reason's detail if the reason is still ``why``; return whether it is."""
        if self.reason != why:
            return False
        self.reason, self.explained = why._replace(detail=why.detail + explanation), why
        return True

    def forget_if_older(self, age_s_max: float, now: float) -> bool:
        """Votes "unknown" when no check has ended for that long, beyond what is its pace."""
        monitor = self.monitor
        if now - self.checked_at <= monitor.interval_s + monitor.timeout_s + age_s_max:
            return False
        self.round_trip_s = None
        if self.streak.vote == UNKNOWN:
            return False
        self.streak.lost()
        self.reason, self.explained = NOT_CHECKED_LATELY, None
        return True


EARLY_S = 0.002
"""Starts that lie this close together are one turn of the event loop: it saves a fifth of
the cost of a check, and costs no cadence, since the instants on it do not move."""
FOLLOW_UP_S = APART_S + 1.5 * EARLY_S
"""From a failed check to the next one, while that may change the vote. Also from a good one, unless
`rise` asks for more checks than by default: that is to take its time."""
RETRY_S = 0.2
RETRY_SHARE = 1 / 300
"""A dead server that cannot be reached is asked again after `RETRY_S` for a minute, then after this
share of the time for which it has been dead."""
