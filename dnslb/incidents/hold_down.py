"""Decides when a problem has lasted long enough to open an incident. No I/O.

The hold-down is a total within a window, so that repeated brief failures also page (rule 2 of
`paging.md`). A critical alert must fire for 10 s within one minute, and a warning for 60 s within
two. Some kinds have no hold-down (`Entry.skips_hold_down`), such as `unstable` and `crash-loop`,
which already stand for repeated failures.

On a clean stop, an instance saves in its own files how long up to `STORED_MAX` critical alerts have
been firing.
"""

from collections import deque
from collections.abc import Callable, Mapping

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.model.current_time import Now
from dnslb.model.state.table_rows import FiringTimes
from dnslb.model.views.status import Severity

SAMPLE_S = 1.0
"""The interval at which the alerts are sampled."""
CRITICAL_DELAY_S = 10.0
"""The hold-down of a critical alert: its total time within a minute."""
WARNING_HOLD_DOWN_S = 60.0
"""The hold-down of a warning: its total time within two minutes. Those of a restart end sooner."""
_HOLD_DOWN_S_BY_SEVERITY = {"critical": CRITICAL_DELAY_S, "warning": WARNING_HOLD_DOWN_S}
_WINDOW_S_BY_SEVERITY = {"critical": 60.0, "warning": 120.0}
_UNBROKEN_WARNING = (Kind.DEGRADED, "warning")
"""Its hold-down begins again with each failure, since `unstable` reports repeated short ones."""
GAP_S_MAX = 5.0
"""The most that one sample counts for, if a stall or a leader change has delayed it."""
STORED_MAX = 100
"""How many hold-downs outlast a process. The first to end opens an incident for all."""


class HoldDownTracker:
    """Adds up how long each problem has recently fired at each severity.

    ``get_wait_s`` returns how much longer a problem must wait, however long it has fired.
    """

    def __init__(self, get_wait_s: Callable[[AlertKey], float] = lambda key: 0.0) -> None:
        self._get_wait_s = get_wait_s
        # For each problem, when it was seen firing and for how many seconds that counts.
        self._samples_by_key: dict[tuple[AlertKey, Severity], deque[tuple[float, float]]] = {}
        self._last_sample_mono = 0.0
        self._previous_sample_mono = 0.0

    def record_sample(self, severity_by_key: Mapping[AlertKey, Severity], mono: float) -> None:
        """Record which problems are firing now. Call this every `SAMPLE_S`.

        Several calls at one time may each record some of the problems.
        """
        if mono != self._last_sample_mono:
            self._previous_sample_mono = self._last_sample_mono
            self._last_sample_mono = mono
        prev_mono = self._previous_sample_mono
        for sample_key in severity_by_key.items():
            samples = self._samples_by_key.setdefault(sample_key, deque())
            is_continuous = bool(samples) and samples[-1][0] == prev_mono
            if not is_continuous and (sample_key[0].kind, sample_key[1]) == _UNBROKEN_WARNING:
                samples.clear()
            samples.append((mono, min(mono - prev_mono, GAP_S_MAX) if is_continuous else SAMPLE_S))
        for (key, severity), samples in list(self._samples_by_key.items()):
            while samples and mono - samples[0][0] > _WINDOW_S_BY_SEVERITY[severity]:
                samples.popleft()
            if not samples:
                del self._samples_by_key[key, severity]

    def remaining_s(self, key: AlertKey, severity: Severity) -> int:
        """Return how much longer a problem that was just sampled must fire; 0 if it is due."""
        if entry_of(key.kind).skips_hold_down:
            return 0
        firing_s = sum(seconds for _, seconds in self._samples_by_key[key, severity])
        return round(max(_HOLD_DOWN_S_BY_SEVERITY[severity] - firing_s, self._get_wait_s(key)))

    def complete(self, key: AlertKey, severity: Severity, mono: float) -> None:
        """Count a problem's hold-down as over, because it fired before the samples began."""
        sample = (mono, _HOLD_DOWN_S_BY_SEVERITY[severity])
        self._samples_by_key[key, severity] = deque([sample])

    def reset(self, key: AlertKey, severity: Severity) -> None:
        self._samples_by_key.pop((key, severity), None)

    def to_stored(self, now: Now) -> dict[str, FiringTimes]:
        """Return `NotifierState.hold_downs`, the most advanced first."""
        rows = {
            " ".join(key): FiringTimes(tuple((now.wall - now.mono + at, s) for at, s in samples))
            for (key, severity), samples in self._samples_by_key.items()
            if severity == "critical"
        }
        return dict(sorted(rows.items(), key=lambda item: -len(item[1].samples))[:STORED_MAX])

    def restore(self, rows: Mapping[str, FiringTimes], now: Now) -> None:
        """Continue an earlier process's hold-downs. A step of the wall clock only ages them."""
        for row_key, row in rows.items():
            kind, _, subject = row_key.partition(" ")
            samples = sorted((now.mono - abs(now.wall - wall), s) for wall, s in row.samples)
            if samples:
                self._samples_by_key[AlertKey(kind, subject), "critical"] = deque(samples)
