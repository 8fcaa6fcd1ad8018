"""Discovers the names that teams declare, and reports those that are admitted for storing.

Whenever a source, a lookup, the settings or the stored state changes, all tables are admitted
again. That starts from the stored state plus the changes that are reported but not stored yet, and
each report repeats those changes. So whichever reports get stored, no name or room is given twice.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from functools import partial

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import plural
from dnslb.daemon.endpoints.kubernetes_discovery.advice import SourceProblem
from dnslb.daemon.endpoints.name_alerts import Problems
from dnslb.daemon.endpoints.name_capacity import ReleasedRRsets
from dnslb.daemon.endpoints.name_reader import NameReader
from dnslb.daemon.endpoints.name_sources import POLL_INTERVAL_S, HostLookup, NameSource
from dnslb.model.balancers.discovered_names import DECLARED, table_of
from dnslb.model.balancers.merge_discovered_endpoints import DiscoveredTargets, Target
from dnslb.model.state.decision_settings import Settings
from dnslb.net.clock import Clock
from dnslb.net.dns.name_watcher import Resolver
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigChoice
from dnslb.net.watchable import Watchable
from dnslb.ports import Alerts

BATCH_INTERVAL_S = 0.2
"""The shortest interval between two admissions, which batches changes."""
STORE_S_MAX = 15.0
_Follower = NameSource | HostLookup


class NameDiscovery:
    """The task that follows the sources of names while this instance leads; see `Discovery`."""

    def __init__(
        self,
        clock: Clock,
        alerts: Alerts,
        report_targets: Callable[[DiscoveredTargets], None],
        resolver: Callable[[], Resolver],
        kubeconfigs: KubeconfigChoice,
        report_readable: Callable[[tuple[str, ...]], None],
        released: Callable[[], ReleasedRRsets],
    ) -> None:
        self._report_readable, self._released = report_readable, released
        self._clock, self._alerts, self._report = clock, alerts, report_targets
        self._changes: Watchable[None] = Watchable(None)
        self._new_reader = partial(NameReader, clock, resolver, kubeconfigs, self._note_change)
        self._settings: Settings | None = None
        self._targets: DiscoveredTargets = {}
        self._is_leader = Watchable(False)
        self._term = trio.CancelScope()
        self._active_problems: Problems = {}
        # The sources of all tables.
        self.sources: frozenset[str] = frozenset()
        # Whether every source has failed, or its names are in effect.
        self.is_settled = Watchable(False)

    def configure(self, settings: Settings) -> None:
        self._settings = settings
        self.sources = frozenset(url for table in settings.name_tables for url in table.places)
        self.is_settled.set(not self.sources)
        self._note_change()

    def use_stored(self, targets: DiscoveredTargets) -> None:
        old_targets, self._targets = self._targets, targets
        if self.sources and self._is_leader.value and targets != old_targets:
            self._note_change()

    def set_leading(self, is_leader: bool) -> None:
        """Start or stop reading. Nothing that was read is kept for a later term."""
        self._term.cancel()
        self._is_leader.set(is_leader)
        self._alert({})

    def _note_change(self) -> None:
        self._changes.set(None)

    async def run(self) -> None:
        while True:
            await self._is_leader.wait_value(bool)
            with trio.CancelScope() as self._term:
                async with trio.open_nursery() as nursery:
                    await self._run_as_leader(nursery)

    async def _run_as_leader(self, nursery: trio.Nursery) -> None:
        reader, task_scopes = self._new_reader(), dict[_Follower, trio.CancelScope]()
        unstored: dict[str, tuple[Target, ...]] = {}
        overdue_mono, readable_sources = math.inf, reader.readable_sources
        while True:
            assert self._settings is not None
            revision, now_mono = self._changes.revision, self._clock.now().mono
            waiting = {
                key: targets
                for key, targets in unstored.items()
                if self._targets.get(key, ()) != targets
                and table_of(key.removeprefix(DECLARED), self._settings.name_tables)
            }
            if len(waiting) < len(unstored) or not waiting:
                overdue_mono = now_mono + STORE_S_MAX
            expected = {key: items for key, items in {**self._targets, **waiting}.items() if items}
            unstored = waiting | reader.read(self._settings, expected, self._released())
            if unstored:
                self._report(dict(unstored))
            if reader.readable_sources != readable_sources:
                self._report_readable(readable_sources := reader.readable_sources)
            _update_tasks(nursery, task_scopes, reader.watchers)
            is_overdue = now_mono >= overdue_mono
            self._alert(reader.problems | (_unstored_problem(len(unstored)) if is_overdue else {}))
            self.is_settled.set(reader.has_all_responses and (is_overdue or not unstored))
            with trio.move_on_after(POLL_INTERVAL_S if unstored else math.inf):
                await trio.sleep(BATCH_INTERVAL_S)
                await self._changes.wait_changed(revision)

    def _alert(self, problems: Problems) -> None:
        old_problems, self._active_problems = self._active_problems, problems
        for kind, subject in (key for key in old_problems if key not in problems):
            self._alerts.clear(kind, subject)
        for (kind, subject), problem in problems.items():
            if problem != old_problems.get((kind, subject)):
                self._alerts.put(problem.severity, kind, subject, problem.sentence, problem.step)


def _update_tasks(
    nursery: trio.Nursery, scopes: dict[_Follower, trio.CancelScope], needed: Iterable[_Follower]
) -> None:
    """Start the ``needed`` followers that are not in ``scopes``, and cancel all others."""
    followers = dict.fromkeys(needed)
    for follower in [follower for follower in scopes if follower not in followers]:
        scopes.pop(follower).cancel()
    for follower in [follower for follower in followers if follower not in scopes]:
        scopes[follower] = trio.CancelScope()
        nursery.start_soon(_run_follower, follower, scopes[follower])


async def _run_follower(follower: _Follower, scope: trio.CancelScope) -> None:
    with scope:
        await follower.run()


def _unstored_problem(count: int) -> Problems:
    text = (
        f"changes to {plural(count, 'discovered name')} are not in effect yet, because dnslb could "
        f"not save them within {STORE_S_MAX:g} s"
    )
    step = "run dnslbctl events to see why saving fails; dnslb keeps retrying"
    return {(Kind.ENDPOINTS_FROM, "discovered names"): SourceProblem(text, step)}
