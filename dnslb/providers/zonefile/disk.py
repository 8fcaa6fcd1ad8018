"""File-level operations on zone files: locate, read, atomically replace and watch them.

A file is replaced only by a synced copy with the same owner, mode and extended attributes, and only
if its content is unchanged since it was read. OS errors are converted to `ProviderError`. The
synchronous functions here may block and must run in threads.
"""

import contextlib
import errno
import hashlib
import os
import re
import secrets
import stat
import struct
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import trio

from dnslb.errors import (
    OutcomeUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.dns.readiness import Blocker, WriteBlocked
from dnslb.model.dns.records import is_newer_serial
from dnslb.net.clock import Clock
from dnslb.net.system.file_io_timeouts import sync_directory
from dnslb.ports import ZoneChangeListener

BYTES_MAX = 64 * 1024 * 1024
_PERMANENT_ERRNOS = frozenset(
    {
        errno.ENOENT,
        errno.ENOTDIR,
        errno.EISDIR,
        errno.EACCES,
        errno.EPERM,
        errno.EROFS,
        errno.ELOOP,
        errno.ENAMETOOLONG,
    }
)
_TEMP_FILE_MARK = ".dnslb-"
_STALE_TEMP_FILE_AGE_S = 600.0
# These extended attributes need privileges to set, so a failure to copy them is ignored.
_PRIVILEGED_XATTR_PREFIXES = ("security.", "trusted.")


@dataclass(frozen=True, slots=True)
class FileSnapshot:
    """The identity and content hash of a file at the time it was read."""

    path: Path
    realpath: Path
    """The real path, with symbolic links resolved."""
    stat_signature: tuple[int, ...]
    """Device, inode, size and timestamps, for detecting changes without reading the file."""
    digest: bytes
    modified_wall: float

    def is_unmodified(self) -> bool:
        """Return whether the file's metadata is unchanged since this snapshot."""
        return stat_signature(self.path) == self.stat_signature


def journal_paths(snapshot: FileSnapshot) -> list[Path]:
    """Return the paths at which `named` would keep a journal (.jnl) for this zone file."""
    files = dict.fromkeys((snapshot.path, snapshot.realpath))
    return [file.with_name(file.name + ".jnl") for file in files]


def stat_signature(path: Path) -> tuple[int, ...] | None:
    """Return a file's device, inode, size and timestamps; None if it cannot be opened.

    The file is opened because only that makes an NFS client ask its server. A plain `stat` can be a
    minute out of date (nfs(5), "Close-to-open cache consistency").
    """
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return None
    try:
        return _to_signature(os.fstat(descriptor))
    finally:
        os.close(descriptor)


def _file_names(zone: str) -> tuple[str, ...]:
    # Do not try db.ZONE or ZONE.db for a single-label zone: Debian's db.local holds the zone
    # "localhost", not "local".
    db_names = (f"db.{zone}", f"{zone}.db") if "." in zone else ()
    return (f"{zone}.zone", *db_names)


class ZoneFileLocator:
    """Maps zones to files: those in ``paths_by_zone``, or conventional names in ``directory``.

    All methods except `path` may block.
    """

    def __init__(self, directory: Path, paths_by_zone: Mapping[str, Path] | None = None) -> None:
        self._directory = directory
        self._configured_paths_by_zone = dict(paths_by_zone or {})
        self._discovered_paths_by_zone: dict[str, Path] = {}

    def path(self, zone: str) -> Path:
        """Return the zone's last known file, or its default path, without accessing the disk."""
        return (
            self._configured_paths_by_zone.get(zone)
            or self._discovered_paths_by_zone.get(zone)
            or self._directory / f"{zone}.zone"
        )

    def find_path(self, zone: str) -> Path:
        """Look up the zone's file on disk and return its path, or the default path if it has none.

        Raises `ProviderError` if the directory is unreadable or the file is ambiguous.
        """
        self._find_first_zone_with_file([zone])
        return self.path(zone)

    def zone_of(self, name: str) -> str | None:
        """Return the most specific zone that contains ``name`` and has a file, or None.

        A broken symbolic link counts as a file. Raises `ProviderError` as `find_path` does.
        """
        labels = name.split(".")
        return self._find_first_zone_with_file([".".join(labels[i:]) for i in range(len(labels))])

    def _find_first_zone_with_file(self, zones: Sequence[str]) -> str | None:
        """Return the first of ``zones`` that has a file, and remember that file's path."""
        with _convert_os_errors(f"the directory {self._directory}"):
            for zone in zones:
                is_configured = zone in self._configured_paths_by_zone
                if is_configured or self._remember_file(zone, self._candidate_files(zone)):
                    return zone
            # Fall back to file names with capital letters, which needs a slower directory listing.
            by_lowercase: dict[str, list[str]] = {}
            for file_name in os.listdir(self._directory):
                if file_name != file_name.lower():
                    by_lowercase.setdefault(file_name.lower(), []).append(file_name)
            for zone in zones:
                files = [file for name in _file_names(zone) for file in by_lowercase.get(name, ())]
                if self._remember_file(zone, files):
                    return zone
        for zone in zones:
            self._discovered_paths_by_zone.pop(zone, None)
        return None

    def _candidate_files(self, zone: str) -> list[str]:
        default_name, *other_names = _file_names(zone)
        if self._has_file(default_name):
            return [default_name]
        return list(filter(self._has_file, other_names))

    def _has_file(self, file_name: str) -> bool:
        # This runs several times for each name, and building a `Path` costs more than the lookup.
        return _exists(os.path.join(self._directory, file_name))

    def _remember_file(self, zone: str, file_names: Sequence[str]) -> bool:
        if len(file_names) > 1:
            raise ProviderRefusal(
                f"several files in {self._directory} may be the zone file of {zone} "
                f"({' and '.join(file_names)}); select one with file-zones"
            )
        if file_names:
            self._discovered_paths_by_zone[zone] = self._directory / file_names[0]
        return bool(file_names)


def read_zone_file(path: Path) -> tuple[FileSnapshot, bytes]:
    """Read a zone file, and return its snapshot and content.

    Raises `ProviderError` if it is missing, not a regular file, or too large.
    """
    with _convert_os_errors(f"the zone file {path}", "; if it was renamed, set file-zones"):
        is_link = stat.S_ISLNK(os.lstat(path).st_mode)
        real_path = Path(os.path.realpath(path, strict=True)) if is_link else path
    return _read_file(path, real_path, "zone file")


def _read_file(path: Path, real_path: Path, file_label: str) -> tuple[FileSnapshot, bytes]:
    with _convert_os_errors(f"the {file_label} {path}"):
        # Without O_NONBLOCK, opening a named pipe would block forever.
        descriptor = os.open(real_path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            file_stat = os.fstat(descriptor)
            if not stat.S_ISREG(file_stat.st_mode):
                raise ProviderRefusal(f"the {file_label} {path} is not a regular file")
            if file_stat.st_size > BYTES_MAX:
                raise ProviderRefusal(f"the {file_label} {path} is larger than {BYTES_MAX} bytes")
            data = b"".join(iter(lambda: os.read(descriptor, file_stat.st_size + 1), b""))
        finally:
            os.close(descriptor)
    if len(data) != file_stat.st_size:
        raise ProviderTemporary(f"the {file_label} {path} changed while it was being read", 1.0)
    return _snapshot(path, real_path, file_stat, data), data


def read_included_file(path: Path, name: str) -> tuple[Path, tuple[int, ...], bytes]:
    """Read the file that ``path`` includes as ``name``; return its path, signature and content.

    `named` resolves relative names against its ``directory`` option. We do not know that option, so
    the zone file's directory and its parents are searched.
    """
    paths_by_inode: dict[tuple[int, int], Path] = {}
    for directory in (path.parent, *path.absolute().parent.parents):
        include_path = directory / name
        with _convert_os_errors(f"the included file {include_path}"):
            if _exists(include_path):
                file_stat = os.stat(include_path)
                paths_by_inode.setdefault((file_stat.st_dev, file_stat.st_ino), include_path)
    if len(paths_by_inode) != 1:
        found_paths = " and ".join(map(str, paths_by_inode.values()))
        locations = found_paths or f"searched next to {path} and in its parent directories"
        problem = "is ambiguous" if paths_by_inode else "was not found"
        raise ProviderRefusal(
            f"the file {name!r}, included by {path}, {problem} ({locations}); use an absolute path "
            "in the $INCLUDE line, so that dnslb can check that file for records of the "
            "managed names"
        )
    (include_path,) = paths_by_inode.values()
    snapshot, data = _read_file(include_path, include_path, "included file")
    return include_path, snapshot.stat_signature, data


def make_include_reader(path: Path) -> Callable[[str], str]:
    """Return a function that reads, by name, the text of a file that ``path`` includes."""
    return lambda name: read_included_file(path, name)[2].decode("latin-1")


def write_temp_file(snapshot: FileSnapshot, data: bytes) -> Path:
    """Write ``data`` to a synced temporary file next to the zone file, and return its path.

    The new file gets the zone file's owner, mode and attributes. On failure it is removed.
    """
    real_path = snapshot.realpath
    with _convert_os_errors(f"the new version of {snapshot.path}"):
        file_stat = _stat_if_replaceable(snapshot)
        temp_file = real_path.with_name(f".{real_path.name}{_TEMP_FILE_MARK}{secrets.token_hex(6)}")
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        descriptor = os.open(temp_file, flags, 0o600)
        try:
            with open(descriptor, "wb") as file:
                file.write(data)
                file.flush()
                _copy_attributes(snapshot, file_stat, descriptor)
                os.fsync(descriptor)
        except BaseException:
            remove_temp_file(temp_file)
            raise
    return temp_file


def check_replaceable(snapshot: FileSnapshot) -> None:
    """Raise the `ProviderError` that `write_temp_file` would raise, without writing anything."""
    directory = snapshot.realpath.parent
    with _convert_os_errors(f"the new version of {snapshot.path}"):
        file_stat = _stat_if_replaceable(snapshot)
        fs_stats = os.statvfs(directory)
        free_blocks = fs_stats.f_bfree if os.geteuid() == 0 else fs_stats.f_bavail
        # Skip the free-space check if the total is zero blocks, as some network file systems
        # report.
        if fs_stats.f_blocks and free_blocks * fs_stats.f_frsize < file_stat.st_size:
            cause = (
                f"the file system of {directory} has no space for a new version of the zone file"
            )
            raise WriteBlocked(Blocker(cause, "free some disk space"))
        try:
            # Test that a file can be created in the directory. An O_TMPFILE file has no name and
            # disappears when it is closed.
            descriptor = os.open(directory, os.O_WRONLY | os.O_TMPFILE | os.O_CLOEXEC, 0o600)
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
            _check_owner_can_be_kept(snapshot, file_stat)
            return
        try:
            _copy_attributes(snapshot, file_stat, descriptor)
        finally:
            os.close(descriptor)


def _check_owner_can_be_kept(snapshot: FileSnapshot, file_stat: os.stat_result) -> None:
    """Raise `WriteBlocked` if chown(2) would not let a new file keep the zone file's owner.

    This is the fallback for file systems without O_TMPFILE, such as NFS.
    """
    parent_stat = os.stat(snapshot.realpath.parent)
    gids = {os.getegid(), *os.getgroups()}
    if parent_stat.st_mode & stat.S_ISGID:
        gids.add(parent_stat.st_gid)
    if os.geteuid() != 0 and (file_stat.st_uid != os.geteuid() or file_stat.st_gid not in gids):
        raise _owner_refusal(snapshot, file_stat)


def _stat_if_replaceable(snapshot: FileSnapshot) -> os.stat_result:
    """Return the metadata of a zone file. Raises `WriteBlocked` if it may not be replaced."""
    path = snapshot.path
    real_path = snapshot.realpath
    file_stat = os.stat(real_path)
    if not os.access(real_path, os.W_OK):
        # If another user owns the file, advise chown rather than chmod: the replacement file must
        # keep the owner, and only root can give a file to another user.
        has_other_owner = os.geteuid() not in (0, file_stat.st_uid)
        advice = "make the dnslb user its owner (chown)" if has_other_owner else "make it writable"
        cause = f"the zone file {path} is read-only for the dnslb user"
        raise WriteBlocked(Blocker(cause, f"{advice} so that dnslb can update it"))
    if not os.access(real_path.parent, os.W_OK | os.X_OK):
        cause = f"the dnslb user has no write permission for the directory {real_path.parent}"
        fix = (
            "grant write permission on the directory, because dnslb replaces zone files instead "
            "of editing them in place"
        )
        raise WriteBlocked(Blocker(cause, fix))
    if (n_links := file_stat.st_nlink) > 1:
        cause = (
            f"the zone file {path} has {n_links} hard links. dnslb updates a file by replacing it, "
            "so the other links would keep the old content"
        )
        raise WriteBlocked(Blocker(cause, "use a symbolic link instead"))
    return file_stat


def _owner_refusal(snapshot: FileSnapshot, file_stat: os.stat_result) -> WriteBlocked:
    cause = (
        f"dnslb cannot preserve the owner of {snapshot.path} (uid {file_stat.st_uid}, gid "
        f"{file_stat.st_gid}) when replacing it"
    )
    fix = "chown the file to the dnslb user and one of that user's groups"
    return WriteBlocked(Blocker(cause, fix))


def replace_if_unchanged(temp_file: Path, snapshot: FileSnapshot, data: bytes) -> FileSnapshot:
    """Rename the temporary file ``temp_file`` over the zone file, if that has not changed.

    The rename survives a power failure only once the caller has synced the directory. Raises
    `ProviderConflict` if the zone file has changed, and `OutcomeUnknown` if the new file vanishes.
    """
    current_snapshot, _ = read_zone_file(snapshot.path)
    if (current_snapshot.digest, current_snapshot.realpath) != (snapshot.digest, snapshot.realpath):
        raise ProviderConflict(
            f"the zone file {snapshot.path} was modified by another process during the update, so "
            "dnslb did not overwrite it"
        )
    with _convert_os_errors(f"the zone file {snapshot.path}"):
        os.rename(temp_file, snapshot.realpath)
    try:
        return _snapshot(snapshot.path, snapshot.realpath, os.stat(snapshot.realpath), data)
    except OSError as error:
        raise OutcomeUnknown(
            f"the zone file {snapshot.path} was replaced, but the new file cannot be found: "
            f"{error.strerror}"
        ) from error


def remove_stale_temp_files(directory: Path) -> None:
    """Delete stale temporary files that killed dnslb processes left in ``directory``."""
    with _convert_os_errors(f"the directory {directory}"):
        cutoff_wall = os.stat(directory).st_mtime - _STALE_TEMP_FILE_AGE_S
        with os.scandir(directory) as entries:
            leftovers = [f.path for f in entries if f.name[0] == "." and _TEMP_FILE_MARK in f.name]
    for path in leftovers:
        with contextlib.suppress(OSError):
            if os.stat(path).st_mtime < cutoff_wall:
                os.unlink(path)


def remove_temp_file(temp_file: Path) -> None:
    """Delete a temporary file created by `write_temp_file`, if it still exists."""
    with contextlib.suppress(OSError):
        os.unlink(temp_file)


def _snapshot(path: Path, real_path: Path, file_stat: os.stat_result, data: bytes) -> FileSnapshot:
    digest = hashlib.blake2b(data, digest_size=16).digest()
    return FileSnapshot(path, real_path, _to_signature(file_stat), digest, file_stat.st_mtime)


def _exists(path: Path | str) -> bool:
    """Return whether ``path`` exists, even as a broken link. Unexpected errors are raised."""
    try:
        os.lstat(path)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ENAMETOOLONG):
            return False
        raise
    return True


def _to_signature(stats: os.stat_result) -> tuple[int, ...]:
    return (stats.st_dev, stats.st_ino, stats.st_size, stats.st_mtime_ns, stats.st_ctime_ns)


def _copy_attributes(snapshot: FileSnapshot, file_stat: os.stat_result, descriptor: int) -> None:
    temp_stat = os.fstat(descriptor)
    if (temp_stat.st_uid, temp_stat.st_gid) != (file_stat.st_uid, file_stat.st_gid):
        try:
            os.fchown(descriptor, file_stat.st_uid, file_stat.st_gid)
        except OSError as error:
            raise _owner_refusal(snapshot, file_stat) from error
    for name in _xattr_names(snapshot.realpath):
        try:
            os.setxattr(descriptor, name, os.getxattr(snapshot.realpath, name))
        except OSError as error:
            if not name.startswith(_PRIVILEGED_XATTR_PREFIXES):
                raise ProviderRefusal(
                    f"cannot preserve the extended attribute {name} of {snapshot.path}: "
                    f"{error.strerror}"
                ) from error
    os.fchmod(descriptor, stat.S_IMODE(file_stat.st_mode))


def _xattr_names(path: Path) -> list[str]:
    try:
        return os.listxattr(path)
    except OSError, AttributeError:  # the file system or OS has no extended attributes
        return []


@contextmanager
def _convert_os_errors(label: str, missing_hint: str = "") -> Iterator[None]:
    """Convert `OSError` into `ProviderTemporary` or, if retrying cannot help, `ProviderRefusal`.

    ``label`` names the file in the message. ``missing_hint`` is advice to append if it does not
    exist.
    """
    try:
        yield
    except ProviderError:
        raise
    except FileNotFoundError as error:
        raise ProviderRefusal(f"{label} does not exist{missing_hint}") from error
    except OSError as error:
        exc_type = ProviderRefusal if error.errno in _PERMANENT_ERRNOS else ProviderTemporary
        raise exc_type(f"{label} cannot be read or written: {error.strerror or error}") from error


# BIND's journal header (lib/dns/journal.c): a 16-byte format, then first and last (serial, offset).
_JOURNAL_HEADER = struct.Struct(">16sIIII")
_JOURNAL_MAGICS = (b";BIND LOG V9\n", b";BIND LOG V9.2\n")
# Matches the start of a zone file dumped by BIND, in "relative" or "full" style (masterdump.c).
_BIND_DUMP_START_PATTERN = re.compile(r"\$ORIGIN \.\n\$TTL \d+\t; |\S+\.\t+ +\d+ IN SOA\t")


def read_last_journal_serial(journal_path: Path) -> int | None:
    """Return the newest serial in a BIND journal, or None if its header is invalid.

    Raises `OSError` if the journal cannot be read.
    """
    with journal_path.open("rb") as file:
        header = file.read(_JOURNAL_HEADER.size)
    if len(header) < _JOURNAL_HEADER.size:
        return None
    magic, _, _, serial, _ = _JOURNAL_HEADER.unpack(header)
    return serial if magic.rstrip(b"\0") in _JOURNAL_MAGICS else None


def reject_dynamic_zone(path: Path, journal_path: Path, file_head: str, serial: int | None) -> None:
    """Raise `ProviderRefusal` if a zone file with a BIND journal appears to be a dynamic zone.

    `named` rewrites the file of a dynamic zone itself, so an edit would be lost or break the zone.
    But it also keeps journals for static zones with ``inline-signing`` or
    ``ixfr-from-differences``, which can be edited normally.

    The zone counts as static only if ``file_head``, the start of the file, was not written by
    `named`, and ``serial``, the newest seen in the file, is not older than the journal.
    """
    advice = (
        'For a dynamic zone, use provider = "bind". If the zone is no longer dynamic, remove '
        "the journal with 'rndc sync -clean'"
    )
    summary = f"the zone file {path} has a BIND journal ({journal_path.name})"
    try:
        last = read_last_journal_serial(journal_path)
    except FileNotFoundError:
        return
    except OSError as error:
        raise ProviderRefusal(
            f"{summary} that cannot be read ({error.strerror}), so dnslb cannot tell whether the "
            f"zone is dynamic. Make the journal readable for the dnslb user. {advice}"
        ) from error
    if last is None or serial is None or _BIND_DUMP_START_PATTERN.match(file_head):
        raise ProviderRefusal(
            f"{summary}, so the zone appears to be dynamic: named rewrites this file itself, and "
            f"dnslb cannot safely edit it. {advice}"
        )
    if is_newer_serial(last, serial):
        raise ProviderRefusal(
            f"{summary} with changes up to serial {last}, but the file has serial {serial}; the "
            f"zone appears to be dynamic, so dnslb will not edit the file. {advice}. If the "
            f"zone has never been dynamic, set the file's serial above {last}"
        )


@dataclass(eq=False, slots=True)
class _SharedFsync:
    """One fsync of a directory, whose result is shared by all tasks that wait for it."""

    has_ended: bool = False
    error: OSError | None = None


class DirectorySyncer:
    """Makes renames durable, batching them so that one directory fsync covers many renames."""

    def __init__(self) -> None:
        self._pending_syncs_by_dir: dict[Path, _SharedFsync] = {}
        self._locks_by_dir: dict[Path, trio.Lock] = {}

    async def sync(self, directory: Path) -> None:
        """Wait for an fsync of ``directory`` that starts after this call. Raises `OSError`.

        It cannot be cancelled, because the renamed file is already in place.
        """
        shared_fsync = self._pending_syncs_by_dir.setdefault(directory, _SharedFsync())
        with trio.CancelScope(shield=True):
            async with self._locks_by_dir.setdefault(directory, trio.Lock()):
                # The first task to get here runs one fsync for all tasks in the batch.
                if not shared_fsync.has_ended:
                    del self._pending_syncs_by_dir[directory]
                    try:
                        await trio.to_thread.run_sync(sync_directory, directory)
                    except OSError as error:
                        shared_fsync.error = error
                    shared_fsync.has_ended = True
        if shared_fsync.error is not None:
            raise shared_fsync.error


POLL_INTERVAL_S = 2.5
POLL_SHARE_MAX = 0.02
"""The maximum fraction of time spent polling files; with many zones, the interval grows."""

type FileSignatures = tuple[tuple[int, ...] | None, ...]
"""The metadata signatures of a zone's file and its included files; None for a missing file."""
type GetSignatures = Callable[[str], tuple[FileSignatures, FileSignatures | None]]
"""A function that returns the metadata of a zone's files twice: as it is now, and as it was when
dnslb last read or wrote them. It may block.
"""
type SignaturesByZone = dict[str, FileSignatures]


def total_size_bytes(signatures: FileSignatures) -> int:
    """Return the total size in bytes of the files that ``signatures`` describe."""
    return sum(signature[2] for signature in signatures if signature is not None)


class ZoneFileWatcher:
    """Detects external changes to zone files by polling their metadata.

    Each change is reported once, after the files have been stable for one interval, since an editor
    may still be writing before that. ``run_in_thread`` runs blocking functions.
    """

    def __init__(
        self,
        run_in_thread: Callable[[Callable[[], SignaturesByZone]], Awaitable[SignaturesByZone]],
        get_signatures: GetSignatures,
        clock: Clock,
    ) -> None:
        self._run_in_thread = run_in_thread
        self._get_signatures = get_signatures
        self._clock = clock
        self._reported_signatures: SignaturesByZone = {}

    async def run(self, listener: ZoneChangeListener) -> None:
        changes_by_zone: SignaturesByZone = {}
        pause_s = POLL_INTERVAL_S
        while True:
            await trio.sleep(pause_s)
            start_mono = self._clock.now().mono
            previous_changes = changes_by_zone
            zones = tuple(listener.zones())
            changes_by_zone = await self._run_in_thread(partial(self._find_changes, zones))
            self._reported_signatures = {
                zone: s for zone, s in self._reported_signatures.items() if zone in changes_by_zone
            }
            stable_zones = [
                zone
                for zone, signatures in changes_by_zone.items()
                if previous_changes.get(zone) == signatures != self._reported_signatures.get(zone)
            ]
            self._reported_signatures.update({zone: changes_by_zone[zone] for zone in stable_zones})
            listener.report_changed(stable_zones)
            pause_s = max(POLL_INTERVAL_S, (self._clock.now().mono - start_mono) / POLL_SHARE_MAX)

    def _find_changes(self, zones: Collection[str]) -> SignaturesByZone:
        signatures = ((zone, *self._get_signatures(zone)) for zone in zones)
        return {zone: now for zone, now, read_signatures in signatures if now != read_signatures}
