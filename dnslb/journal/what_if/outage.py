"""Simulates what dnslb would do if endpoints, sites or agents failed now."""

from collections.abc import Container, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from dnslb.api.server_names import explain_unknown_server
from dnslb.decide.events_and_actions import ReportArrived
from dnslb.errors import HistoryUnavailable, InvalidValue
from dnslb.journal.failover_time import DetectionTime, estimate_detection_time
from dnslb.journal.reconstruct import ReconstructedState
from dnslb.journal.what_if.simulated_controller import (
    SimulatedChange,
    Simulation,
    with_arrival_time,
)
from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.balancers.site_names import site_in
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.views.status import ChangeView, StatusAlert
from dnslb.model.votes.health import DOWN, Report

WARM_UP_S = 120.0
"""Simulated warm-up time: a simulation starts like a new daemon and needs time to settle."""
OUTAGE_DURATION_S = 600.0
"""How long the simulation runs after the outage begins."""
REPORT_INTERVAL_S = 10.0
_AGENT_PREFIX = "agent:"
_SIMULATED_REASON = Reason("other", "simulated")


@dataclass(frozen=True, slots=True)
class SimulatedOutage:
    """The result of a simulated outage."""

    began_wall: float
    """The simulated time at which all agents report the failure."""
    detection_time: DetectionTime | None
    """How long the agents would take to detect the outage; None if only agents fail in the
    simulation.
    """
    changes: list[SimulatedChange]
    """The DNS changes that would be made, with their times."""
    held_changes: list[ChangeView]
    """The changes that would be held for approval."""
    alerts: list[StatusAlert]
    """The new alerts, excluding informational ones."""

    @property
    def decision_lags_s(self) -> list[float]:
        """The seconds from the detection of the outage to the decision on each simulated change."""
        return [change.wall - self.began_wall for change in self.changes]


def simulate_outage(
    state: ReconstructedState, wall_time: float, subjects: Sequence[str]
) -> SimulatedOutage:
    """Simulate the failure of ``subjects``, starting from a reconstructed state.

    A subject is an endpoint, a site (``site:fra``) or an agent that stops reporting (``agent:a1``).
    Raises `InvalidValue` for an unknown subject, and `HistoryUnavailable` if the instance had no
    check results yet.
    """
    outage = _resolve_subjects(state, subjects)
    reports = list(state.fresh_reports)
    simulation = Simulation(state.settings, state)
    _advance(simulation, reports, WARM_UP_S)
    start_wall = simulation.now.wall
    status = simulation.status
    real_status, _ = state.status(wall_time)
    if status.gate is not None and real_status.gate is not None:
        raise HistoryUnavailable(f"cannot simulate an outage yet: {real_status.gate}")
    baseline_count = len(simulation.changes)
    old_alerts = {alert[:3] for alert in status.attention}
    held_ids = {change.id for change in status.changes if change.state == "held"}
    reports = [
        _with_down_votes(r, outage.monitors_by_id) for r in reports if r.agent not in outage.agents
    ]
    _advance(simulation, reports, OUTAGE_DURATION_S)
    status = simulation.status
    new_alerts = (alert for alert in status.attention if alert[:3] not in old_alerts)
    return SimulatedOutage(
        start_wall,
        estimate_detection_time(outage.monitors_by_id.values()) if outage.monitors_by_id else None,
        simulation.changes[baseline_count:],
        [c for c in status.changes if c.state == "held" and c.id not in held_ids],
        [alert for alert in new_alerts if alert.severity != "info" and alert.part_of is None],
    )


def _advance(simulation: Simulation, reports: Sequence[Report], duration_s: float) -> None:
    """Advance the simulation by ``duration_s`` while the agents keep repeating their reports."""
    end_time = simulation.now.advanced_by(duration_s)
    while simulation.now.mono < end_time.mono:
        for report in reports:
            simulation.deliver(ReportArrived(with_arrival_time(report, simulation.now)))
        simulation.run_until(min(simulation.now.advanced_by(REPORT_INTERVAL_S), end_time))


class _FailedSubjects(NamedTuple):
    """The agents and monitors (by id) that fail in a simulated outage."""

    agents: set[str]
    monitors_by_id: dict[str, Monitor]


def _resolve_subjects(state: ReconstructedState, subjects: Sequence[str]) -> _FailedSubjects:
    settings = state.expanded_settings
    endpoints = [endpoint for lb in settings.loadbalancers for endpoint in lb.endpoints]
    failed_subjects = _FailedSubjects(set(), {})
    for subject in subjects:
        if subject.startswith(_AGENT_PREFIX):
            agent = subject.removeprefix(_AGENT_PREFIX)
            if agent not in settings.agents:
                raise InvalidValue(f"unknown agent {agent}; {_describe_choices(settings.agents)}")
            failed_subjects.agents.add(agent)
            continue
        selector = normalize_selector(subject)
        selected = (endpoint for lb in settings.loadbalancers for endpoint in lb.select(selector))
        monitors = {endpoint.monitor.id: endpoint.monitor for endpoint in selected}
        if not monitors and (site := site_in(selector)) is not None:
            sites = sorted({endpoint.site for endpoint in endpoints if endpoint.site})
            raise InvalidValue(f"unknown site {site}; {_describe_choices(sites)}")
        if not monitors:
            hint = explain_unknown_server(subject, settings.servers_by_group)
            raise InvalidValue(f"unknown endpoint {subject}; {hint or 'see dnslbctl endpoints'}")
        failed_subjects.monitors_by_id.update(monitors)
    return failed_subjects


def _describe_choices(names: Sequence[str]) -> str:
    return f"choose from {', '.join(names)}" if names else "none is configured"


def _with_down_votes(report: Report, down_ids: Container[str]) -> Report:
    votes = bytearray(report.votes)
    reasons_by_index = dict(report.reasons)
    for index, monitor in enumerate(report.monitors.monitors):
        if monitor.id in down_ids:
            votes[index] = DOWN
            reasons_by_index[index] = _SIMULATED_REASON
    return replace(report, votes=bytes(votes), reasons=reasons_by_index)
