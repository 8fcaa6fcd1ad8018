"""Discovers the names that teams declare, and reports those that are admitted for storing.

Whenever a source, a lookup, the settings or the stored state changes, the affected names are
admitted again. That starts from the stored state plus the changes that are not stored yet, and each
report repeats those changes. So whichever reports get stored, no name or room is given twice.
"""

import math
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from typing import NamedTuple

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import plural
from dnslb.discovery.events.recorder import EventNotice, EventRecorder, Reading
from dnslb.discovery.file_sd.target_file import UNUSED_S_MAX
from dnslb.discovery.kubernetes.advice import SourceProblem
from dnslb.discovery.names.alerts import Problems, explain_refusals
from dnslb.discovery.names.capacity import ReleasedRRsets
from dnslb.discovery.names.gaps import find_gaps
from dnslb.discovery.names.host_trackers import HostTrackers
from dnslb.discovery.names.lookups import HostLookup
from dnslb.discovery.names.ownership import OwnershipEvidence
from dnslb.discovery.names.reader import NameReader
from dnslb.discovery.names.sources import POLL_INTERVAL_S, KubernetesNameSource, NameSource
from dnslb.model.balancers.discovered_names import (
    RESERVATION_S,
    DeclaredNames,
    Discovered,
    SourceGaps,
    declaring_namespace,
    table_of,
)
from dnslb.model.names import plain_name
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.table_rows import Reservation
from dnslb.model.views.status import AlertFacts, ControllerStatus
from dnslb.net.clock import Clock
from dnslb.net.dns.name_watcher import Resolver
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector
from dnslb.net.watchable import Watchable
from dnslb.ports import Alerts

BATCH_INTERVAL_S = 0.2
"""The shortest interval between two admissions, which batches changes."""
type _Watcher = NameSource | HostLookup | EventRecorder


class ControllerLink(NamedTuple):
    """The controller's callbacks for reporting on declarations to teams and operators."""

    get_status: Callable[[], ControllerStatus | None] = lambda: None
    report_gaps: Callable[[SourceGaps], None] = lambda gaps: None


class NameDiscovery:
    """Follows the sources of names while this instance leads; see `EndpointDiscovery`."""

    def __init__(
        self,
        clock: Clock,
        alerts: Alerts,
        report_targets: Callable[[Discovered], None],
        get_resolver: Callable[[], Resolver],
        get_down_addresses: Callable[[str], Collection[str]],
        kubeconfigs: KubeconfigSelector,
        report_readable_sources: Callable[[tuple[str, ...]], None],
        get_released: Callable[[], ReleasedRRsets],
        report_contested_names: Callable[[tuple[str, ...]], None] | None,
        controller: ControllerLink,
    ) -> None:
        self._report_contested_names = report_contested_names
        self._controller = controller
        self._event_notice = EventNotice(alerts)
        self._reader: NameReader | None = None
        self._report_readable_sources = report_readable_sources
        self._get_released = get_released
        self._clock = clock
        self._alerts = alerts
        self._report_targets = report_targets
        self._change_signal: Watchable[None] = Watchable(None)
        self._get_down_addresses = get_down_addresses
        self._trackers = HostTrackers(get_resolver, clock, self._is_down)
        self._make_reader = partial(NameReader, clock, self._trackers, kubeconfigs, self._on_change)
        self._settings: Settings | None = None
        self._stored = Discovered()
        self._reservations: Mapping[str, Reservation] = {}
        self._published_by_name: Mapping[str, frozenset[str]] = {}
        self._is_leader = Watchable(False)
        self._term_scope = trio.CancelScope()
        self._active_problems_by_key: Problems = {}
        # The sources of all tables.
        self.source_keys: frozenset[str] = frozenset()
        # Whether every source has failed, or its names are in effect.
        self.is_settled = Watchable(False)

    def configure(self, settings: Settings) -> None:
        self._settings = settings
        self.source_keys = frozenset(url for table in settings.name_tables for url in table.sources)
        self.is_settled.set(not self.source_keys)
        self._on_change()

    def use_stored(self, discovered: Discovered, reservations: Mapping[str, Reservation]) -> None:
        """Use the declarations and the reservations of one stored state."""
        old_state = (self._stored, self._reservations)
        self._stored = discovered
        self._reservations = reservations
        if self.source_keys and self._is_leader.value and (discovered, reservations) != old_state:
            self._on_change()

    def set_published(self, addresses_by_name: Mapping[str, frozenset[str]]) -> None:
        """Use the addresses that the contested names have in DNS."""
        self._published_by_name = addresses_by_name
        self._on_change()

    def _unstored(self, changes: DeclaredNames, stored: DeclaredNames) -> DeclaredNames:
        """Return the changes that are not stored yet, and whose names still have a table."""
        assert self._settings is not None
        return {
            name: entries
            for name, entries in changes.items()
            if stored.get(name, ()) != entries and table_of(name, self._settings.name_tables)
        }

    def _evidence(self, backlog: Discovered) -> OwnershipEvidence:
        """Return the evidence, with the reservations that storing ``backlog`` will add."""
        reserved = {name: row.namespace for name, row in self._reservations.items()}
        for name in backlog.declarations:
            if namespace := declaring_namespace(self._stored.declarations.get(name, ())):
                reserved[name] = namespace
        reads_dns = self._report_contested_names is not None
        ends = {name: row.since_wall + RESERVATION_S for name, row in self._reservations.items()}
        return OwnershipEvidence(reserved, self._published_by_name if reads_dns else None, ends)

    def set_leading(self, is_leader: bool) -> None:
        """Start or stop reading. Only the responses to lookups are kept for a later term."""
        self._term_scope.cancel()
        self._reader = None
        self._is_leader.set(is_leader)
        self._alert({})

    def forget_lookups(self) -> None:
        """Discard the responses of earlier terms. Call this only before reading starts."""
        self._trackers.clear()

    def _is_down(self, name: str, address: str) -> bool:
        """Return whether an address is unhealthy in a discovered name, at all of its providers."""
        table = table_of(name, self._settings.name_tables) if self._settings else None
        return table is not None and all(
            address in self._get_down_addresses(name + lb.name.removeprefix(plain_name(lb.name)))
            for lb in table.templates
        )

    def explain_refusals(self, name: str) -> list[str]:
        """Explain the declarations of a name that are not in effect. Only the leader knows them."""
        return explain_refusals(self._reader.refusals_of(name), name) if self._reader else []

    def _on_change(self) -> None:
        self._change_signal.set(None)

    async def run(self) -> None:
        while True:
            await self._is_leader.wait_value(bool)
            with trio.CancelScope() as self._term_scope:
                async with trio.open_nursery() as nursery:
                    await self._run_as_leader(nursery)

    async def _run_as_leader(self, nursery: trio.Nursery) -> None:
        reader = self._make_reader()
        scopes_by_watcher = dict[_Watcher, trio.CancelScope]()
        self._reader = reader
        recorders: dict[NameSource, EventRecorder] = {}
        reported_gaps = SourceGaps()
        changes = Discovered()
        overdue_mono = math.inf
        readable_sources = reader.readable_sources
        contested_names = reader.contested_names
        while True:
            assert self._settings is not None
            revision = self._change_signal.revision
            now_mono = self._clock.now().mono
            backlog = Discovered(
                declarations=self._unstored(changes.declarations, self._stored.declarations),
                claims=self._unstored(changes.claims, self._stored.claims),
            )
            if len(backlog) < len(changes) or not backlog:
                overdue_mono = now_mono + UNUSED_S_MAX
            snapshot = (self._stored | backlog).without_empty_rows()
            evidence = self._evidence(backlog)
            released = self._get_released()
            found = await reader.read_changes(self._settings, snapshot, released, evidence)
            if reader.contested_names != contested_names and self._report_contested_names:
                self._report_contested_names(contested_names := reader.contested_names)
            changes = backlog | found
            if changes:
                self._report_targets(changes)
            if reader.readable_sources != readable_sources:
                self._report_readable_sources(readable_sources := reader.readable_sources)
            gaps = find_gaps(reader.failed_sources, reader.objects_by_source, snapshot.declarations)
            if gaps != reported_gaps:
                self._controller.report_gaps(gaps)
                reported_gaps = gaps
            recorders = self._recorders_for(reader, recorders)
            _sync_watcher_tasks(nursery, scopes_by_watcher, [*reader.watchers, *recorders.values()])
            is_overdue = now_mono >= overdue_mono
            self._alert(reader.problems | (_unsaved_problems(len(changes)) if is_overdue else {}))
            self.is_settled.set(reader.has_all_responses and (is_overdue or not changes))
            with trio.move_on_after(POLL_INTERVAL_S if changes else math.inf):
                await trio.sleep(BATCH_INTERVAL_S)
                await self._change_signal.wait_changed(revision)

    def _recorders_for(
        self, reader: NameReader, old_recorders: Mapping[NameSource, EventRecorder]
    ) -> dict[NameSource, EventRecorder]:
        """Return a recorder for each Kubernetes source, keeping those that exist."""
        return {
            source: old_recorders.get(source) or self._make_recorder(key, source, reader)
            for key, source in reader.sources.items()
            if isinstance(source, KubernetesNameSource)
        }

    def _make_recorder(
        self, key: str, source: KubernetesNameSource, reader: NameReader
    ) -> EventRecorder:
        def read() -> Reading | None:
            objects = reader.objects_by_source.get(key)
            return None if objects is None else (objects, reader.refusals)

        get_status = self._controller.get_status
        return EventRecorder(
            source=key,
            read=read,
            get_status=get_status,
            send=source.send_request,
            notice=self._event_notice,
            clock=self._clock,
            declarations=self._stored.declarations,
        )

    def _alert(self, problems: Problems) -> None:
        old_problems_by_key, self._active_problems_by_key = self._active_problems_by_key, problems
        for kind, subject in (key for key in old_problems_by_key if key not in problems):
            self._alerts.clear(kind, subject)
        for (kind, subject), problem in problems.items():
            if problem != old_problems_by_key.get((kind, subject)):
                facts = AlertFacts(namespace=problem.namespace)
                self._alerts.put(
                    problem.severity, kind, subject, problem.sentence, problem.step, facts
                )


def _sync_watcher_tasks(
    nursery: trio.Nursery, scopes: dict[_Watcher, trio.CancelScope], watchers: Iterable[_Watcher]
) -> None:
    """Start the ``watchers`` that are not in ``scopes``, and cancel all others."""
    needed_watchers = dict.fromkeys(watchers)
    for watcher in [watcher for watcher in scopes if watcher not in needed_watchers]:
        scopes.pop(watcher).cancel()
    for watcher in [watcher for watcher in needed_watchers if watcher not in scopes]:
        scopes[watcher] = trio.CancelScope()
        nursery.start_soon(_run_watcher, watcher, scopes[watcher])


async def _run_watcher(watcher: _Watcher, scope: trio.CancelScope) -> None:
    with scope:
        await watcher.run()


def _unsaved_problems(count: int) -> Problems:
    text = (
        f"changes to {plural(count, 'discovered name')} are not in effect yet, because dnslb could "
        f"not save them within {UNUSED_S_MAX:g} s"
    )
    next_step = "run dnslbctl events to see why saving fails; dnslb keeps retrying"
    return {(Kind.ENDPOINTS_FROM, "discovered names"): SourceProblem(text, next_step)}
