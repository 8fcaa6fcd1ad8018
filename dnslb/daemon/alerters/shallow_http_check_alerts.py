"""Raises alerts for HTTP checks that pass without reaching the application.

Nothing is reported if another HTTP check of the same website and server shows no such sign, or
while the check of ``options-path`` fails. Members do not relay the signs to each other.
"""

from collections.abc import Callable, Collection, Mapping

from dnslb.advice.response_origin import (
    describe_check_url,
    describe_origin,
    origin_advice,
)
from dnslb.api.alert_kinds import Kind
from dnslb.api.text import join_limited
from dnslb.model.balancers.auto_checks.kinds import is_options_check
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.checks.monitor import HTTP_PROTOCOLS, Monitor
from dnslb.model.checks.response_origin import STATIC_FILE_ALERT_S, OriginNote
from dnslb.model.votes.health import UP, Report
from dnslb.net.clock import wall_s
from dnslb.ports import Alerts

_WARNING_KIND_BY_ORIGIN: Mapping[OriginNote, Kind] = {
    "stale": Kind.RESPONSE_STALE,
    "became-file": Kind.RESPONSE_STATIC,
}
"""The alert kinds for responses that suggest that the application is already down."""
_INFO_KIND_BY_ORIGIN: Mapping[OriginNote, Kind] = {
    "cache": Kind.CHECK_CACHED,
    "file": Kind.CHECK_STATIC,
    "proxy": Kind.CHECK_PROXY,
    "redirect": Kind.CHECK_PROXY,
}
"""The alert kinds for checks that would miss a failure. A static site is fine, so they are info."""
_ALERT_SUBJECT = "health checks"
_REDIRECT_SUBJECT = "redirected health checks"
type _ShallowChecks = frozenset[tuple[OriginNote, Monitor]]


class ResponseOriginAlerter:
    """Fires alerts when something other than the application, such as a cache, answers checks.

    There is one alert per kind of finding. A restarted agent cannot know that a static file has
    replaced the application, so `response-static` continues for as long as its incident is open and
    the check gets a file, up to `STATIC_FILE_ALERT_S`.

    The warnings advise a drain, so they leave out the checks for which ``is_drained`` is true.
    """

    def __init__(
        self,
        alerts: Alerts,
        wall_clock: Callable[[], float] = wall_s,
        is_drained: Callable[[Monitor], bool] = lambda monitor: False,
    ) -> None:
        self._alerts = alerts
        self._wall_clock = wall_clock
        self._is_drained = is_drained
        # The checks that a warning is about, or would be without their drain.
        self._suspects: set[Monitor] = set()
        self._drained_suspects: set[Monitor] = set()
        self._has_static_incident = False
        # The checks that `response-static` is about; None if only an earlier process knew them.
        self._became_static: set[Monitor] | None = None
        # Each agent's latest report, and its checks that pass without reaching the application.
        self._by_agent: dict[str, tuple[Report, _ShallowChecks]] = {}

    def add_report(
        self, report: Report, agent_names: Collection[str], lbs: Collection[LoadBalancer] = ()
    ) -> None:
        """Update the alerts from a report, and forget agents that are not in ``agent_names``."""
        if not report.has_all_results:
            return  # A newly started agent has not seen all responses yet.
        last_report, old_findings = self._by_agent.get(report.agent, (None, frozenset()))
        has_same_results = last_report is not None and _has_same_results(last_report, report)
        new_findings = old_findings if has_same_results else _find_shallow_checks(report, lbs)
        self._by_agent[report.agent] = report, new_findings
        removed_agents = [name for name in self._by_agent if name not in agent_names]
        for name in removed_agents:
            del self._by_agent[name]
        has_changed = new_findings is not old_findings and new_findings != old_findings
        has_changed |= self._drained_suspects != set(filter(self._is_drained, self._suspects))
        had_static_incident = self._has_static_incident
        self._has_static_incident = any(
            self._wall_clock() - alert.since_wall < STATIC_FILE_ALERT_S
            for alert in self._alerts.in_open_incidents(Kind.RESPONSE_STATIC).values()
        )
        if removed_agents or has_changed or had_static_incident != self._has_static_incident:
            self._update_alerts(frozenset(f for _, items in self._by_agent.values() for f in items))

    def _update_alerts(self, shallow_checks: _ShallowChecks) -> None:
        still_static = self._track_static_checks(shallow_checks)
        warned = (monitor for note, monitor in shallow_checks if note in _WARNING_KIND_BY_ORIGIN)
        self._suspects = still_static.union(warned)
        self._drained_suspects = set(filter(self._is_drained, self._suspects))
        for note, alert_kind in {**_WARNING_KIND_BY_ORIGIN, **_INFO_KIND_BY_ORIGIN}.items():
            origin_monitors = (monitor for origin, monitor in shallow_checks if origin == note)
            monitors = sorted(origin_monitors, key=describe_check_url)
            is_continued = note == "became-file" and not monitors
            if is_continued:
                monitors = sorted(still_static, key=describe_check_url)
            if note in _WARNING_KIND_BY_ORIGIN:
                monitors = [m for m in monitors if m not in self._drained_suspects]
            subject = _REDIRECT_SUBJECT if note == "redirect" else _ALERT_SUBJECT
            if not monitors:
                self._alerts.clear(alert_kind, subject)
                continue
            urls_text = join_limited(list(dict.fromkeys(map(describe_check_url, monitors))), 3)
            text = describe_origin(note, urls_text)
            if is_continued:
                text = (
                    "a health check changed from the application's response to a static file, "
                    f"and these checks still get a static file: {urls_text}"
                )
            advice = origin_advice(note, monitors)
            if note in _WARNING_KIND_BY_ORIGIN:
                next_step = f"check the application, and drain the server if it is down; {advice}"
                self._alerts.put("warning", alert_kind, subject, text, next_step)
            else:
                self._alerts.put("info", alert_kind, subject, text, advice)

    def _track_static_checks(self, shallow_checks: _ShallowChecks) -> set[Monitor]:
        """Return the checks that get a file, and that the open incident may be about."""
        if not self._has_static_incident:
            self._became_static = None
        if changed := {monitor for note, monitor in shallow_checks if note == "became-file"}:
            self._became_static = changed.union(self._became_static or ())
        if not self._has_static_incident:
            return set()
        static = {monitor for note, monitor in shallow_checks if note == "file"}
        return static if self._became_static is None else static & self._became_static


def _has_same_results(last_report: Report, report: Report) -> bool:
    is_same_list = last_report.monitors is report.monitors and last_report.origins is report.origins
    return is_same_list and last_report.votes == report.votes


def _find_shallow_checks(report: Report, lbs: Collection[LoadBalancer]) -> _ShallowChecks:
    """Return the checks in a report that pass without reaching the application.

    A site with ``options-path`` is left out even while that check fails or has not started yet,
    unless its response does not come from the application either.
    """
    if not report.origins:
        return frozenset()
    monitors = report.monitors.monitors
    covered_sites = {
        _site_key(s.monitor)
        for lb in lbs
        if lb.auto_checks.options_path
        for s in lb.auto_checks.servers
    } - {_site_key(monitors[i]) for i in report.origins if is_options_check(monitors[i])}
    return frozenset(
        (origin_note, monitors[i])
        for i, origin_note in report.origins.items()
        if report.votes[i] == UP
        and _site_key(monitors[i]) not in covered_sites
        and not _another_check_reaches_app(report, i)
    )


def _site_key(monitor: Monitor) -> tuple[str, str | None]:
    return monitor.host, monitor.host_header


def _another_check_reaches_app(report: Report, monitor_index: int) -> bool:
    """Return whether another HTTP check with the same address, port and Host header passes and
    appears to reach the application.
    """
    monitor_list = report.monitors
    monitor = monitor_list.monitors[monitor_index]
    return any(
        report.votes[i := monitor_list.index_of[sibling]] == UP and i not in report.origins
        for sibling in monitor_list.by_host_port[monitor.host, monitor.port]
        if sibling.protocol in HTTP_PROTOCOLS and sibling.host_header == monitor.host_header
    )
