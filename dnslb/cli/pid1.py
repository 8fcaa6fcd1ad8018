"""What dnslb does as process 1 of a container, where there is no other init."""

from __future__ import annotations

import os
import signal

PASSED_ON = frozenset(
    {
        signal.SIGTERM,
        signal.SIGINT,
        signal.SIGHUP,
        signal.SIGQUIT,
        signal.SIGUSR1,
        signal.SIGUSR2,
    }
)
_FROM_KERNEL = 0x80
"""``si_code`` of a signal that nobody sent, such as ^C at the terminal."""


def stay_behind() -> None:
    """Returns in a child, which does the work. Process 1 passes signals on to it, and ends with its
    exit code.

    It also reaps processes whose parents ended, such as those that a reload command left: the
    kernel hands them to process 1, and each keeps its place until the container ends. The working
    process cannot do that, since it would take exit codes away from the code that waits for them.
    """
    blocked = {*PASSED_ON, signal.SIGCHLD}
    before = signal.pthread_sigmask(signal.SIG_BLOCK, blocked)
    child = os.fork()
    if child == 0:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
        return
    while True:
        came = signal.sigwaitinfo(blocked)
        if came.si_signo == signal.SIGCHLD:
            _reap(child)
        elif came.si_code != _FROM_KERNEL:  # the terminal has told the child itself
            os.kill(child, came.si_signo)


def _reap(child: int) -> None:
    """All that have ended; with ``child`` this process ends."""
    while True:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == 0:
            return
        if pid == child:
            code = os.waitstatus_to_exitcode(status)
            os._exit(code if code >= 0 else 128 - code)
