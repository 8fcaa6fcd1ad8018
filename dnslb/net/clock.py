"""Clock access, and the detection of event loop stalls and waits for the CPU.

No other module reads the system clocks. A `Now` holds a reading of all three:

- `mono` is trio's clock, so that tests can drive every decision with a mock clock.
- `boot` is CLOCK_BOOTTIME, which keeps running during a suspend, because a lease must not outlive
  one (clock_gettime(2)).
- `wall` is for display and for overrides that expire at a given time. It may jump.
"""

import math
import time
from collections.abc import Callable

import trio

from dnslb.model.current_time import Now


class Clock:
    """The system clocks. `now` works only inside a trio run."""

    def now(self) -> Now:
        """Return the current time on all three clocks, in seconds."""
        return Now(mono_s(), boot_s(), wall_s())

    def cpu_s(self) -> float:
        """Return the CPU time that this process has used."""
        return time.process_time()


mono_s = trio.current_time
"""Return trio's monotonic time in seconds. Works only inside a trio run."""

_TICK_PERIOD_FACTOR = 1 + 1 / 256
"""Ticks are slightly further apart than their period, so that a task that waits for N seconds to
pass sees that at the Nth tick, even if it happens to run earlier within that tick.
"""


def next_tick(period_s: float) -> float:
    """Return when a periodic task should next run: at most about ``period_s`` from now.

    Tasks whose periods are multiples of each other get the same times, and so share a wake-up of
    the event loop, which costs more than most of them do.
    """
    step_s = period_s * _TICK_PERIOD_FACTOR
    # The margin keeps a rounding error from returning the current tick again.
    return math.floor(mono_s() / step_s + 1.000_001) * step_s


def move_deadline(scope: trio.CancelScope, deadline: float, tolerance_s: float = 0.000_1) -> None:
    """Set the deadline of ``scope``, which is slow, unless it is already close enough."""
    if abs(deadline - scope.deadline) > tolerance_s:  # False if both are infinite.
        scope.deadline = deadline


def boot_s() -> float:
    """Return the seconds since boot, including time spent suspended if the system supports that."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def thread_cpu_s() -> float:
    """Return the CPU time that the current thread has used."""
    return time.thread_time()


def wall_s() -> float:
    """Return the current Unix time. Also works outside a trio run."""
    return time.time()


PLAUSIBLE_WALL_MIN = 1_767_225_600.0
"""The earliest plausible time (2026-01-01).

A clock that shows less is wrong, for example after a boot with an empty RTC battery.
"""


def monotonic_usec() -> int:
    """Return CLOCK_MONOTONIC in microseconds, as systemd notifications require."""
    return time.monotonic_ns() // 1000


def wall_jump_s(earlier_time: Now, later_time: Now) -> float:
    """Return how many seconds the wall clock jumped between two readings.

    Wall time is compared with boot time, so a suspend is not a jump. NTP slewing (at most 500 ppm)
    gives a small nonzero result, so compare it with a threshold.
    """
    return (later_time.wall - earlier_time.wall) - (later_time.boot - earlier_time.boot)


IDLE_WAIT_S_MAX = 0.125
"""The default ``period_s`` of `StallDetector`.

It is longer than Raft's default heartbeat interval, so the detector does not wake such a member.
"""


class StallDetector(trio.abc.Instrument):
    """Detects event loop stalls, caused by a long-running task or by the process being stopped.

    ``on_stall`` is called with the duration of each stall longer than ``stall_threshold_s``.
    Durations use CLOCK_MONOTONIC, so a system suspend is not a stall. The loop is woken at least
    every ``period_s``, so that a stop during an idle wait is also detected. Up to that much of such
    a stop goes unmeasured. A wakeup costs 0.2 ms, so the loop is woken only if nothing else does
    so.
    """

    def __init__(
        self,
        on_stall: Callable[[float], None],
        *,
        stall_threshold_s: float = 0.1,
        period_s: float = IDLE_WAIT_S_MAX,
        read_clock_s: Callable[[], float] = time.monotonic,
    ) -> None:
        if stall_threshold_s <= 0 or period_s <= 0:
            raise ValueError("limit_s and period_s must be above 0")
        self._on_stall = on_stall
        self._stall_threshold_s = stall_threshold_s
        self.period_s = period_s
        self._read_clock_s = read_clock_s
        self._woke_at = math.inf
        self._due_at = math.inf
        self._stall_duration_s = 0.0
        self._stall_detected = trio.Event()
        self._sleep_scope = trio.CancelScope()

    def set_period(self, period_s: float) -> None:
        self.period_s = period_s

    async def run(self) -> None:
        """Watch for stalls until cancelled. Must not run concurrently with itself."""
        trio.lowlevel.add_instrument(self)
        try:
            while True:
                with trio.CancelScope(deadline=mono_s() + self.period_s) as self._sleep_scope:
                    await self._stall_detected.wait()
                if self._stall_detected.is_set():
                    late_s, self._stall_duration_s = self._stall_duration_s, 0.0
                    self._stall_detected = trio.Event()
                    self._on_stall(late_s)
        finally:
            trio.lowlevel.remove_instrument(self)

    def before_io_wait(self, timeout: float) -> None:
        """Record how long the tasks ran; trio calls this just before it waits for I/O."""
        now = self._read_clock_s()
        self._stall_duration_s = max(self._stall_duration_s, now - self._woke_at)
        self._due_at = now + timeout

    def after_io_wait(self, timeout: float) -> None:
        """Check whether the wait overran; trio calls this after the wait, before any task runs."""
        now = self._woke_at = self._read_clock_s()
        self._stall_duration_s = max(self._stall_duration_s, now - self._due_at)
        if self._stall_duration_s > self._stall_threshold_s:
            self._stall_detected.set()
        else:
            self._stall_duration_s = 0.0
            # The iterations that follow one wakeup need not each move the deadline.
            move_deadline(self._sleep_scope, mono_s() + self.period_s, self.period_s / 8)


CPU_WAIT_S_MIN = 0.002
"""`CpuWaitMeter` ignores shorter waits."""


class CpuWaitMeter(trio.abc.Instrument):
    """Measures for how long the event loop runs its tasks without getting a CPU.

    That is the duration of an iteration minus the CPU time that the process used in it. Between
    `open` and `close`, ``on_wait`` is called with each such wait, outside any task. A late wake-up
    from an idle wait does not count, because doing less work would not shorten it.
    """

    def __init__(self, clock: Clock, on_wait: Callable[[float], None]) -> None:
        self._clock = clock
        self._on_wait = on_wait
        self._is_open = False
        self._began_at = math.inf
        self._cpu_s_at_start = 0.0

    def open(self) -> None:
        """Start measuring, unless that has been done."""
        if not self._is_open:
            self._is_open = True
            self._began_at = math.inf
            trio.lowlevel.add_instrument(self)

    def close(self) -> None:
        if self._is_open:
            self._is_open = False
            trio.lowlevel.remove_instrument(self)

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        # `after_io_wait` would be too early, because a mock clock skips idle time after it.
        if self._began_at == math.inf:
            self._began_at = mono_s()
            self._cpu_s_at_start = self._clock.cpu_s()

    def before_io_wait(self, timeout: float) -> None:
        elapsed_s = mono_s() - self._began_at
        self._began_at = math.inf
        if elapsed_s >= CPU_WAIT_S_MIN:
            wait_s = elapsed_s - (self._clock.cpu_s() - self._cpu_s_at_start)
            if wait_s >= CPU_WAIT_S_MIN:
                self._on_wait(wait_s)


class ChangeThrottle:
    """Rate-limits reports of a change: the first is immediate, and repeated ones back off
    exponentially.
    """

    def __init__(self, initial_s: float, max_s: float) -> None:
        # Whether a change is waiting to be reported. The caller sets this, and `take_if_due` clears
        # it.
        self.is_pending = False
        self._initial_pause_s = self._pause_s = initial_s
        self._max_s = max_s
        self._reported_mono = -math.inf

    def take_if_due(self, now_mono: float) -> bool:
        """Return whether a pending change may be reported now, and if so mark it as reported."""
        elapsed_s = now_mono - self._reported_mono
        if not self.is_pending or elapsed_s < self._pause_s:
            return False
        self.is_pending = False
        self._reported_mono = now_mono
        is_repeat = elapsed_s < 2 * self._pause_s
        self._pause_s = min(2 * self._pause_s, self._max_s) if is_repeat else self._initial_pause_s
        return True
