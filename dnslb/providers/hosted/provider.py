"""The provider for any hosted DNS service with a `HostedApi`."""

from __future__ import annotations

import logging

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.errors import (
    OutcomeUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.dns.rate_limit import CallLimits, RateLimit
from dnslb.model.dns.records import Capabilities, WriteReceipt
from dnslb.model.names import marker_name
from dnslb.net.clock import Clock
from dnslb.ports import Alerts, PreparedWrite
from dnslb.providers.common import http_api
from dnslb.providers.common.call_budget import urgent_calls
from dnslb.providers.common.generic_provider import (
    MarkerWrite,
    PendingEdits,
    ServiceProvider,
    ZoneWrite,
)
from dnslb.providers.common.suspend_guard import check_not_suspended
from dnslb.providers.hosted.api import HostedApi
from dnslb.providers.hosted.condition_probe import BatchConditionProbe
from dnslb.providers.hosted.generic_provider_adapter import HostedService, HostedSession
from dnslb.providers.hosted.zone_choice import ZoneChooser

log = logging.getLogger(__name__)

WRITES_AT_ONCE = 4
"""The most zones that are updated at once.

The others wait before their lease check, so that a started write is never slowed down for long by
the rate limit.
"""
PAUSE_S = 0.1
"""The shortest pause between two writes to one zone."""
UNCONDITIONAL_WRITES = Kind.UNCONDITIONAL_WRITES
"""The kind of the alert for a zone in which the service rejects the ownership marker condition."""


class HostedProvider(ServiceProvider):
    """Implements `dnslb.ports.Provider` with a `HostedApi`.

    ``limit`` is the service's rate limit, and ``ttl_min`` the lowest TTL that it accepts. Writes
    are conditional on an unchanged ownership marker where possible. No service documents that
    behaviour, so the provider never reports ``fenced``.
    """

    def __init__(
        self,
        api: HostedApi,
        owner_id: str,
        limit: RateLimit,
        *,
        ttl_min: int = 1,
        clock: Clock | None = None,
    ) -> None:
        capabilities = Capabilities(
            batch_max=200,
            ttl_min=ttl_min,
            calls_per_s=limit.calls / limit.window_s,
            write_s_max=http_api.WRITE_S_MAX,
            verifiable=True,
            pause_s=PAUSE_S,
            call_limits=CallLimits((limit,)),
        )
        self.hosted = HostedService(api)
        self.condition_probe = BatchConditionProbe(api)
        self._chooser = ZoneChooser(owner_id)
        self._write_limiter = trio.CapacityLimiter(WRITES_AT_ONCE)
        super().__init__(self.hosted, owner_id, capabilities, clock=clock)

    async def prepare_write(self, write: ZoneWrite) -> PreparedWrite:
        """Wait for a free write slot. `send_now` reads the zone later, after the lease check."""
        prepared = _PreparedBatch(self, write, self._write_limiter)
        await self._write_limiter.acquire_on_behalf_of(prepared)
        return prepared

    async def send_now(self, write: ZoneWrite) -> WriteReceipt:
        """Read, compare, write and read back. This runs inside the write gate's cancel scope."""
        reader = self.hosted.zone(write.zone).reader
        began = self._clock.now()
        work = self.wrap_session(HostedSession(self.hosted, write.names))
        try:
            view = await work.read(write.zone, write.names)
            try:
                compared = PendingEdits(view, write.edits(view))
            except (ProviderConflict, ProviderRefusal):
                # The error may stem from outdated cached records, so retry with a fresh read.
                reader.forget()
                compared = await work.compute_edits(write)
            check_not_suspended(began, self._clock.now())
            return await work.apply_and_confirm(write, compared)
        except BaseException:
            reader.forget()
            raise

    async def write(self, write: ZoneWrite) -> None:
        """Change the ownership marker.

        After claiming a zone, also test whether the service accepts a batch that is conditional on
        the marker.
        """
        if not isinstance(write, MarkerWrite):
            await super().write(write)
            return
        # After a restart, the claim is the first sign of where the stored state has these names.
        self._chooser.note_managed(write.zone, write.how.names)
        await super().write(write)
        known = self.hosted.zone(write.zone)
        known.accepts_condition = None
        contents, _ = await known.reader.read_some({marker_name(write.zone)}, ())
        try:
            await known.try_condition(contents)
        except (ProviderTemporary, ProviderRefusal, OutcomeUnknown) as error:
            # Do not fail: the marker has been written, and a failover may be waiting.
            _log_untested(write.zone, error)

    async def run(self, alerts: Alerts) -> None:
        """Keep an alert active for each zone that is written without the marker condition."""
        watched, reported = self.hosted.unconditional, frozenset[str]()
        while True:
            for zone in reported - watched.value:
                alerts.clear(UNCONDITIONAL_WRITES, zone)
            reported = watched.value
            for zone in reported:
                alerts.put(
                    "info",
                    UNCONDITIONAL_WRITES,
                    zone,
                    f"{self.hosted.name} rejects conditional updates of {zone}, so dnslb sends "
                    "unconditional ones. Failover still works, but a stalled former leader "
                    "could write once before it is fenced out",
                    "no action is required; the provider's response is in the log, and dnslb "
                    "tries conditional updates again after a restart or a change of leader",
                )
            await watched.wait_changed(watched.revision)

    async def aclose(self) -> None:
        await self.hosted.api.aclose()


def _log_untested(zone: str, error: ProviderError) -> None:
    log.info(
        "could not test whether the provider supports conditional updates of %s; dnslb will "
        "find out at the next update: %s",
        zone,
        error,
    )


class _PreparedBatch:
    """Implements `dnslb.ports.PreparedWrite`; holds one of the `WRITES_AT_ONCE` slots
    until closed.
    """

    def __init__(
        self, provider: HostedProvider, write: ZoneWrite, turns: trio.CapacityLimiter
    ) -> None:
        self._provider = provider
        self._write = write
        self._write_limiter: trio.CapacityLimiter | None = turns

    async def send(self) -> WriteReceipt:
        with urgent_calls():
            return await self._provider.send_now(self._write)

    async def aclose(self) -> None:
        turns, self._write_limiter = self._write_limiter, None
        if turns is not None:
            turns.release_on_behalf_of(self)
        await trio.lowlevel.checkpoint()
