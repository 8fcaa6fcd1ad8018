"""Runs the console in a terminal, and restores the terminal afterwards.

After a crash it prints the stack trace without any values, which might contain secrets.
"""

import gc
import os
import select
import signal
import sys
import threading
import traceback
from collections.abc import Sequence

from dnslbctl.client import Client
from dnslbctl.console.app import Console
from dnslbctl.console.connection import DaemonConnection
from dnslbctl.text.output import Terminal

GC_THRESHOLD = 100_000
EXIT_HANGUP = 128 + signal.SIGHUP


def run(clients: Sequence[Client], terminal: Terminal, *, read_only: bool = False) -> int:
    """Run the console until the user quits, and return the exit code."""
    _exit_on_hangup()
    console = Console(DaemonConnection(clients, read_only=read_only), terminal, read_only=read_only)
    # Make garbage collection rare. Imported objects live forever, and scanning thousands of
    # long-lived rows would cost more than updating them.
    gc.freeze()
    gc.set_threshold(GC_THRESHOLD)
    console.run()
    if console.fatal_exception is None:
        return 0
    stack_text = "".join(traceback.format_tb(console.fatal_exception.__traceback__))
    name = type(console.fatal_exception).__name__
    sys.stderr.write(
        f"{stack_text}dnslbctl: the console crashed ({name}). This is a bug; please report it. The "
        "daemon is not affected, and dnslbctl status still works\n"
    )
    return 1


def _exit_on_hangup() -> None:
    """Start a thread that exits the process when the terminal hangs up.

    After a dropped SSH connection Textual would never exit: its reader spins, and its writer waits
    for a thread that has exited.
    """
    poller = select.poll()
    # poll always reports a hang-up, even with an empty event mask
    poller.register(sys.stdin.fileno(), 0)

    def wait_for_hangup() -> None:
        poller.poll()
        os._exit(EXIT_HANGUP)

    threading.Thread(target=wait_for_hangup, name="hang-up", daemon=True).start()
