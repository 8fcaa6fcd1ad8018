"""File operations that hang fail with an error after a bounded time."""

import os
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from dnslb.net.system import file_io_timeouts
from dnslb.net.system.file_io_timeouts import call_with_timeout, read_file


@pytest.fixture
def short_file_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_io_timeouts, "FILE_S_MAX", 0.1)


def test_a_file_is_read_to_one_byte_beyond_its_limit(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"12345")
    assert read_file(path, 5) == b"12345"
    assert read_file(str(path), 3) == b"1234"


@pytest.mark.parametrize("prepare_path", [lambda path: None, os.mkdir])
def test_read_error_is_propagated(tmp_path: Path, prepare_path: Callable[[Path], None]) -> None:
    prepare_path(tmp_path / "x")
    with pytest.raises(OSError, match=r"x'$"):
        read_file(tmp_path / "x", 5)


@pytest.mark.usefixtures("short_file_timeout")
def test_reading_pipe_without_writer_times_out(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    started_at = time.monotonic()
    with pytest.raises(TimeoutError) as exc_info:
        read_file(tmp_path / "pipe", 5)
    assert time.monotonic() - started_at < 5
    assert "named pipe that nothing writes to" in str(exc_info.value.strerror)


def test_function_error_is_propagated_and_not_reported_as_timeout() -> None:
    def fail() -> None:
        raise KeyError("x")

    with pytest.raises(KeyError):
        call_with_timeout(fail)
