"""The stored form of the watchdog's timers, which outlive a process (`safety.md` 4.15)."""

from __future__ import annotations

from dataclasses import dataclass

from dnslb.model.current_time import Now

FAILURE_EXPIRY_S = 600.0
"""How long a failure is remembered while nothing checks its address."""


def failure_key(name: str, address: str) -> str:
    """Return the key of a row in `Facts.failures` or `Facts.disputes`."""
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

    def elapsed_s(self, now: Now) -> float:
        """Return the seconds since the row was stored."""
        return max(0.0, now.wall - self.stored_wall)

    def start_mono(self, now: Now) -> float:
        """Return when the condition began, on this process's monotonic clock."""
        return now.mono - self.elapsed_s(now) - self.age_s

    def is_expired(self, now: Now) -> bool:
        """Return whether the row is too old. So is one from far in the future."""
        return abs(now.wall - self.stored_wall) >= FAILURE_EXPIRY_S


@dataclass(frozen=True, slots=True)
class StoredFailure(StoredTimer):
    """The time since a majority first voted an address down that is still in DNS."""

    down_s: float
    """The part of ``age_s`` that counts towards `down-after`."""
    late_s: float | None = None
    """For how long the withdrawal had been due; None if it was not due at ``stored_wall``."""
    paused_s: float = 0.0
    """If it was not due then, for how long it had been due earlier."""
