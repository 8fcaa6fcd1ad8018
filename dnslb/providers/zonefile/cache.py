"""Reads, parses and caches zone files, and notices when someone else has edited one."""

import hashlib
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple

import trio

from dnslb.errors import ProviderError, ProviderRefusal, ProviderTemporary
from dnslb.net.clock import Clock
from dnslb.net.system.path_checks import exists
from dnslb.providers.zonefile import disk
from dnslb.providers.zonefile.checkzone import BrokenFileMonitor, FileVersion
from dnslb.providers.zonefile.disk import FileSignatures, reject_dynamic_zone
from dnslb.providers.zonefile.edit import delegation_above, serial_of
from dnslb.providers.zonefile.parser import ZoneText, parse_zone_file
from dnslb.providers.zonefile.reload_verification import EXTERNAL_EDIT_LOAD_S, LoadedSerialMonitor
from dnslb.providers.zonefile.serial_store import ZoneVersionStore

SETTLE_S = 1.0
"""How long to wait before reading an externally modified file, which may still be being written."""
SETTLE_WAITS_MAX = 5
"""How often a read waits `SETTLE_S` for a file that keeps changing, before it fails."""


class _FileStillChanging(ProviderTemporary):
    """The zone file was modified too recently to be read."""


class _IncludedFile(NamedTuple):
    """A file included by a zone file through $INCLUDE, as it was when last read."""

    path: Path
    signature: tuple[int, ...]
    digest: bytes


@dataclass(frozen=True, slots=True)
class CachedFile:
    """The cached content of a zone file, as last read or written."""

    snapshot: disk.FileSnapshot
    text: ZoneText
    directory: Path
    """The base directory for the relative names of included files."""
    includes: tuple[_IncludedFile, ...] = ()
    is_own_edit: bool = False
    """Whether ``text`` was produced by our own edit rather than by parsing the file."""

    def matches(self, snapshot: disk.FileSnapshot) -> bool:
        return self.snapshot.digest == snapshot.digest and all(
            disk.stat_signature(file.path) == file.signature for file in self.includes
        )

    @property
    def digest(self) -> str:
        """A hash of the zone's whole content, including its included files."""
        digests = (self.snapshot.digest, *(file.digest for file in self.includes))
        return hashlib.blake2b(b"".join(digests), digest_size=16).hexdigest()


class ZoneFileCache:
    """Each zone's file as dnslb last read or wrote it.

    Every new version is recorded in ``version_store`` and ``load_monitor``. One that dnslb did not
    write is also checked by ``broken_file_monitor``, and its zone is passed to
    ``on_external_edit``. Synchronous methods that read the disk must run in a worker thread.
    """

    def __init__(
        self,
        locator: disk.ZoneFileLocator,
        version_store: ZoneVersionStore,
        broken_file_monitor: BrokenFileMonitor,
        load_monitor: LoadedSerialMonitor | None,
        on_external_edit: Callable[[str], None],
        clock: Clock,
    ) -> None:
        self._files = locator
        self._version_store = version_store
        self._broken_file_monitor = broken_file_monitor
        self._load_monitor = load_monitor
        self._on_external_edit = on_external_edit
        self._clock = clock
        self.by_zone: dict[str, CachedFile] = {}
        self.unreadable_zones: set[str] = set()
        # The zones whose file dnslb is replacing, which must not be taken for an external edit.
        self.zones_being_replaced: set[str] = set()
        # The zones whose file was edited externally, where the edit has so far been read only to
        # look up a name's zone. The cache is then current, but the controller has not seen the
        # edit, so the file watcher must still report it.
        self._unread_zones: set[str] = set()
        # Parsing is CPU-bound, so it gets only two threads, which leaves CPU for the event loop.
        self._read_limiter = trio.CapacityLimiter(2)

    async def in_thread[T](self, func: Callable[[], T]) -> T:
        return await trio.to_thread.run_sync(func, limiter=self._read_limiter)

    async def once_quiet[T](self, read: Callable[[float], Awaitable[T]]) -> T:
        """Call ``read`` with the current time, and repeat that while the file is being edited."""
        for _ in range(SETTLE_WAITS_MAX):
            try:
                return await read(self._clock.now().wall)
            except _FileStillChanging:
                await trio.sleep(SETTLE_S)
        return await read(self._clock.now().wall)

    def digest_of(self, zone: str) -> str | None:
        cached_file = self.by_zone.get(zone)
        return None if cached_file is None else cached_file.digest

    def find_zone(self, name: str, now_wall: float) -> str | None:
        zone = self._files.zone_of(name)
        if zone is None:
            return None
        cached_file = self.by_zone.get(zone)
        if cached_file is None or not cached_file.snapshot.is_unmodified():
            if cached_file is not None:
                self._unread_zones.add(zone)
            # Parse the file for this name now, so that the read that follows finds it cached. Most
            # zones have only one managed name.
            cached_file = self.load(zone, frozenset({name}), now_wall)
        if cut := delegation_above(cached_file.text, name):
            raise ProviderRefusal(
                f"{name} is below the {cut[1]} record of {cut[0]} in {self._files.path(zone)}, so "
                "that zone does not serve it"
            )
        return zone

    def load_for_controller(self, zone: str, names: frozenset[str], now_wall: float) -> CachedFile:
        """Like `load`, for a read after which the controller knows of any external edit."""
        self._unread_zones.discard(zone)
        return self.load(zone, names, now_wall, must_parse=True)

    def load(
        self, zone: str, names: frozenset[str], now_wall: float, *, must_parse: bool = False
    ) -> CachedFile:
        """Return the zone's current file, parsed for at least ``names``, from the cache if valid.

        With ``must_parse``, a cached text that was derived from our own edit is parsed again.
        """
        path = self._files.find_path(zone)
        try:
            snapshot, data = disk.read_zone_file(path)
        except ProviderError:
            self.unreadable_zones.add(zone)
            raise
        self.unreadable_zones.discard(zone)
        cached_file = self.by_zone.get(zone)
        if cached_file is not None and cached_file.matches(snapshot):
            if cached_file.snapshot.stat_signature != snapshot.stat_signature:
                self._broken_file_monitor.schedule_recheck(zone)
            self.reject_dynamic_zone(snapshot, cached_file.text)
            if names <= cached_file.text.names and not (must_parse and cached_file.is_own_edit):
                cached_file = self.by_zone[zone] = replace(cached_file, snapshot=snapshot)
                return cached_file
            names |= cached_file.text.names
        else:
            if cached_file is not None and abs(now_wall - snapshot.modified_wall) < SETTLE_S:
                raise _FileStillChanging(
                    f"the zone file {path} was modified less than {SETTLE_S:g} s ago; waiting "
                    "for it to stop changing before reading it",
                    SETTLE_S,
                )
            self._on_external_edit(zone)
            serial_before = None if cached_file is None else serial_of(cached_file.text)
            self._broken_file_monitor.schedule_check(zone, serial_before)
        previous = None if cached_file is None else cached_file.text
        cached_file = parse_file(snapshot, data.decode("latin-1"), zone, names, previous)
        self._version_store.load()
        if zone not in self.by_zone and (serial := serial_of(cached_file.text)) is not None:
            ambiguous_serial = self._version_store.unproven_serial(zone, serial, cached_file.digest)
            self._broken_file_monitor.record_first_serial(zone, ambiguous_serial)
        self.record_version(cached_file, EXTERNAL_EDIT_LOAD_S)
        self.reject_dynamic_zone(snapshot, cached_file.text)
        self.by_zone[zone] = cached_file
        return cached_file

    def read_uncached(self, zone: str, names: frozenset[str]) -> ZoneText:
        """Read and parse the zone's file without updating the cache that writes rely on."""
        snapshot, data = disk.read_zone_file(self._files.find_path(zone))
        return parse_file(snapshot, data.decode("latin-1"), zone, names).text

    def reject_dynamic_zone(self, snapshot: disk.FileSnapshot, text: ZoneText) -> None:
        for journal in disk.journal_paths(snapshot):
            if exists(journal):
                serial = self._version_store.newest_serial(text.zone)
                reject_dynamic_zone(snapshot.path, journal, text.entries[0].text, serial)

    def record_version(self, cached_file: CachedFile, loaded_within_s: float) -> None:
        serial = serial_of(cached_file.text)
        if serial is None:
            return
        if self._load_monitor is not None:
            self._load_monitor.expect_serial(cached_file.text.zone, serial, loaded_within_s)
        self._version_store.record_version(cached_file.text.zone, serial, cached_file.digest)

    def blocking_serial(self, zone: str) -> int | None:
        """If secondaries would ignore the current zone file because its serial is not newer than
        theirs, return the serial that they may have; otherwise None.
        """
        cached_file = self.by_zone.get(zone)
        serial = None if cached_file is None else serial_of(cached_file.text)
        if cached_file is None or serial is None:
            return None
        is_ignored = self._version_store.is_ignored_by_secondaries(zone, serial, cached_file.digest)
        return self._version_store.newest_serial(zone) if is_ignored else None

    def _file_signatures(self, zone: str) -> tuple[FileSignatures, FileSignatures | None]:
        """Return the metadata of a zone's file and its included files twice: as it is now, and as
        it was when dnslb last read them.
        """
        if zone in self.zones_being_replaced:
            return (), ()
        cached_file = self.by_zone.get(zone)
        if cached_file is None:
            return (disk.stat_signature(self._files.path(zone)),), None
        snapshot = cached_file.snapshot
        includes = cached_file.includes
        include_signatures = tuple(disk.stat_signature(file.path) for file in includes)
        read_signatures = (snapshot.stat_signature, *(file.signature for file in includes))
        return (disk.stat_signature(self._files.path(zone)), *include_signatures), read_signatures

    def watched_signatures(self, zone: str) -> tuple[FileSignatures, FileSignatures | None]:
        """Return a zone's file metadata for `ZoneFileWatcher`, like `_file_signatures`.

        An externally edited file keeps counting as changed until the controller has read the zone.
        """
        now, read_signatures = self._file_signatures(zone)
        return now, None if now and zone in self._unread_zones else read_signatures

    def file_versions(self, zones: Sequence[str]) -> dict[str, FileVersion]:
        return {zone: version for zone in zones if (version := self._version_of(zone)) is not None}

    def _version_of(self, zone: str) -> FileVersion | None:
        """Return the current state of the zone's file, or None while it is being replaced."""
        cached_file = self.by_zone.get(zone)
        path = self._files.path(zone)
        now, read_signatures = self._file_signatures(zone)
        if not now:
            return None
        size = disk.total_size_bytes(now)
        if cached_file is None or now != read_signatures:
            return FileVersion(path, path.parent, None, size, now)
        return FileVersion(path, cached_file.directory, serial_of(cached_file.text), size, now)


def parse_file(
    snapshot: disk.FileSnapshot,
    text: str,
    zone: str,
    names: frozenset[str],
    previous: ZoneText | None = None,
) -> CachedFile:
    directory = snapshot.realpath.parent
    included_files = []

    def read_include(name: str) -> str:
        nonlocal directory
        file, signature, content = disk.read_included_file(snapshot.path, name)
        digest = hashlib.blake2b(content, digest_size=16).digest()
        included_files.append(_IncludedFile(file, signature, digest))
        if not Path(name).is_absolute():
            directory = file.parents[len(Path(name).parts) - 1]
        return content.decode("latin-1")

    zone_text = parse_zone_file(text, zone, str(snapshot.path), names, read_include, previous)
    return CachedFile(snapshot, zone_text, directory, tuple(included_files))
