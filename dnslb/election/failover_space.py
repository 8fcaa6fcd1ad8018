"""Keeps disk space allocated for the largest failover, so that a full disk cannot block it.

A failover is stored before it is sent (`guard.md` 4.5), and the state grows with it. The space is
allocated inside the store's own files, where no other process can take it. A copy-on-write file
system needs free space even so. While the allocation fails, dnslb raises a critical alert
(`leadership.md` 3.12).
"""

import errno
import os
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.election.state_directory_monitor import CHECK_INTERVAL_S, StateDirectoryMonitor
from dnslb.net.clock import next_tick
from dnslb.ports import Alerts

SPARE_FACTOR = 1.25
"""Allocate this much more than is needed, so that a slowly growing state rarely allocates."""


class GrowingStore(Protocol):
    """A state store that can allocate disk space in advance."""

    async def reserve(self, growth_bytes: int) -> None:
        """Make sure that the state can grow by ``growth_bytes`` on a full disk. Raises OSError."""


def require_free_space(directory: Path, size_bytes: int) -> None:
    """Raise OSError unless ``size_bytes`` are free, so that no futile attempt fills the disk."""
    stats = os.statvfs(directory)
    free_blocks = stats.f_bfree if os.geteuid() == 0 else stats.f_bavail
    # Some network file systems report no size at all.
    if stats.f_blocks and free_blocks * stats.f_frsize < size_bytes:
        raise OSError(errno.ENOSPC, f"less than {size_bytes / 1e6:.1f} MB are free")


class FailoverSpaceKeeper:
    """Allocates the space in the store at ``path``, and raises an alert while that fails."""

    def __init__(
        self,
        path: Path,
        store: GrowingStore,
        monitor: StateDirectoryMonitor,
        get_failover_bytes: Callable[[], int],
        alerts: Alerts,
    ) -> None:
        self._path = path
        self._store = store
        self._monitor = monitor
        self._get_failover_bytes = get_failover_bytes
        self._alerts = alerts
        self._is_alerting = False

    async def run(self) -> None:
        """Keep the space allocated until cancelled."""
        while True:
            await trio.sleep_until(next_tick(CHECK_INTERVAL_S))
            await self.check()

    async def check(self) -> None:
        """Allocate what is missing now, unless the directory itself needs repair."""
        growth_bytes = self._get_failover_bytes()
        if self._monitor.has_problem or not growth_bytes:
            return
        try:
            await self._store.reserve(growth_bytes)
        except OSError as error:
            self._is_alerting = True
            message = (
                f"disk space for a failover cannot be allocated in {self._path}: "
                f"{error.strerror or error}. A failover that cannot be stored is not written to DNS"
            )
            advice = "free disk space, or repair the disk; dnslb retries every second"
            self._alerts.put("critical", Kind.STATE_DIRECTORY, str(self._path), message, advice)
        else:
            if self._is_alerting:
                self._is_alerting = False
                self._alerts.clear(Kind.STATE_DIRECTORY, str(self._path))
