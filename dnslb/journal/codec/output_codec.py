"""Encodes the controller's decisions and status as journal lines.

Only what changed since the previous step is written.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import fields, replace

from dnslb.decide.events_and_actions import Action, ApplyPlan, Log, PublishStatus
from dnslb.journal.codec.line_format import (
    AgentsLine,
    AgentStatusEntry,
    AlertLine,
    AlertListLine,
    DnsChangeLine,
    EndpointLine,
    JournalLine,
    LoadBalancerLine,
    LoadBalancerRemovedLine,
    LogEntryLine,
    PlanSubmittedLine,
)
from dnslb.model.operator_commands import Cordon, Override
from dnslb.model.views.status import (
    AgentView,
    ChangeView,
    ControllerStatus,
    LoadBalancerView,
    LogEntry,
    StatusAlert,
    changed_views,
)

UNFINISHED_CHANGE_STATES = ("pending", "held", "applying")


def encode_log_entry(entry: LogEntry, *, is_controller: bool) -> LogEntryLine:
    return LogEntryLine(entry.at_wall, entry.kind, entry.message, dict(entry.fields), is_controller)


class OutputWriter:
    """Encodes the actions of consecutive controller steps as journal lines."""

    def __init__(self) -> None:
        self._last_views_by_lb: Mapping[str, LoadBalancerView] = {}
        self._endpoint_lines_by_lb: dict[str, dict[str, EndpointLine]] = {}
        self._last_changes: tuple[ChangeView, ...] = ()
        self._written_changes_by_id: dict[str, ChangeView] = {}
        self._last_agents: list[AgentStatusEntry] = []
        self._last_alerts: tuple[StatusAlert, ...] = ()
        self._gate_reason: str | None = None

    def lines(self, actions: Iterable[Action]) -> Iterator[JournalLine]:
        for action in actions:
            match action:
                case Log(entry):
                    yield encode_log_entry(entry, is_controller=True)
                case ApplyPlan(plan):
                    yield PlanSubmittedLine(plan.zone, plan.id, plan.term)
                case PublishStatus(status):
                    yield from self.encode_status(status)
                case _:
                    pass

    def encode_status(self, status: ControllerStatus) -> Iterator[JournalLine]:
        yield from self._encode_lb_updates(status.loadbalancers, status.at.wall)
        if status.changes is not self._last_changes:
            self._last_changes = status.changes
            yield from self._encode_change_updates(status.changes)
        agents = [_to_agent_entry(agent) for agent in status.agents]
        if agents != self._last_agents:
            self._last_agents = agents
            yield AgentsLine(agents)
        if status.attention is not self._last_alerts or status.gate != self._gate_reason:
            self._last_alerts = status.attention
            self._gate_reason = status.gate
            yield AlertListLine(list(map(AlertLine.from_alert, status.attention)), status.gate)

    def _encode_lb_updates(
        self, views: Mapping[str, LoadBalancerView], at_wall: float
    ) -> Iterator[JournalLine]:
        old_views, self._last_views_by_lb = self._last_views_by_lb, views
        if views is old_views:
            return
        updated_views = changed_views(views, old_views)
        retained_count = len(views) - sum(view.name not in old_views for view in updated_views)
        if retained_count < len(old_views):
            for name in old_views.keys() - views.keys():
                del self._endpoint_lines_by_lb[name]
                yield LoadBalancerRemovedLine(at_wall, name)
        for view in updated_views:
            yield self._encode_loadbalancer(view, at_wall)

    def _encode_loadbalancer(self, view: LoadBalancerView, at_wall: float) -> LoadBalancerLine:
        old_lines = self._endpoint_lines_by_lb.get(view.name, {})
        new_lines = {
            endpoint_view.endpoint.id: EndpointLine(
                endpoint_view.endpoint.id,
                *endpoint_view.verdict,
                endpoint_view.counts_as,
                endpoint_view.since_wall,
                endpoint_view.published,
                endpoint_view.flap_count,
                endpoint_view.reason,
                _as_plain_override(endpoint_view.override),
            )
            for endpoint_view in view.endpoints
        }
        self._endpoint_lines_by_lb[view.name] = new_lines
        return LoadBalancerLine(
            wall=at_wall,
            name=view.name,
            zone=view.zone,
            state=view.state,
            living=view.healthy_count,
            desired=list(view.desired),
            published=None if view.published is None else list(view.published),
            rule=view.rule,
            sentence=view.sentence,
            frozen=view.frozen,
            count=view.total,
            endpoints=[
                line
                for endpoint_id, line in new_lines.items()
                if old_lines.get(endpoint_id) != line
            ],
            gone=[endpoint_id for endpoint_id in old_lines if endpoint_id not in new_lines],
            ipv4=view.ipv4_health,
            maintenance=view.maintenance.reason if view.maintenance else None,
        )

    def _encode_change_updates(self, changes: tuple[ChangeView, ...]) -> Iterator[JournalLine]:
        """Yield a line for each DNS change that is new, updated or superseded.

        Only the newest entry for a change id is used; older entries with that id are finished.
        """
        by_id = {change.id: change for change in reversed(changes)}
        for change_id, change in self._written_changes_by_id.items():
            if change_id not in by_id and change.state in UNFINISHED_CHANGE_STATES:
                yield DnsChangeLine(replace(change, state="superseded"))
        for change_id, change in by_id.items():
            if self._written_changes_by_id.get(change_id) != change:
                yield DnsChangeLine(change)
        self._written_changes_by_id = by_id


def _as_plain_override(override: Override | None) -> Override | None:
    """Return an override without the fields of a subclass, which are not journaled."""
    if not isinstance(override, Cordon):
        return override
    return Override(*(getattr(override, field.name) for field in fields(Override)))


def _to_agent_entry(view: AgentView) -> AgentStatusEntry:
    return AgentStatusEntry(view.name, view.fresh, view.is_suspect, view.healthy, view.sentence)
