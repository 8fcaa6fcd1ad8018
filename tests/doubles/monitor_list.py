"""An in-memory monitor list, with a second writer besides the one under test."""

from collections import deque
from dataclasses import dataclass, field

import trio

from dnslb.errors import SourceError
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.net.watchable import Watchable


@dataclass
class MemoryMonitorListStore:
    """An in-memory store for the monitor list.

    The next calls raise ``errors``, and take ``prepare_delay_s`` or ``send_delay_s``.
    ``sent_lists`` has every list that was written, and ``started_send_count`` counts the writes
    that were started.
    """

    stored_list: Watchable[MonitorList | None] = field(default_factory=lambda: Watchable(None))
    sent_lists: list[MonitorList] = field(default_factory=list)
    prepare_errors: deque[SourceError] = field(default_factory=deque)
    send_errors: deque[SourceError] = field(default_factory=deque)
    prepare_delay_s: float = 0.0
    send_delay_s: float = 0.0
    prepare_count: int = 0
    started_send_count: int = 0

    async def wait_differs(self, monitors: MonitorList) -> None:
        await self.stored_list.wait_value(lambda stored_list: stored_list != monitors)

    async def prepare(self, monitors: MonitorList) -> _PreparedWrite | None:
        await trio.sleep(self.prepare_delay_s)
        self.prepare_count += 1
        if self.prepare_errors:
            raise self.prepare_errors.popleft()
        return None if self.stored_list.value == monitors else _PreparedWrite(self, monitors)


@dataclass(frozen=True)
class _PreparedWrite:
    store: MemoryMonitorListStore
    monitors: MonitorList

    async def send(self) -> None:
        self.store.started_send_count += 1
        await trio.sleep(self.store.send_delay_s)
        if self.store.send_errors:
            raise self.store.send_errors.popleft()
        self.store.sent_lists.append(self.monitors)
        self.store.stored_list.set(self.monitors)
