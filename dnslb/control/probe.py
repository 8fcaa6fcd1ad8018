"""Repeats the health checks of an endpoint on request, without affecting any vote.

No command line for curl or nc can reproduce a check with its redirect rules, expected content and
credentials, so the daemon runs the real one.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection

import trio

from dnslb.api import messages
from dnslb.api.server_names import explain_unknown_server
from dnslb.errors import CommandRefused
from dnslb.model.balancers.auto_checks import is_options_check
from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.checks.monitor import Monitor
from dnslb.model.views.status import Status

CHECKS_MAX = 20

RunCheck = Callable[[Monitor, Collection[str]], Awaitable[tuple[bool | None, object]]]
"""Runs a check, given its published names. Returns whether it passed, and the printable reason."""


async def probe_endpoints(
    status: Status, subject: str, lb_names: Collection[str] | None, run_check: RunCheck
) -> list[messages.ProbeResult]:
    """Run each distinct check of the endpoints that match ``subject`` once.

    Raises `CommandRefused` if there are none, or too many.
    """
    selector = normalize_selector(subject)
    results: dict[Monitor, messages.ProbeResult] = {}
    for name in sorted(status.loadbalancers) if lb_names is None else lb_names:
        for view in status.loadbalancers[name].endpoints:
            if not view.matches_selector(selector):
                continue
            for monitor in view.monitors:
                results.setdefault(
                    monitor, {"lb": name, "check": monitor.url, "passed": None, "message": ""}
                )
        await trio.lowlevel.checkpoint()
    if not results:
        hint = explain_unknown_server(subject, status.servers_by_group)
        hint = hint or "dnslbctl endpoints lists them"
        raise CommandRefused(f"no endpoint matches {subject[:200]}; {hint}")
    if len(results) > CHECKS_MAX:
        matched_names = {result["lb"] for result in results.values()}
        advice = "give one address or check URL"
        if len(matched_names) > 1:
            advice = f"select one of its names, such as --lb {min(matched_names)}"
        raise CommandRefused(
            f"{subject} has {len(results)} different checks, and the limit is {CHECKS_MAX}; "
            f"{advice}"
        )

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
