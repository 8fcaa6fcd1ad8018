"""Standard streams: what is printed there, and what if they are closed or take no more."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable


def print_lines(lines: Iterable[str]) -> None:
    write("".join(f"{line}\n" for line in lines))


def write(text: str) -> None:
    """``text`` as it stands; signs that the output does not have appear as escapes."""
    write_bytes(text.encode(sys.stdout.encoding or "utf-8", "backslashreplace"))


def write_bytes(data: bytes) -> None:
    sys.stdout.flush()
    sys.stdout.buffer.write(data)
    sys.stdout.buffer.flush()


def are_one_file() -> bool:
    """Whether standard output and standard error go to the same file, pipe or terminal, so that
    their reader sees both."""
    return os.path.sameopenfile(1, 2)


def open_closed() -> None:
    """A stream that is closed (``>&-``) leads nowhere, as /dev/null does. Python has None for it,
    and the next file that is opened would get its number."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(os.open(os.devnull, os.O_RDWR), mode))


def discard_output() -> None:
    """What is left in the buffer leads nowhere; Python would try once more at exit."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
