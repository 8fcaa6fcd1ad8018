"""What a member of the demo runs: the daemon, which ends with the demo, however that ends."""

from __future__ import annotations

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

_PR_SET_PDEATHSIG = 1


def run_daemon(
    parent: int, argv: Sequence[str], environ: Mapping[str, str], log: Path, after: Path | None
) -> None:
    """``parent``: the process id of the demo. ``environ``: variables beside those of the demo, of
    which none may change a setting. ``after``: a file to wait for."""
    _end_with(parent)
    os.setsid()  # Ctrl-C is for the demo alone, which ends its members
    gc.enable()
    nowhere = os.open(os.devnull, os.O_RDWR)
    told = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    for stream, place in enumerate((nowhere, nowhere, told)):
        os.dup2(place, stream)
    for flag in FLAGS:
        os.environ.pop(flag.variable, None)
    os.environ.update(environ)
    while after is not None and not after.exists():
        time.sleep(0.05)
    sys.exit(run(argv))


def _end_with(parent: int) -> None:
    """The kernel kills this process when the thread ends that started it (prctl(2)). A pipe to the
    demo would not do: a member that stands still could not notice its end."""
    if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl")
    if os.getppid() != parent:  # it has ended before that
        os._exit(1)
