"""Limits processes to a share of a core, as a container does, but with signals."""

import multiprocessing
import os
import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from multiprocessing.synchronize import Event

from tests.bench.side_by_side.programs import cpu_s

PERIOD_S = 0.1
"""The period of the CPU limit; Kubernetes and systemd use the same."""
STEP_S_MIN = 0.001


def limit_cpu(pid: int, share: float, is_done: Event) -> None:
    """Keep a process to ``share`` of a core.

    This process may wake up later than a kernel would. What the other overdraws meanwhile is
    taken from the next periods, but at most half of each, so that it is never stopped for long.
    """
    parent_pid = os.getppid()
    quota_s = share * PERIOD_S
    earned_cpu_s = cpu_s(pid)
    period_end = time.monotonic()
    try:
        while not is_done.is_set() and os.getppid() == parent_pid:
            period_end += PERIOD_S
            earned_cpu_s = min(earned_cpu_s, cpu_s(pid)) + quota_s
            allowed_cpu_s = max(earned_cpu_s, cpu_s(pid) + quota_s / 2)
            while time.monotonic() < period_end:
                left_cpu_s = allowed_cpu_s - cpu_s(pid)
                os.kill(pid, signal.SIGCONT if left_cpu_s > 0 else signal.SIGSTOP)
                step_s = max(left_cpu_s, STEP_S_MIN) if left_cpu_s > 0 else PERIOD_S
                time.sleep(max(0.0, min(step_s, period_end - time.monotonic())))
    finally:
        os.kill(pid, signal.SIGCONT)


@contextmanager
def limited_cpu(pids: Sequence[int], share: float) -> Iterator[None]:
    is_done = multiprocessing.Event()
    limiters = []
    try:
        for pid in pids:
            limiter = multiprocessing.Process(target=limit_cpu, args=(pid, share, is_done))
            limiter.start()
            limiters.append(limiter)
            # The periods of different machines are not aligned.
            time.sleep(PERIOD_S / len(pids))
        yield
    finally:
        is_done.set()
        for limiter in limiters:
            limiter.join()
