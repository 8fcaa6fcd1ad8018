r"""The elector and state store for a single instance, which holds the lease from startup.

The lock on the state directory keeps a second daemon from using the same state. Only the ownership
marker, at providers that support one, keeps another installation out of the zones. Each run records
its nonce in the directory, so that a marker from an earlier run can be distinguished from one
written by a copy of the directory (`leadership.md` 2.2).

The state is one value in one file, with two slots that are overwritten alternately:

    dnslb-slot 1 <capacity> <sequence> <length> <digest>\n <value> ...   | the same again

Overwriting a slot changes neither the file's name, size nor block allocation, so one small sync
makes it durable. Writing a temporary file and renaming it would take three
(`docs/internals/decisions.md`).
"""

import contextlib
import hashlib
import math
import os
import re
import secrets
from dataclasses import dataclass, replace
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.election.failover_space import SPARE_FACTOR, require_free_space
from dnslb.election.state_codec import (
    ROLLBACK_NAME,
    SavedState,
    from_bytes,
    has_earlier_format,
    to_bytes,
)
from dnslb.election.state_directory import (
    REPLACED_SUFFIX,
    FileStamp,
    StateDirectory,
    open_and_chown,
    read_stamp,
)
from dnslb.errors import StoreError
from dnslb.model.election.lease import (
    UNOWNED_EPOCH,
    FencingToken,
    Lease,
    next_epoch,
    next_run_nonce,
)
from dnslb.model.state.stored_state import State, StateChange
from dnslb.net.clock import Clock
from dnslb.net.system.file_io_timeouts import sync_directory
from dnslb.ports import Alerts, PublishLease, PublishState

VALUE_BYTES_MAX = 64 * 1024 * 1024
_BLOCK_BYTES = 4096
_CAPACITY_FACTOR = 1.5
_HEADER_PATTERN = re.compile(rb"dnslb-slot 1 (\d{10}) (\d{19}) (\d{10}) ([0-9a-f]{32})\n")
_HEADER_BYTES = 88


class Slot(NamedTuple):
    """One valid slot of the state file."""

    sequence: int
    """The slot with the higher sequence number holds the newer value."""
    slot_index: int
    """The slot's position in the file: 0 or 1."""
    value: bytes


def encode_slot(capacity: int, sequence: int, value: bytes) -> bytes:
    """Encode a slot as its header and value, without padding to ``capacity``."""
    return _slot_header(capacity, sequence, value) + value


def _slot_header(capacity: int, sequence: int, value: bytes) -> bytes:
    header_fields = b"%010d %019d %010d" % (capacity, sequence, len(value))
    digest = hashlib.blake2b(header_fields, digest_size=16)
    digest.update(value)
    return b"dnslb-slot 1 %b %b\n" % (header_fields, digest.hexdigest().encode())


def newest_slot(data: bytes) -> Slot | None:
    """Return the newest valid slot in the file content ``data``, or None if neither is valid."""
    capacity, remainder = divmod(len(data), 2)
    slots = [_read_slot(data, capacity, index) for index in (0, 1)] if not remainder else []
    return max(filter(None, slots), default=None)


def _read_slot(data: bytes, capacity: int, slot_index: int) -> Slot | None:
    header_match = _HEADER_PATTERN.match(data, slot_index * capacity)
    if header_match is None:
        return None
    sequence = int(header_match[2])
    length = int(header_match[3])
    value = data[header_match.end() : header_match.end() + length]
    slot_bytes = encode_slot(capacity, sequence, value)
    is_intact = data.startswith(slot_bytes, slot_index * capacity) and len(value) == length
    return Slot(sequence, slot_index, value) if is_intact and len(slot_bytes) <= capacity else None


class SlotFile:
    """A file that holds one value and survives crashes by alternating between two slots.

    ``path`` must be in a directory that only this process uses. All calls block, and must not
    overlap.

    When `write` returns, the new value is durable. If it raises or the machine crashes, the file
    holds either the old or the new value: a slot is overwritten only while the other one holds the
    current value. A file that was replaced, hard-linked or resized by others is never overwritten
    in place, but replaced as a whole.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._current_slot = Slot(0, 0, b"")
        self._file_exists = False
        self._is_mirrored = True
        self._slot_capacity_bytes = 0
        self._own_stamp: FileStamp | None = None
        # `mirror` repeats the last write, whose digest takes most of the CPU time.
        self._slot_header = lru_cache(maxsize=1)(_slot_header)

    def read(self) -> bytes | None:
        """Return the stored value, or None if the file does not exist. Raises OSError.

        A file without a valid slot is returned whole, since it may hold the value alone.
        """
        try:
            with open(self._path, "rb") as file:
                data = file.read(4 * VALUE_BYTES_MAX)
                file_stat = os.fstat(file.fileno())
        except FileNotFoundError:
            return None
        self._file_exists = True
        slot = newest_slot(data)
        if slot is None:
            self._current_slot = Slot(0, 0, data)
            return data
        self._current_slot = slot
        self._is_mirrored = False
        self._slot_capacity_bytes, self._own_stamp = len(data) // 2, FileStamp.from_stat(file_stat)
        return slot.value

    def write(self, value: bytes) -> None:
        """Store a new value durably. After an OSError, the previous value remains current."""
        if len(value) > VALUE_BYTES_MAX:
            raise OSError(f"the state exceeds the limit of {VALUE_BYTES_MAX} bytes")
        slot = Slot(self._current_slot.sequence + 1, 1 - self._current_slot.slot_index, value)
        fits_in_slot = _HEADER_BYTES + len(value) <= self._slot_capacity_bytes
        descriptor = self._open_if_unchanged() if fits_in_slot else None
        if descriptor is None:
            self._replace(slot)
            return
        try:
            self._overwrite(descriptor, slot)
        except OSError:
            # The failed write might still reach the disk, so overwrite it with the previous value.
            with contextlib.suppress(OSError):
                self._overwrite(descriptor, self._current_slot._replace(slot_index=slot.slot_index))
            self._own_stamp = None
            raise
        finally:
            os.close(descriptor)
        self._current_slot = slot
        self._is_mirrored = False

    def mirror(self) -> None:
        """Copy the value into the other slot, so that corruption of one slot loses nothing.

        May raise OSError, which leaves the value intact.
        """
        if self._is_mirrored or (descriptor := self._open_if_unchanged()) is None:
            return
        try:
            slot = self._current_slot
            self._overwrite(descriptor, slot._replace(slot_index=1 - slot.slot_index))
            self._is_mirrored = True
        except OSError:
            self._own_stamp = None
            raise
        finally:
            os.close(descriptor)

    def has_space_for(self, growth_bytes: int) -> bool:
        """Return whether a value that is ``growth_bytes`` longer would be written in place."""
        if (descriptor := self._open_if_unchanged()) is None:
            return False
        os.close(descriptor)
        return self._needed_bytes(growth_bytes) <= self._slot_capacity_bytes

    def _needed_bytes(self, growth_bytes: int) -> int:
        return _HEADER_BYTES + min(len(self._current_slot.value) + growth_bytes, VALUE_BYTES_MAX)

    def reserve(self, growth_bytes: int) -> None:
        """Replace the file with one that has space for a value that is ``growth_bytes`` longer.

        Raises OSError, which leaves the value intact. A file that someone else has put at the path
        is left to `rewrite`.
        """
        if not (self._file_exists and self.is_in_place()):
            return
        capacity = _whole_blocks(self._needed_bytes(growth_bytes) * SPARE_FACTOR)
        require_free_space(self._path.parent, 2 * capacity)
        slot = self._current_slot._replace(sequence=self._current_slot.sequence + 1)
        self._replace(slot, capacity)

    def is_in_place(self) -> bool:
        """Return whether the file at the path still has the value last read or written."""
        if not self._file_exists or (self._own_stamp and read_stamp(self._path) == self._own_stamp):
            return True
        try:
            return SlotFile(self._path).read() == self._current_slot.value
        except OSError:
            return False

    def rewrite(self) -> Path | None:
        """Write the current value to a new file at the path. Raises OSError on failure.

        Returns the path at which the previous file was saved, if there was one.
        """
        try:
            with open(self._path, "rb") as file:
                file_content = file.read(4 * VALUE_BYTES_MAX)
        except FileNotFoundError:
            backup_path = None
        else:
            backup_path = self._path.with_name(self._path.name + REPLACED_SUFFIX)
            _write_synced(backup_path, file_content)
        self._replace(self._current_slot._replace(sequence=self._current_slot.sequence + 1))
        return backup_path

    # -------------------------------------------------------------------------------- in place

    def _open_if_unchanged(self) -> int | None:
        """Open the state file for writing and return its descriptor.

        Returns None if the file was replaced, modified or hard-linked since this process last used
        it.
        """
        if self._own_stamp is None:
            return None
        try:
            descriptor = os.open(self._path, os.O_WRONLY | os.O_CLOEXEC | os.O_NOFOLLOW)
        except OSError:
            return None
        file_stat = os.fstat(descriptor)
        if FileStamp.from_stat(file_stat) == self._own_stamp and file_stat.st_nlink == 1:
            return descriptor
        os.close(descriptor)
        return None

    def _overwrite(self, descriptor: int, slot: Slot) -> None:
        data = self._slot_header(self._slot_capacity_bytes, slot.sequence, slot.value) + slot.value
        _write_at(descriptor, data, slot.slot_index * self._slot_capacity_bytes)
        os.fdatasync(descriptor)
        self._own_stamp = FileStamp.from_stat(os.fstat(descriptor))

    # ------------------------------------------------------------------------------- as a whole

    def _replace(self, slot: Slot, capacity: int = 0) -> None:
        needed_bytes = _HEADER_BYTES + len(slot.value)
        capacity = capacity or self._slot_capacity_bytes
        if needed_bytes > capacity:
            capacity = _whole_blocks(needed_bytes * _CAPACITY_FACTOR)
        slot_bytes = encode_slot(capacity, slot.sequence, slot.value).ljust(capacity, b"\0")
        file_stat = self._replace_file(slot_bytes + slot_bytes)
        self._current_slot = slot
        self._is_mirrored = True
        self._file_exists = True
        self._slot_capacity_bytes, self._own_stamp = capacity, FileStamp.from_stat(file_stat)

    def _replace_file(self, data: bytes) -> os.stat_result:
        temp_path = self._path.with_name(self._path.name + ".new")
        try:
            file_stat = _write_synced(temp_path, data)
            os.rename(temp_path, self._path)
        except OSError:
            with contextlib.suppress(OSError):
                os.unlink(temp_path)
            raise
        try:
            sync_directory(self._path.parent)
        except OSError:
            # The rename might still reach the disk, so restore the previous value.
            with contextlib.suppress(OSError):
                self._restore_previous(temp_path)
            raise
        return file_stat

    def _restore_previous(self, temp_path: Path) -> None:
        if not self._file_exists:
            os.unlink(self._path)
            return
        _write_synced(temp_path, self._current_slot.value)
        os.rename(temp_path, self._path)


def _whole_blocks(size_bytes: float) -> int:
    """Round a size up to whole blocks."""
    return math.ceil(size_bytes / _BLOCK_BYTES) * _BLOCK_BYTES


def _write_at(descriptor: int, data: bytes, offset: int) -> None:
    remainder = memoryview(data)
    while remainder:
        bytes_written = os.pwrite(descriptor, remainder, offset)
        remainder = remainder[bytes_written:]
        offset = offset + bytes_written


def _write_synced(path: Path, data: bytes) -> os.stat_result:
    descriptor = open_and_chown(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    try:
        _write_at(descriptor, data, 0)
        os.fsync(descriptor)
        return os.fstat(descriptor)
    finally:
        os.close(descriptor)


class StateFile(SlotFile):
    """A `SlotFile` for an encoded state, which keeps an earlier format before it replaces that."""

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self._earlier_data: bytes | None = None

    def read_state(self) -> bytes | None:
        """Return the encoded state, or None if the file does not exist. Raises `StoreError`."""
        try:
            data = self.read()
        except OSError as e:
            raise StoreError(f"The state file {self._path} cannot be read: {e.strerror}.") from e
        if data is not None and len(data) > VALUE_BYTES_MAX:
            raise StoreError(f"The state file {self._path} is larger than {VALUE_BYTES_MAX} bytes.")
        self._earlier_data = data if data is not None and has_earlier_format(data) else None
        return data

    def write_state(self, data: bytes) -> None:
        """Store an encoded state durably. Raises `StoreError`, which leaves the previous one."""
        if self._earlier_data is not None:
            write_rollback_file(Path(f"{self._path}.{ROLLBACK_NAME}"), self._earlier_data)
        try:
            self.write(data)
        except OSError as e:
            raise StoreError(
                f"The state file {self._path} cannot be written: {e.strerror or e}; the change "
                "was not applied."
            ) from e
        self._earlier_data = None


def write_rollback_file(path: Path, data: bytes) -> None:
    """Durably keep the data of an earlier release at ``path``. Raises `StoreError`."""
    temp_path = path.with_name(path.name + ".new")
    try:
        _write_synced(temp_path, data)
        os.rename(temp_path, path)
        sync_directory(path.parent)
    except OSError as e:
        with contextlib.suppress(OSError):
            os.unlink(temp_path)
        raise StoreError(
            f"The state of the previous release cannot be kept for a rollback, because {path} "
            f"cannot be written: {e.strerror or e}."
        ) from e


NONCES_MAX = 64
"""How many nonces of earlier dnslb processes the state file remembers.

The nonces detect an ownership marker that was written from a copy of the state directory. If dnslb
is started on the copy more often than this, the copy's marker is mistaken for one of our own
earlier markers.
"""
MIRROR_AFTER_S = 0.1
"""How long to wait before copying a stored change to the state file's other slot.

The delay keeps a change that follows immediately from having to wait for the copy.
"""
_START_RETRY_S = 1.0
_START_SUBJECT = "startup"


@dataclass(frozen=True, slots=True)
class StartupState:
    """The facts from the state file that a newly started dnslb process needs for its lease."""

    epoch: int
    """The epoch of the state directory, for fencing tokens."""
    is_clean_start: bool
    """Whether the previous run shut down cleanly."""
    run_nonces: tuple[str, ...] = ()
    """The nonces of the latest dnslb processes that used this state directory, oldest first."""


class StateFileStore:
    """The state store of a single instance, which keeps the state in one file.

    A change takes effect once it is durable. A corrupt file prevents startup; a missing file means
    a first start. The clean shutdown flag is cleared before anything else is written. ``directory``
    is the locked parent of ``path``; nothing is written once its lock is lost. Also implements
    `state_directory_monitor.StateFiles` and `failover_space.GrowingStore`.
    """

    def __init__(self, path: Path, clock: Clock, directory: StateDirectory | None = None) -> None:
        self._path = path
        self._directory = directory
        self._file = StateFile(path)
        self._clock = clock
        self._saved_state: SavedState | None = None
        self._lock = trio.Lock()
        self._write_event = trio.Event()

    async def run(self, publish_state: PublishState) -> None:
        async with self._lock:
            saved_state = await self._load()
            publish_state(saved_state.state, saved_state.guard_age_s(self._clock.now().wall))
        while True:
            await self._write_event.wait()
            self._write_event = trio.Event()
            await trio.sleep(MIRROR_AFTER_S)
            await self._mirror()

    async def read(self) -> State:
        """Return the stored state, without writing anything."""
        async with self._lock:
            return (await self._load()).state

    async def propose(self, changes: tuple[StateChange, ...]) -> State:
        async with self._lock:
            saved_state = (await self._load()).with_changes(changes, self._clock.now().wall)
            await self._save(replace(saved_state, clean_stop=False))
            return saved_state.state

    async def begin_run(self, random_text: str = "") -> StartupState:
        """Record in the state file that a new dnslb process has started. Call this once, before any
        other write.

        This clears the clean shutdown flag, chooses an epoch if there is none, and stores the
        process's nonce, which is built from ``random_text``.
        """
        async with self._lock:
            saved_state = await self._load()
            epoch = saved_state.epoch or next_epoch(self._clock.now().wall, UNOWNED_EPOCH)
            run_nonces = saved_state.runs
            if random_text:
                run_nonces = (*run_nonces, next_run_nonce(run_nonces, random_text))[-NONCES_MAX:]
            await self._save(replace(saved_state, epoch=epoch, clean_stop=False, runs=run_nonces))
            return StartupState(epoch, saved_state.clean_stop, run_nonces)

    async def record_clean_stop(self) -> None:
        """Set the clean shutdown flag. No write may be in flight or start afterwards."""
        async with self._lock:
            await self._save(replace(await self._load(), clean_stop=True))
        await self._mirror()

    async def is_in_place(self) -> bool:
        async with self._lock:
            # A hung mount must not keep the process from shutting down.
            return await trio.to_thread.run_sync(
                lambda: self._is_dir_locked() and self._file.is_in_place(), abandon_on_cancel=True
            )

    async def is_replaced(self) -> bool:
        async with self._lock:
            return await trio.to_thread.run_sync(
                lambda: read_stamp(self._path) is not None and not self._file.is_in_place()
            )

    async def rewrite(self) -> Path | None:
        async with self._lock:
            try:
                return await trio.to_thread.run_sync(
                    lambda: None if self._file.is_in_place() else self._file.rewrite()
                )
            except OSError as e:
                raise StoreError(f"{self._path} cannot be written: {e.strerror or e}.") from e

    async def reserve(self, growth_bytes: int) -> None:
        def reserve_if_locked() -> None:
            if self._is_dir_locked():
                self._file.reserve(growth_bytes)

        async with self._lock:
            # A hung mount must not keep the process from shutting down.
            is_reserved = await trio.to_thread.run_sync(
                self._file.has_space_for, growth_bytes, abandon_on_cancel=True
            )
            if not is_reserved:
                await trio.to_thread.run_sync(reserve_if_locked)

    def _is_dir_locked(self) -> bool:
        return self._directory is None or self._directory.is_locked()

    async def _mirror(self) -> None:
        async with self._lock:
            # Ignore errors: the state is already durable without the mirror copy, and a disk error
            # will surface at the next change.
            with contextlib.suppress(OSError):
                await trio.to_thread.run_sync(self._file.mirror)

    async def _load(self) -> SavedState:
        if self._saved_state is None:
            self._saved_state = await trio.to_thread.run_sync(self._read)
        return self._saved_state

    async def _save(self, saved_state: SavedState) -> None:
        saved_state = replace(saved_state, saved_wall=self._clock.now().wall)
        await trio.to_thread.run_sync(self._write, saved_state)
        self._saved_state = saved_state
        self._write_event.set()

    def _read(self) -> SavedState:
        data = self._file.read_state()
        return SavedState() if data is None else from_bytes(data, f"The state file {self._path}")

    def _write(self, saved_state: SavedState) -> None:
        if not self._is_dir_locked():
            raise StoreError(f"The state directory {self._path.parent} was removed or replaced.")
        self._file.write_state(to_bytes(saved_state))


class SingletonElector:
    """Implements `dnslb.ports.Elector` for a single instance, which needs no election.

    ``owner_id`` defaults to the instance id.
    """

    def __init__(
        self, store: StateFileStore, alerts: Alerts, *, instance_id: str, owner_id: str = ""
    ) -> None:
        self._store = store
        self._alerts = alerts
        self._instance_id = instance_id
        self._owner_id = owner_id or instance_id
        self._publish_lease: PublishLease | None = None
        self._has_resigned = False
        self.lease: Lease | None = None
        self.has_recorded_start = False

    async def run(self, publish_lease: PublishLease) -> None:
        """Store the start, and publish the lease. Raises `StoreError` if the state is corrupt."""
        run_start = await self._record_start()
        if self._has_resigned:
            publish_lease(None)
        else:
            token = FencingToken(self._owner_id, run_start.epoch, 0, run_start.run_nonces[-1])
            nonces = frozenset(run_start.run_nonces)
            is_clean_start = run_start.is_clean_start
            self.lease = Lease(self._instance_id, token, clean_start=is_clean_start, runs=nonces)
            publish_lease(self.lease)
            self._publish_lease = publish_lease
        await trio.sleep_forever()

    async def _record_start(self) -> StartupState:
        """Store the start, with an alert for as long as that fails.

        An exit would send no page. The first write after an upgrade needs space for the rollback
        copy, so it can fail on a disk on which the previous release worked.
        """
        await self._store.read()  # No retry repairs a corrupt state.
        while True:
            try:
                run_start = await self._store.begin_run(secrets.token_hex(6))
            except StoreError as error:
                message = f"dnslb cannot save its state, so it does not update DNS. {error}"
                advice = (
                    "free disk space, or repair the disk; dnslb retries every second, so do not "
                    "restart it"
                )
                self._alerts.put("critical", Kind.STATE_DIRECTORY, _START_SUBJECT, message, advice)
                await trio.sleep(_START_RETRY_S)
            else:
                self.has_recorded_start = True
                self._alerts.clear(Kind.STATE_DIRECTORY, _START_SUBJECT)
                return run_start

    async def resign(self, reason: str) -> None:
        """Give up the lease until the next restart; there is no other instance to take over."""
        await trio.lowlevel.checkpoint()
        self._has_resigned = True
        self.lease = None
        publish_lease, self._publish_lease = self._publish_lease, None
        if publish_lease is not None:
            publish_lease(None)
