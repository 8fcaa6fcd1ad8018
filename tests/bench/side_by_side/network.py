"""A private network namespace in which hosts can become unreachable. Loopback only; needs root."""

from __future__ import annotations

import ctypes
import os
import shutil
import subprocess

_CLONE_NEWNET = 0x40000000  # linux/sched.h
# The rule for local addresses comes first by default; an unreachable host's must precede it.
_SET_UP = """\
link set lo up
rule add priority 100 lookup local
rule delete priority 0 lookup local
"""


class NoNetwork(Exception):
    """A private network namespace could not be created."""


class OwnNetwork:
    """Entered by this process and by all that it starts; gone with the last of them."""

    def __init__(self) -> None:
        program = shutil.which("ip") or shutil.which("ip", path="/usr/sbin:/sbin")
        if os.geteuid() != 0:
            raise NoNetwork("only root can make a network for them")
        if program is None:
            raise NoNetwork("there is no program `ip` (Debian: iproute2)")
        if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNET) != 0:
            raise NoNetwork(f"no network can be made: {os.strerror(ctypes.get_errno())}")
        done = subprocess.run(
            [program, "-batch", "-"], input=_SET_UP, text=True, capture_output=True, check=False
        )
        if done.returncode != 0:
            # This process has already left the network of the machine.
            raise SystemExit(f"the network that was made cannot be used: {done.stderr.strip()}")
        # One process for all: starting one takes longer than the fastest failover.
        self._ip = subprocess.Popen(
            [program, "-batch", "-"], stdin=subprocess.PIPE, text=True, start_new_session=True
        )

    def silence(self, address: str) -> None:
        """Drop everything that ``address`` sends, so that connections to it time out."""
        self._tell(f"rule add from {address} priority 50 blackhole")

    def restore(self, address: str) -> None:
        self._tell(f"rule delete from {address} priority 50 blackhole")

    def _tell(self, line: str) -> None:
        assert self._ip.stdin is not None
        self._ip.stdin.write(f"{line}\n")
        self._ip.stdin.flush()

    def close(self) -> None:
        self._ip.communicate(timeout=10)
