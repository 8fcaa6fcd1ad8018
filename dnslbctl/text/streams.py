"""Writing to the standard streams, including when they are closed or cannot be written."""

import os
import sys
from _thread import RLock  # Importing `threading` for this would slow down every command.
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
lazy from typing import TextIO


class TransientLine:
    """A line on a terminal's standard error that is redrawn in place, and yields to other output.

    Any thread may use it. It needs no escape sequences, so that it works on a dumb terminal.
    """

    def __init__(self) -> None:
        self._lock = RLock()
        self._length = 0

    def show(self, text: str) -> None:
        """Replace the line with ``text``, which must be short ASCII; "" erases it."""
        with self._lock:
            if text or self._length:
                sys.stderr.write(f"\r{text.ljust(self._length)}\r")
                sys.stderr.flush()
            self._length = len(text)

    @contextmanager
    def erased(self) -> Iterator[None]:
        """Keep the line off the screen within the block."""
        with self._lock:
            self.show("")
            yield


transient_line = TransientLine()


def print_lines(lines: Iterable[str]) -> None:
    write_text("".join(f"{line}\n" for line in lines))


def write_text(text: str) -> None:
    """Write text to standard output, escaping characters that its encoding lacks."""
    write_bytes(text.encode(sys.stdout.encoding or "utf-8", "backslashreplace"))


def write_bytes(data: bytes) -> None:
    with transient_line.erased():
        sys.stdout.flush()
        sys.stdout.buffer.write(data)
        sys.stdout.buffer.flush()


def terminal_width(stream: TextIO) -> int | None:
    """Return the width of the terminal that a stream writes to; None for a pipe or a file."""
    try:
        return os.get_terminal_size(stream.fileno()).columns or 80
    except OSError, ValueError:
        return None


def stdout_is_stderr() -> bool:
    """Return whether standard output and standard error are the same file, pipe or terminal."""
    return os.path.sameopenfile(1, 2)


def reopen_closed_streams() -> None:
    """Reopen each closed standard stream (`>&-`) on /dev/null.

    Python sets such a stream to None, and the next file opened would reuse its descriptor.
    """
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(os.open(os.devnull, os.O_RDWR), mode))


def discard_output() -> None:
    """Redirect standard output to /dev/null, so that Python's flush at exit cannot fail."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
