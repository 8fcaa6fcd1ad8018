"""Edits a zone file and replaces it atomically.

A zone file is complete at all times. The new text is written and synced to a temporary file, and
checked against the intended changes. It is renamed over the old file only if that is still byte for
byte what was read. All disk access runs in worker threads.
"""

import threading
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from pathlib import Path

import trio

from dnslb.errors import OutcomeUnknown, ProviderConflict, ProviderRefusal
from dnslb.model.dns.records import Plan, WriteReceipt
from dnslb.providers.zonefile import disk
from dnslb.providers.zonefile.cache import CachedFile, ZoneFileCache, parse_file
from dnslb.providers.zonefile.disk import DirectorySyncer
from dnslb.providers.zonefile.edit import (
    apply_plan,
    limits_no_longer_exceeded,
    locate_entries,
    reject_too_many_types,
    reject_unloadable_rrset,
    rrsets_of,
    with_limit_comments,
)
from dnslb.providers.zonefile.reload_marker import ReloadMarker, with_marker
from dnslb.providers.zonefile.reload_probe import ReloadProbe
from dnslb.providers.zonefile.reload_verification import RiskyChange, SerialsByServer
from dnslb.providers.zonefile.serial_store import ZoneVersionStore

FULL_CHECK_BYTES_MAX = 256 * 1024
"""The largest edited file that is fully parsed again as a safety check (10 ms).

In larger files only the new lines are parsed; the rest consists of unchanged, already parsed
entries.
"""
CLOSE_TIMEOUT_S = 2.0
type InstallFile = Callable[[PreparedZoneFile], Awaitable[WriteReceipt]]


@dataclass
class PreparedZoneFile:
    """The new version of a zone file, in a synced temporary file that `send` renames into place."""

    install: InstallFile
    plan: Plan
    cached_file: CachedFile
    """The edited zone text, with the snapshot of the file that it will replace."""
    data: bytes
    temp_file: Path | None
    """The temporary file; None once it has been renamed."""
    marker: ReloadMarker | None
    risks: frozenset[RiskyChange] = frozenset()
    serials_before: SerialsByServer = field(default_factory=dict)
    """The local name servers that had loaded the file before this write, with their serials."""

    async def send(self) -> WriteReceipt:
        return await self.install(self)

    async def aclose(self) -> None:
        if self.temp_file is None:
            return
        with trio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
            await trio.to_thread.run_sync(
                disk.remove_temp_file, self.temp_file, abandon_on_cancel=True
            )


class ZoneFileWriter:
    """Writes new versions of the files in ``cache``. Sending a prepared one calls ``install``."""

    def __init__(
        self,
        locator: disk.ZoneFileLocator,
        cache: ZoneFileCache,
        version_store: ZoneVersionStore,
        probe: ReloadProbe,
        install: InstallFile,
    ) -> None:
        self._locator = locator
        self._cache = cache
        self._version_store = version_store
        self._probe = probe
        self._install = install
        self._cleaned_directories: set[Path] = set()
        # Editing is CPU-bound, so only two threads do it at once. Writing gets more, because the
        # disk syncs many files as fast as one. Hundreds of threads would starve the event loop.
        self._edit_semaphore = threading.Semaphore(2)
        self._write_limiter = trio.CapacityLimiter(32)
        self._directory_sync = DirectorySyncer()

    async def prepare(self, plan: Plan, now_wall: float) -> PreparedZoneFile:
        # Edit the text and write the temporary file in one thread call, since handing work to a
        # thread costs as much as either step.
        return await trio.to_thread.run_sync(
            self._write_temp_file, plan, now_wall, limiter=self._write_limiter
        )

    def _write_temp_file(self, plan: Plan, now_wall: float) -> PreparedZoneFile:
        with self._edit_semaphore:
            marker = None
            if self._probe.wants_write(plan.zone) and all(c.is_renewal for c in plan.changes):
                marker = ReloadMarker.for_time(now_wall)
                new_file = self._with_reload_marker(plan, marker, now_wall)
            else:
                new_file = self._apply_plan(plan, now_wall)
            data = new_file.text.text.encode("latin-1")
        temp_file = disk.write_temp_file(new_file.snapshot, data)
        return PreparedZoneFile(self._install, plan, new_file, data, temp_file, marker)

    def _with_reload_marker(self, plan: Plan, marker: ReloadMarker, now_wall: float) -> CachedFile:
        """Return a new version of the zone file for the reload test.

        Only the test's TXT record and the serial change.
        """
        zone = plan.zone
        names = frozenset(change.key.name for change in plan.changes)
        old_file = self._cache.load(zone, names, now_wall)
        path = str(self._locator.path(zone))
        rrsets_by_key = rrsets_of(old_file.text, locate_entries(old_file.text, names))
        if any(rrsets_by_key.get(change.key) != change.before for change in plan.changes):
            raise ProviderConflict(f"{path} has changed since it was read; reading it again")
        newest_serial = self._version_store.newest_serial(zone)
        draft = apply_plan(old_file.text, replace(plan, changes=()), path, newest_serial)
        # Give the reload test's marker a TTL that the file already uses, because the name servers
        # are known to accept that TTL.
        ttl = min(rrset.ttl for rrset in rrsets_by_key.values())
        return parse_file(old_file.snapshot, with_marker(draft, marker, ttl), zone, draft.names)

    def _apply_plan(self, plan: Plan, now_wall: float) -> CachedFile:
        """Apply ``plan`` to the zone's text in memory.

        The result has the new text, but the snapshot of the old file on disk, which it is to
        replace.
        """
        path = str(self._locator.path(plan.zone))
        file = self._cache.load(plan.zone, frozenset(c.key.name for c in plan.changes), now_wall)
        new_zone = apply_plan(file.text, plan, path, self._version_store.newest_serial(plan.zone))
        new_zone = with_limit_comments(new_zone, plan)
        self._version_store.record_disabled_limits(plan.zone, limits_no_longer_exceeded(plan))
        disabled_limits = self._version_store.disabled_limits(plan.zone)
        text = new_zone.text
        old_text = file.text.text
        for change in plan.changes:
            if change.after is not None:
                reject_unloadable_rrset(
                    change.after, change.before, old_text, path, plan.changes, disabled_limits
                )
        reject_too_many_types(file.text, new_zone, {c.key.name for c in plan.changes}, path)
        new_file = replace(file, text=new_zone, is_own_edit=True)
        if len(text) <= FULL_CHECK_BYTES_MAX:
            new_file = parse_file(file.snapshot, text, plan.zone, new_zone.names, file.text)
            if new_file.text.records != new_zone.records:
                raise ProviderRefusal(
                    f"dnslb cannot safely edit {path}: the result would not parse as intended, "
                    "so the file was left unchanged; put each record of the load "
                    "balancer on its own line, with an explicit name and TTL"
                )
        if (directory := file.snapshot.realpath.parent) not in self._cleaned_directories:
            self._cleaned_directories.add(directory)
            disk.remove_stale_temp_files(directory)
        return new_file

    async def replace_file(self, write: PreparedZoneFile) -> CachedFile:
        """Rename the prepared file into place, and cache it once that is durable."""
        zone = write.plan.zone
        self._cache.zones_being_replaced.add(zone)
        try:
            snapshot = await trio.to_thread.run_sync(
                self._rename_into_place, write, limiter=self._write_limiter
            )
            write.temp_file = None
            await self._make_durable(snapshot)
            cached_file = self._cache.by_zone[zone] = replace(write.cached_file, snapshot=snapshot)
        except OutcomeUnknown:
            self._cache.by_zone.pop(zone, None)
            raise
        finally:
            self._cache.zones_being_replaced.discard(zone)
        return cached_file

    def _rename_into_place(self, write: PreparedZoneFile) -> disk.FileSnapshot:
        assert write.temp_file is not None
        self._cache.reject_dynamic_zone(write.cached_file.snapshot, write.cached_file.text)
        return disk.replace_if_unchanged(write.temp_file, write.cached_file.snapshot, write.data)

    async def _make_durable(self, snapshot: disk.FileSnapshot) -> None:
        """Sync the directory of a replaced zone file; raise `OutcomeUnknown` if that fails."""
        try:
            await self._directory_sync.sync(snapshot.realpath.parent)
        except OSError as error:
            raise OutcomeUnknown(
                f"the zone file {snapshot.path} was replaced, but the change may not survive a "
                f"power failure, because its directory could not be synced: {error.strerror}"
            ) from error
