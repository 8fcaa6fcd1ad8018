"""A process exits on a stop signal, even if its event loop hangs or its log is not being read."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.patience import WAIT_TIMEOUT_S

HANGING_PROCESS_SCRIPT = """
import logging, os, sys
import trio
from dnslb.daemon import process

process.EXIT_S_MAX = 0.3
logging.basicConfig(stream=sys.stderr)

async def main():
    with trio.open_signal_receiver(*process.STOP_SIGNALS):
        process._start_exit_watchdog()
        print("ready", flush=True)
        if sys.argv[1] == "log":
            while True:
                logging.error("x" * 1000)
        os.open(sys.argv[1], os.O_RDONLY)

trio.run(main)
"""


@pytest.mark.slow
@pytest.mark.parametrize("hang_cause", ["pipe", "log"])
@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGINT])
def test_stop_signal_ends_process_even_if_event_loop_hangs(
    tmp_path: Path, hang_cause: str, signum: signal.Signals
) -> None:
    if hang_cause == "pipe":
        os.mkfifo(tmp_path / "pipe")
        hang_cause = str(tmp_path / "pipe")
    read_fd, write_fd = os.pipe()
    command = [sys.executable, "-c", HANGING_PROCESS_SCRIPT, hang_cause]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=write_fd, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        time.sleep(0.2)
        process.send_signal(signum)
        assert process.wait(WAIT_TIMEOUT_S) == 1
    os.close(write_fd)
    os.close(read_fd)
