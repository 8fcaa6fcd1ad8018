"""Decides when a *rejection*, which is a pass with status 429, counts towards a page's vote.

A rate limit returns that status without asking the application. Extra checks provoke it, so it
would cancel every failure. Once a page has had another response, its rejections are therefore
discarded, with two exceptions:

- A regular check confirms a healthy page, unless a page on its port has just failed.
- A port that keeps returning nothing else has no limit to wait for. A standby of Vault does that.

This applies only to auto-detected pages. A status that is listed in ``expect`` is an ordinary pass.
"""

from __future__ import annotations

from collections.abc import Container
from dataclasses import dataclass

from dnslb.model.balancers.auto_checks import is_page_check
from dnslb.model.checks.monitor import HostPort
from dnslb.sources.prober.result import CheckResult
from dnslb.sources.prober.scheduling.probe import LONG_INTERVAL_S, NEVER, RATE_LIMIT_PAUSE_S, Probe


@dataclass(slots=True)
class _LimitedPort:
    """The latest results of the pages on a port, which usually share one limit."""

    failed_at: float = -NEVER
    rejected_at: float = -NEVER
    discarding_since: float = NEVER
    """When the first rejection was discarded after the last result of another kind."""


class RejectionFilter:
    """Follows the ports that have returned a rejection."""

    def __init__(self) -> None:
        self._ports: dict[HostPort, _LimitedPort] = {}

    def retain(self, host_ports: Container[HostPort]) -> None:
        self._ports = {key: port for key, port in self._ports.items() if key in host_ports}

    def record_result(self, probe: Probe, result: CheckResult, now: float) -> None:
        """Record a result that the vote has received, or a failure that will be retried."""
        if result.is_rejection:
            return
        if result.healthy or result.reason.status:
            probe.has_other_response = True
        port = self._ports.get(probe.host_port) if self._ports else None
        if port is not None and is_page_check(probe.monitor):
            port.discarding_since = NEVER
            if not result.healthy:
                port.failed_at = now

    def discards(self, probe: Probe, now: float) -> bool:
        """Record a rejection, and return whether the vote must ignore it."""
        if not probe.doubts_rejections:
            return False
        port = self._ports.setdefault(probe.host_port, _LimitedPort())
        port.rejected_at = now
        recent_from = now - _patience_s(probe)
        is_healthy = probe.vote.state == "up" and not probe.vote.is_presumed_down
        is_routine = is_healthy and probe.is_regular_check and not probe.is_result_required
        if is_routine and port.failed_at < recent_from:
            return False
        port.discarding_since = min(port.discarding_since, now)
        return port.discarding_since > recent_from

    def is_port_limited(self, probe: Probe, now: float) -> bool:
        """Return whether a page on the probe's port has recently been rejected."""
        port = self._ports.get(probe.host_port)
        return port is not None and port.rejected_at > now - _patience_s(probe)


def _patience_s(probe: Probe) -> float:
    """Return how long any limit that admits the regular checks may reject all requests."""
    return min(probe.monitor.interval_s, LONG_INTERVAL_S) + RATE_LIMIT_PAUSE_S
