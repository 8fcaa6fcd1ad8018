"""The demo's daemons: three cluster members that run as processes on loopback.

Whichever is the leader writes the shared zone file. The demo reads their logs, and queries their
control sockets.
"""

import contextlib
import gc
import json
import os
import random
import socket
from collections.abc import AsyncIterator, Iterable, Iterator
from importlib import import_module
from multiprocessing.context import ForkContext, SpawnContext
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Any

import trio

from dnslb.cli.demo.environment import AGENT_NAMES, AGENT_NUMBER_ENV_VAR, DemoFiles
from dnslb.cli.demo.member_process import run_daemon
from dnslb.cli.framework.control_client import call_control_api
from dnslb.config.syntax.toml_values import toml_value
from dnslb.errors import DnslbError
from dnslb.net.listeners import LOOPBACK_IP
from dnslb.net.system.path_checks import exists

FORK_CONTEXT = ForkContext()
SPAWN = SpawnContext()
PRELOADED_MODULES = (
    "dnslb.daemon.process",
    "dnslb.daemon.coordinators.raft",
    "dnslb.providers.zonefile.provider",
    "dnslb.sources.prober.prober",
    "dnslb.verify.propagation",
)
"""The modules that every member needs.

Importing them takes a second, so it is done once before forking.
"""
STARTUP_TIMEOUT_S = 90.0
_PORT_RANGE = range(32_000, 32_768)
"""The ports that the demo may use.

They lie below the ephemeral range, where another process could take a port before the member binds
it.
"""


class DemoMember:
    """One daemon of the demo. Its files survive a restart of its process."""

    def __init__(self, files: DemoFiles, name: str, port: int, agent_number: int = 1) -> None:
        self.name = name
        # Identifies this member's health checks to the demo's web servers.
        self.agent_number = agent_number
        self.address = f"{LOOPBACK_IP}:{port}"
        self.config = files.directory / f"{name}.toml"
        self.socket = files.directory / f"{name}.sock"
        self._log = files.directory / f"{name}.log"
        self._process: BaseProcess | None = None

    def write_config(self, files: DemoFiles, lb_toml: str) -> None:
        settings = {
            "election": "raft",
            "instance-identifier": self.name,
            "raft-address": str(self.address),
            "raft-dir": str(files.directory),
            "provider": "file",
            "file-dir": str(files.zone.parent),
            "file-shared": True,
            "control-socket": str(self.socket),
            "zone-sync-interval-upload": 0.2,
        }
        lines = (f"{key} = {toml_value(value)}" for key, value in settings.items())
        self.config.write_text("\n".join((*lines, "", lb_toml)), encoding="utf-8")

    def start(
        self, *flags: str, context: ForkContext | SpawnContext = SPAWN, wait_for: Path | None = None
    ) -> None:
        """Start the daemon's process.

        Never call this in a worker thread: the kernel kills the process when that thread exits.

        `FORK_CONTEXT` inherits the imported `PRELOADED_MODULES`, but is only safe before trio runs.
        ``wait_for`` delays startup until that file exists, so that the first member has the CPU to
        itself.
        """
        argv = ("-cfg", str(self.config), "-json-logging", *flags)
        # Skip the system's CA certificates: nothing needs them, and loading them would double the
        # startup time.
        environ = {AGENT_NUMBER_ENV_VAR: str(self.agent_number), "SSL_CERT_FILE": os.devnull}
        args = (os.getpid(), argv, environ, self._log, wait_for)
        self._process = context.Process(target=run_daemon, args=args, daemon=True)
        self._process.start()

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.is_alive()

    def send_signal(self, signum: int) -> None:
        if self._process is not None and self._process.pid is not None:
            os.kill(self._process.pid, signum)

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.join()
            self._process = None

    async def follow_log(self) -> AsyncIterator[dict[str, Any]]:
        """Yield the member's log entries from the beginning, following the log across restarts."""
        offset = 0
        while True:
            new_bytes = self._log.read_bytes()[offset:] if exists(self._log) else b""
            complete_lines = new_bytes[: new_bytes.rfind(b"\n") + 1]
            offset += len(complete_lines)
            for line in complete_lines.splitlines():
                if entry := _parse_log_line(line):
                    yield entry
            await trio.sleep(0.02)

    # -------------------------------------------------------------------------------- asking

    async def call_api(self, path: str, body: object = None) -> Any:
        """Call the member's control API, and return the response body. Raises `DnslbError`."""
        return (await call_control_api(self.socket, path, body)).body

    async def role(self) -> str:
        """Return the member's Raft role, or "" if it does not respond."""
        with trio.move_on_after(1), contextlib.suppress(DnslbError):
            return str((await self.call_api("/status"))["role"])
        return ""

    async def wait_ready(self) -> str:
        """Wait until the member responds, and return its role.

        Raises `DnslbError` if it exits or times out.
        """
        with trio.move_on_after(STARTUP_TIMEOUT_S):
            while not (role := await self.role()):
                if not self.is_running:
                    cause = self._last_fatal_error()
                    raise DnslbError(f"{self.name} exited during startup: {cause}")
                await trio.sleep(0.05)
            return role
        raise DnslbError(f"{self.name} did not start within {STARTUP_TIMEOUT_S:g} s")

    def _last_fatal_error(self) -> str:
        """Return the last fatal error in the log, which warnings may follow."""
        lines = self._log.read_bytes().splitlines() if exists(self._log) else []
        errors = [e["msg"] for e in map(_parse_log_line, lines) if e.get("level") == "critical"]
        # Configuration errors and tracebacks are plain text, not JSON.
        texts = [line for line in lines if line and not line.startswith((b"{", b"dnslb: warning:"))]
        causes = errors or [line.decode(errors="replace") for line in texts]
        return str(causes[-1]) if causes else "it logged no fatal error"


def _parse_log_line(line: bytes) -> dict[str, Any]:
    """Parse a JSON log line. Return an empty dict if it is truncated (by kill -9) or not JSON."""
    try:
        entry = json.loads(line)
    except ValueError:
        return {}
    return entry if isinstance(entry, dict) else {}


class DemoCluster:
    """The demo's cluster of members."""

    def __init__(self, members: list[DemoMember]) -> None:
        self.members = members

    async def add_other_members(self) -> None:
        """Add the other members as voters to the cluster that the first member bootstrapped."""
        first_member, *other_members = self.members
        for member in other_members:
            await member.wait_ready()
            await self.run_raft_command(first_member, "add_voter", member.name, member.address, "0")

    async def run_raft_command(self, member: DemoMember, *argv: str) -> dict[str, object]:
        """Run a Raft command on a member, and return the values of its reply."""
        command, *arguments = argv
        reply = await member.call_api("/raft", {"command": command, "arguments": arguments})
        return dict(reply["values"])

    async def wait_for_leader(self, skip: DemoMember | None = None) -> DemoMember:
        """Wait until a member other than ``skip`` reports that it is the leader, and return it."""
        with trio.fail_after(STARTUP_TIMEOUT_S):
            while True:
                for member in self.members:
                    if member.is_running and member is not skip and await member.role() == "leader":
                        return member
                await trio.sleep(0.02)


@contextlib.contextmanager
def running_cluster(files: DemoFiles, ports: Iterable[int], lb_toml: str) -> Iterator[DemoCluster]:
    """Configure and start three members, and kill them when the context exits.

    ``lb_toml`` is the TOML text that all of them share.
    """
    numbered_agents = enumerate(zip(AGENT_NAMES, ports, strict=True), 1)
    members = [DemoMember(files, name, port, number) for number, (name, port) in numbered_agents]
    # Disable garbage collection until all members are forked, as the gc.freeze documentation
    # advises.
    gc.disable()
    for module_name in PRELOADED_MODULES:
        import_module(module_name)
    gc.freeze()
    try:
        for member in members:
            member.write_config(files, lb_toml)
            if member is members[0]:
                member.start("-raft-bootstrap", context=FORK_CONTEXT)
            else:
                member.start(context=FORK_CONTEXT, wait_for=members[0].socket)
        gc.enable()
        yield DemoCluster(members)
    finally:
        for member in members:
            member.kill()


def find_free_ports(count: int) -> list[int]:
    """Return ``count`` loopback ports that are currently free.

    Raises `DnslbError` if there are too few.
    """
    ports: list[int] = []
    for port in random.sample(_PORT_RANGE, len(_PORT_RANGE)):
        with contextlib.suppress(OSError), socket.create_server((LOOPBACK_IP, port)):
            ports.append(port)
        if len(ports) == count:
            return ports
    raise DnslbError(f"demo: not enough free ports between {_PORT_RANGE[0]} and {_PORT_RANGE[-1]}")
