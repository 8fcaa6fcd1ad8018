"""Presumes a server's unchecked websites down, if its first checks show that it has failed.

Agents presume only a website down that has passed (`sources/prober/scheduling/outage.py`). After a
restart none has, and checking each of them twice would keep a hung server in DNS for minutes. The
same rule is therefore applied here to the majority's results. Unlike an agent's presumption, this
one leaves a website unknown for a name in which it does not count.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence

from dnslb.model.balancers.auto_checks import (
    CONTRAST_COUNT,
    OUTAGE_COUNT,
    SAMPLE_COUNT,
    is_infrequent_page_check,
    is_options_check,
    url_on_any_server,
)
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import HostPort, Monitor
from dnslb.model.grouping import group_by
from dnslb.model.votes.health import DOWN, UNKNOWN, UP


def unchecked_on_failed_servers(
    monitors: MonitorList, states: bytes, down_reason: Callable[[int], Reason | None]
) -> Iterator[int]:
    """Yield the indexes of the infrequent checks without a majority on servers that have failed."""
    if UNKNOWN not in states or states.count(DOWN) < OUTAGE_COUNT:
        return
    for host_port in _ports_with_failed_websites(monitors, states):
        checks = filter(is_infrequent_page_check, monitors.by_host_port[host_port])
        # OPTIONS requests count separately, because they fail while a cache serves the websites.
        for group in group_by(checks, is_options_check).values():
            by_state = group_by((monitors.index_of[check] for check in group), states.__getitem__)
            if UNKNOWN not in by_state:
                continue
            failed = [i for i in by_state.get(DOWN, ()) if _is_application_failure(down_reason(i))]
            checked_count = max(len(group) - len(by_state[UNKNOWN]), SAMPLE_COUNT)
            is_outage = len(failed) * SAMPLE_COUNT >= OUTAGE_COUNT * checked_count
            if is_outage and _work_elsewhere(
                [monitors.monitors[i] for i in failed], monitors, states
            ):
                yield from by_state[UNKNOWN]


def _ports_with_failed_websites(monitors: MonitorList, states: bytes) -> list[HostPort]:
    """Return the ports with enough failures, except those whose port check is down itself."""
    failed = [m for m, state in zip(monitors.monitors, states, strict=True) if state == DOWN]
    return [
        host_port
        for host_port, checks in group_by(failed, lambda check: (check.host, check.port)).items()
        if len(checks) >= OUTAGE_COUNT and all(check.protocol != "tcp" for check in checks)
    ]


def _is_application_failure(reason: Reason | None) -> bool:
    """Return False for a failure such as a 404, which may only mean that a name is not set up."""
    return reason is not None and (reason.kind == "timeout" or reason.status >= 500)


def _work_elsewhere(failed: Sequence[Monitor], monitors: MonitorList, states: bytes) -> bool:
    """Return whether another server of the same address family passes enough of these websites."""
    urls = set(map(url_on_any_server, failed))
    is_ipv6 = ":" in failed[0].host
    pass_counts = Counter(
        check.host
        for check, state in zip(monitors.monitors, states, strict=True)
        if state == UP and (":" in check.host) == is_ipv6 and url_on_any_server(check) in urls
    )
    return max(pass_counts.values(), default=0) >= CONTRAST_COUNT
