"""Has the agents check the unchecked names of all addresses, and keeps them in the stored state.

If a name begins to fail, its other addresses become unchecked too, to show whether it fails
everywhere. That is omitted if more than `COMPARED_NAMES_MAX` names fail on the address at once.

The leader stores the unchecked names before ``clear`` replies, and its progress every 15 s
(`drains.md` 8.10). Another process counts only the passes from after it read them, so no clocks are
compared.
"""

import logging
import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial

import trio

from dnslb.daemon.commands.routes.affected_records import Record
from dnslb.daemon.commands.unchecked.backlog import Backlog
from dnslb.daemon.commands.unchecked.name_ranges import is_in_ranges, to_ranges
from dnslb.daemon.commands.unchecked.withheld_names import WithheldNames
from dnslb.daemon.reported_passes import ReportedPasses
from dnslb.daemon.stored_table import Store, StoredTable
from dnslb.decide.events_and_actions import UncheckedNamesChanged
from dnslb.model.checks.monitor import Monitor
from dnslb.model.grouping import group_pairs
from dnslb.model.state.stored_state import State
from dnslb.model.state.table_rows import UncheckedRanges
from dnslb.model.views.status import ControllerStatus, LoadBalancerView
from dnslb.net.clock import Clock
from dnslb.net.watchable import Watchable

log = logging.getLogger(__name__)

STEP_S = 0.5
REQUESTS_PER_STEP = 50
"""A standalone agent gets at most 100 requests at once, which include other agents' doubts."""
SAVE_INTERVAL_S = 15.0
"""How often progress is stored. A restart repeats the checks since then."""
SAVE_WAIT_S = 1.0
"""How long a clear waits for its names to be stored."""
RETRY_S = 5.0
COMPARED_NAMES_MAX = 20
"""If more names than this begin to fail on an address at once, the server has failed."""


class UncheckedNames:
    """The table `State.unchecked_names`, and the checks that empty it.

    ``request_passes`` has this instance's agents run checks, whose results arrive in ``passes``.
    """

    def __init__(
        self,
        status: Watchable[ControllerStatus],
        clock: Clock,
        passes: ReportedPasses,
        request_passes: Callable[[Sequence[Monitor]], None],
        store: Store,
        may_store: Callable[[], bool],
        post_event: Callable[[UncheckedNamesChanged], None],
    ) -> None:
        self.passes = passes
        self.withheld = WithheldNames(post_event)
        self._status = status
        self._clock = clock
        self._request_passes = request_passes
        self._store = store
        self._may_store = may_store
        self._table = StoredTable[UncheckedRanges](
            State,
            "unchecked_names",
            partial(log.warning, "cannot store the unchecked names; retrying: %s"),
        )
        self._backlogs: dict[str, Backlog] = {}
        self._loaded_rows: Mapping[str, UncheckedRanges] = {}
        # The rows that have changed in the store, until the status has the names; None if removed.
        self._unread_rows: dict[str, UncheckedRanges | None] = {}
        # The addresses to which this leader has added names. The store only lags behind for them.
        self._own_addresses: set[str] = set()
        self._saved_mono = -math.inf
        self._has_work = trio.Event()

    def is_awaited(self, name: str, address: str) -> bool:
        """Return whether a name is unchecked on an address, and not known to fail there."""
        status = self._status.value
        self._read_rows(status)
        backlog = self._backlogs.get(address)
        lb = status.loadbalancers.get(name)
        if backlog is None or lb is None or (entry := backlog.entries.get(name)) is None:
            return False
        # A new failure stays awaited until the next step has added the name's other addresses.
        return not (entry.is_failing and address in lb.failing_since)

    def awaited_addresses(self, name: str) -> list[str]:
        """Return the addresses on which a name `is_awaited`."""
        self._read_rows(self._status.value)
        return [address for address in self._backlogs if self.is_awaited(name, address)]

    async def add(self, records: Iterable[Record], since_mono: float) -> None:
        """Require a pass from after ``since_mono`` in each of these records, and store that."""
        self._read_rows(self._status.value)
        for record in records:
            if record.lb_view is not None:
                self._add(record.lb_view, record.address, since_mono)
        self._step()
        self._has_work.set()
        with trio.move_on_after(SAVE_WAIT_S):
            await self._table.try_save(self._store)

    def _add(self, lb: LoadBalancerView, address: str, since_mono: float) -> None:
        now_wall = self._clock.now().wall
        if address not in self._backlogs:
            self._backlogs[address] = Backlog(address, self.passes, now_wall)
        backlog = self._backlogs[address]
        backlog.added_wall = now_wall
        backlog.add(lb, since_mono)
        self._own_addresses.add(address)

    def record_lease_acquired(self) -> None:
        self._own_addresses.clear()

    def use_stored(self, state: State) -> None:
        """Adopt the rows that another leader, or an earlier process, has changed."""
        rows = state.unchecked_names
        for address in rows.keys() | self._loaded_rows.keys():
            is_own = self._may_store() and address in self._own_addresses
            if rows.get(address) != self._loaded_rows.get(address) and not is_own:
                self._unread_rows[address] = rows.get(address)
                self._has_work.set()
        self._loaded_rows = rows
        if self._may_store() and not self._unread_rows:
            self._table.stored_rows = rows
        else:
            self._table.load(state)

    def _read_rows(self, status: ControllerStatus) -> None:
        if not (self._unread_rows and _is_complete(status)):
            return
        rows, self._unread_rows = self._unread_rows, {}
        names_by_address = _names_by_address(status, rows)
        for address, row in rows.items():
            backlog = self._backlogs.pop(address, None)
            if row is None:
                continue
            names = [n for n in names_by_address.get(address, ()) if is_in_ranges(n, row.ranges)]
            if backlog is not None and backlog.added_wall == row.added_wall:
                backlog.entries = {n: backlog.entries[n] for n in names if n in backlog.entries}
            else:
                # Clocks differ between members, so only the passes from now on count.
                backlog = Backlog(address, self.passes, row.added_wall)
                for name in names:
                    backlog.add(status.loadbalancers[name], self._clock.now().mono)
            self._backlogs[address] = backlog

    async def run(self) -> None:
        """Request checks and store the progress, until cancelled."""
        async with trio.open_nursery() as nursery:
            save = partial(self._table.run, self._store, retry_s=RETRY_S, may_store=self._may_store)
            nursery.start_soon(save)
            while True:
                revision = self._status.revision
                self._has_work = trio.Event()
                if not (
                    self._backlogs or self._unread_rows or self._table.rows or self.withheld.pairs
                ):
                    await self._has_work.wait()
                is_busy = self._step()
                await trio.sleep(STEP_S)
                if not (is_busy or self._has_work.is_set()):
                    with trio.move_on_after(RETRY_S):
                        await self._status.wait_changed(revision)

    def _step(self) -> bool:
        """Review the names, request checks and save; return whether any name is awaited."""
        status = self._status.value
        if not _is_complete(status):
            return True
        now_mono = self._clock.now().mono
        self._read_rows(status)
        for backlog in list(self._backlogs.values()):
            newly_failing = backlog.review(status, now_mono)
            if self._may_store() and len(newly_failing) <= COMPARED_NAMES_MAX:
                self._compare_with_other_servers(newly_failing, now_mono)
        self._backlogs = {a: backlog for a, backlog in self._backlogs.items() if backlog.entries}
        self._own_addresses &= {*self._backlogs, *self._table.rows, *self._loaded_rows}
        monitors = self._take_requests(status, now_mono)
        if monitors:
            self._request_passes(monitors)
        if self._may_store():
            self._save_if_due(status, now_mono)
        entries = {(n, a): e for a, b in self._backlogs.items() for n, e in b.entries.items()}
        is_any_awaited = not all(entry.is_failing for entry in entries.values())
        websites = frozenset(pair for pair, entry in entries.items() if entry.is_withheld)
        self.withheld.update(websites, now_mono, is_urgent=not is_any_awaited)
        return bool(monitors) or is_any_awaited

    def _compare_with_other_servers(self, lbs: Iterable[LoadBalancerView], now_mono: float) -> None:
        """Check failed names on their other addresses, whose next check can be minutes away.

        A name that fails everywhere must not stop a deploy.
        """
        for lb in lbs:
            for address in lb.addresses:
                if address not in lb.failing_since:
                    self._add(lb, address, now_mono)

    def _take_requests(self, status: ControllerStatus, now_mono: float) -> list[Monitor]:
        monitors: dict[Monitor, None] = {}
        for backlog in self._backlogs.values():
            for checks in backlog.take_requests(status, now_mono):
                monitors.update(dict.fromkeys(checks))
                if len(monitors) >= REQUESTS_PER_STEP:
                    return list(monitors)
        return list(monitors)

    def _save_if_due(self, status: ControllerStatus, now_mono: float) -> None:
        """Save at once if names were added or an address is done, and otherwise now and then."""
        added = {address: backlog.added_wall for address, backlog in self._backlogs.items()}
        saved = {address: row.added_wall for address, row in self._table.rows.items()}
        if added == saved and now_mono < self._saved_mono + SAVE_INTERVAL_S:
            return
        self._saved_mono = now_mono
        names = _names_by_address(status, self._backlogs)
        self._table.update(
            {
                address: UncheckedRanges(b.added_wall, to_ranges(b.entries, names[address]))
                for address, b in self._backlogs.items()
            }
        )


def _is_complete(status: ControllerStatus) -> bool:
    """Return whether a name or address that the status lacks has really been removed."""
    return status.is_state_loaded and status.has_all_names


def _names_by_address(
    status: ControllerStatus, addresses: Collection[str]
) -> Mapping[str, list[str]]:
    lbs = status.loadbalancers.values()
    return group_pairs((a, lb.name) for lb in lbs for a in lb.addresses if a in addresses)
