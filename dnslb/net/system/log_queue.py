"""Writes standard error from a thread, so that a stalled log reader cannot block the event loop."""

import contextlib
import io
import logging
import os
import select
import sys
import threading
from collections.abc import Iterator
from typing import TextIO, cast

log = logging.getLogger("dnslb.net.log_queue")

QUEUED_BYTES_MAX = 8 * 1024 * 1024
EXIT_WAIT_S = 1.0
"""How long an exiting process waits for its last lines to be written."""


class LogQueue(io.TextIOBase):
    """A text stream that never blocks: a thread writes its lines to the file descriptor.

    Lines that do not fit into ``bytes_max``, or that the descriptor rejects, are dropped. Their
    number is logged once the queue has been written completely.
    """

    def __init__(self, descriptor: int, encoding: str, bytes_max: int = QUEUED_BYTES_MAX) -> None:
        self._descriptor = descriptor
        self._encoding = encoding
        self._bytes_max = bytes_max
        # The condition's lock is reentrant, so a finalizer may log while its thread holds it.
        self._condition = threading.Condition()
        self._queued_chunks: list[bytes] = []
        # The size of the queued lines and of those being written.
        self._unwritten_bytes = 0
        self._is_stopped = False
        self.dropped_line_count = 0
        """The total number of dropped lines."""
        # A daemon thread, because it may be stuck in a write when the process exits.
        threading.Thread(target=self._run, name="dnslb log", daemon=True).start()

    def fileno(self) -> int:
        return self._descriptor

    def write(self, text: str) -> int:
        data = text.encode(self._encoding, "backslashreplace")
        with self._condition:
            if self._unwritten_bytes + len(data) > self._bytes_max:
                self.dropped_line_count += data.count(b"\n")
            else:
                self._queued_chunks.append(data)
                self._unwritten_bytes += len(data)
                self._condition.notify_all()
        return len(text)

    def drain(self, timeout_s: float) -> None:
        """Wait up to ``timeout_s`` for the queue to empty."""
        with self._condition:
            self._condition.wait_for(lambda: not self._unwritten_bytes, timeout_s)

    def stop(self) -> None:
        """End the thread once the queue is empty."""
        with self._condition:
            self._is_stopped = True
            self._condition.notify_all()

    def _run(self) -> None:
        reported_count = 0
        # All queued lines go out in one write, because after each system call this thread may have
        # to wait 5 ms for the interpreter lock.
        while batch := self._next_batch():
            unwritten_data = self._write_all(batch)
            with self._condition:
                self.dropped_line_count += unwritten_data.count(b"\n")
                self._unwritten_bytes -= len(batch)
                has_caught_up = not unwritten_data and not self._unwritten_bytes
                self._condition.notify_all()
            # Log without the lock, which other threads take while they hold the log handler's.
            if has_caught_up and (count := self.dropped_line_count - reported_count):
                reported_count += count
                log.warning("log lines dropped while standard error was not writable: %d", count)

    def _next_batch(self) -> bytes:
        with self._condition:
            self._condition.wait_for(lambda: self._unwritten_bytes or self._is_stopped)
            lines, self._queued_chunks = self._queued_chunks, []
        return b"".join(lines)

    def _write_all(self, data: bytes) -> bytes:
        """Write ``data``, and return the part that an error kept from being written."""
        remainder = memoryview(data)
        while remainder:
            try:
                remainder = remainder[os.write(self._descriptor, remainder) :]
            except BlockingIOError:  # Another process has made the shared descriptor non-blocking.
                select.select([], [self._descriptor], [])
            except OSError:
                break
        return bytes(remainder)


@contextlib.contextmanager
def queued_stderr() -> Iterator[None]:
    """Replace `sys.stderr` with a `LogQueue`, which thus also takes warnings and tracebacks."""
    try:
        queue = LogQueue(sys.stderr.fileno(), sys.stderr.encoding)
    except io.UnsupportedOperation:  # Standard error is in memory, and so cannot block.
        queue = None
    if queue is None:
        yield
        return
    try:
        with contextlib.redirect_stderr(cast("TextIO", queue)):
            yield
    finally:
        queue.drain(EXIT_WAIT_S)
        queue.stop()


def drain_stderr(timeout_s: float) -> None:
    """Wait up to ``timeout_s`` for queued lines to be written. Call this before `os._exit`."""
    if isinstance(sys.stderr, LogQueue):
        sys.stderr.drain(timeout_s)


def dropped_log_line_count() -> int:
    """Return the number of lines that this process has dropped."""
    return sys.stderr.dropped_line_count if isinstance(sys.stderr, LogQueue) else 0
