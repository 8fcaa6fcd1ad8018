"""After a crash at any byte, the two-slot file contains either the old or the new value."""

from __future__ import annotations

import errno
import os
import random
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from dnslb.election import singleton
from dnslb.election.singleton import SlotFile, newest_slot

OLD_VALUE, NEW_VALUE = b"old " * 300, b"the new one " * 150


def make_slot_file(tmp_path: Path, *values: bytes) -> SlotFile:
    file = SlotFile(tmp_path / "state")
    for value in values:
        file.write(value)
    return file


def value_in(data: bytes) -> bytes | None:
    slot = newest_slot(data)
    return None if slot is None else slot.value


def reopen_with(tmp_path: Path, data: bytes) -> SlotFile:
    """Return what a restart reads."""
    (tmp_path / "state").write_bytes(data)
    file = SlotFile(tmp_path / "state")
    file.read()
    return file


def capture_write(tmp_path: Path, action: Callable[[], None]) -> tuple[bytes, bytes, range]:
    """The file before and after, and the bytes that were written in between."""
    path = tmp_path / "state"
    old_bytes, calls = path.read_bytes(), list[tuple[bytes, int]]()
    real_pwrite = os.pwrite

    def recording_pwrite(descriptor: int, data: bytes, offset: int) -> int:
        calls.append((bytes(data), offset))
        return real_pwrite(descriptor, data, offset)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "pwrite", recording_pwrite)
        action()
    [(data, offset)] = calls
    return old_bytes, path.read_bytes(), range(offset, offset + len(data))


def torn_variants(old_bytes: bytes, new_bytes: bytes, span: range) -> list[bytes]:
    """The file with each number of those bytes written, then with any of its sectors in any mix,
    as a disk may write them."""
    files = [new_bytes[:end] + old_bytes[end:] for end in range(span.start, span.stop + 1)]
    rng = random.Random(1)
    for size in (512, 4096):
        for _ in range(200):
            mixed_bytes = bytearray(old_bytes)
            for offset in range(span.start - span.start % size, span.stop, size):
                if rng.random() < 0.5:
                    mixed_bytes[offset : offset + size] = new_bytes[offset : offset + size]
            files.append(bytes(mixed_bytes))
    return files


@pytest.mark.parametrize("is_mirrored", [True, False])
def test_a_write_that_is_cut_at_any_byte_leaves_the_old_value_or_the_new(
    tmp_path: Path, is_mirrored: bool
) -> None:
    file = make_slot_file(tmp_path, b"older" * 100, b"old but one" * 200, OLD_VALUE)
    if is_mirrored:
        file.mirror()
    old_bytes, new_bytes, span = capture_write(tmp_path, lambda: file.write(NEW_VALUE))
    assert value_in(old_bytes) == OLD_VALUE
    assert value_in(new_bytes) == NEW_VALUE
    values = [value_in(data) for data in torn_variants(old_bytes, new_bytes, span)]
    assert set(values) == {OLD_VALUE, NEW_VALUE}
    # Only a whole write is the new one: all that was promised rests on its last byte.
    assert values[: len(span)] == [OLD_VALUE] * len(span)


def test_mirror_write_torn_at_any_byte_keeps_the_value(tmp_path: Path) -> None:
    file = make_slot_file(tmp_path, OLD_VALUE, NEW_VALUE)
    old_bytes, new_bytes, span = capture_write(tmp_path, file.mirror)
    assert {value_in(data) for data in torn_variants(old_bytes, new_bytes, span)} == {NEW_VALUE}


def test_two_consecutive_torn_writes_leave_a_valid_value(tmp_path: Path) -> None:
    file, third_value = make_slot_file(tmp_path, b"-", OLD_VALUE), b"third" * 99
    old_bytes, new_bytes, span = capture_write(tmp_path, lambda: file.write(NEW_VALUE))
    for data in torn_variants(old_bytes, new_bytes, span)[:: len(span) // 8]:
        surviving_value = value_in(data)
        second_write = partial(reopen_with(tmp_path, data).write, third_value)
        assert {
            value_in(torn_bytes)
            for torn_bytes in torn_variants(*capture_write(tmp_path, second_write))
        } == {surviving_value, third_value}


def test_mirrored_value_survives_corruption_of_one_slot(tmp_path: Path) -> None:
    file = make_slot_file(tmp_path, OLD_VALUE, NEW_VALUE)
    file.mirror()
    data = bytearray((tmp_path / "state").read_bytes())
    for offset in range(0, len(data), 7):
        data[offset] ^= 0x10
        assert value_in(bytes(data)) == NEW_VALUE, offset
        data[offset] ^= 0x10


def test_file_with_both_slots_corrupt_has_no_valid_value(tmp_path: Path) -> None:
    make_slot_file(tmp_path, OLD_VALUE)
    data = (tmp_path / "state").read_bytes()
    corrupt_bytes = data.replace(b"old", b"odd")
    assert reopen_with(tmp_path, corrupt_bytes).read() == corrupt_bytes
    assert newest_slot(corrupt_bytes) is None


def test_file_with_the_wrong_size_has_no_valid_value(tmp_path: Path) -> None:
    make_slot_file(tmp_path, OLD_VALUE, NEW_VALUE)
    data = (tmp_path / "state").read_bytes()
    for resized_bytes in (data[:-1], data[:-2], data[: len(data) // 2], data + b"x", data + data):
        assert newest_slot(resized_bytes) is None


def test_value_larger_than_its_slot_is_written_to_a_new_file(tmp_path: Path) -> None:
    file, path = make_slot_file(tmp_path, OLD_VALUE), tmp_path / "state"
    inode, size = path.stat().st_ino, path.stat().st_size
    file.write(NEW_VALUE)
    assert (path.stat().st_ino, path.stat().st_size) == (inode, size)
    large_value = os.urandom(100_000)
    file.write(large_value)
    assert path.stat().st_ino != inode
    assert SlotFile(path).read() == large_value


@pytest.mark.parametrize("method", ["link", "copy", "gone"])
def test_linked_or_replaced_file_is_never_overwritten_in_place(tmp_path: Path, method: str) -> None:
    file, path, kept_path = (
        make_slot_file(tmp_path, OLD_VALUE),
        tmp_path / "state",
        tmp_path / "kept",
    )
    if method == "link":
        os.link(path, kept_path)
    else:
        path.rename(kept_path)
        if method == "copy":
            path.write_bytes(kept_path.read_bytes())
    old_bytes = kept_path.read_bytes()
    file.write(NEW_VALUE)
    assert kept_path.read_bytes() == old_bytes
    assert SlotFile(path).read() == NEW_VALUE
    assert path.stat().st_mode & 0o777 == 0o600


def test_value_above_the_size_limit_is_refused(tmp_path: Path) -> None:
    file = make_slot_file(tmp_path, OLD_VALUE)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(singleton, "VALUE_BYTES_MAX", 1000)
        with pytest.raises(OSError, match="exceeds the limit of 1000 bytes"):
            file.write(NEW_VALUE)
    assert SlotFile(tmp_path / "state").read() == OLD_VALUE


@pytest.mark.parametrize("operation", ["write", "mirror"])
def test_write_after_a_failed_sync_goes_to_a_new_file(tmp_path: Path, operation: str) -> None:
    """A kernel reports a page that it could not write only once (fsync(2), EIO)."""
    file, path = make_slot_file(tmp_path, OLD_VALUE, OLD_VALUE), tmp_path / "state"
    inode = path.stat().st_ino

    def failing_sync(_: int) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fdatasync", failing_sync)
        with pytest.raises(OSError, match="Input/output error"):
            file.write(NEW_VALUE) if operation == "write" else file.mirror()
    assert SlotFile(path).read() == OLD_VALUE
    file.write(NEW_VALUE)
    assert path.stat().st_ino != inode
    assert SlotFile(path).read() == NEW_VALUE
