"""The state of one monitor: when its checks start, and how their results become a vote.

No I/O. Times are passed in as arguments, on the monotonic clock.
"""

from __future__ import annotations

import math

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.sources.prober.checks.registry import check_type_of
from dnslb.sources.prober.result import CheckResult, RunningCheck

_GOLDEN_RATIO = (math.sqrt(5) - 1) / 2


def phase(index: int) -> float:
    """Return the offset of monitor number ``index`` within its interval, as a fraction in [0, 1).

    Multiples of the golden ratio are evenly spread for any number of monitors (Knuth, TAOCP 6.4),
    so adding or removing a monitor does not move the others.
    """
    return index * _GOLDEN_RATIO % 1.0


def coalesced_phase(turn: float, interval_s: float, step_s: float) -> float:
    """Round the phase ``turn`` down to a multiple of ``step_s``, so that checks start together.

    One millisecond is added, so that rounding errors cannot move it to the previous grid point.
    """
    at_s = turn * interval_s
    return (at_s - at_s % step_s + 0.001) / interval_s


class Cadence:
    """The fixed-rate schedule of one monitor: checks are due at ``origin + k × interval``.

    A late check does not delay the next one. Missed slots are skipped and counted, never made up in
    a burst.
    """

    __slots__ = ("_interval_s", "_origin_at", "_slot", "next_at")

    def __init__(self, origin_at: float, interval_s: float) -> None:
        self._origin_at = origin_at
        self._interval_s = interval_s
        self._slot = 0
        self.next_at = origin_at

    def take(self, now: float) -> int:
        """Advance the schedule past ``now``, and return the number of checks that are skipped.

        If several checks were due, only one of them runs.
        """
        if now < self.next_at:
            return 0
        next_at = self._origin_at + (self._slot + 1) * self._interval_s
        if now < next_at:
            self._slot += 1
            self.next_at = next_at
            return 0
        # Multiply instead of adding up intervals, which would accumulate rounding errors.
        slot = max(self._slot, math.floor((now - self._origin_at) / self._interval_s)) + 1
        if self._origin_at + slot * self._interval_s <= now:
            slot += 1
        skipped = slot - self._slot - 1
        self._slot = slot
        self.next_at = self._origin_at + slot * self._interval_s
        return skipped


class RiseFallCounter:
    """Applies ``rise`` and ``fall`` to turn one monitor's check results into this agent's vote.

        vote       success                     failure                inconclusive
        unknown    up (after down: `rise`)     `fall` in a row: down  unknown
        up         up                          `fall` in a row: down  unknown
        down       `rise` in a row: up         down                   unknown

    An endpoint that was down before its vote became unknown still needs `rise` successes.
    """

    __slots__ = (
        "_consecutive_failures",
        "_consecutive_passes",
        "_fall",
        "_rise",
        "_was_down",
        "vote",
    )

    def __init__(self, rise: int, fall: int) -> None:
        self._rise = rise
        self._fall = fall
        self._consecutive_passes = 0
        self._consecutive_failures = 0
        self._was_down = False
        self.vote = UNKNOWN

    def good(self) -> None:
        self._consecutive_failures = 0
        if self.vote == UP:
            return
        self._consecutive_passes += 1
        if not self._was_down or self._consecutive_passes >= self._rise:
            self.vote = UP
            self._was_down = False

    def bad(self) -> None:
        self._consecutive_passes = 0
        if self.vote == DOWN:
            return
        self._consecutive_failures += 1
        if self._consecutive_failures >= self._fall:
            self.vote = DOWN
            self._was_down = True

    def reset_to_unknown(self) -> None:
        """Reset the vote to unknown, after an inconclusive check or too long without a result."""
        self._consecutive_passes = self._consecutive_failures = 0
        self.vote = UNKNOWN

    @property
    def is_rising(self) -> bool:
        """Whether the last check succeeded, but more successes are needed to vote up."""
        return self._consecutive_passes > 0 and self.vote != UP

    @property
    def is_failing(self) -> bool:
        """Whether the last check failed, but more failures are needed to vote down."""
        return self._consecutive_failures > 0 and self.vote != DOWN


NEVER = math.inf
GRID_S = 0.1
"""Check start times are rounded to multiples of this, so that one wake-up starts several checks.

A wake-up of the event loop costs more than a check.
"""
GATHERED_S = 0.25
"""With few monitors, check start times are rounded to this longer step instead of `GRID_S`, because
waking up the event loop then accounts for most of dnslb's CPU use.
"""
GATHERED_ALONE_S = 0.5
"""Replaces `GATHERED_S` for a plain tcp or http check that is the only one of its address and port.

A larger batch of such checks neither burdens a server nor has to queue for the CPU.
"""
APART_S = 0.05
"""Failed checks that start within this many seconds of each other count as one failure, so that a
brief blip is ignored.
"""
SLOW = 3.0
"""A check counts as slow once it takes this many times as long as the previous one."""
RELOADS = 3
"""A healthy endpoint that accepts the connection gets this many times the check's timeout to
respond.

While gunicorn reloads an application, it accepts connections and serves them only later. Until it
does, it cannot be told apart from a hung server.
"""
RELOADS_S_MAX = 3.0
"""The longest time that a healthy endpoint may accept a connection without responding (see
`RELOADS`), unless the check's timeout is longer.
"""
NO_ANSWER_YET = Reason("other", "the current check is still waiting for a response")
NOT_CHECKED_YET = Reason("other", "not checked yet")
NOT_CHECKED_LATELY = Reason("other", "the last check result is stale")


class Probe:
    """The scheduling and voting state of one monitor. `Schedule` drives all transitions.

    A probe is in one of three states:

    - Idle: its next check starts at `next_at`, the earlier of its next regular slot (``cadence``)
      and any extra check requested with `bring_forward`.
    - Waiting (``is_waiting``): it is due, but queued behind a concurrency limit.
    - In flight (`in_flight`): from `start` until `finish_check`. `apply_result` then applies the
      result to the vote (``streak``).

    A slot that comes due while a check is in flight is run as soon as that check ends, so an
    endpoint that always hangs is still checked once per timeout. While ``rise`` or ``fall`` is
    being counted, follow-up checks run early.

    A probe normally has one check in flight. A ``second``, overlapping check starts if a healthy
    endpoint is slow, so that two failed checks confirm an outage within about one timeout. It also
    starts while a host is unreachable, to detect its recovery sooner. The second check has its own
    `Probe`, which points back through ``first``. Whichever responds first decides for both; if the
    first times out, the second can take its place (`promote_second`).
    """

    __slots__ = (
        "_extra_check_at",
        "_failed_at",
        "_follow_up_at",
        "_is_overdue",
        "_passed_at",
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
        # The monitor's offset within its interval; see `phase`.
        self.turn = turn
        self.index = -1
        first_at = now + turn * monitor.interval_s
        self.cadence = Cadence(first_at - first_at % GRID_S, monitor.interval_s)
        self.streak = RiseFallCounter(monitor.rise, monitor.fall)
        # Why the vote is not up or, if it is up, why the last check failed or warned.
        self.reason: Reason | None = NOT_CHECKED_YET
        self.check_type = check_type_of(monitor)
        self.explained: Reason | None = None
        self.has_lived = self.was_explained = False
        # ``checked_at``: when the last result arrived. ``asked_at``: when the latest check was
        # sent. ``turned_at``: when the vote last changed.
        self.checked_at = self.asked_at = self.turned_at = now
        # The response time of the last check; None if there was no response.
        self.round_trip_s: float | None = None
        # The HTTP status code of the last check if it succeeded; otherwise 0.
        self.status = 0
        # The event loop's total stall time (`Schedule.still_s`) when the check started.
        self.still_s = 0.0
        # The latest round (one check of every monitor) in which a check of this monitor finished.
        self.checked_round: float = 0
        self.deadline_at = NEVER
        # When the schedule must next handle this probe.
        self.alarm_at = NEVER
        # The handle for cancelling the check in flight.
        self.flight: RunningCheck | None = None
        self.is_waiting = False
        # ``is_gone``: the monitor was removed. ``is_silent``: the last check timed out connecting
        # to a host that has been healthy before.
        self.is_gone = self.is_silent = False
        # Events since the last successful check. ``was_voided``: a check was discarded after an
        # event loop stall. ``is_doubted``: another agent reported a failure. ``has_waited``: a
        # check exceeded its timeout.
        self.was_voided = self.is_doubted = self.has_waited = False
        self.began_at = self._failed_at = self._follow_up_at = self._passed_at = -NEVER
        # ``suspected_at``: when a sign of failure, such as a closed idle connection, prompted a
        # recheck. ``slow_at``: when to start a second check if the first is still running.
        self.suspected_at = self.slow_at = NEVER
        self.first: Probe | None = None
        self.second: Probe | None = None
        self._extra_check_at = NEVER
        self._is_overdue = False
        if self.is_never_checked:
            self.streak.good()
            self.reason, self.checked_at, self.checked_round = None, NEVER, NEVER

    @property
    def is_never_checked(self) -> bool:
        """Whether the monitor is healthy by definition and is never checked."""
        return self.check_type.runner == "constant"

    @property
    def in_flight(self) -> bool:
        return self.deadline_at != NEVER

    @property
    def unanswered_since(self) -> float:
        """The start time of the check in flight; `NEVER` if there is none."""
        return NEVER if self.deadline_at == NEVER else self.began_at

    @property
    def delayed_s(self) -> float:
        """The time that the check in flight has waited for this process, not for the server."""
        return 0.0 if self.flight is None else self.flight.delayed_s

    @property
    def gives_up_at(self) -> float:
        """The time at which the check in flight times out.

        A healthy server that has accepted the connection gets extra time, in case it is reloading
        (see `RELOADS`), and so does any server whose greeting may be delayed.
        """
        if self.flight is None or not self.flight.is_connected:
            return self.deadline_at
        limit_s = self.monitor.limit_s
        if self.streak.vote == UP and not self.has_waited:
            limit_s = max(limit_s, min(RELOADS * self.monitor.timeout_s, RELOADS_S_MAX))
        return max(self.deadline_at, self.began_at + limit_s)

    @property
    def next_at(self) -> float:
        """The time at which the next check is due, provided that none is in flight then."""
        return min(self.cadence.next_at, self._extra_check_at)

    def bring_forward(self, at: float) -> None:
        """Request an extra check no later than ``at``, without moving the regular schedule."""
        self._extra_check_at = min(self._extra_check_at, at)

    def stagger(self, share: float, ahead_s: float, now: float) -> None:
        """Shift this monitor's regular checks by ``share`` of its interval, so that the agents take
        turns checking it; see `Schedule.stagger`.
        """
        interval_s, due_at = self.monitor.interval_s, self.cadence.next_at
        phase_s = (self.turn + share) % 1.0 * interval_s
        # Start times are rounded to multiples of `GRID_S`. Give each agent its own offset within
        # that step, because agents may share a CPU, and so may the servers that they check.
        phase_s -= (phase_s - share * GRID_S) % GRID_S
        next_at = now + (phase_s - now - ahead_s) % interval_s
        self.cadence = Cadence(next_at, interval_s)
        if due_at < next_at:
            self.bring_forward(due_at)

    def start(self, now: float, until: float) -> int:
        """Mark a check as started, and return the number of scheduled checks that it makes
        redundant.

        This one check replaces all checks that are scheduled up to ``until``.
        """
        self._extra_check_at = NEVER
        self.began_at = now
        self.deadline_at = now + self.monitor.timeout_s
        return self.cadence.take(until)

    def defer_slot(self, until: float) -> int:
        """Postpone a scheduled check that comes due while the previous check is still running.

        Only one postponed check is run, as soon as the running check ends. Returns the number of
        scheduled checks that are skipped.
        """
        skipped = self.cadence.take(until) + (1 if self._is_overdue else 0)
        self._is_overdue = True
        return skipped

    def finish_check(self, now: float) -> None:
        """Mark the check in flight as ended, regardless of its outcome."""
        self.deadline_at = self.slow_at = NEVER
        self.flight = None
        if self._is_overdue:
            self._is_overdue = False
            self._extra_check_at = now

    def begin_second(self, now: float) -> Probe:
        """Start a second check that overlaps the one in flight, and return its probe."""
        second = self.second = Probe(self.monitor, self.turn, now)
        second.first, second.index = self, self.index
        second.start(now, now)
        return second

    def promote_second(self, second: Probe) -> None:
        """Make the running second check the primary one, after the first has timed out."""
        self._extra_check_at = NEVER
        self.flight, self.deadline_at = second.flight, second.deadline_at
        self.began_at, self.asked_at = second.began_at, second.asked_at
        self.still_s = second.still_s

    def is_rate_limited(self, result: CheckResult) -> bool:
        """Return whether ``result`` probably only means that this check came too soon.

        That is so for status 429 or 503 in response to an extra check right after a successful one,
        unless another agent has seen a failure too.
        """
        if not result.reason.may_be_rate_limit or self.is_doubted:
            return False
        return self.began_at < self._passed_at + min(TOO_SOON_S, self.monitor.interval_s / 4)

    def apply_result(self, result: CheckResult, now: float) -> bool:
        """Apply a check result, and return whether the vote changed."""
        streak = self.streak
        before = streak.vote
        self.checked_at = now
        self.round_trip_s = None
        self.status = getattr(result, "status", 0)
        if result.healthy:
            streak.good()
            self.was_voided = self.is_doubted = self.has_waited = False
            self.has_lived, self._passed_at = True, now
            if streak.is_rising and self.monitor.rise == Monitor.rise:
                self.bring_forward(now + FOLLOW_UP_S)
        elif result.healthy is None:
            streak.reset_to_unknown()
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
            self.reason = result.reason if result.reason.is_notice else None
            self.explained, self.was_explained = None, False
        if streak.vote == before:
            return False
        self.turned_at = now
        return True

    def retry_s(self, now: float) -> float:
        """Return the delay before the next check of a server that is down and unreachable.

        The delay can be short, because checks that never arrive put no load on the server.
        """
        return max(RETRY_S, (now - self.turned_at) * RETRY_SHARE)

    def page_retry_s(self, now: float) -> float:
        """Return the delay before the next check of a page that returns an error.

        The server handles each of these requests, so the delay is longer than `retry_s`.
        """
        return max(
            self.monitor.interval_s / PAGE_RETRIES, (now - self.turned_at) * PAGE_RETRY_SHARE
        )

    def overlaps_at(self, now: float) -> float:
        """Return when to start a second check of an unreachable host while the first is still
        waiting, so that a recovery is noticed sooner; `NEVER` if none is needed.
        """
        if not self.is_silent or self.streak.vote != DOWN:
            return NEVER
        after_s = max(self.monitor.timeout_s / 2, self.retry_s(now))
        return self.began_at + after_s if after_s < self.monitor.timeout_s else NEVER

    def explain(self, why: Reason, explanation: str | Reason) -> bool:
        """Add a diagnosed cause to the failure reason ``why``, or replace that reason with it.

        Returns False, and changes nothing, if ``why`` is no longer the monitor's current reason.
        """
        if self.reason != why:
            return False
        if isinstance(explanation, str):
            explanation = why._replace(detail=why.detail + explanation)
        self.reason, self.explained = explanation, why
        return True

    def forget_if_older(self, age_s_max: float, now: float) -> bool:
        """Reset the vote to unknown if the last result is too old; return whether it changed.

        The age limit is ``age_s_max`` plus the monitor's interval and timeout.
        """
        monitor = self.monitor
        if (
            now - self.checked_at
            <= monitor.interval_s + monitor.timeout_s + monitor.greeting_s + age_s_max
        ):
            return False
        self.round_trip_s = None
        if self.streak.vote == UNKNOWN:
            return False
        self.streak.reset_to_unknown()
        self.reason, self.explained = NOT_CHECKED_LATELY, None
        return True


EARLY_S = 0.002
"""Checks due within this time are started early, in the same event loop iteration.

This saves a fifth of the cost of a check, and does not shift the schedule.
"""
FOLLOW_UP_S = APART_S + 1.5 * EARLY_S
"""The delay before an extra check that confirms a result and may change the vote.

Such a check follows a failure. It follows a success only if ``rise`` has its default value, because
a configured ``rise`` is meant to take that many regular intervals.
"""
TOO_SOON_S = 0.25
"""A check that starts within this time after a successful check may exceed the server's rate limit;
see `is_rate_limited`.
"""
PAGE_RETRIES = 10
"""How many times per interval an auto-detected page is checked just after it has failed."""
PAGE_RETRY_SHARE = 1 / 60
"""The retry delay for such a page, as a fraction of how long it has been down."""
RETRY_S = 0.2
RETRY_SHARE = 1 / 300
"""The retry delay for an unreachable server, as a fraction of how long it has been down.

`RETRY_S` is the minimum, and so applies for the first minute.
"""
