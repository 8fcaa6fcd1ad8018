"""Reconstructs the controller's state at a past time from the preceding journal lines."""

from collections import deque
from collections.abc import Iterator
from dataclasses import replace
from functools import cache

from dnslb.decide.events_and_actions import (
    Committed,
    LeaseChanged,
    PublicationChecked,
    ReportArrived,
    SettingsChanged,
    StateLoaded,
    ZoneResultBatch,
)
from dnslb.decide.status.peer_changes import changes_between
from dnslb.journal.codec import line_format
from dnslb.journal.codec.input_codec import EventDecoder
from dnslb.journal.reader import OnSkip, log_skipped_line
from dnslb.model.balancers.endpoint_input_parsing import redact_selector
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.cname import MANAGED_RTYPES
from dnslb.model.current_time import Now
from dnslb.model.dns.records import Plan, RRsetKey, VerificationReport
from dnslb.model.election.lease import Lease
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.stored_state import State
from dnslb.model.views.status import (
    AgentView,
    ChangeView,
    ControllerStatus,
    Decision,
    EndpointView,
    LoadBalancerView,
    StatusAlert,
    ZoneView,
)
from dnslb.model.votes.health import Report, Verdict

DECISIONS_PER_LB_MAX = 20
CHANGES_MAX = 1000


class ReconstructedState:
    """The controller's inputs and status at one point in a journal, built line by line."""

    def __init__(self, on_skip: OnSkip = log_skipped_line) -> None:
        self._on_skip = on_skip
        # The time of the last event.
        self.now = Now(0.0, 0.0, 0.0)
        # The id of the process that wrote the lines.
        self.run = ""
        # Whether the lines being added belong to the snapshot at the start of a file.
        self.is_in_snapshot = False
        # When the withdrawal guard's stored state was last updated.
        self.guard_updated_wall = 0.0
        self._event_reader = EventDecoder(lambda zone, plan_id: Plan(zone, (), 0))
        self.settings = Settings()
        self._lease: Lease | None = None
        self._verifications_by_zone: dict[str, VerificationReport] = {}
        self.reports_by_agent: dict[str, Report] = {}
        self._lines_by_lb: dict[str, line_format.LoadBalancerLine] = {}
        self._endpoint_lines: dict[str, dict[str, line_format.EndpointLine]] = {}
        self._decisions_by_lb: dict[str, deque[Decision]] = {}
        self._changes_by_id: dict[str, ChangeView] = {}
        self._agents: list[line_format.AgentStatusEntry] = []
        self._alerts: tuple[StatusAlert, ...] = ()
        self._gate: str | None = None
        self._leader = ""
        # Many lines repeat few endpoint ids.
        self._redact_id = cache(redact_selector)

    def apply_line(self, line: line_format.AnyLine) -> None:
        if isinstance(line, line_format.InputLine):
            self.now = line.at
        match line:
            case line_format.HeaderLine():
                self.run = line.run
                self.is_in_snapshot = not line.first
            case line_format.SnapshotEndLine():
                self.is_in_snapshot = False
            case (
                line_format.SettingsLine()
                | line_format.StoredStateLine()
                | line_format.ReportLine()
                | line_format.MonitorListLine()
                | line_format.GenericEventLine(name="lease" | "sighted")
            ):
                self._add_event(line)
            case line_format.EventBatchLine(events=events) if any(
                name == "sighted" for name, _ in events
            ):
                self._add_event(line)
            case line_format.LoadBalancerLine():
                self._add_loadbalancer(line)
            case line_format.LoadBalancerRemovedLine(name=name):
                self._remove_loadbalancer(name)
            case line_format.DnsChangeLine(change=change):
                self._add_change(change)
            case line_format.LogEntryLine(kind="election", fields={"leader": str(leader)}):
                self._leader = leader
            case line_format.AgentsLine(agents=agents):
                self._agents = agents
            case line_format.AlertListLine(rows=alert_lines, gate=gate):
                self._alerts = tuple(alert.to_alert() for alert in alert_lines)
                self._gate = gate
            case _:
                pass

    def _add_change(self, change: ChangeView) -> None:
        self._changes_by_id.pop(change.id, None)
        self._changes_by_id[change.id] = change
        if len(self._changes_by_id) > CHANGES_MAX:
            del self._changes_by_id[next(iter(self._changes_by_id))]

    def _add_event(self, line: line_format.AnyLine) -> None:
        old_state = self.stored_state
        match self._event_reader.try_decode(line, self._on_skip):
            case SettingsChanged(settings):
                self.settings = settings
            case LeaseChanged(lease):
                self._lease = lease
                if lease is None:
                    self._verifications_by_zone.clear()
            case PublicationChecked(verification):
                self._verifications_by_zone[verification.zone] = verification
            case ZoneResultBatch(results):
                reports = (r.report for r in results if isinstance(r, PublicationChecked))
                self._verifications_by_zone.update((report.zone, report) for report in reports)
            case ReportArrived(report):
                self.reports_by_agent[report.agent] = report
            case StateLoaded(state, guard_age_s):
                self.guard_updated_wall = self.now.wall - guard_age_s
                if self._leader and not self.is_in_snapshot:
                    reason = f"applied by {self._leader}"
                    at_wall = self.now.wall
                    for change in changes_between(old_state, state, at_wall, reason):
                        self._add_change(change)
            case Committed(_, state) if state.guard != old_state.guard:
                self.guard_updated_wall = self.now.wall

    def _add_loadbalancer(self, line: line_format.LoadBalancerLine) -> None:
        self._lines_by_lb[line.name] = line
        lines_by_endpoint = self._endpoint_lines.setdefault(line.name, {})
        # Up to 0.12.0, an id had the check's whole query or command.
        lines_by_endpoint.update((self._redact_id(e.id), e) for e in line.endpoints)
        decision = Decision(line.wall, tuple(line.desired), line.rule, line.sentence)
        history = self._decisions_by_lb.setdefault(line.name, deque(maxlen=DECISIONS_PER_LB_MAX))
        if not history or replace(history[-1], at_wall=decision.at_wall) != decision:
            history.append(decision)

    def _remove_loadbalancer(self, name: str) -> None:
        for table in (self._lines_by_lb, self._endpoint_lines, self._decisions_by_lb):
            table.pop(name, None)

    @property
    def stored_state(self) -> State:
        return self._event_reader.state

    @property
    def fresh_reports(self) -> Iterator[Report]:
        """The latest report of each agent whose report is still fresh."""
        for agent in self._agents:
            if agent.fresh and (report := self.reports_by_agent.get(agent.name)) is not None:
                yield report

    @property
    def zones_by_lb(self) -> dict[str, str | None]:
        """The zone of each load balancer, or None if no zone was found for it."""
        return {line.name: line.zone for line in self._lines_by_lb.values()}

    @property
    def published_addresses_by_lb(self) -> dict[str, tuple[str, ...]]:
        """The addresses in DNS for each load balancer whose records are known."""
        by_name = {line.name: self.published_ips(line) for line in self._lines_by_lb.values()}
        return {name: addresses for name, addresses in by_name.items() if addresses is not None}

    @property
    def expanded_settings(self) -> Settings:
        """The settings with the stored discovered names, endpoints and auto-detected checks."""
        state = self.stored_state
        return self.settings.with_discovery(state.discovered, state.auto_checks)

    def status(self, at_wall: float) -> tuple[ControllerStatus, Now]:
        """Return the status and the clock readings at time ``at_wall``.

        This assumes that nothing changed between the last journal line that was applied and
        ``at_wall``.
        """
        now = self.now.advanced_by(max(0.0, at_wall - self.now.wall))
        settings = self.expanded_settings
        views_by_lb = {
            name: self._lb_view(line, settings.by_name[name])
            for name, line in self._lines_by_lb.items()
            if name in settings.by_name
        }
        status = ControllerStatus(
            revision=0,
            at=now,
            monitors=settings.monitors,
            loadbalancers=views_by_lb,
            agents=tuple(map(self._agent_view, self._agents)),
            zones={name: _zone(report) for name, report in self._verifications_by_zone.items()},
            changes=tuple(reversed(self._changes_by_id.values())),
            lease=self._lease,
            gate=self._gate,
            operator=self._event_reader.state.operator,
            released_names=(),
            attention=self._alerts,
            dry_run=settings.dry_run,
            counters={},
            name_tables=settings.name_tables,
            server_by_address=settings.server_by_address,
        )
        return status, now

    def _agent_view(self, agent: line_format.AgentStatusEntry) -> AgentView:
        name, is_fresh, is_suspect, up_count, message = agent
        report = self.reports_by_agent.get(name)
        seen_mono = None if report is None else report.produced_mono
        return AgentView(
            name,
            fresh=is_fresh,
            is_suspect=is_suspect,
            seen_mono=seen_mono,
            report=report,
            healthy=up_count,
            skew_s=None,
            sentence=message,
        )

    def _lb_view(self, line: line_format.LoadBalancerLine, lb: LoadBalancer) -> LoadBalancerView:
        lines_by_endpoint = self._endpoint_lines[line.name]

        def build_endpoint_views() -> tuple[EndpointView, ...]:
            return tuple(
                EndpointView(
                    endpoint=endpoint,
                    verdict=Verdict(ep_line.state, ep_line.ups, ep_line.downs, ep_line.unknowns),
                    counts_as=ep_line.counts_as,
                    since_wall=ep_line.since_wall,
                    override=ep_line.override,
                    published=ep_line.published,
                    flap_count=ep_line.flaps,
                    reason=ep_line.reason,
                    monitors=(endpoint.monitor,),
                    server_name=lb.server_by_address.get(endpoint.address, ""),
                )
                for endpoint in lb.endpoints
                if (ep_line := lines_by_endpoint.get(endpoint.id)) is not None
            )

        return LoadBalancerView(
            name=line.name,
            config=lb,
            zone=line.zone,
            state=line.state,
            healthy_count=line.living,
            total=line.count,
            disputed=(),
            desired=tuple(line.desired),
            published=self.published_ips(line),
            rule=line.rule,
            sentence=line.sentence,
            frozen=line.frozen,
            history=tuple(self._decisions_by_lb[line.name]),
            ttl=lb.policy.ttl,
            build=build_endpoint_views,
            declared_by=lb.declared_by,
        )

    def published_ips(self, line: line_format.LoadBalancerLine) -> tuple[str, ...] | None:
        """Return the load balancer's addresses in DNS, or None if they are unknown.

        A follower does not read zones, so its result comes from the state that the leader stored.
        """
        owned_rrsets_by_key = self.stored_state.owned
        rrsets = [owned_rrsets_by_key.get(RRsetKey(line.name, rtype)) for rtype in MANAGED_RTYPES]
        if self._lease is not None or not any(rrsets):
            return None if line.published is None else tuple(line.published)
        return tuple(value for rrset in rrsets if rrset is not None for value in rrset.values)


def _zone(report: VerificationReport) -> ZoneView:
    """Build a zone's status from a verification report.

    Only the name servers' responses are filled in, because the journal does not record the other
    fields.
    """
    served_ips_by_key = dict(report.served_ips)
    return ZoneView(
        name=report.zone,
        last_read_wall=None,
        last_success_wall=None,
        is_in_flight=False,
        failure_count=0,
        error=None,
        blocked=None,
        served_ips=served_ips_by_key,
    )
