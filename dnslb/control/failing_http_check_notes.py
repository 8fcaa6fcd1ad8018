"""Describes the requests of a load balancer's failing HTTP checks. No I/O."""

from collections.abc import Iterator

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import HTTP_PORTS, Monitor
from dnslb.model.views.status import ControllerStatus, LoadBalancerView
from dnslb.model.votes.health import DOWN

_KINDS_WITHOUT_RESPONSE = ("refused", "timeout", "unresolved", "presumed")
_HOSTS_SHOWN_MAX = 3
_RATE_LIMIT_NOTE = (
    "HTTP {status} can also come from a rate limit, such as nginx's limit_req. If the server works "
    "for other clients, exempt the agents from the limit, or allow a burst"
)


def failing_check_notes(status: ControllerStatus, lb_view: LoadBalancerView) -> list[str]:
    """Return the Host headers that got a bad response, and whether a rate limit may be at fault."""
    failures = list(_bad_responses(status, lb_view))
    notes = []
    # A report does not say which request has failed if a check also tries the published name.
    monitors = (m for m, _ in failures if m.other_host in ("", m.host_header))
    if hosts := [f'"Host: {host}"' for host in dict.fromkeys(map(_host_header, monitors))]:
        suffix = ", ..." if hosts[_HOSTS_SHOWN_MAX:] else ""
        notes.append(f"the failing HTTP checks send {', '.join(hosts[:_HOSTS_SHOWN_MAX])}{suffix}")
    limit_codes = sorted({reason.status for _, reason in failures if reason.may_be_rate_limit})
    return notes + [_RATE_LIMIT_NOTE.format(status=code) for code in limit_codes]


def _bad_responses(
    status: ControllerStatus, lb_view: LoadBalancerView
) -> Iterator[tuple[Monitor, Reason]]:
    reports = [agent.report for agent in status.agents if agent.fresh and agent.report is not None]
    for monitor in (monitor for view in lb_view.endpoints for monitor in view.monitors):
        if monitor.protocol not in HTTP_PORTS:
            continue
        for report in reports:
            i = report.monitors.index_of.get(monitor)
            reason = None if i is None or report.votes[i] != DOWN else report.reasons.get(i)
            if reason is not None and reason.kind not in _KINDS_WITHOUT_RESPONSE:
                yield monitor, reason


def _host_header(monitor: Monitor) -> str:
    return monitor.host_header or monitor.host_port.removesuffix(f":{HTTP_PORTS[monitor.protocol]}")
