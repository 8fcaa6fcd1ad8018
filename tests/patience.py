"""The timeout for events that a test expects.

It only bounds a failing test, however slow the machine is. Tests of timing use a mock clock.
"""

import time
from collections.abc import Iterator

WAIT_TIMEOUT_S = 100.0
"""Shorter than a test's `timeout` in pyproject.toml, so that the test can report what is
missing.
"""


def poll_attempts(timeout_s: float = WAIT_TIMEOUT_S) -> Iterator[bool]:
    """Yield once for each poll of a condition, with pauses in between; the last value is False.

    The pauses grow, and are longer than the polls, many of which start a process. Polling
    continuously would take CPU from the process that is being waited for.
    """
    deadline, pause_s = time.monotonic() + timeout_s, 0.01
    while (attempt_start := time.monotonic()) < deadline:
        yield True
        time.sleep(max(pause_s, min(2 * (time.monotonic() - attempt_start), 0.5)))
        pause_s = min(1.3 * pause_s, 0.1)
    yield False
