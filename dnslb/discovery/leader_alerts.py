"""Keeps discovery's alerts through a lapse of the lease, which is no recovery of a source."""

import math
from collections.abc import Mapping

import trio

from dnslb.api.alert_kinds import Kind, PeerKind
from dnslb.model.state.notified_incidents import OpenAlert
from dnslb.model.views.status import NO_FACTS, AlertFacts, Severity
from dnslb.net.clock import mono_s
from dnslb.net.watchable import Watchable
from dnslb.ports import Alerts

LINGER_S = 20.0
"""The time for this instance, or the next leader, to read the sources and raise an alert again."""

type _Key = tuple[Kind | PeerKind, str | None]


class LeaderAlerts:
    """Implements `Alerts`. One that is cleared without the lease stays for `LINGER_S`."""

    def __init__(self, alerts: Alerts) -> None:
        self._alerts = alerts
        self.is_leader = False
        self._raised_keys: set[_Key] = set()
        # When to clear each alert, unless it is raised again.
        self._expiries: dict[_Key, float] = {}
        self._change_signal: Watchable[None] = Watchable(None)

    def put(
        self,
        severity: Severity,
        kind: Kind | PeerKind,
        subject: str,
        sentence: str,
        next_step: str,
        facts: AlertFacts = NO_FACTS,
    ) -> None:
        self._raised_keys.add((kind, subject))
        self._expiries.pop((kind, subject), None)
        self._alerts.put(severity, kind, subject, sentence, next_step, facts)

    def clear(self, kind: Kind | PeerKind, subject: str | None = None) -> None:
        key = (kind, subject)
        if key in self._raised_keys and not self.is_leader:
            self._expiries[key] = mono_s() + LINGER_S
            self._change_signal.set(None)
        elif key not in self._expiries:
            self._alerts.clear(kind, subject)
        self._raised_keys.discard(key)

    def in_open_incidents(self, kind: Kind) -> Mapping[str, OpenAlert]:
        return self._alerts.in_open_incidents(kind)

    async def run(self) -> None:
        """Clear the alerts that were not raised again in time, until cancelled."""
        while True:
            for key in [key for key, due in self._expiries.items() if due <= mono_s()]:
                del self._expiries[key]
                self._alerts.clear(*key)
            with trio.move_on_at(min(self._expiries.values(), default=math.inf)):
                await self._change_signal.wait_changed(self._change_signal.revision)
