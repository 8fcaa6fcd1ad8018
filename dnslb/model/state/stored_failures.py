"""The stored form of the watchdog's timers, which outlive a process (`guard.md` 4.15)."""

import math
from dataclasses import dataclass, field

from dnslb.model.current_time import Now

FAILURE_EXPIRY_S = 600.0
"""How long a failure is remembered while nothing checks its address."""
STORE_INTERVAL_S = 2.0
"""How long a failure lasts before it is stored, and the usual time between two commits."""
_SIMULTANEOUS_S = 1.0
"""Two members may see the same vote this far apart, so closer times prove no order."""


def failure_key(name: str, address: str) -> str:
    """Return the key of a row in `State.failures` or `State.disputes`."""
    return f"{name} {address}"


def split_failure_key(key: str) -> tuple[str, str]:
    """Return the name and the address in a `failure_key`."""
    name, _, address = key.rpartition(" ")
    return name, address


@dataclass(frozen=True, slots=True)
class StoredTimer:
    """The duration of a condition, for a process that did not see it begin."""

    stored_wall: float
    age_s: float
    """The seconds from the start of the condition until ``stored_wall``."""
    renewal_s: float | None = field(default=None, kw_only=True)
    """A running leader renews the row within this time, so that any longer gap is downtime.

    None if that is not known, or if no alert depends on it any more.
    """

    def downtime_s(self, started_wall: float) -> float:
        """Return for how long no instance had run, when a process started at ``started_wall``."""
        if self.renewal_s is None:
            return 0.0
        return max(0.0, started_wall - self.stored_wall - self.renewal_s)

    def elapsed_s(self, now: Now) -> float:
        """Return the seconds since the row was stored."""
        return max(0.0, now.wall - self.stored_wall)

    def start_mono(self, now: Now) -> float:
        """Return when the condition began, on this process's monotonic clock."""
        return now.mono - self.elapsed_s(now) - self.age_s

    def began_before(self, event_mono: float, now: Now) -> bool:
        """Return whether the condition clearly began before an event that this process saw."""
        return self.start_mono(now) + _SIMULTANEOUS_S < event_mono

    def remaining_s(self, now: Now) -> float:
        """Return the seconds until the row expires. One from far in the future has expired."""
        return FAILURE_EXPIRY_S - abs(now.wall - self.stored_wall)

    def is_expired(self, now: Now) -> bool:
        return self.remaining_s(now) <= 0


def stored_start(row: StoredTimer | None, now: Now, refuted_mono: float = -math.inf) -> float:
    """Return when a stored condition began; infinite if its row is missing or does not count.

    A row does not count once it has expired, or if it began before ``refuted_mono``, when this
    process saw that the condition was false.
    """
    if row is None or row.is_expired(now) or row.began_before(refuted_mono, now):
        return math.inf
    return row.start_mono(now)


@dataclass(frozen=True, slots=True)
class StoredLag(StoredTimer):
    """The time since a withdrawal that a name server has not applied, and its last response."""

    servers: tuple[str, ...] = ()
    """The name servers whose last response was outdated, as in `ServerLag.server`."""
    withdrawn_values: tuple[str, ...] = ()
    """What they returned that the provider no longer has."""


@dataclass(frozen=True, slots=True)
class StoredFailure(StoredTimer):
    """The time since a majority first voted an address down that is still in DNS."""

    down_s: float
    """The part of ``age_s`` that counts towards `down-after`."""
    late_s: float | None = None
    """For how long the withdrawal had been due; None if it was not due at ``stored_wall``."""
    paused_s: float = 0.0
    """If it was not due then, for how long it had been due earlier."""
    is_withdrawn: bool = False
    """Whether no withdrawal is pending: only a name server lags, or it is kept on purpose."""
    unchecked_s: float | None = None
    """For how long the address had had no checks at ``stored_wall``; None if it had some."""

    def remaining_s(self, now: Now) -> float:
        return StoredTimer.remaining_s(self, now) - (self.unchecked_s or 0.0)
