"""Raises warnings for HTTP checks that pass although the application may be down."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from dnslb.decide.explanations import join_limited
from dnslb.model.auto_checks import is_page_check
from dnslb.model.health import UP, Report
from dnslb.model.monitor import HTTP_PROTOCOLS, Monitor
from dnslb.model.origin_advice import checked_url, describe_origin, origin_advice
from dnslb.model.response_origin import OriginNote
from dnslb.ports import Alerts

_KINDS: Mapping[OriginNote, str] = {"stale": "response-stale", "became-file": "response-static"}
_SUBJECT = "health checks"


class ResponseOriginAlerts:
    """Raises warnings when agents report that checks are answered by something other than the
    application, such as a cache. There is one warning per kind of finding.
    """

    def __init__(self, alerts: Alerts) -> None:
        self._alerts = alerts
        self._suspects: dict[str, tuple[Report, list[int]]] = {}
        """Each agent's latest report with the indexes of its suspicious responses."""
        self._shown: frozenset[tuple[OriginNote, Monitor]] = frozenset()

    def add_report(self, report: Report, agents: Collection[str]) -> None:
        """Update the warnings from a report, and forget agents that are not in ``agents``."""
        if not report.complete:
            return  # A newly started agent has not seen all responses yet.
        last = self._suspects.get(report.agent)
        if last is not None and last[0].origins is report.origins:
            indexes = last[1]
        else:
            indexes = [i for i, note in report.origins.items() if note in _KINDS]
        self._suspects[report.agent] = report, indexes
        self._suspects = {name: one for name, one in self._suspects.items() if name in agents}
        found = frozenset(
            (one.origins[i], one.monitors.monitors[i])
            for one, suspects in self._suspects.values()
            for i in suspects
            if one.votes[i] == UP and not _is_reached_by_another_check(one, i)
        )
        if found != self._shown:
            self._shown = found
            self._show()

    def _show(self) -> None:
        for note, kind in _KINDS.items():
            monitors = [monitor for one, monitor in self._shown if one == note]
            if not monitors:
                self._alerts.clear(kind)
                continue
            urls = join_limited(sorted(set(map(checked_url, monitors))), 3)
            advice = origin_advice(note, is_auto_detected=all(map(is_page_check, monitors)))
            step = f"check the application, and drain the server if it is down; {advice}"
            self._alerts.put("warning", kind, _SUBJECT, describe_origin(note, urls), step)


def _is_reached_by_another_check(report: Report, index: int) -> bool:
    """Return whether another HTTP check with the same address, port and Host header passes and
    appears to reach the application.
    """
    listed = report.monitors
    monitor = listed.monitors[index]
    return any(
        report.votes[i := listed.index_of[other]] == UP and i not in report.origins
        for other in listed.by_host_port[monitor.host, monitor.port]
        if other.protocol in HTTP_PROTOCOLS and other.host_header == monitor.host_header
    )
