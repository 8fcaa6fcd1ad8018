"""Remembers across restarts which servers have replied in their service's protocol.

Without this, a server that hangs while dnslb restarts would pass as ``connect-only`` and return to
DNS; see `service_base`.
"""

from __future__ import annotations

import logging
from pathlib import Path

from dnslb.sources.prober.state_file import StateFile

FILE_NAME = "spoken-protocols.json"
SERVERS_MAX = 40_000
"""How many servers are remembered. Beyond that, the oldest entries are dropped."""
_FILE_BYTES_MAX = 100 * SERVERS_MAX
_SAVE_DELAY_S = 0.2
"""The minimum time between writes, so that the first checks of many servers share one."""

ServerKey = tuple[str, int, str | None]
"""A server's address, port and service."""

log = logging.getLogger(__name__)


class SeenProtocolStore:
    """The set of servers that have spoken their protocol, stored in ``directory`` if given.

    A server stays in the set when its check is removed, because the monitor list is incomplete
    after a start, until discovery has run.
    """

    def __init__(self, directory: Path | None = None) -> None:
        self._file = StateFile[list[ServerKey]](
            directory and directory / FILE_NAME,
            log,
            "a server that hangs when dnslb starts may pass as healthy",
        )
        self._servers = dict.fromkeys(self._file.read(list[ServerKey], _FILE_BYTES_MAX) or ())

    def __contains__(self, server: ServerKey) -> bool:
        return server in self._servers

    def add(self, server: ServerKey) -> None:
        if server not in self._servers:
            self._servers[server] = None
            if len(self._servers) > SERVERS_MAX:
                del self._servers[next(iter(self._servers))]
            self._file.note_change()

    async def run(self) -> None:
        """Store each change until cancelled."""
        await self._file.run(lambda: list(self._servers), _SAVE_DELAY_S)
