"""The daemons of the demo: three members of a cluster, as processes on loopback.

They write one zone file, in turn. The demo reads their logs, and asks them through their control
sockets.
"""

from __future__ import annotations

import contextlib
import gc
import json
import os
import random
import socket
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import contextmanager
from importlib import import_module
from multiprocessing.context import ForkContext, SpawnContext
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Any

import trio

from dnslb.cli.control_client import ask
from dnslb.cli.demo.environment import AGENT_VARIABLE, AGENTS, DemoFiles
from dnslb.cli.demo.member_process import run_daemon
from dnslb.errors import DnslbError
from dnslb.net.listeners import LOOPBACK

FORK, SPAWN = ForkContext(), SpawnContext()
PARTS = (
    "dnslb.daemon.process",
    "dnslb.daemon.coordinators.raft",
    "dnslb.providers.zonefile.provider",
    "dnslb.sources.prober.prober",
    "dnslb.verify.propagation",
)
"""What each member needs. To load it takes a second, so it is done once for all."""
START_S_MAX = 90.0
_PORTS = range(32_000, 32_768)
"""Below those that the kernel gives out itself: of these anybody could take one before the member
listens there."""


class Member:
    """One daemon. Its directory is kept when its process ends. ``number``: tells endpoints apart
    which member checks them."""

    def __init__(self, places: DemoFiles, name: str, port: int, number: int = 1) -> None:
        self.name = name
        self.number = number
        self.address = f"{LOOPBACK}:{port}"
        self.config = places.directory / f"{name}.toml"
        self.socket = places.directory / f"{name}.sock"
        self._log = places.directory / f"{name}.log"
        self._process: BaseProcess | None = None

    def write_config(self, places: DemoFiles, loadbalancer: str) -> None:
        self.config.write_text(
            f'election = "raft"\ninstance-identifier = "{self.name}"\n'
            f'raft-address = "{self.address}"\nraft-dir = "{places.directory}"\n'
            f'provider = "file"\nfile-dir = "{places.zone.parent}"\nfile-shared = true\n'
            f'control-socket = "{self.socket}"\nzone-sync-interval-upload = 0.2\n\n{loadbalancer}'
        )

    def start(
        self, *flags: str, by: ForkContext | SpawnContext = SPAWN, after: Path | None = None
    ) -> None:
        """``by`` `FORK`, before trio runs, it has all `PARTS` already. Never in a thread: the
        process ends with the one that started it. ``after``: the first one's socket, so that
        this one has the processor for itself."""
        argv = ("-cfg", str(self.config), "-json-logging", *flags)
        # To read the machine's CAs takes longer than the rest of the start, and nothing needs them.
        environ = {AGENT_VARIABLE: str(self.number), "SSL_CERT_FILE": os.devnull}
        self._process = by.Process(
            target=run_daemon, args=(os.getpid(), argv, environ, self._log, after), daemon=True
        )
        self._process.start()

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.is_alive()

    def send_signal(self, number: int) -> None:
        if self._process is not None and self._process.pid is not None:
            os.kill(self._process.pid, number)

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.join()
            self._process = None

    async def follow_log(self) -> AsyncIterator[dict[str, Any]]:
        """Its log lines as they come, from the beginning, also after a restart."""
        read = 0
        while True:
            data = self._log.read_bytes()[read:] if self._log.exists() else b""
            whole = data[: data.rfind(b"\n") + 1]
            read += len(whole)
            for line in whole.splitlines():
                if entry := _to_entry(line):
                    yield entry
            await trio.sleep(0.02)

    # -------------------------------------------------------------------------------- asking

    async def ask(self, path: str, body: object = None) -> Any:
        """The answer of its control API. Raises `DnslbError`."""
        return (await ask(self.socket, path, body)).value

    async def role(self) -> str:
        """As its status says; "" if it does not answer."""
        with trio.move_on_after(1), contextlib.suppress(DnslbError):
            return str((await self.ask("/status"))["role"])
        return ""

    async def wait_ready(self) -> str:
        """Its role, as soon as it answers. Raises `DnslbError` if it ended, or needs too long."""
        with trio.move_on_after(START_S_MAX):
            while not (role := await self.role()):
                if not self.is_running:
                    raise DnslbError(f"{self.name} ended at its start: {self._last_words()}")
                await trio.sleep(0.05)
            return role
        raise DnslbError(f"{self.name} did not start within {START_S_MAX:g} s")

    def _last_words(self) -> str:
        lines = self._log.read_text(errors="replace").splitlines() if self._log.exists() else []
        try:
            return str(json.loads(lines[-1])["msg"])
        except (ValueError, KeyError, TypeError):
            return lines[-1]
        except IndexError:
            return "it said nothing"


def _to_entry(line: bytes) -> dict[str, Any]:
    """Empty for a line that kill -9 has cut off, or that another program wrote."""
    try:
        entry = json.loads(line)
    except ValueError:
        return {}
    return entry if isinstance(entry, dict) else {}


class Members:
    def __init__(self, members: list[Member]) -> None:
        self.all = members

    async def join(self) -> None:
        """Adds the others to the first one, which leads a cluster of its own until then."""
        first, *others = self.all
        for member in others:
            await member.wait_ready()
            await self.raft(first, "add_voter", member.name, member.address, "0")

    async def raft(self, member: Member, *words: str) -> str:
        command, *arguments = words
        reply = await member.ask("/raft", {"command": command, "arguments": arguments})
        return " ".join(reply["lines"])

    async def leader(self, but: Member | None = None) -> Member:
        """The member that says that it leads, once there is one."""
        with trio.fail_after(START_S_MAX):
            while True:
                for member in self.all:
                    if member.is_running and member is not but and await member.role() == "leader":
                        return member
                await trio.sleep(0.02)


@contextmanager
def members(places: DemoFiles, ports: Iterable[int], loadbalancer: str) -> Iterator[Members]:
    """Three members with their files, which start at once. Those that still run at the end are
    killed. ``loadbalancer``: TOML that all have in common."""
    made = [
        Member(places, name, port, number)
        for number, (name, port) in enumerate(zip(AGENTS, ports, strict=True), 1)
    ]
    gc.disable()  # until all have been forked, as its documentation advises
    for part in PARTS:
        import_module(part)
    gc.freeze()
    try:
        for member in made:
            member.write_config(places, loadbalancer)
            if member is made[0]:
                member.start("-raft-bootstrap", by=FORK)
            else:
                member.start(by=FORK, after=made[0].socket)
        gc.enable()
        yield Members(made)
    finally:
        for member in made:
            member.kill()


def free_ports(count: int) -> list[int]:
    """Nobody listens there now. Raises `DnslbError`."""
    found: list[int] = []
    for port in random.sample(_PORTS, len(_PORTS)):
        with contextlib.suppress(OSError), socket.create_server((LOOPBACK, port)):
            found.append(port)
        if len(found) == count:
            return found
    raise DnslbError(f"demo: too few ports from {_PORTS[0]} to {_PORTS[-1]} are free")
