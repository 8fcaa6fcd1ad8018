"""A program that searches texts for regular expressions until its input ends. The kernel ends it
when a search has taken `CPU_S_MAX` seconds of processor time.

Imports little, so that it starts soon.
"""

from __future__ import annotations

import re
import signal
import struct
import sys

CPU_S_MAX = 0.1
SIZES = struct.Struct("!II")
"""Before each expression and its text: how many bytes both have. The answer is one byte."""


def serve() -> None:
    source, sink = sys.stdin.buffer, sys.stdout.buffer
    while len(sizes := source.read(SIZES.size)) == SIZES.size:
        expression, text = (
            source.read(size).decode(errors="replace") for size in SIZES.unpack(sizes)
        )
        signal.setitimer(signal.ITIMER_PROF, CPU_S_MAX)
        found = re.search(expression, text) is not None
        signal.setitimer(signal.ITIMER_PROF, 0)
        sink.write(bytes([found]))
        sink.flush()


if __name__ == "__main__":
    serve()
