"""Remembers across restarts which servers, and which names' servers, have given a proper reply.

A service check cannot tell a hung server from one that expects another protocol, and a DNS check
cannot tell a lost record from one that never existed. Both fail only if this server, or another
server of one of its names, has replied before. The SMTP check also stores here which servers have
accepted its sender.

If a server is checked on several ports with one protocol, each port counts separately.
"""

import logging
from collections.abc import Collection
from pathlib import Path

import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.net.clock import mono_s
from dnslb.sources.prober.state_file import StateFile

FILE_NAME = "spoken-protocols.json"
SERVERS_MAX = 40_000
"""How many servers are remembered. Beyond that, the oldest entries are dropped."""
_FILE_BYTES_MAX = 600 * SERVERS_MAX
_SAVE_DELAY_S = 0.2
"""The minimum time between writes, so that the first checks of many servers share one."""
_PEER_WAIT_S = 0.5
"""How long the first check of a server waits for the first checks of its names' other servers."""

type ServerKey = tuple[str, int, str | None]
"""A server's address, port and `Monitor.exchange`. For all servers of a name: that name, and 0."""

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
        self.waited_servers: set[ServerKey] = set()
        """The servers for which `ReplyHistory.wait_for_peers` has waited."""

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


def server_key(monitor: Monitor) -> ServerKey:
    return monitor.host, monitor.port, monitor.exchange


class ReplyHistory:
    """The part of a store that concerns one check. ``names`` are from `MonitorList.names`."""

    def __init__(self, store: SeenProtocolStore, monitor: Monitor, names: Collection[str]) -> None:
        self._store = store
        self._server = server_key(monitor)
        self._names = [(name, 0, monitor.exchange) for name in names]

    @property
    def has_reply(self) -> bool:
        """Whether this server, or another one of its names, has ever given a proper reply."""
        return self._server in self._store or any(name in self._store for name in self._names)

    def record_reply(self) -> None:
        for key in (self._server, *self._names):
            self._store.add(key)

    async def wait_for_peers(self, deadline: float) -> None:
        """Give the other servers time to reply, but only in this server's first check.

        Otherwise the server that responds first would pass, and be published until its next check.
        """
        if self._names and not self.has_reply and self._server not in self._store.waited_servers:
            self._store.waited_servers.add(self._server)
            await trio.sleep_until(min(deadline, mono_s() + _PEER_WAIT_S))
