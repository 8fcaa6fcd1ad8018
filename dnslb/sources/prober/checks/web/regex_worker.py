"""The worker process that runs regular expression searches read from standard input.

The kernel kills it if one search uses more than `CPU_S_MAX` seconds of CPU. It imports few modules,
so that it starts quickly.
"""

import re
import signal
import struct
import sys

CPU_S_MAX = 0.1
HEADER = struct.Struct("!II")
"""The request header: the lengths in bytes of the expression and the text.

The reply is one byte.
"""


def serve() -> None:
    stdin = sys.stdin.buffer
    stdout = sys.stdout.buffer
    while len(header_bytes := stdin.read(HEADER.size)) == HEADER.size:
        sizes = HEADER.unpack(header_bytes)
        expression, text = (stdin.read(size).decode(errors="replace") for size in sizes)
        signal.setitimer(signal.ITIMER_PROF, CPU_S_MAX)
        has_match = re.search(expression, text) is not None
        signal.setitimer(signal.ITIMER_PROF, 0)
        stdout.write(bytes([has_match]))
        stdout.flush()


if __name__ == "__main__":
    serve()
