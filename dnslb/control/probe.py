"""Repeats the health checks of an endpoint on request, without affecting any vote.

No command line for curl or nc can reproduce a check with its redirect rules, expected content and
credentials, so the daemon runs the real one.
"""

from collections.abc import Awaitable, Callable, Collection
from itertools import islice
from typing import NamedTuple

import trio

from dnslb.api import messages
from dnslb.api.server_names import explain_unknown_server
from dnslb.errors import CommandRefused
from dnslb.model.balancers.auto_checks.kinds import is_options_check
from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.checks.monitor import Monitor
from dnslb.model.views.status import ControllerStatus, EndpointView

CHECKS_MAX = 20

type RunCheck = Callable[[Monitor, Collection[str]], Awaitable[tuple[bool | None, object]]]
"""Runs a check, given its published names. Returns whether it passed, and the printable reason."""


class _Check(NamedTuple):
    """One check of an endpoint in a load balancer."""

    lb: str
    endpoint: EndpointView
    monitor: Monitor

    def rank(self) -> int:
        """Order the checks: down, then unknown or disputed, then the rest."""
        verdict = self.endpoint.verdict
        is_passing = verdict.state == "up" and not verdict.downs
        if is_passing or self.monitor != self.endpoint.monitors[0]:  # The state is about the first.
            return 2
        return 0 if verdict.state == "down" else 1


async def probe_endpoints(
    status: ControllerStatus, subject: str, lb_names: Collection[str] | None, run_check: RunCheck
) -> list[messages.ProbeResult]:
    """Run each distinct check of the endpoints that match ``subject`` once.

    Only the first `CHECKS_MAX` run, failing ones first. Raises `CommandRefused` if there are none.
    """
    selector = normalize_selector(subject)
    checks: list[_Check] = []
    for name in sorted(status.loadbalancers) if lb_names is None else lb_names:
        for view in status.loadbalancers[name].endpoints:
            if view.matches_selector(selector):
                checks += [_Check(name, view, monitor) for monitor in view.monitors]
        await trio.lowlevel.checkpoint()
    if not checks:
        hint = explain_unknown_server(subject, status.servers_by_group)
        hint = hint or "dnslbctl endpoints lists them"
        raise CommandRefused(f"no endpoint matches {subject[:200]}; {hint}")
    lb_by_monitor: dict[Monitor, str] = {}
    for check in sorted(checks, key=_Check.rank):
        lb_by_monitor.setdefault(check.monitor, check.lb)
    results: dict[Monitor, messages.ProbeResult] = {
        monitor: {"lb": name, "check": monitor.url, "passed": None, "message": ""}
        for monitor, name in islice(lb_by_monitor.items(), CHECKS_MAX)
    }
    if omitted_count := len(lb_by_monitor) - len(results):
        for result in results.values():
            result["omitted_checks"] = omitted_count

    async def run(monitor: Monitor) -> None:
        index = status.monitors.index_of.get(monitor)
        names = () if index is None else status.monitors.names_of(index)
        passed, reason = await run_check(monitor, names)
        if is_options_check(monitor):  # It may have the same URL as the page check.
            reason = f"OPTIONS request: {reason}"
        results[monitor].update({"passed": passed, "message": str(reason)})

    async with trio.open_nursery() as nursery:
        for monitor in results:
            nursery.start_soon(run, monitor)
    return [*results.values()]
