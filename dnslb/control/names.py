"""Builds the response of ``GET /v1/names`` from a status. No I/O."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import cache
from typing import NamedTuple
from urllib.parse import parse_qs

from dnslb.api import messages
from dnslb.api.codec import Malformed, to_time
from dnslb.api.labels import InvalidLabel, has_labels, parse_selector
from dnslb.api.names import SORT_KEYS, STATES, sort_names, summarize_name
from dnslb.control.serializers import json_list_chunks, watch_lb_fields
from dnslb.control.servers import ServerQuery, parse_choices, parse_server_selection, server_use
from dnslb.model.checks.monitor import Monitor
from dnslb.model.views.status import ControllerStatus, LoadBalancerView
from dnslb.net.http.messages import ServerRequest

_ENDPOINTS_PER_STEP = 300

type CertificateLookup = Callable[[], Mapping[Monitor, float]]
"""Returns the Unix time at which each certificate that the built-in agent has verified expires."""


class NameQuery(NamedTuple):
    """A selection of names to list. Their rows always cover all their servers."""

    servers: ServerQuery = ServerQuery()
    """Selects the names that have a matching endpoint."""
    labels: Mapping[str, str] = frozendict()
    states: Sequence[str] = ()
    sort_keys: Sequence[str] = ("state",)

    def selects(self, lb: LoadBalancerView) -> bool:
        servers = self.servers
        if servers.lb_names is not None and lb.name not in servers.lb_names:
            return False
        if self.states and lb.state not in self.states:
            return False
        if not has_labels(lb.config.labels, self.labels):
            return False
        if servers.selector is None and not servers.sites:
            return True  # A frozen name has no endpoints.
        return any(servers.selects(lb, view) for view in lb.endpoints)


def parse_name_query(
    request: ServerRequest, lb_names: Collection[str] | None, status: ControllerStatus
) -> NameQuery:
    """Parse the query parameters. Raises `Malformed` for a bad label, state, site or sort key."""
    parameters = request.parameters
    return NameQuery(
        parse_server_selection(parameters, lb_names, status),
        parse_labels(request),
        parse_choices(parameters, "state", STATES),
        parse_choices(parameters, "sort", [*SORT_KEYS]) or ("state",),
    )


def parse_labels(request: ServerRequest) -> Mapping[str, str]:
    """Return the labels that a request's ``label`` parameters require. Raises `Malformed`."""
    if "label" not in request.parameters:
        return {}
    # Every repetition counts, because the last one alone would select more names.
    selectors = parse_qs(request.query, keep_blank_values=True)["label"]
    try:
        return parse_selector(",".join(selectors))
    except InvalidLabel as error:
        raise Malformed(str(error)) from error


def name_chunks(
    status: ControllerStatus, query: NameQuery, own_expiries: Mapping[Monitor, float]
) -> Iterator[bytes]:
    """Yield a JSON list of `messages.Name`. An empty chunk lets other tasks run.

    ``own_expiries`` is the result of a `CertificateLookup`.
    """
    format_time = cache(to_time)
    near_expiries = _reported_expiries(status)
    rows = []
    endpoint_count = 0
    for lb in status.loadbalancers.values():
        if query.selects(lb):
            uses = [server_use(lb, view, format_time) for view in lb.endpoints]
            certificate = _certificate(lb, own_expiries, near_expiries)
            fields = watch_lb_fields(lb)
            rows.append(
                summarize_name(lb.name, fields, uses, status.server_by_address, certificate)
            )
        endpoint_count += lb.total
        if endpoint_count >= _ENDPOINTS_PER_STEP:
            endpoint_count = 0
            yield b""
    yield from json_list_chunks(sort_names(rows, query.sort_keys))


def _reported_expiries(status: ControllerStatus) -> dict[Monitor, float]:
    """Return the expiry times in the agents' reports, which list only those that are near."""
    expiries: dict[Monitor, float] = {}
    for agent in status.agents:
        if agent.report is not None and agent.fresh:
            for index, expires_wall in agent.report.cert_expiries.items():
                monitor = agent.report.monitors.monitors[index]
                expiries[monitor] = min(expires_wall, expiries.get(monitor, expires_wall))
    return expiries


def _certificate(
    lb: LoadBalancerView,
    own_expiries: Mapping[Monitor, float],
    near_expiries: Mapping[Monitor, float],
) -> messages.Certificate | None:
    """Return the first expiry among a name's servers. One that raises an alert takes precedence."""
    for expiries in filter(None, (near_expiries, own_expiries)):
        monitors = (monitor for view in lb.endpoints for monitor in view.monitors)
        if times := [*filter(None, map(expiries.get, monitors))]:
            return {"expires_at": to_time(min(times)), "expires_soon": expiries is near_expiries}
    return None
