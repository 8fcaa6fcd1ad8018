"""Finds the names that have no working server with a current certificate.

An unverified check fails on an expired certificate only while another server has a current one
(`dnslb.sources.prober.scheduling.peers`). Without such a server, nothing fails over, so the
operator is paged.

The alert is only a warning if the certificate expired over `ACCEPTED_AFTER_S` ago, if the name is
proxied, or if HTTP serves its own page.
"""

from collections.abc import Collection, Iterator

from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.checks.monitor import Monitor
from dnslb.model.grouping import group_by
from dnslb.model.votes.health import UP, Report

ACCEPTED_AFTER_S = 30 * 86_400.0
"""If a name has served an expired certificate for this long, its clients evidently accept that."""


def passing_with_expired(report: Report) -> frozenset[Monitor]:
    """Return the checks that pass although their server's certificate has recently expired."""
    return frozenset(
        monitor
        for index, expires_wall in report.cert_expiries.items()
        if 0 <= report.arrived_wall - expires_wall < ACCEPTED_AFTER_S and report.votes[index] == UP
        if (monitor := report.monitors.monitors[index]).service or monitor.unverified
    )


def without_current_peer(
    lb: LoadBalancer, expired: Collection[Monitor], report: Report
) -> Iterator[Monitor]:
    """Yield the ``expired`` checks of a name, unless another server passes with a current one."""
    monitors = [endpoint.monitor for endpoint in lb.endpoints]
    if any(monitor.kind == "website" and monitor.protocol == "http" for monitor in monitors):
        return  # Clients may use only HTTP; see `AutoCheck.adds_https`.
    for checks in group_by(monitors, lambda monitor: (monitor.scheme, monitor.port)).values():
        if not any(_passes_with_current(check, report) for check in checks):
            yield from (check for check in checks if check in expired)


def _passes_with_current(monitor: Monitor, report: Report) -> bool:
    index = report.monitors.index_of.get(monitor)
    if index is None or report.votes[index] != UP:
        return False
    return report.cert_expiries.get(index, float("inf")) > report.arrived_wall
