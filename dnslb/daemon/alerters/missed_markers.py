"""Warns about a name server that has missed this instance's write of a zone's ownership marker.

Each start and leader change rewrites the marker, so it tests the zone transfers long before a
failover needs them. A zone is queried until all of its name servers return the current marker, and
then no more. Serials would not do, because hosted services and signers have their own.

A server lags only while another one returns the marker, because the zone may be paused, or its
provider slow. The warning waits for `verify-timeout`, and for as long as the server keeps catching
up in other zones, because BIND limits the rate of NOTIFY.
"""

import math
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field

import trio

from dnslb.api.alert_key import zone_at_server
from dnslb.api.alert_kinds import Kind
from dnslb.errors import InvalidValue, NameServersUnknown
from dnslb.model.election.lease import FencingToken
from dnslb.model.names import marker_name, plain_name
from dnslb.model.views.status import ControllerStatus
from dnslb.net.clock import mono_s, next_tick
from dnslb.ports import Alerts, Observable, Verifier
from dnslb.providers.common.marker import parse_marker

ROUND_INTERVAL_S = 10.0
ZONE_PAUSE_S = 0.1


@dataclass(slots=True)
class _Zone:
    """The findings about one zone."""

    confirmed_token: FencingToken | None = None
    """The token that all name servers have returned."""
    lagging_since: dict[str, float] = field(default_factory=dict)
    """For each server that lags, when that was first seen."""
    current_server: str = ""
    """A server that returns the marker."""


class MissedMarkerAlerter:
    """Keeps a warning of the kind `not-published` for each lagging name server of one provider."""

    def __init__(
        self,
        status: Observable[ControllerStatus],
        verifier: Verifier,
        alerts: Alerts,
        provider: str,
        get_timeout_s: Callable[[str], float],
    ) -> None:
        self._status = status
        self._verifier = verifier
        self._alerts = alerts
        self._provider = provider
        self._get_timeout_s = get_timeout_s
        self._zones: dict[str, _Zone] = {}
        self._caught_up_mono: dict[str, float] = {}
        """For each server, when it last stopped lagging in a zone."""
        self._subjects: set[str] = set()

    async def run(self) -> None:
        """Query the unconfirmed zones in rounds until cancelled, and then clear the warnings."""
        try:
            while True:
                await trio.sleep_until(next_tick(ROUND_INTERVAL_S))
                await self._run_round()
                self._update_alerts()
        finally:
            for subject in self._subjects:
                self._alerts.clear(Kind.NOT_PUBLISHED, subject)

    async def _run_round(self) -> None:
        status = self._status.value
        views = status.zones.values() if status.is_writer else ()
        self._zones = {
            view.name: self._zones.get(view.name) or _Zone()
            for view in views
            if view.provider == self._provider
        }
        if status.lease is None:
            return
        token = status.lease.token
        unconfirmed = {n: zone for n, zone in self._zones.items() if zone.confirmed_token != token}
        if not unconfirmed:
            return
        async with trio.open_nursery() as nursery:
            for name, zone in unconfirmed.items():
                nursery.start_soon(self._query_zone, name, zone, token)
                await trio.sleep(ZONE_PAUSE_S)

    async def _query_zone(self, name: str, zone: _Zone, token: FencingToken) -> None:
        try:
            texts_by_server = await self._verifier.query_txt(name, marker_name(plain_name(name)))
        except NameServersUnknown:
            return  # The verification of the records reports that.
        current = {s for s, texts in texts_by_server.items() if _has_marker(texts or (), token)}
        if not current:
            return
        now_mono = mono_s()
        self._caught_up_mono |= dict.fromkeys(current.intersection(zone.lagging_since), now_mono)
        zone.current_server = min(current)
        # A server that does not respond has its own alert, and has neither caught up nor lagged.
        zone.lagging_since = {
            server: zone.lagging_since.get(server, now_mono)
            for server, texts in texts_by_server.items()
            if server not in current and (texts is not None or server in zone.lagging_since)
        }
        if len(current) == len(texts_by_server):
            zone.confirmed_token = token

    def _update_alerts(self) -> None:
        now_mono = mono_s()
        # An open incident stands in for the wait that a restart or a leader change has lost.
        reported = self._subjects.union(self._alerts.in_open_incidents(Kind.NOT_PUBLISHED))
        subjects = set()
        for name, zone in self._zones.items():
            for server, since_mono in zone.lagging_since.items():
                subject = zone_at_server(name, server)
                progress_mono = max(since_mono, self._caught_up_mono.get(server, -math.inf))
                if subject in reported or now_mono - progress_mono >= self._get_timeout_s(name):
                    subjects.add(subject)
                    self._raise_alert(name, server, zone.current_server)
        for subject in self._subjects - subjects:
            self._alerts.clear(Kind.NOT_PUBLISHED, subject)
        self._subjects = subjects

    def _raise_alert(self, zone: str, server: str, current_server: str) -> None:
        text = (
            f"name server {server} has missed an update of zone {zone}, and may miss a failover "
            f"too: unlike {current_server}, it does not return dnslb's current TXT record at "
            f"{marker_name(plain_name(zone))}"
        )
        next_step = (
            "check that server's log, and that it gets NOTIFY and may transfer the zone. If it is "
            "meant to refresh only by a timer, set verify-timeout above that interval"
        )
        subject = zone_at_server(zone, server)
        self._alerts.put("warning", Kind.NOT_PUBLISHED, subject, text, next_step)


def _has_marker(texts: Iterable[str], token: FencingToken) -> bool:
    for text in texts:
        with suppress(InvalidValue):  # Any other text is not this marker.
            if parse_marker(text) == token:
                return True
    return False
