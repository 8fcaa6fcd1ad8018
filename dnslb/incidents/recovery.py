"""Decides when an alert is known to have been gone for long enough to leave its incident.

An alert must be gone for `RESOLVE_S` (rule 3 of `paging.md`). That time doubles whenever the alert
returns within ten minutes, up to eight minutes. It does not run while dnslb cannot tell whether the
alert is gone (`resolution.py`).

A new process or leader has `STARTUP_GRACE_S` to detect the alerts of the open incidents again. The
time therefore does not run in its first minute either.

Some alerts take longer to detect again, and keep their incident open meanwhile.
`delegated-elsewhere`, `signatures-ended`, `dead-hint` and `password-expiry` stay until a check
rules them out. They use `Alerts.in_open_incidents` for that.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from math import inf

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.incidents.hold_down import GAP_S_MAX
from dnslb.incidents.problems import Problem

RESOLVE_S = 60.0
"""How long an alert that has not returned must be gone."""
DOUBLINGS_MAX = 3
RETURN_WINDOW_S = 600.0
"""An alert that fires again within this time has returned, even if its incident had resolved."""
STARTUP_GRACE_S = 120.0
"""The time allowed after startup or a leader change for all alerts to be detected again."""
LINGER_S_BY_KIND: Mapping[str, float] = {
    Kind.RIVAL_WRITER: 3 * 900.0,  # It takes three edits, up to 15 minutes apart.
    Kind.MONITOR_LIST_CONTESTED: 2 * 600.0,  # It takes three rewrites, and lasts 10 minutes.
    Kind.KUBERNETES_STATE_LOST: 3600.0,  # It lasts an hour, and cannot be detected again.
}
"""The further time allowed for the alerts about past events, which only one process has seen."""
_INHERITED_S = 3.0
"""For how long a new leader may still list the copies of its predecessor's alerts."""

type IsUnknown = Callable[[AlertKey, frozenset[str], bool], object]
"""`unresolved_reason` for the current status. Only the truth of its result counts."""


@dataclass(slots=True)
class RecoveryTimer:
    """Measures how long one alert has been gone."""

    counts_from_mono: float
    """Until then, its absence may only mean that this instance has not detected it yet."""
    returns: int = 0
    gone_s: float = 0.0
    """For how long it has been known to be gone since it last fired."""
    is_gone: bool = False
    """Whether it has been known to be gone at any time since it last fired."""
    gone_from_mono: float = 0.0
    """When `is_gone` last became true."""
    has_fired: bool = False
    """Whether this instance has detected it itself. Only then can it end early, or return."""
    addresses: frozenset[str] = frozenset()
    lingers_until_mono: float = -inf
    """Until then, it counts as unknown, unless it `has_fired`."""

    def lingers(self, mono: float) -> bool:
        return not self.has_fired and mono < self.lingers_until_mono

    @property
    def has_recovered(self) -> bool:
        return self.gone_s >= RESOLVE_S * (1 << self.returns)

    def has_ended(self, mono: float) -> bool:
        """Return whether it is gone, and this instance has had time to detect it."""
        return self.is_gone and (self.has_fired or mono > self.counts_from_mono)

    def record_firing(self, *, may_be_inherited: bool = False) -> None:
        if self.is_gone and self.has_fired:
            self.returns = min(self.returns + 1, DOUBLINGS_MAX)
        self.gone_s = 0.0
        self.is_gone = False
        self.has_fired |= not may_be_inherited


class RecoveryTimers:
    """The timers of the alerts that belong to an incident, or did so recently."""

    def __init__(self, mono: float) -> None:
        self._timers: dict[AlertKey, RecoveryTimer] = {}
        self._updated_mono = mono
        self._inherited_until_mono = mono + _INHERITED_S

    def __getitem__(self, key: AlertKey) -> RecoveryTimer:
        return self._timers[key]

    def get(self, key: AlertKey) -> RecoveryTimer | None:
        return self._timers.get(key)

    def watch(self, key: AlertKey, problem: Problem) -> None:
        """Start the timer of a firing alert, unless it has one."""
        timer = RecoveryTimer(self._updated_mono, has_fired=True, addresses=problem.addresses)
        self._timers.setdefault(key, timer)

    def forget(self, key: AlertKey) -> None:
        """Drop an alert's timer, so that it does not count as returning if it fires again."""
        del self._timers[key]

    def restore(
        self, key: AlertKey, returns: int, counts_from_mono: float, *, has_ended: bool
    ) -> None:
        """Start the timer of an alert that was last seen elsewhere."""
        self._timers[key] = RecoveryTimer(counts_from_mono, min(returns, DOUBLINGS_MAX))
        if key.kind in LINGER_S_BY_KIND and not has_ended:
            self._timers[key].lingers_until_mono = counts_from_mono + LINGER_S_BY_KIND[key.kind]

    def update(
        self,
        problems: Mapping[AlertKey, Problem],
        is_unknown: Callable[[AlertKey, frozenset[str]], object],
        mono: float,
    ) -> None:
        """Advance the timers. They stand still while it is unknown whether an alert is true."""
        elapsed_s = min(mono - self._updated_mono, GAP_S_MAX)
        self._updated_mono = mono
        for key, timer in list(self._timers.items()):
            if (problem := problems.get(key)) is not None:
                timer.record_firing(may_be_inherited=mono < self._inherited_until_mono)
                timer.addresses = problem.addresses
            elif not (timer.lingers(mono) or is_unknown(key, timer.addresses)):
                timer.gone_from_mono = timer.gone_from_mono if timer.is_gone else mono
                timer.is_gone = True
                timer.gone_s += elapsed_s if mono > timer.counts_from_mono else 0.0
                if timer.gone_s > RETURN_WINDOW_S and timer.has_recovered:
                    del self._timers[key]
