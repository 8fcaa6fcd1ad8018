"""The process of one demo member: a daemon that is killed when the demo exits for any reason."""

import ctypes
import gc
import os
import signal
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from dnslb.cli.main import run
from dnslb.config.config import FLAGS
from dnslb.net.system.path_checks import exists

_PR_SET_PDEATHSIG = 1


def run_daemon(
    parent_pid: int,
    argv: Sequence[str],
    environ: Mapping[str, str],
    log: Path,
    wait_for: Path | None,
) -> None:
    """Run the daemon in this child process, logging to ``log``.

    ``parent_pid`` is the demo's process id. ``environ`` is added to the environment after all dnslb
    settings are removed from it. If ``wait_for`` is given, startup waits until that file exists.
    """
    _die_with_parent(parent_pid)
    os.setsid()  # Keep Ctrl-C from reaching this member; the demo stops its members itself.
    gc.enable()
    devnull = os.open(os.devnull, os.O_RDWR)
    log_fd = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    for stream, descriptor in enumerate((devnull, devnull, log_fd)):
        os.dup2(descriptor, stream)
    for flag in FLAGS:
        os.environ.pop(flag.env_variable, None)
    os.environ.update(environ)
    while wait_for is not None and not exists(wait_for):
        time.sleep(0.05)
    sys.exit(run(argv))


def _die_with_parent(parent_pid: int) -> None:
    """Have the kernel kill this process when the parent thread exits (prctl(2)).

    Watching a pipe to the demo would not work, since a frozen member could not notice it closing.
    """
    if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl")
    if os.getppid() != parent_pid:  # the parent exited before the prctl call
        os._exit(1)
