"""The zone file provider: reads, edits, atomically replaces and reloads zone files.

It connects the parts that keep the state: `ZoneFileCache` reads, `ZoneFileWriter` writes,
`ReloadQueue` reloads, and `RiskyChangeReviewer` checks that name servers accept the result.
"""

from collections.abc import Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import trio

from dnslb.errors import ProviderError
from dnslb.model.cname import CNAME
from dnslb.model.dns.readiness import Blocker, Caveat, blocker_of
from dnslb.model.dns.records import (
    Capabilities,
    Plan,
    Rollback,
    RRsetKey,
    WriteReceipt,
    ZoneReading,
)
from dnslb.model.election.lease import FencingToken
from dnslb.net.clock import Clock
from dnslb.ports import Alerts, ZoneChangeListener
from dnslb.providers import features
from dnslb.providers.common.cname import cname_names, with_cname_blockers
from dnslb.providers.common.readiness_trial import block_names
from dnslb.providers.zonefile import disk
from dnslb.providers.zonefile.cache import CachedFile, ZoneFileCache
from dnslb.providers.zonefile.checkzone import BrokenFileMonitor, FileVersion
from dnslb.providers.zonefile.disk import ZoneFileWatcher
from dnslb.providers.zonefile.edit import ZoneTextEditor, locate_entries, rrsets_of
from dnslb.providers.zonefile.readiness import find_zone_text_blockers
from dnslb.providers.zonefile.reload import ReloadCommand, ReloadQueue
from dnslb.providers.zonefile.reload_marker import can_hold_marker, find_marker
from dnslb.providers.zonefile.reload_probe import ProbedFile, QueryTxtRecords, ReloadProbe
from dnslb.providers.zonefile.reload_verification import (
    OWN_WRITE_LOAD_S,
    LoadedSerialMonitor,
    QuerySerials,
)
from dnslb.providers.zonefile.risky_changes import RiskyChangeReviewer
from dnslb.providers.zonefile.serial_store import StaleSerialMonitor, ZoneVersionStore
from dnslb.providers.zonefile.wildcards import wildcards_of
from dnslb.providers.zonefile.writer import PreparedZoneFile, ZoneFileWriter
from dnslb.providers.zonefile.zone_lookup_batching import BatchedZoneLookup

RELOAD_S_MAX = 12.0
"""How long a write waits for the reload command, which may be busy with many other zones."""
CATCH_UP_INTERVAL_S = 2.0


class _ReadinessResult(NamedTuple):
    """The cached result of checking which RRsets at ``names`` could not fail over.

    It is valid for the file content with the hash ``digest``.
    """

    digest: str
    names: frozenset[str]
    blockers_by_key: Mapping[RRsetKey, Blocker]


def _parse_reload_command(text: str | None) -> ReloadCommand | None:
    return None if text is None else ReloadCommand(text)


class ZoneFileProvider(
    features.ZoneFiles,
    features.WriteReview,
    features.SupportsPermissionCheck,
    features.ReportsCaveats,
    features.NameServers,
    features.Background,
    features.Watcher,
    features.Closable,
):
    """The DNS provider that edits zone files in ``directory``.

    - ``reload_command``: runs after each write, except in a dry run.
    - ``is_shared``: whether other dnslb instances see the same files.
    - ``query_serials``: returns the serials that the name servers have loaded.
    - ``paths_by_zone``: explicit file paths, by zone.
    - ``state_file``: a state file in which to remember zone versions across restarts.
    - ``query_text``, ``verify_timeout_s``: see `ReloadProbe`.

    Raises `ConfigError` for an invalid reload command.
    """

    def __init__(
        self,
        directory: Path,
        reload_command: str | None = None,
        is_shared: bool = False,
        clock: Clock | None = None,
        query_serials: QuerySerials | None = None,
        paths_by_zone: Mapping[str, Path] | None = None,
        state_file: Path | None = None,
        *,
        query_text: QueryTxtRecords | None = None,
        verify_timeout_s: float = 0.0,
        dry_run: bool = False,
    ) -> None:
        self._locator = locator = disk.ZoneFileLocator(directory, paths_by_zone)
        self._version_store = store = ZoneVersionStore(state_file)
        configured_command = _parse_reload_command(reload_command)
        command = None if dry_run else configured_command
        self._dry_run = dry_run
        pause_s = 0.05 if command is None else 1.0
        self.capabilities = Capabilities(shared=is_shared, pause_s=pause_s)
        self._clock = clock = clock or Clock()
        self._probe = ReloadProbe(
            query_text,
            self._probed_file,
            configured_command,
            clock,
            timeout_s=verify_timeout_s,
            dry_run=dry_run,
        )
        self._change_listener: ZoneChangeListener | None = None
        self._readiness_by_zone: dict[str, _ReadinessResult] = {}
        self._load_monitor = query_serials and LoadedSerialMonitor(
            self._managed_zones, query_serials, locator.path, self._has_other_alert, clock
        )
        self._broken_file_monitor = monitor = BrokenFileMonitor(
            self._managed_zones, self._file_versions, query_serials, clock
        )
        self._risk_review = RiskyChangeReviewer(locator, store, query_serials, clock)
        self._cache = cache = ZoneFileCache(
            locator, store, monitor, self._load_monitor, self._risk_review.forget_accepted, clock
        )
        self._writer = ZoneFileWriter(locator, cache, store, self._probe, self._install_and_reload)
        self._reload_queue = ReloadQueue(command, locator.path, cache.digest_of, store)
        self._stale_serial_monitor = StaleSerialMonitor(
            self._managed_zones, cache.blocking_serial, locator.path, clock
        )
        # Zone lookups get their own thread, so that they do not queue behind reads.
        self._lookup = BatchedZoneLookup(
            partial(trio.to_thread.run_sync, limiter=trio.CapacityLimiter(1))
        )

    def set_reload_command(self, text: str | None) -> None:
        """Switch to another reload command. Raises `ConfigError` if it is invalid."""
        if text != (self._probe.command and self._probe.command.text):
            command = _parse_reload_command(text)
            self._reload_queue.set_command(None if self._dry_run else command)
            self._probe.set_command(command)

    async def find_zone(self, name: str) -> str | None:
        """Return the most specific zone that contains ``name`` and has a file, or None.

        Raises `ProviderRefusal` if that zone delegates the name.
        """
        return await self._cache.once_quiet(
            lambda wall: self._lookup.find(name, lambda name: self._cache.find_zone(name, wall))
        )

    async def read(
        self,
        zone: str,
        names: frozenset[str],
        *,
        scan: bool = False,
        configured: frozenset[RRsetKey] = frozenset(),
    ) -> ZoneReading:
        read = partial(self._read_zone, zone, names, cname_names(configured))
        return await self._cache.once_quiet(lambda wall: self._cache.in_thread(partial(read, wall)))

    async def rehearse(self, zone: str, names: Collection[str]) -> str:
        """Return the message for ``dnslb check provider`` that the zone file can be replaced.

        Nothing is tested here, because `read` has already checked the permissions.
        """
        await trio.lowlevel.checkpoint()
        return f"dnslb has permission to replace {self._locator.path(zone)}"

    async def validate(self, zone: str) -> Caveat | None:
        """Check the content of a zone's file after `read`; see `BrokenFileMonitor.check_now`."""
        return await self._broken_file_monitor.check_now(zone)

    async def caveat(self, zone: str) -> Caveat:
        """Return a warning about what is untested: whether name servers reload the zone after a
        write.

        The zone must have been read first. See `ReloadProbe`.
        """
        return await self._probe.caveat(zone)

    async def prepare(self, plan: Plan, token: FencingToken) -> PreparedZoneFile:
        """Write the new version of the zone file to a synced temporary file, and validate it.

        ``token`` is unused: files have no fencing, so only the state directory's lock and the write
        gate protect them.
        """
        self._broken_file_monitor.pause_for_write()
        prepared_file = await self._writer.prepare(plan, self._clock.now().wall)
        try:
            old_text = self._cache.by_zone[plan.zone].text
            reloads = self._reload_queue.command is not None
            await self._risk_review.validate(prepared_file, old_text, reloads=reloads)
        except BaseException:
            await prepared_file.aclose()
            raise
        return prepared_file

    def _probed_file(self, zone: str) -> ProbedFile | None:
        cached_file = self._cache.by_zone.get(zone)
        if cached_file is None or not can_hold_marker(cached_file.text):
            return None
        path = self._locator.path(zone)
        return ProbedFile(path, find_marker(cached_file.text), self._version_store.serials(zone))

    async def review(self, plan: Plan) -> Rollback | None:
        return await self._risk_review.review(plan)

    async def run(self, alerts: Alerts) -> None:
        """Retry failed reload commands and maintain the zone file alerts, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._risk_review.alerts.run, alerts)
            nursery.start_soon(self._broken_file_monitor.run, alerts)
            nursery.start_soon(self._stale_serial_monitor.run, alerts)
            nursery.start_soon(self._reload_queue.run, alerts)
            nursery.start_soon(self._version_store.run)
            nursery.start_soon(self._probe.run, alerts)
            if self._load_monitor is not None:
                nursery.start_soon(self._load_monitor.run, alerts)

    async def watch(self, listener: ZoneChangeListener) -> None:
        """Report external changes to the zone files to ``listener``, until cancelled."""
        self._change_listener = listener
        self._probe.set_listener(listener)
        async with trio.open_nursery() as nursery:
            watcher = ZoneFileWatcher(
                self._cache.in_thread, self._cache.watched_signatures, self._clock
            )
            nursery.start_soon(watcher.run, listener)
            while True:
                await trio.sleep(CATCH_UP_INTERVAL_S)
                await self._reload_queue.reload_stale_zones(listener.zones())

    async def name_servers(self, zone: str) -> tuple[str, ...]:
        """Return the host names in the zone's NS records. Raises `ProviderError`."""
        text = await self._cache.in_thread(partial(self._cache.read_uncached, zone, frozenset()))
        return text.name_servers

    async def addresses(self, host: str) -> tuple[str, ...] | None:
        """Return the addresses of ``host`` from the zone files; None if no zone here contains it.

        Raises `ProviderError` if the file cannot be read.
        """

        def read_addresses() -> tuple[str, ...] | None:
            zone = self._locator.zone_of(host)
            names = frozenset({host})
            if zone is None:
                return None
            text = self._cache.read_uncached(zone, names)
            rrsets = rrsets_of(text, locate_entries(text, names)).values()
            return tuple(value for rrset in rrsets for value in rrset.values)

        return await self._cache.in_thread(read_addresses)

    def serials(self, zone: str) -> tuple[int, int] | None:
        """Return the first and the newest serial seen in the zone's file, or None if unknown."""
        return self._version_store.serials(zone)

    async def aclose(self) -> None:
        await self._version_store.save()
        await self._reload_queue.aclose()
        await self._version_store.save()

    def _managed_zones(self) -> Collection[str]:
        """Return the zones that this instance currently manages."""
        return () if self._change_listener is None else self._change_listener.zones()

    def _has_other_alert(self, zone: str) -> bool:
        """Return whether another alert would explain why the zone's file is not loaded."""
        is_reported = zone in self._cache.unreadable_zones or self._probe.blocker(zone) is not None
        return is_reported or self._reload_queue.is_pending(zone)

    async def _file_versions(self, zones: Sequence[str]) -> dict[str, FileVersion]:
        return await self._cache.in_thread(partial(self._cache.file_versions, zones))

    def _read_zone(
        self, zone: str, names: frozenset[str], alias_names: frozenset[str], now_wall: float
    ) -> ZoneReading:
        cached_file = self._cache.load_for_controller(zone, names, now_wall)
        editor = ZoneTextEditor(cached_file.text, names, str(self._locator.path(zone)))
        trial_blockers = self._find_blockers(cached_file, editor, names)
        blockers = with_cname_blockers(trial_blockers, alias_names, editor.cname_conflict)
        keys = (key for key in editor.rrsets if (key.rtype == CNAME) == (key.name in alias_names))
        can_write = any(key not in blockers for key in keys)
        if (reload_blocker := self._probe.blocker(zone)) is not None:
            trial_blockers = {**block_names(names, reload_blocker), **trial_blockers}
            blockers = with_cname_blockers(trial_blockers, alias_names, editor.cname_conflict)
        return ZoneReading(
            zone=zone,
            names=names,
            rrsets=editor.rrsets,
            cnames=editor.cnames,
            wildcards=wildcards_of(cached_file.text, names, cached_file.snapshot.path),
            basis=cached_file.snapshot.digest,
            serial_fell=self._cache.blocking_serial(zone) is not None,
            blockers=blockers,
            needs_test_write=can_write and self._probe.wants_write(zone),
        )

    def _find_blockers(
        self, cached_file: CachedFile, editor: ZoneTextEditor, names: frozenset[str]
    ) -> Mapping[RRsetKey, Blocker]:
        """Return the RRsets that could not fail over, each with the reason.

        The check of the file's contents is cached until the file or ``names`` change. The check
        that the file can be replaced on disk runs every time.
        """
        zone = cached_file.text.zone
        digest = cached_file.digest
        readiness = self._readiness_by_zone.get(zone)
        if readiness is None or (readiness.digest, readiness.names) != (digest, names):
            readiness = _ReadinessResult(digest, names, find_zone_text_blockers(editor))
            self._readiness_by_zone[zone] = readiness
        try:
            disk.check_replaceable(cached_file.snapshot)
        except ProviderError as error:
            return {**block_names(names, blocker_of(error)), **readiness.blockers_by_key}
        return readiness.blockers_by_key

    async def _install_and_reload(self, prepared_file: PreparedZoneFile) -> WriteReceipt:
        """Install a prepared zone file and reload the zone. Called by `PreparedZoneFile.send`."""
        zone = prepared_file.plan.zone
        self._broken_file_monitor.pause_for_write()
        cached_file = await self._writer.replace_file(prepared_file)
        # Without a reload command, the name server must notice the new file by itself, so use the
        # reload test's time limit.
        load_s_max = OWN_WRITE_LOAD_S if self._reload_queue.command else self._probe.load_timeout_s
        self._cache.record_version(cached_file, load_s_max)
        if prepared_file.marker is not None:
            self._probe.note_written(zone, prepared_file.marker)
        failure = None
        self._risk_review.pending_writes_by_zone.pop(zone, None)
        with trio.move_on_after(RELOAD_S_MAX) as timeout_scope:
            failure = await self._reload_queue.reload(zone)
        if prepared_file.risks and failure is None and not timeout_scope.cancelled_caught:
            self._risk_review.pending_writes_by_zone[zone] = prepared_file
        rrsets = tuple(c.after for c in prepared_file.plan.changes if c.after is not None)
        notices = () if failure is None else (failure,)
        return WriteReceipt(rrsets=rrsets, basis=cached_file.snapshot.digest, notices=notices)
