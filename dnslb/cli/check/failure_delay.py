"""Explains that ``fall`` does not delay a withdrawal, as it does in other products."""

from collections.abc import Iterable

from dnslb.api.text import join_limited
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.checks.monitor import Monitor

DEFAULT_FALL = 2
DOWN_AFTER_S_MAX = 3600
NAMES_SHOWN_MAX = 5


def describe_failure_delay(lbs: Iterable[LoadBalancer]) -> str:
    """Return a note on the names that raise ``fall`` without setting ``down-after``, or ""."""
    monitor_by_name = {
        lb.table or lb.name: monitor
        for lb in lbs
        if not lb.policy.down_after_s
        for monitor in _monitors(lb)
        if monitor.fall > DEFAULT_FALL
    }
    if not monitor_by_name:
        return ""
    example = next(iter(monitor_by_name.values()))
    expected_s = example.fall * example.interval_s
    return (
        f"none for {join_limited([*monitor_by_name], NAMES_SHOWN_MAX)}. A failed check is retried "
        f"after 50 ms, so fall = {example.fall} does not wait for {example.fall} intervals "
        f"({expected_s:g} s) before it withdraws a server; to wait, set down-after = "
        f"{min(expected_s, DOWN_AFTER_S_MAX):g}"
    )


def _monitors(lb: LoadBalancer) -> list[Monitor]:
    templates = (template for source in lb.sources for template in source.patterns)
    return [endpoint.monitor for endpoint in (*lb.written_endpoints, *templates)]
