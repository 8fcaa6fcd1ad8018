"""Reports the down votes of one outage together while the process is short of CPU.

Slow checks confirm the failures one by one. Each report of a few more would make every member
evaluate and plan again, and would outdate the withdrawals that are waiting to be written.

A vote that is held back stays up and has a failure reason, as after a first failed check. The other
agents therefore recheck the monitor meanwhile, and this agent its anchors. An `UNCOMPARED` vote
keeps that reason instead, or it would count as proof that only IPv6 has failed.

A presumed failure is never held. Its reason alone makes it a down vote for the receiver of the
report, so the vote would seem to recover when a failed check replaces that reason.
"""

from dataclasses import replace

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.votes.health import DOWN, UNCOMPARED, UP, Report
from dnslb.sources.prober.scheduling.probe import NEVER
from dnslb.sources.prober.scheduling.throttle import CheckThrottle

HOLD_S_MIN = 1.0
"""Leaves time for the check of the anchors, which the throttle may delay."""
HOLD_S_MAX = 10.0


class FailureBatcher:
    """Holds back new down votes while the throttle expects more of them."""

    def __init__(self, throttle: CheckThrottle) -> None:
        self._throttle = throttle
        self._monitors: MonitorList | None = None
        self._reported_votes = b""
        self._uncompared_indexes: set[int] = set()
        self._held_since = NEVER

    @property
    def is_holding(self) -> bool:
        """Whether the last report left out a down vote, so that another must follow."""
        return self._held_since != NEVER

    def hold_back(self, report: Report) -> Report:
        """Return the report that should be sent in place of ``report``."""
        votes = self.votes_to_report(report)
        if self.is_holding:
            held = (i for i in self._uncompared_indexes if votes[i] != report.votes[i])
            reasons = {**report.reasons, **dict.fromkeys(held, UNCOMPARED)}
            report = replace(report, votes=votes, reasons=reasons)
        self._uncompared_indexes = report.uncompared_indexes()
        return report

    def votes_to_report(self, report: Report) -> bytes:
        """Return the report's votes, without the changes from up to down that should wait."""
        now = report.arrived_mono
        votes = report.votes
        hold_s = HOLD_S_MAX if self._throttle.expects_down_votes else HOLD_S_MIN
        if (
            self._throttle.is_active
            and report.monitors is self._monitors
            and now < self._held_since + hold_s
        ):
            presumed_indexes = report.presumed_indexes()
            changes = enumerate(zip(self._reported_votes, votes, strict=True))
            votes = bytes(
                UP if old == UP and new == DOWN and index not in presumed_indexes else new
                for index, (old, new) in changes
            )
        self._held_since = NEVER if votes == report.votes else min(self._held_since, now)
        self._monitors = report.monitors
        self._reported_votes = votes
        return votes
