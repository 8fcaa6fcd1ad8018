"""Interprets the parameters of ``GET /v1/report``, and selects its names or servers. No I/O."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from dnslb.api.codec import Malformed
from dnslb.api.labels import format_labels, has_labels
from dnslb.api.report import PARTLY_DOWN_S_MIN, Report
from dnslb.api.server_names import server_of
from dnslb.control.history.outage_report import ReportBuilder
from dnslb.control.history.outage_timelines import OutageHistory, join_addresses
from dnslb.control.history.selectors import selected_addresses
from dnslb.control.names import parse_labels
from dnslb.control.why import parse_period
from dnslb.errors import HistoryUnavailable
from dnslb.model.current_time import Now
from dnslb.model.views.status import ControllerStatus
from dnslb.model.votes.conditions import (
    FULL_MONTHS_KEPT,
    Month,
    SubjectKind,
    months_between,
)
from dnslb.net.http.messages import ServerRequest

_MARGIN_S = 2 * PARTLY_DOWN_S_MIN


class ReportQuery(NamedTuple):
    """The period and the selection of a report."""

    since_wall: float
    until_wall: float
    kind: SubjectKind = "name"
    lb: str = ""
    server: str = ""
    labels: Mapping[str, str] = frozendict()

    def history_needed(self, now_wall: float) -> tuple[list[Month], float]:
        """Return the months to read, and until when.

        That is a little more than the period, to tell how long an outage at its edge has lasted.
        """
        oldest_wall = Month.at(now_wall).plus(-FULL_MONTHS_KEPT).start_wall
        since_wall = max(self.since_wall - _MARGIN_S, oldest_wall)
        until_wall = min(self.until_wall + _MARGIN_S, round(now_wall, 3))
        return [*months_between(since_wall, until_wall)], until_wall

    def build_report(self, history: OutageHistory, status: ControllerStatus) -> Report:
        """Return the report. Raises `HistoryUnavailable` if the selection matches nothing."""
        timelines = history.timelines
        if self.kind == "server":
            timelines = join_addresses(timelines, status.server_by_address)
        if self.lb or self.server or self.labels:
            selected = self._select(timelines, status)
            timelines = {key: timelines[key] for key in selected if key in timelines}
        period = self.since_wall, self.until_wall
        history = history._replace(timelines=timelines)
        return ReportBuilder(history, self.kind, period, status.server_by_address).build()

    def _select(self, recorded: Collection[str], status: ControllerStatus) -> Collection[str]:
        """Return the selected names or servers, by today's labels and endpoints."""
        views = status.loadbalancers
        if self.server:
            addresses = selected_addresses(self.server, status)
            servers = {server_of(address, status.server_by_address) for address in addresses}
            is_current = any(addresses.intersection(view.addresses) for view in views.values())
            if not is_current and servers.isdisjoint(recorded):
                raise HistoryUnavailable(f"there is no data for {self.server[:255]} in that period")
            return servers
        names: Collection[str] = {*views, *(recorded if self.kind == "name" else ())}
        if self.lb and not (names := status.matching_names(self.lb, names)):
            raise HistoryUnavailable(f"unknown load balancer {self.lb}; see dnslbctl names")
        if self.labels:
            current = (views[name] for name in names if name in views)
            names = [view.name for view in current if has_labels(view.config.labels, self.labels)]
            if not names:
                label_text = format_labels(self.labels)
                raise HistoryUnavailable(f"no name matches {label_text}; see dnslbctl names")
        if self.kind == "name":
            return names
        used = {view.endpoint.address for name in names for view in views[name].endpoints}
        return {server_of(address, status.server_by_address) for address in used}


def parse_report_query(request: ServerRequest, lb: str, now: Now) -> ReportQuery:
    """Parse the query parameters, of which the caller has parsed ``lb``. Raises `Malformed`."""
    parameters = request.parameters
    since_wall, until_wall = parse_period(parameters, now, default_s=7 * 86400)
    until_wall = round(min(until_wall, now.wall), 3)
    server = parameters.get("called", "")
    labels = parse_labels(request)
    by = parameters.get("by", "server" if server else "name")
    if by not in ("name", "server"):
        raise Malformed(f"by: invalid value {by[:40]!r}; expected name or server")
    if server and (by == "name" or lb or labels):
        raise Malformed("called selects a server, so it excludes lb, label and by=name")
    kind: SubjectKind = "name" if by == "name" else "server"
    return ReportQuery(min(round(since_wall, 3), until_wall), until_wall, kind, lb, server, labels)
