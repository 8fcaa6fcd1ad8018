"""Lists the checks of a load balancer that pass without reaching the application. No I/O."""

from collections.abc import Iterator

from dnslb.advice.response_origin import PassingCheck, checks_not_reaching_app, summarize_origins
from dnslb.model.balancers.auto_checks.kinds import is_options_check
from dnslb.model.checks.monitor import HTTP_PROTOCOLS
from dnslb.model.views.status import ControllerStatus, LoadBalancerView
from dnslb.model.votes.health import UP, Report


def shallow_check_notes(status: ControllerStatus, lb: LoadBalancerView) -> list[str]:
    """Return warnings about the load balancer's checks that pass without reaching the application.

    Checks with the same cause, such as a cache, share one warning, which includes the fix. Only the
    agents' current reports are used.
    """
    shallow_checks = [
        check
        for agent in status.agents
        if agent.fresh and agent.report is not None and agent.report.origins
        for check in checks_not_reaching_app(_passing_checks(lb, agent.report))
    ]
    return [note for _, note in summarize_origins(shallow_checks)]


def _passing_checks(lb: LoadBalancerView, report: Report) -> Iterator[PassingCheck]:
    for endpoint in lb.endpoints:
        for monitor in endpoint.monitors:
            i = report.monitors.index_of.get(monitor)
            if i is not None and report.votes[i] == UP and monitor.protocol in HTTP_PROTOCOLS:
                yield PassingCheck(endpoint.endpoint.address, monitor, report.origins.get(i))
            elif is_options_check(monitor):
                # While this check fails or has no result, it still covers the application.
                yield PassingCheck(endpoint.endpoint.address, monitor, None)
