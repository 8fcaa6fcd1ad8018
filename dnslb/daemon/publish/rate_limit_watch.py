"""Reports the zones that wait for a provider's rate limit, to the controller and in an alert."""

from collections.abc import Callable

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import is_or_are, plural
from dnslb.daemon.publish.zone_worker import WorkerContext
from dnslb.decide.events_and_actions import RateLimitWaitsChanged
from dnslb.model.views.status import Severity
from dnslb.net.clock import mono_s
from dnslb.ports import Alerts

SUBJECT = "rate limit"
REPORT_AFTER_S = 5.0
"""Shorter waits are part of any change at a service that allows only a few calls per second."""
WARN_AFTER_S = 60.0
_SAMPLE_INTERVAL_S = 1.0
_CALL_S_MAX = 3.0
"""For how long a zone still counts as waiting while it makes the call that it has waited for."""


class RateLimitWatch:
    """Samples the zone workers of one provider while its rate limit delays any of them.

    ``may_read`` returns whether this instance currently reads zones. ``provider`` is the provider's
    name if there are several.
    """

    def __init__(
        self, context: WorkerContext, alerts: Alerts, may_read: Callable[[], bool], provider: str
    ) -> None:
        self._context = context
        self._alerts = alerts
        self._may_read = may_read
        self._provider_label = f"provider {provider}" if provider else "the provider"
        self._waited_mono_by_zone: dict[str, float] = {}
        self._reported_zones = frozenset[str]()

    async def run(self) -> None:
        """Report each wait until cancelled."""
        while True:
            await self._context.queue.rate_limit_observers.park()
            try:
                await self._follow_wait()
            finally:  # A reload may be moving the zones to another provider.
                self._report_zones(frozenset())
            self._alerts.clear(Kind.PROVIDER_CAVEAT, SUBJECT)

    async def _follow_wait(self) -> None:
        start_mono = mono_s()
        while self._may_read():
            zones = self._sample_zones()
            if not (zones or self._context.deferred_lookups):
                return
            waited_s = mono_s() - start_mono
            if waited_s >= REPORT_AFTER_S:
                self._report_zones(zones)
                self._put_alert("warning" if waited_s >= WARN_AFTER_S else "info", zones)
            await trio.sleep(_SAMPLE_INTERVAL_S)

    def _sample_zones(self) -> frozenset[str]:
        now_mono = mono_s()
        workers = self._context.workers_by_zone
        self._waited_mono_by_zone = {
            zone: waited_mono
            for zone, waited_mono in self._waited_mono_by_zone.items()
            if workers[zone].is_busy and now_mono < waited_mono + _CALL_S_MAX
        }
        waiting_zones = (zone for zone, worker in workers.items() if worker.is_rate_limited)
        self._waited_mono_by_zone |= dict.fromkeys(waiting_zones, now_mono)
        return frozenset(self._waited_mono_by_zone)

    def _report_zones(self, zones: frozenset[str]) -> None:
        if zones != self._reported_zones:
            waiting = tuple(sorted(zones - self._reported_zones))
            resumed = tuple(sorted(self._reported_zones - zones))
            self._reported_zones = zones
            self._context.post_event(RateLimitWaitsChanged(waiting, resumed))

    def _put_alert(self, severity: Severity, zones: frozenset[str]) -> None:
        work = f"{plural(len(zones), 'zone')} {is_or_are(zones)}" if zones else "zone lookups are"
        self._alerts.put(
            severity,
            Kind.PROVIDER_CAVEAT,
            SUBJECT,
            f"{work} waiting for the API rate limit of {self._provider_label}; failovers go first",
            "dnslb continues as the limit allows; if this recurs, space out deploys and restarts, "
            "and check which other tools use the account",
        )
