"""Tracks when the agents first saw each monitor fail, to measure failover times.

An agent reports its first failed check as a message while its vote is still up. The Go agents
report only the vote "down". No decision depends on these times.
"""

from collections.abc import Iterable

from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP, Report, is_doubt


class FailureOnsets:
    """The start of one agent's current run of failed checks, for each failing monitor."""

    def __init__(self) -> None:
        self._report: Report | None = None
        self._failing_since_mono: dict[int, float] = {}
        """When each monitor began to fail, by its index in the latest report."""

    def add_report(self, report: Report, seen_mono: float) -> None:
        old_report, self._report = self._report, report
        onsets = self._failing_since_mono
        if old_report is not None and old_report.monitors is report.monitors:
            if old_report.votes == report.votes and old_report.reasons == report.reasons:
                return
        elif old_report is not None and onsets:
            monitors = old_report.monitors.monitors
            index_of = report.monitors.index_of
            onsets = {index_of.get(monitors[index], -1): onset for index, onset in onsets.items()}
        votes = report.votes
        self._failing_since_mono = {
            index: onsets.get(index, seen_mono)
            for index, reason in report.reasons.items()
            if votes[index] == DOWN or (votes[index] == UP and is_doubt(reason))
        }

    def onset_mono(self, monitor: Monitor) -> float | None:
        """Return when the monitor began to fail, or None if it is not failing."""
        if self._report is None:
            return None
        return self._failing_since_mono.get(self._report.monitors.index_of.get(monitor, -2))


def outage_start(trackers: Iterable[FailureOnsets], monitor: Monitor, quorum: int) -> float | None:
    """Return the time of an outage's first failed check, or None if too few agents report one.

    An agent is ignored if its checks began to fail more than one check cycle before those of the
    majority, because it then has a problem of its own.
    """
    onsets = sorted(onset for agent in trackers if (onset := agent.onset_mono(monitor)) is not None)
    if len(onsets) < quorum:
        return None
    earliest_mono = onsets[quorum - 1] - monitor.interval_s - monitor.timeout_s
    return next(onset_mono for onset_mono in onsets if onset_mono >= earliest_mono)
