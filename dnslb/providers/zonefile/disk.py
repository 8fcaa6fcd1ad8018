"""Zone files on a disk: reads, replaces and watches whole files, and knows nothing of records.

A file is replaced only by a synced one with the same owner, mode and attributes, and only while its
content is what was read. Errors of the system become `ProviderError` with their cause. Plain
functions here may block, and run in threads.
"""

from __future__ import annotations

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
from dnslb.model.readiness import Blocker, WriteBlocked
from dnslb.model.records import is_newer
from dnslb.net.clock import Clock
from dnslb.net.file_access import sync_directory
from dnslb.ports import ZoneNews

BYTES_MAX = 64 * 1024 * 1024
_NEEDS_A_PERSON = frozenset(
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
_LEFT_OVER = ".dnslb-"
_LEFT_OVER_AGE_S = 600.0
# Attributes that only the kernel or an administrator may set are copied if that is allowed.
_GUARDED_ATTRIBUTES = ("security.", "trusted.")


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A file as it was read. ``target``: the file behind its symbolic links. ``signature``: device,
    inode, size and times, to see cheaply whether it has been touched since."""

    path: Path
    target: Path
    signature: tuple[int, ...]
    digest: bytes
    modified_wall: float

    def looks_the_same(self) -> bool:
        """Whether the file has not been touched since. Only reads its metadata."""
        return signature_of(self.path) == self.signature


def journals_of(snapshot: Snapshot) -> list[Path]:
    """Where `named` would keep a journal of this file."""
    files = dict.fromkeys((snapshot.path, snapshot.target))
    return [file.with_name(file.name + ".jnl") for file in files]


def signature_of(path: Path) -> tuple[int, ...] | None:
    """None if there is no file, or it cannot be read.

    Opens the file: only then does an NFS client ask its server. `stat` alone may show what was
    true a minute ago (nfs(5), "Close-to-open cache consistency")."""
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return None
    try:
        return _signature(os.fstat(descriptor))
    finally:
        os.close(descriptor)


def _usual_names(zone: str) -> tuple[str, ...]:
    # Debian's db.local is the zone localhost, so one label proves nothing.
    others = (f"db.{zone}", f"{zone}.db") if "." in zone else ()
    return (f"{zone}.zone", *others)


class ZoneFiles:
    """Which file holds a zone: the one in ``named``, else one with a usual name in ``directory``.
    Everything but `path` may block."""

    def __init__(self, directory: Path, named: Mapping[str, Path] | None = None) -> None:
        self._directory = directory
        self._named = dict(named or {})
        self._found: dict[str, Path] = {}

    def path(self, zone: str) -> Path:
        """Where it was found last, or the first place to look for it."""
        return self._named.get(zone) or self._found.get(zone) or self._directory / f"{zone}.zone"

    def find(self, zone: str) -> Path:
        """Where it is now, or would be. Raises `ProviderError`."""
        self._first_of([zone])
        return self.path(zone)

    def zone_of(self, name: str) -> str | None:
        """The longest zone that ``name`` lies in and that has a file, or a broken link. Raises
        `ProviderError`."""
        labels = name.split(".")
        return self._first_of([".".join(labels[i:]) for i in range(len(labels))])

    def _first_of(self, zones: Sequence[str]) -> str | None:
        """The first zone that has a file, whose place is remembered."""
        with _translated(f"The directory {self._directory}"):
            for zone in zones:
                if zone in self._named or self._note(zone, self._beside(zone)):
                    return zone
            # Names of files may have capitals. A look at all of them costs more.
            capitals: dict[str, list[str]] = {}
            for file in os.listdir(self._directory):
                if file != file.lower():
                    capitals.setdefault(file.lower(), []).append(file)
            for zone in zones:
                files = [file for name in _usual_names(zone) for file in capitals.get(name, ())]
                if self._note(zone, files):
                    return zone
        for zone in zones:
            self._found.pop(zone, None)
        return None

    def _beside(self, zone: str) -> list[str]:
        first, *others = _usual_names(zone)
        if _exists(self._directory / first):
            return [first]
        return [name for name in others if _exists(self._directory / name)]

    def _note(self, zone: str, files: Sequence[str]) -> bool:
        if len(files) > 1:
            raise ProviderRefusal(
                f"Each of {' and '.join(files)} in {self._directory} may be the zone file of "
                f"{zone}: name the right one with -file-zones."
            )
        if files:
            self._found[zone] = self._directory / files[0]
        return bool(files)


def read_zone_file(path: Path) -> tuple[Snapshot, bytes]:
    """The content of a zone file. Raises `ProviderError` if it is missing, no regular file, or too
    large."""
    with _translated(f"The zone file {path}", "; if it has another name now, set -file-zones"):
        is_link = stat.S_ISLNK(os.lstat(path).st_mode)
        target = Path(os.path.realpath(path, strict=True)) if is_link else path
    return _read_file(path, target, "zone file")


def _read_file(path: Path, target: Path, what: str) -> tuple[Snapshot, bytes]:
    with _translated(f"The {what} {path}"):
        # Without O_NONBLOCK, opening a named pipe would block for ever.
        descriptor = os.open(target, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            status = os.fstat(descriptor)
            if not stat.S_ISREG(status.st_mode):
                raise ProviderRefusal(f"The {what} {path} is no plain file.")
            if status.st_size > BYTES_MAX:
                raise ProviderRefusal(f"The {what} {path} is larger than {BYTES_MAX} bytes.")
            data = b"".join(iter(lambda: os.read(descriptor, status.st_size + 1), b""))
        finally:
            os.close(descriptor)
    if len(data) != status.st_size:
        raise ProviderTemporary(f"The {what} {path} changed while it was read.", 1.0)
    return _snapshot(path, target, status, data), data


def read_included_file(path: Path, name: str) -> tuple[Path, tuple[int, ...], bytes]:
    """The file that the zone file ``path`` includes as ``name``: its path, signature and content.
    `named` looks for relative names in its own ``directory``. That is not known here, but usually
    it is the directory of the zone file or one above it."""
    found: dict[tuple[int, int], Path] = {}
    for directory in (path.parent, *path.absolute().parent.parents):
        file = directory / name
        with _translated(f"The included file {file}"):
            if _exists(file):
                status = os.stat(file)
                found.setdefault((status.st_dev, status.st_ino), file)
    if len(found) != 1:
        there = " and ".join(map(str, found.values())) or f"beside {path} or in a directory above"
        state = "may be one of several" if found else "was not found"
        raise ProviderRefusal(
            f"The file {name!r} that {path} includes {state} ({there}); write its whole path "
            "into the $INCLUDE line, so that dnslb can see whether it holds names of ours."
        )
    (file,) = found.values()
    snapshot, data = _read_file(file, file, "included file")
    return file, snapshot.signature, data


def lay_beside(snapshot: Snapshot, data: bytes) -> Path:
    """Writes ``data`` to a synced file beside the zone file, with the same owner, mode and
    attributes. Returns its path. If it fails, no file is left."""
    target = snapshot.target
    with _translated(f"The new version of {snapshot.path}"):
        status = _replaceable_status(snapshot)
        beside = target.with_name(f".{target.name}{_LEFT_OVER}{secrets.token_hex(6)}")
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        descriptor = os.open(beside, flags, 0o600)
        try:
            with open(descriptor, "wb") as file:
                file.write(data)
                file.flush()
                _keep_attributes(snapshot, status, descriptor)
                os.fsync(descriptor)
        except BaseException:
            discard(beside)
            raise
    return beside


def check_replaceable(snapshot: Snapshot) -> None:
    """Raise the `ProviderError` that `lay_beside` would raise, without writing anything."""
    directory = snapshot.target.parent
    with _translated(f"The new version of {snapshot.path}"):
        status = _replaceable_status(snapshot)
        space = os.statvfs(directory)
        free_blocks = space.f_bfree if os.geteuid() == 0 else space.f_bavail
        # Some network file systems report no blocks at all.
        if space.f_blocks and free_blocks * space.f_frsize < status.st_size:
            cause = f"the file system of {directory} has no room for a new version of the zone file"
            raise WriteBlocked(Blocker(cause, "free some disk space"))
        try:
            # A file without a name: nobody sees it, and it is gone when it is closed.
            descriptor = os.open(directory, os.O_WRONLY | os.O_TMPFILE | os.O_CLOEXEC, 0o600)
        except OSError as e:
            if e.errno != errno.EOPNOTSUPP:
                raise
            _check_owner_can_be_kept(snapshot, status)
            return
        try:
            _keep_attributes(snapshot, status, descriptor)
        finally:
            os.close(descriptor)


def _check_owner_can_be_kept(snapshot: Snapshot, status: os.stat_result) -> None:
    """Apply the rules of chown(2), for file systems without O_TMPFILE, such as NFS."""
    parent = os.stat(snapshot.target.parent)
    groups = {os.getegid(), *os.getgroups()}
    if parent.st_mode & stat.S_ISGID:
        groups.add(parent.st_gid)
    if os.geteuid() != 0 and (status.st_uid != os.geteuid() or status.st_gid not in groups):
        raise _owner_refusal(snapshot, status)


def _replaceable_status(snapshot: Snapshot) -> os.stat_result:
    """Return the metadata of a zone file. Raises `WriteBlocked` if it may not be replaced."""
    path, target = snapshot.path, snapshot.target
    status = os.stat(target)
    if not os.access(target, os.W_OK):
        # A new version has the same owner, which only root can give to somebody else.
        is_theirs = os.geteuid() not in (0, status.st_uid)
        cure = "give it to the user that runs dnslb" if is_theirs else "make it writable"
        cause = f"the zone file {path} is read-only for this user"
        raise WriteBlocked(Blocker(cause, f"{cure}, so that dnslb may change it"))
    if not os.access(target.parent, os.W_OK | os.X_OK):
        cause = f"this user may not write to the directory {target.parent}"
        fix = "dnslb replaces zone files by new ones, so let it write there"
        raise WriteBlocked(Blocker(cause, fix))
    if (links := status.st_nlink) > 1:
        cause = f"the zone file {path} has {links} hard links, which a new version would part"
        raise WriteBlocked(Blocker(cause, "use a symbolic link"))
    return status


def _owner_refusal(snapshot: Snapshot, status: os.stat_result) -> WriteBlocked:
    cause = (
        f"a new version of {snapshot.path} could not be given to its owner (uid {status.st_uid}, "
        f"gid {status.st_gid})"
    )
    fix = "give the file to the user that runs dnslb, in a group of that user"
    return WriteBlocked(Blocker(cause, fix))


def put_in_place(beside: Path, snapshot: Snapshot, data: bytes) -> Snapshot:
    """Renames ``beside`` over the zone file if that is still the one that was read. Only after a
    sync of the directory is it certain that the new file survives a power failure.

    Raises `ProviderConflict` if the file has changed, `OutcomeUnknown` if the new file has
    vanished.
    """
    current, _ = read_zone_file(snapshot.path)
    if (current.digest, current.target) != (snapshot.digest, snapshot.target):
        raise ProviderConflict(f"The zone file {snapshot.path} was changed by somebody else.")
    with _translated(f"The zone file {snapshot.path}"):
        os.rename(beside, snapshot.target)
    try:
        return _snapshot(snapshot.path, snapshot.target, os.stat(snapshot.target), data)
    except OSError as e:
        raise OutcomeUnknown(
            f"The zone file {snapshot.path} was replaced, but cannot be found there: {e.strerror}."
        ) from e


def sweep(directory: Path) -> None:
    """Removes old files that processes left beside zone files when they were killed."""
    with _translated(f"The directory {directory}"):
        before = os.stat(directory).st_mtime - _LEFT_OVER_AGE_S
        with os.scandir(directory) as found:
            left = [f.path for f in found if f.name[0] == "." and _LEFT_OVER in f.name]
    for path in left:
        with contextlib.suppress(OSError):
            if os.stat(path).st_mtime < before:
                os.unlink(path)


def discard(beside: Path) -> None:
    """Removes a file of `lay_beside` that is not needed. It may be gone already."""
    with contextlib.suppress(OSError):
        os.unlink(beside)


def _snapshot(path: Path, target: Path, status: os.stat_result, data: bytes) -> Snapshot:
    digest = hashlib.blake2b(data, digest_size=16).digest()
    return Snapshot(path, target, _signature(status), digest, status.st_mtime)


def _exists(path: Path) -> bool:
    """Whether there is a file or a broken link. Other errors are raised."""
    try:
        os.lstat(path)
    except OSError as e:
        if e.errno in (errno.ENOENT, errno.ENOTDIR, errno.ENAMETOOLONG):
            return False
        raise
    return True


def _signature(status: os.stat_result) -> tuple[int, ...]:
    return (
        status.st_dev,
        status.st_ino,
        status.st_size,
        status.st_mtime_ns,
        status.st_ctime_ns,
    )


def _keep_attributes(snapshot: Snapshot, status: os.stat_result, descriptor: int) -> None:
    made = os.fstat(descriptor)
    if (made.st_uid, made.st_gid) != (status.st_uid, status.st_gid):
        try:
            os.fchown(descriptor, status.st_uid, status.st_gid)
        except OSError as e:
            raise _owner_refusal(snapshot, status) from e
    for name in _attributes(snapshot.target):
        try:
            value = os.getxattr(snapshot.target, name)
            os.setxattr(descriptor, name, value)
        except OSError as e:
            if not name.startswith(_GUARDED_ATTRIBUTES):
                raise ProviderRefusal(
                    f"The attribute {name} of {snapshot.path} cannot be kept: {e.strerror}."
                ) from e
    os.fchmod(descriptor, stat.S_IMODE(status.st_mode))


def _attributes(target: Path) -> list[str]:
    try:
        return os.listxattr(target)
    except (OSError, AttributeError):  # a file system or an operating system without them
        return []


@contextmanager
def _translated(subject: str, if_missing: str = "") -> Iterator[None]:
    """Turns errors of the system into `ProviderError`, depending on whether trying again can help.
    ``if_missing``: what helps if there is no such file."""
    try:
        yield
    except ProviderError:
        raise
    except FileNotFoundError as e:
        raise ProviderRefusal(f"{subject} does not exist{if_missing}.") from e
    except OSError as e:
        kind = ProviderRefusal if e.errno in _NEEDS_A_PERSON else ProviderTemporary
        raise kind(f"{subject} cannot be read or written: {e.strerror or e}.") from e


# lib/dns/journal.c: 16 bytes of format, then serial and offset of the begin and of the end.
_HEADER = struct.Struct(">16sIIII")
_FORMATS = (b";BIND LOG V9\n", b";BIND LOG V9.2\n")
# lib/dns/masterdump.c: the first lines in the styles "relative" and "full".
_DUMPED = re.compile(r"\$ORIGIN \.\n\$TTL \d+\t; |\S+\.\t+ +\d+ IN SOA\t")


def last_serial(journal: Path) -> int | None:
    """The newest serial in the journal; None if it has none. Raises `OSError`."""
    with journal.open("rb") as file:
        header = file.read(_HEADER.size)
    if len(header) < _HEADER.size:
        return None
    magic, _, _, serial, _ = _HEADER.unpack(header)
    return serial if magic.rstrip(b"\0") in _FORMATS else None


def refuse_dynamic(path: Path, journal: Path, head: str, serial: int | None) -> None:
    """Raises `ProviderRefusal` unless the zone is static: the file begins with ``head``, which
    `named` did not write, and ``serial``, the newest that was seen in it, is as new as the
    journal.

    `named` changes the file of a dynamic zone itself, so an edit would be lost or break the zone.
    But it also keeps a journal for static zones with ``inline-signing`` or
    ``ixfr-from-differences``; these are edited as any other file. In doubt the zone is dynamic.
    """
    advice = (
        "Use the provider bind for a dynamic zone; 'rndc sync -clean' removes the journal of one "
        "that is static by now."
    )
    found = f"The zone file {path} has a journal beside it ({journal.name})"
    try:
        last = last_serial(journal)
    except FileNotFoundError:
        return
    except OSError as e:
        raise ProviderRefusal(
            f"{found} that cannot be read ({e.strerror}), so it is not known whether named "
            f"changes this file itself. Let this user read it. {advice}"
        ) from e
    if last is None or serial is None or _DUMPED.match(head):
        raise ProviderRefusal(f"{found}: named changes this file itself. {advice}")
    if is_newer(last, serial):
        raise ProviderRefusal(
            f"{found} with changes up to serial {last}, and the file has serial {serial}: it "
            f"seems that named changes this zone itself. {advice} If it is static, give the file "
            f"a serial above {last}."
        )


@dataclass(eq=False, slots=True)
class _Sync:
    """One sync of a directory, and all who wait for it."""

    has_ended: bool = False
    error: OSError | None = None


class DirectorySync:
    """Makes renames durable: one sync of a directory serves all renames before it began."""

    def __init__(self) -> None:
        self._open: dict[Path, _Sync] = {}
        self._turns: dict[Path, trio.Lock] = {}

    async def sync(self, directory: Path) -> None:
        """Returns after a sync that began after this call. Raises `OSError`. Cancelling does not
        interrupt it, since the renamed file is in place already."""
        batch = self._open.setdefault(directory, _Sync())
        with trio.CancelScope(shield=True):
            async with self._turns.setdefault(directory, trio.Lock()):
                # The first of the waiting tasks does it for all.
                if not batch.has_ended:
                    del self._open[directory]
                    try:
                        await trio.to_thread.run_sync(sync_directory, directory)
                    except OSError as e:
                        batch.error = e
                    batch.has_ended = True
        if batch.error is not None:
            raise batch.error


LOOK_S = 2.5
LOOK_SHARE_MAX = 0.02
"""Of the time that may go into looking, so that many zones are looked at less often."""

Signatures = tuple[tuple[int, ...] | None, ...]
"""Of all files that make up a zone; None for one that is missing."""
Look = Callable[[str], tuple[Signatures, Signatures | None]]
"""Zone → its files as they are now, and as they were last read or written; may block."""
Found = dict[str, Signatures]


def size_of(signatures: Signatures) -> int:
    """The sum, in bytes."""
    return sum(signature[2] for signature in signatures if signature is not None)


class FileWatch:
    """Notices by their metadata that zone files were replaced or edited. Reports a change once,
    when the files have stayed the same for one interval: before that, somebody may still be
    writing. ``in_thread``: runs functions that may block."""

    def __init__(
        self, in_thread: Callable[[Callable[[], Found]], Awaitable[Found]], look: Look, clock: Clock
    ) -> None:
        self._in_thread = in_thread
        self._look = look
        self._clock = clock
        self._told: Found = {}

    async def run(self, news: ZoneNews) -> None:
        changed: Found = {}
        pause_s = LOOK_S
        while True:
            await trio.sleep(pause_s)
            began = self._clock.now().mono
            before, zones = changed, tuple(news.zones())
            changed = await self._in_thread(partial(self._changed, zones))
            self._told = {zone: s for zone, s in self._told.items() if zone in changed}
            quiet = [
                zone
                for zone, signatures in changed.items()
                if before.get(zone) == signatures != self._told.get(zone)
            ]
            self._told.update({zone: changed[zone] for zone in quiet})
            news.touched(quiet)
            pause_s = max(LOOK_S, (self._clock.now().mono - began) / LOOK_SHARE_MAX)

    def _changed(self, zones: Collection[str]) -> Found:
        looks = ((zone, *self._look(zone)) for zone in zones)
        return {zone: now for zone, now, then in looks if now != then}
