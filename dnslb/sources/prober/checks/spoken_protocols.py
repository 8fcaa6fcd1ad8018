"""Remembers across restarts which servers have replied in their service's protocol.

Without this, a server that hangs while dnslb restarts would pass as ``connect-only`` and return to
DNS; see `service_base`.
"""

from __future__ import annotations

import logging
import os
from pathlib import Path

import msgspec
import trio

from dnslb.net.system.file_io_timeouts import read_file

FILE_NAME = "spoken-protocols.json"
SERVERS_MAX = 40_000
"""How many servers are remembered. Beyond that, the oldest entries are dropped."""
RETRY_S = 60.0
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
        self._path = directory and directory / FILE_NAME
        self._servers = dict.fromkeys(_read_servers(self._path) if self._path else ())
        self._change_event = trio.Event()

    def __contains__(self, server: ServerKey) -> bool:
        return server in self._servers

    def add(self, server: ServerKey) -> None:
        if server not in self._servers:
            self._servers[server] = None
            if len(self._servers) > SERVERS_MAX:
                del self._servers[next(iter(self._servers))]
            self._change_event.set()

    async def run(self) -> None:
        """Store each change until cancelled. A failed write is logged once, and retried."""
        has_failed = False
        while self._path is not None:
            if not has_failed:
                await self._change_event.wait()
            self._change_event = trio.Event()
            data = msgspec.json.encode(list(self._servers))
            try:
                await trio.to_thread.run_sync(_write_file, self._path, data, abandon_on_cancel=True)
                has_failed = False
            except OSError as error:
                if not has_failed:
                    _warn_file_problem(self._path, f"cannot be written: {error.strerror}")
                has_failed = True
            await trio.sleep(RETRY_S if has_failed else _SAVE_DELAY_S)


def _read_servers(path: Path) -> list[ServerKey]:
    try:
        return msgspec.json.decode(read_file(path, _FILE_BYTES_MAX), type=list[ServerKey])
    except FileNotFoundError:
        pass  # No service check has had a reply yet.
    except OSError as error:
        _warn_file_problem(path, f"cannot be read: {error.strerror}")
    except (msgspec.DecodeError, UnicodeDecodeError):
        _warn_file_problem(path, "is corrupt")
    return []


def _write_file(path: Path, data: bytes) -> None:
    temp_path = path.with_suffix(".new")
    temp_path.unlink(missing_ok=True)
    with temp_path.open("xb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
    temp_path.replace(path)


def _warn_file_problem(path: Path, problem: str) -> None:
    log.warning("%s %s; a server that hangs when dnslb starts may pass as healthy", path, problem)
