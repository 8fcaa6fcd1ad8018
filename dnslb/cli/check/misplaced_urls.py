"""Finds URL checks that fail only because they send the load balancer's name.

Such a URL belongs to a web server's default website, so the daemon would withdraw a working server.
"""

import contextlib
from collections.abc import Container, Iterator, Sequence
from functools import partial

import trio

from dnslb.config.syntax.errors import format_key_path
from dnslb.discovery.file_sd.targets import read_targets
from dnslb.errors import InvalidValue, Problem
from dnslb.model.balancers.default_host import without_default_host
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.balancers.merge_discovered_endpoints import (
    Target,
    discovery_sources,
    with_discovered_endpoints,
)
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.names import plain_name
from dnslb.sources.prober.one_off_check import OneOffChecker
from dnslb.sources.prober.one_off_trials import Trials
from dnslb.sources.prober.refusals import RefusalLedger

_CONCURRENCY_MAX = 20
_TIME_LIMIT_S = 10.0
_TOO_MANY_REQUESTS = 429


def with_listed_targets(lbs: tuple[LoadBalancer, ...]) -> tuple[LoadBalancer, ...]:
    """Return the load balancers with the addresses in their targets files."""
    targets: dict[str, tuple[Target, ...]] = {}
    for path in discovery_sources(lbs):
        if path.startswith("/"):
            with contextlib.suppress(InvalidValue):  # An unusable file has its own warning.
                targets[path] = tuple(e.target for e in read_targets(path) if not e.name)
    return with_discovered_endpoints(lbs, targets)


def suspect_checks(
    lbs: Sequence[LoadBalancer], failed_checks: Container[Monitor]
) -> Iterator[tuple[str, Monitor]]:
    """Yield each failed or discovered check that has a default host, with its load balancer."""
    for lb in lbs:
        failed = (endpoint for endpoint in lb.endpoints if endpoint.monitor in failed_checks)
        for endpoint in (*failed, *lb.found):
            if endpoint.monitor.has_default_host:
                yield lb.name, endpoint.monitor


async def find_misplaced_urls(
    lbs: Sequence[LoadBalancer], suspects: Sequence[tuple[str, Monitor]], refusals: RefusalLedger
) -> tuple[Problem, ...]:
    """Return an error for each load balancer with a check that passes only without its name."""
    monitors = MonitorList.of(lbs)
    checker = OneOffChecker()
    trials = Trials(refusals)
    limiter = trio.CapacityLimiter(_CONCURRENCY_MAX)
    errors: list[tuple[str, str]] = []

    async def examine(lb_name: str, monitor: Monitor) -> None:
        names = monitors.names_of(monitors.index_of[monitor])
        async with limiter:
            if (failure := await checker.run(monitor, names)).healthy is not False:
                return
            check_unnamed = partial(checker.run, without_default_host(monitor), names)
            unnamed = await trials.check_variant(monitor.host, check_unnamed, failure)
            if unnamed is None or not unnamed.healthy:
                return
            # The first failure may have been a coincidence.
            result = await checker.run(monitor, names)
        if result.healthy is False and result.reason.status != _TOO_MANY_REQUESTS:
            errors.append((plain_name(lb_name), _describe(monitor, result.message)))

    with trio.move_on_after(_TIME_LIMIT_S):
        async with trio.open_nursery() as nursery:
            for lb_name, monitor in suspects:
                nursery.start_soon(examine, lb_name, monitor)
    first_error_by_name = dict(sorted(errors, reverse=True))
    return tuple(
        Problem(format_key_path(("lb", name)), text)
        for name, text in sorted(first_error_by_name.items())
    )


def _describe(monitor: Monitor, failure: str) -> str:
    return (
        f"{monitor.url} fails for {monitor.host_header} ({failure}), but passes without a host "
        "name. If the website is down on this server, fix it. If the URL belongs to the server's "
        'default website, add host-header = "" to the load balancer\'s table'
    )
