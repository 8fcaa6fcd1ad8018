"""Writing to the standard streams, including when they are closed or cannot be written."""

import os
import sys
from collections.abc import Iterable


def print_lines(lines: Iterable[str]) -> None:
    write_text("".join(f"{line}\n" for line in lines))


def write_text(text: str) -> None:
    """Write text to standard output, escaping characters that its encoding lacks."""
    write_bytes(text.encode(sys.stdout.encoding or "utf-8", "backslashreplace"))


def write_bytes(data: bytes) -> None:
    sys.stdout.flush()
    sys.stdout.buffer.write(data)
    sys.stdout.buffer.flush()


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
