"""A private network namespace in which hosts can become unreachable. Loopback only; needs root."""

import ctypes
import os
import shutil
import subprocess

_CLONE_NEWNET = 0x40000000  # linux/sched.h
# The rule for local addresses comes first by default; an unreachable host's must precede it.
_SETUP_COMMANDS = """\
link set lo up
rule add priority 100 lookup local
rule delete priority 0 lookup local
"""


class NetworkSetupError(Exception):
    """A private network namespace could not be created."""


class NetworkNamespace:
    """Entered by this process and by all that it starts; gone with the last of them."""

    def __init__(self) -> None:
        ip_path = shutil.which("ip") or shutil.which("ip", path="/usr/sbin:/sbin")
        if os.geteuid() != 0:
            raise NetworkSetupError("only root can make a network for them")
        if ip_path is None:
            raise NetworkSetupError("there is no program `ip` (Debian: iproute2)")
        if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNET) != 0:
            raise NetworkSetupError(f"no network can be made: {os.strerror(ctypes.get_errno())}")
        result = subprocess.run(
            [ip_path, "-batch", "-"],
            input=_SETUP_COMMANDS,
            text=True,
            capture_output=True,
            check=False,
        )
        if result.returncode != 0:
            # This process has already left the network of the machine.
            raise SystemExit(f"the network that was made cannot be used: {result.stderr.strip()}")
        # One process for all: starting one takes longer than the fastest failover.
        self._ip_process = subprocess.Popen(
            [ip_path, "-batch", "-"], stdin=subprocess.PIPE, text=True, start_new_session=True
        )

    def blackhole(self, address: str) -> None:
        """Drop everything that ``address`` sends, so that connections to it time out."""
        self._send_command(f"rule add from {address} priority 50 blackhole")

    def restore(self, address: str) -> None:
        self._send_command(f"rule delete from {address} priority 50 blackhole")

    def _send_command(self, line: str) -> None:
        assert self._ip_process.stdin is not None
        self._ip_process.stdin.write(f"{line}\n")
        self._ip_process.stdin.flush()

    def close(self) -> None:
        self._ip_process.communicate(timeout=10)
