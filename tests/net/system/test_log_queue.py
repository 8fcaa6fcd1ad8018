"""A log reader that stalls blocks neither the daemon nor the agent, and lost lines are counted."""

import contextlib
import io
import logging
import os
import sys
from collections.abc import Iterator
from typing import BinaryIO

import pytest

from dnslb.agent import main as agent_main
from dnslb.cli.main import run as run_dnslb
from dnslb.daemon import process
from dnslb.net.system import log_queue
from dnslb.net.system.log_queue import LogQueue, dropped_log_line_count
from tests.doubles.pki import Authority
from tests.patience import WAIT_TIMEOUT_S

log = logging.getLogger("dnslb.tests")


@pytest.fixture
def full_pipe() -> Iterator[tuple[BinaryIO, int]]:
    """A blocking pipe that empty lines have filled."""
    read_fd, write_fd = os.pipe()
    os.set_blocking(write_fd, False)
    with contextlib.suppress(BlockingIOError):
        while True:
            os.write(write_fd, b"\n" * 4096)
    os.set_blocking(write_fd, True)
    with open(read_fd, "rb") as reader:
        yield reader, write_fd
    os.close(write_fd)


def read_nonblank_line(reader: BinaryIO) -> str:
    return next(line for line in reader if line != b"\n").decode().rstrip()


@pytest.mark.parametrize("is_blocking", [True, False])
def test_stalled_reader_gets_the_oldest_lines_and_the_number_dropped(full_pipe, is_blocking):
    reader, write_fd = full_pipe
    os.set_blocking(write_fd, is_blocking)
    queue = LogQueue(write_fd, "ascii", bytes_max=1000)
    logging.getLogger().handlers[:] = [logging.StreamHandler(queue)]
    for i in range(500):
        log.warning("line %04d", i)
    assert queue.dropped_line_count == 400
    assert [read_nonblank_line(reader) for _ in range(100)] == [f"line {n:04d}" for n in range(100)]
    assert (
        read_nonblank_line(reader) == "log lines dropped while standard error was not writable: 400"
    )
    log.warning("café")
    assert read_nonblank_line(reader) == "caf\\xe9"
    queue.stop()


def test_lines_that_a_full_disk_rejects_are_counted(monkeypatch):
    with open("/dev/full", "wb") as full_device:
        queue = LogQueue(full_device.fileno(), "utf-8")
        queue.write("one\ntwo\n")
        queue.drain(WAIT_TIMEOUT_S)
        queue.stop()
    monkeypatch.setattr(sys, "stderr", queue)
    assert dropped_log_line_count() == 2


@pytest.mark.parametrize("program", ["daemon", "agent"])
def test_program_runs_and_exits_while_its_log_is_stalled(full_pipe, monkeypatch, tmp_path, program):
    async def run(*_):
        log.warning("running")

    reader, write_fd = full_pipe
    monkeypatch.setattr(log_queue, "EXIT_WAIT_S", 0.0)
    monkeypatch.setattr(process, "_main", run)
    monkeypatch.setattr(agent_main, "_run", run)
    argv = ["run", "--election", "singleton", "--state-dir", str(tmp_path)]
    if program == "agent":
        tls_files = Authority(tmp_path).issue("agent")
        argv = ["agent", "--upstream", "https://127.0.0.1:1", "--ca", str(tls_files.ca)]
        argv += ["--crt", str(tls_files.cert), "--key", str(tls_files.key)]
    stderr = io.TextIOWrapper(io.FileIO(write_fd, "w", closefd=False), "utf-8", write_through=True)
    with stderr, contextlib.redirect_stderr(stderr):
        assert run_dnslb(argv) == 0
    while "running" not in read_nonblank_line(reader):
        pass
