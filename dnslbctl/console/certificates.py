"""Keeps the certificates of the names current while the console lists names.

They are the daemon's own observations, which the watch stream does not carry.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from dnslbctl.client import Failed
from dnslbctl.console.feed import StateFeed
from dnslbctl.console.rows import RowFormatter

REFRESH_S = 30.0


class CertificateFetcher:
    """Polls the daemon while the names are listed, and calls `on_change` for new certificates."""

    def __init__(
        self, feed: StateFeed, formatter: RowFormatter, on_change: Callable[[], None]
    ) -> None:
        self._feed = feed
        self._formatter = formatter
        self._on_change = on_change
        self._is_due = asyncio.Event()

    def refresh_soon(self) -> None:
        self._is_due.set()

    async def run(self) -> None:
        while True:
            self._is_due.clear()
            if self._formatter.view == "names" and not self._feed.offline:
                await self._refresh()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._is_due.wait(), REFRESH_S)

    async def _refresh(self) -> None:
        try:
            reply = await self._feed.connection.get("/names")
        except Failed:
            return  # The banner reports a lost connection, and the last dates remain true.
        certificates = {row["name"]: row["certificate"] for row in reply.value}
        names = self._feed.model.names
        if certificates != names.certificates:
            names.certificates = certificates
            self._on_change()
