"""After a crash at any byte, the two-slot file contains either the old or the new value."""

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
    slot_file = SlotFile(tmp_path / "state")
    for value in values:
        slot_file.write(value)
    return slot_file


def newest_value(file_bytes: bytes) -> bytes | None:
    slot = newest_slot(file_bytes)
    return None if slot is None else slot.value


def reopen_with(tmp_path: Path, file_bytes: bytes) -> SlotFile:
    """Return what a restart reads."""
    (tmp_path / "state").write_bytes(file_bytes)
    slot_file = SlotFile(tmp_path / "state")
    slot_file.read()
    return slot_file


def capture_write(tmp_path: Path, action: Callable[[], None]) -> tuple[bytes, bytes, range]:
    """The file before and after, and the bytes that were written in between."""
    path = tmp_path / "state"
    old_bytes, pwrite_calls = path.read_bytes(), list[tuple[bytes, int]]()
    real_pwrite = os.pwrite

    def recording_pwrite(descriptor: int, data: bytes, offset: int) -> int:
        pwrite_calls.append((bytes(data), offset))
        return real_pwrite(descriptor, data, offset)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "pwrite", recording_pwrite)
        action()
    [(data, offset)] = pwrite_calls
    return old_bytes, path.read_bytes(), range(offset, offset + len(data))


def torn_variants(old_bytes: bytes, new_bytes: bytes, span: range) -> list[bytes]:
    """The file with each number of those bytes written, then with any of its sectors in any mix,
    as a disk may write them."""
    variants = [new_bytes[:end] + old_bytes[end:] for end in range(span.start, span.stop + 1)]
    rng = random.Random(1)
    for sector_size in (512, 4096):
        for _ in range(200):
            mixed_bytes = bytearray(old_bytes)
            for offset in range(span.start - span.start % sector_size, span.stop, sector_size):
                if rng.random() < 0.5:
                    mixed_bytes[offset : offset + sector_size] = new_bytes[
                        offset : offset + sector_size
                    ]
            variants.append(bytes(mixed_bytes))
    return variants


@pytest.mark.slow
@pytest.mark.parametrize("is_mirrored", [True, False])
def test_a_write_that_is_cut_at_any_byte_leaves_the_old_value_or_the_new(
    tmp_path: Path, is_mirrored: bool
) -> None:
    slot_file = make_slot_file(tmp_path, b"older" * 100, b"old but one" * 200, OLD_VALUE)
    if is_mirrored:
        slot_file.mirror()
    old_bytes, new_bytes, span = capture_write(tmp_path, lambda: slot_file.write(NEW_VALUE))
    assert newest_value(old_bytes) == OLD_VALUE
    assert newest_value(new_bytes) == NEW_VALUE
    values = [newest_value(torn_bytes) for torn_bytes in torn_variants(old_bytes, new_bytes, span)]
    assert set(values) == {OLD_VALUE, NEW_VALUE}
    # Only a whole write is the new one: all that was promised rests on its last byte.
    assert values[: len(span)] == [OLD_VALUE] * len(span)


@pytest.mark.slow
def test_mirror_write_torn_at_any_byte_keeps_the_value(tmp_path: Path) -> None:
    slot_file = make_slot_file(tmp_path, OLD_VALUE, NEW_VALUE)
    old_bytes, new_bytes, span = capture_write(tmp_path, slot_file.mirror)
    assert {
        newest_value(torn_bytes) for torn_bytes in torn_variants(old_bytes, new_bytes, span)
    } == {NEW_VALUE}


@pytest.mark.slow
def test_two_consecutive_torn_writes_leave_a_valid_value(tmp_path: Path) -> None:
    slot_file, third_value = make_slot_file(tmp_path, b"-", OLD_VALUE), b"third" * 99
    old_bytes, new_bytes, span = capture_write(tmp_path, lambda: slot_file.write(NEW_VALUE))
    for file_bytes in torn_variants(old_bytes, new_bytes, span)[:: len(span) // 8]:
        surviving_value = newest_value(file_bytes)
        second_write = partial(reopen_with(tmp_path, file_bytes).write, third_value)
        assert {
            newest_value(torn_bytes)
            for torn_bytes in torn_variants(*capture_write(tmp_path, second_write))
        } == {surviving_value, third_value}


def test_mirrored_value_survives_corruption_of_one_slot(tmp_path: Path) -> None:
    slot_file = make_slot_file(tmp_path, OLD_VALUE, NEW_VALUE)
    slot_file.mirror()
    file_bytes = bytearray((tmp_path / "state").read_bytes())
    for offset in range(0, len(file_bytes), 7):
        file_bytes[offset] ^= 0x10
        assert newest_value(bytes(file_bytes)) == NEW_VALUE, offset
        file_bytes[offset] ^= 0x10


def test_file_with_both_slots_corrupt_has_no_valid_value(tmp_path: Path) -> None:
    make_slot_file(tmp_path, OLD_VALUE)
    file_bytes = (tmp_path / "state").read_bytes()
    corrupt_bytes = file_bytes.replace(b"old", b"odd")
    assert reopen_with(tmp_path, corrupt_bytes).read() == corrupt_bytes
    assert newest_slot(corrupt_bytes) is None


def test_file_with_the_wrong_size_has_no_valid_value(tmp_path: Path) -> None:
    make_slot_file(tmp_path, OLD_VALUE, NEW_VALUE)
    file_bytes = (tmp_path / "state").read_bytes()
    for resized_bytes in (
        file_bytes[:-1],
        file_bytes[:-2],
        file_bytes[: len(file_bytes) // 2],
        file_bytes + b"x",
        file_bytes + file_bytes,
    ):
        assert newest_slot(resized_bytes) is None


def test_value_larger_than_its_slot_is_written_to_a_new_file(tmp_path: Path) -> None:
    slot_file, path = make_slot_file(tmp_path, OLD_VALUE), tmp_path / "state"
    inode, size = path.stat().st_ino, path.stat().st_size
    slot_file.write(NEW_VALUE)
    assert (path.stat().st_ino, path.stat().st_size) == (inode, size)
    large_value = os.urandom(100_000)
    slot_file.write(large_value)
    assert path.stat().st_ino != inode
    assert SlotFile(path).read() == large_value


@pytest.mark.parametrize("replacement_method", ["link", "copy", "gone"])
def test_linked_or_replaced_file_is_never_overwritten_in_place(
    tmp_path: Path, replacement_method: str
) -> None:
    slot_file, path, kept_path = (
        make_slot_file(tmp_path, OLD_VALUE),
        tmp_path / "state",
        tmp_path / "kept",
    )
    if replacement_method == "link":
        os.link(path, kept_path)
    else:
        path.rename(kept_path)
        if replacement_method == "copy":
            path.write_bytes(kept_path.read_bytes())
    old_bytes = kept_path.read_bytes()
    slot_file.write(NEW_VALUE)
    assert kept_path.read_bytes() == old_bytes
    assert SlotFile(path).read() == NEW_VALUE
    assert path.stat().st_mode & 0o777 == 0o600


def test_value_above_the_size_limit_is_refused(tmp_path: Path) -> None:
    slot_file = make_slot_file(tmp_path, OLD_VALUE)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(singleton, "VALUE_BYTES_MAX", 1000)
        with pytest.raises(OSError, match="exceeds the limit of 1000 bytes"):
            slot_file.write(NEW_VALUE)
    assert SlotFile(tmp_path / "state").read() == OLD_VALUE


@pytest.mark.parametrize("operation", ["write", "mirror"])
def test_write_after_a_failed_sync_goes_to_a_new_file(tmp_path: Path, operation: str) -> None:
    """A kernel reports a page that it could not write only once (fsync(2), EIO)."""
    slot_file, path = make_slot_file(tmp_path, OLD_VALUE, OLD_VALUE), tmp_path / "state"
    inode = path.stat().st_ino

    def failing_sync(_: int) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fdatasync", failing_sync)
        with pytest.raises(OSError, match="Input/output error"):
            slot_file.write(NEW_VALUE) if operation == "write" else slot_file.mirror()
    assert SlotFile(path).read() == OLD_VALUE
    slot_file.write(NEW_VALUE)
    assert path.stat().st_ino != inode
    assert SlotFile(path).read() == NEW_VALUE
