"""Keeps the view model current by following the daemon's event stream."""

import asyncio
from collections.abc import Callable
from contextlib import aclosing
from typing import Any

from dnslbctl.client import Broken, Failed, query
from dnslbctl.console.connection import DaemonConnection
from dnslbctl.console.panes import details, header_content
from dnslbctl.state.balancer_model import RowKey
from dnslbctl.state.viewmodel import ViewModel

RETRY_S = 0.25
RECONNECT_DELAY_S_MAX = 4.0


class StateFeed:
    """The console's copy of the daemon's state, and the connection that it comes from."""

    def __init__(self, connection: DaemonConnection, clock: Callable[[], float]) -> None:
        self.connection = connection
        self.model = ViewModel()
        self.offline = "not connected yet"
        """Why the console is disconnected from the daemon; empty while it is connected."""
        self._clock = clock
        self._last_event_at = clock()

    def now_s(self) -> float:
        """Estimate the daemon's current wall-clock time."""
        return self.model.now_s(self._clock() - self._last_event_at)

    @property
    def disconnection(self) -> header_content.Disconnection | None:
        """The details of the lost connection, or None while connected."""
        if not self.offline:
            return None
        age_s = self._clock() - self._last_event_at if self.model.has_data else None
        return header_content.Disconnection(self.offline, age_s)

    async def follow(
        self, on_event: Callable[[dict[str, Any]], None], on_disconnect: Callable[[], None]
    ) -> None:
        """Pass the daemon's events to `on_event` forever, reconnecting with exponential backoff."""
        delay_s = RETRY_S
        while True:
            try:
                async with aclosing(self.connection.watch()) as events:
                    async for event in events:
                        on_event(event)
                        delay_s = RETRY_S
            except Failed as error:
                self.offline = str(error)
                on_disconnect()
                self.connection.switch_to_next_daemon()
            await asyncio.sleep(delay_s)
            delay_s = min(delay_s * 2, RECONNECT_DELAY_S_MAX)

    def apply_event(self, event: dict[str, Any]) -> frozenset[str]:
        """Apply one event to the view model, and return the names of the parts that changed."""
        try:
            changed_parts = self.model.apply_event(event)
        except (LookupError, TypeError, ValueError, AttributeError) as error:
            raise Broken(self.connection.path, "sent a malformed event") from error
        self._last_event_at = self._clock()
        self.offline = ""
        return changed_parts

    async def fetch_votes(self, key: RowKey) -> details.VotesByAgent | None:
        lb, subject = key
        if lb in self.model.lbs and (checks := self.model.lbs[lb].checks_of(key)):
            subject = checks[0].id
        try:
            reply = await self.connection.get("/endpoints" + query(lb=lb, called=subject))
        except Failed:
            # Ignore the error: the pane still shows the votes, only without the agents' messages.
            return None
        row = self.model.find_endpoint(key)
        for endpoint in reply.value:
            if row is not None and endpoint["address"] == row.address:
                return endpoint["votes"]  # type: ignore[no-any-return]
        return None
