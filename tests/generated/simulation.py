"""Runs real `Instance` objects from TOML files in simulated time, on an in-memory network.

`run` patches the process-wide clock, threads and random sources, so it needs a process of its own.
"""

from __future__ import annotations

import logging
import os
import random
import shutil
import socket
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import trio

from dnslb.config.load import load_config
from dnslb.daemon.instance import Instance
from dnslb.daemon.reload import Reloader
from dnslb.net.clock import FakeClock
from dnslb.net.dns.resolv_conf import ResolvConf
from dnslb.net.system.sdnotify import SystemdNotifier
from dnslb.net.system.subprocesses import SubprocessResult
from dnslb.sources.prober.prober import Prober
from tests.doubles.hosted.api import SECRET
from tests.generated import config_files, hosted, io_doubles
from tests.generated.name_servers import (
    NameServer,
    Primary,
    RRsets,
    Zone,
    changed_values,
    initial_zones,
    ttls_at,
    values_at,
    write_key_file,
)
from tests.generated.network import MEMBER, Network, Service
from tests.generated.oracle import Violation
from tests.generated.runner import Runner, exchange
from tests.generated.scenario import HOSTS_ZONE, Scenario, host_name, record_type
from tests.generated.world import World

WALL_AT_START = 1_780_000_000.0
RESOLVER, API = "10.53.0.100", ("127.0.0.1", 8053)
NAME_SERVERS = {"ns1": "10.53.0.1", "ns2": "10.53.0.2", "ns3": "10.53.0.3"}
SUBZONE = "eu.example.org"
Log = Callable[[str], None]


@dataclass
class _Process:
    instance: Instance | None = None
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    exited: trio.Event = field(default_factory=trio.Event)


class Simulation(trio.abc.HostnameResolver):
    """Implements `Installation`."""

    patience_s = 0.0

    def __init__(self, world: World, directory: Path) -> None:
        self.world, self.scenario, self.directory = world, world.scenario, directory
        self.members = self.scenario.member_ids
        self.on_write: Callable[[str, set[str], set[str]], None] = lambda *_: None
        self.nursery: trio.Nursery
        self.network = Network()
        self.kubernetes = io_doubles.KubernetesApi(world)
        self._zones = initial_zones(self.scenario)
        self._zone_of = {name.fqdn: self._zones[name.zone] for name in self.scenario.names}
        self._hosts = Zone(HOSTS_ZONE)
        self._frozen: dict[str, RRsets] = {}
        self._processes: dict[str, _Process] = {}
        for zone in self._zones.values():
            zone.on_change = self._on_change
        self._serve_dns()
        self._provider_settings = self._serve_provider()

    # ---------------------------------------------------------------------------------------- DNS

    def _on_change(self, old: RRsets, new: RRsets) -> None:
        for change in changed_values(old, new):
            self.on_write(*change)

    def served(self, fqdn: str) -> tuple[set[str], set[str]]:
        zone = self._zone_of[fqdn]
        values = values_at(zone.rrsets, fqdn)
        return values, values_at(
            self._frozen[zone.name], fqdn
        ) if zone.name in self._frozen else values

    def ttls(self, fqdn: str) -> set[int]:
        return ttls_at(self._zone_of[fqdn].rrsets, fqdn)

    def _records(self, zone: str) -> RRsets | None:
        found = self._hosts if zone == HOSTS_ZONE else self._zones.get(zone)
        return found and found.rrsets

    def _serve_dns(self) -> None:
        servers = {
            RESOLVER: NameServer(self._records, is_resolver=True),
            NAME_SERVERS["ns1"]: NameServer(self._records),
            NAME_SERVERS["ns2"]: NameServer(
                lambda one: self._frozen.get(one) or self._records(one)
            ),
        }
        for address, server in servers.items():
            self.network.services[address, 53] = Service(server.respond)

    async def getaddrinfo(self, host: bytes, port: Any, family=0, kind=0, proto=0, flags=0) -> list:
        await trio.lowlevel.checkpoint()
        if not (addresses := values_at(self._hosts.rrsets, host.decode().removesuffix("."))):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, kind, proto, "", (address, port or 0)) for address in addresses]

    async def getnameinfo(self, sockaddr: Any, flags: int) -> tuple[str, str]:
        raise AssertionError("dnslb makes no reverse lookups")

    def _host_records(self) -> RRsets:
        records = [
            (f"{label}.{HOSTS_ZONE}", "A", address) for label, address in NAME_SERVERS.items()
        ]
        for balancer in self.world.balancers.values():
            for entry in balancer.entries.values():
                address, host = self.scenario.address(entry.server), host_name(entry.server)
                records.append((host, record_type(address), address))
                if entry.is_listed and balancer.name.source == "host":
                    records.append(
                        (f"{balancer.name.label}.{HOSTS_ZONE}", record_type(address), address)
                    )
                elif entry.is_listed and balancer.name.source == "srv":
                    service = config_files.service_name(balancer)
                    records.append((service, "SRV", f"{entry.priority} 0 80 {host}."))
        rrsets = {key: one for key, one in self._hosts.rrsets.items() if key[0] == HOSTS_ZONE}
        for name, rtype, value in records:
            rrsets[name, rtype] = (5, rrsets.get((name, rtype), (0, frozenset()))[1] | {value})
        return rrsets

    # ------------------------------------------------------------------------------ the provider

    def _serve_provider(self) -> dict[str, object]:
        """Start the provider's double, and return the settings that select it."""
        services, provider = self.network.services, self.scenario.provider

        def refuses(member: str) -> bool:
            return self.world.faults.effect(member, "", writes=False) == "down"

        if provider == "file":
            (self.directory / "zones").mkdir()
            for zone in self._zones.values():
                (self.directory / "zones" / f"{zone.name}.zone").write_text(zone.to_text())
            return {
                "file-dir": str(self.directory / "zones"),
                "file-reload-command": "/bin/true {zone} {file}",
                "verify-servers": [NAME_SERVERS["ns1"], NAME_SERVERS["ns2"]],
                "file-shared": len(self.members) > 1,
            }
        if provider == "bind":
            primary, key = Primary(self.world, self._zones), self.directory / "key"
            services[NAME_SERVERS["ns1"], 53] = Service(primary.respond, 0.005, refuses)
            write_key_file(key)
            return {"bind-server": NAME_SERVERS["ns1"], "bind-key-file": str(key)}
        url = f"http://{API[0]}:{API[1]}"
        if provider == "cloudflare":
            api = hosted.Cloudflare(self.world, self._zones["example.org"])
            services[API] = Service(api.respond, 0.15, refuses)
            return {"cloudflare-url": f"{url}/client/v4", "cloudflare-token": SECRET}
        zones, settings = dict(self._zones), {"route53-url": url}
        if self.scenario.leftover == "subzone":
            zones[SUBZONE] = subzone = Zone(SUBZONE, ["ns3"])
            server = NameServer(lambda name: subzone.rrsets if name == SUBZONE else None)
            services[NAME_SERVERS["ns3"], 53] = Service(server.respond)
        api = hosted.Route53(self.world, zones)
        services[API] = Service(api.respond, 0.15, refuses)
        if self.scenario.leftover == "stale-id":
            ids = {zone.name: zone_id for zone_id, zone in api.zones.items()}
            settings["route53-zones"] = {"example.net": "ZDELETED", **ids}
        return settings

    async def run_reload_command(self, arguments: Sequence[str], *_: object, **__: object) -> Any:
        await trio.sleep(0.02)
        _, zone, path = arguments
        if self.world.faults.effect("", zone, writes=True):
            return SubprocessResult(1, "rndc: connect failed")
        # trio.Path would read in a real thread, so an older file could be loaded after a newer one.
        self._zones[zone].load(await io_doubles.run_without_thread(Path(path).read_text))
        return SubprocessResult(0, "")

    # ------------------------------------------------------------------------------------ members

    async def follow_world(self) -> None:
        zone = self._zones.get(self.world.faults.frozen_zone)
        self._frozen = {zone.name: self._frozen.get(zone.name, zone.rrsets)} if zone else {}
        self._hosts.replace(self._host_records())
        self.kubernetes.follow_world()
        config_files.write_all(self.world, self.directory, self._provider_settings)

    def instance(self, member: str) -> Instance:
        return self._processes[member].instance

    async def start(self, member: str) -> None:
        if member in self.network.isolated:
            self.network.rejoin(member)
            return
        self.network.killed.discard(member)
        self._processes[member] = process = _Process()
        await self.nursery.start(self._run_member, member, process)

    async def _run_member(self, member: str, process: _Process, task_status: Any) -> None:
        """Do what `dnslb.daemon.process` does, apart from handling signals."""
        MEMBER.set(member)
        load = partial(
            load_config, ["--config", str(self.directory / f"{member}.toml")], os.environ
        )
        clock = FakeClock(wall_at=WALL_AT_START)
        process.instance = instance = Instance(load(at_start=True), clock=clock)
        assert not instance.config.faults, instance.config.faults
        reloader = Reloader(instance, load, SystemdNotifier.from_environment())
        instance.reload = reloader.perform

        async def announce_ready() -> None:
            await instance.ready.wait()
            task_status.started()

        with process.scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(reloader.run)
                nursery.start_soon(announce_ready)
                await instance.run()
                nursery.cancel_scope.cancel()
        process.exited.set()

    async def stop(self, member: str, how: str) -> None:
        process, state = self._processes[member], self.directory / "state" / member
        if how == "isolate":
            self.network.isolate(member)
        elif how == "term":
            process.instance.stop()
            await process.exited.wait()
        else:
            # Cancellation runs cleanup code that SIGKILL would not, so undo its effects.
            shutil.copytree(state, self.directory / "killed")
            self.network.kill(member)
            process.scope.cancel()
            await process.exited.wait()
            shutil.rmtree(state)
            (self.directory / "killed").rename(state)

    async def request(self, member: str, path: str, body: object = None) -> tuple[int, Any]:
        with self.network.socket() as sock:
            await sock.connect((member, 0))
            return await exchange(trio.SocketStream(sock), path, body)

    async def open_tcp(self, port: int, host: str) -> list[trio.SocketListener]:
        return [self.network.listen((host, port), socket.AF_INET)]

    async def open_unix(self, path: Path, **_: object) -> trio.SocketListener:
        return self.network.listen((MEMBER.get(), 0), socket.AF_UNIX)


@contextmanager
def replaced_edges(simulation: Simulation, clock: trio.abc.Clock) -> Iterator[None]:
    """Replace everything through which dnslb touches real time, threads, processes or sockets."""
    source = random.Random(simulation.scenario.seed)
    checks = partial(io_doubles.Checks, simulation.world)
    replacements = {
        "time.time": lambda: WALL_AT_START + clock.current_time(),
        "random.SystemRandom": lambda: random.Random(source.random()),
        "secrets.randbits": source.getrandbits,
        "secrets.token_hex": lambda size: source.randbytes(size).hex(),
        "trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING": True,
        "trio._core._run._r": random.Random(source.random()),
        "trio.to_thread.run_sync": io_doubles.run_without_thread,
        "dnslb.net.system.file_io_timeouts.threading": SimpleNamespace(
            Thread=io_doubles.ImmediateThread
        ),
        "dnslb.net.clock.StallDetector.run": staticmethod(trio.sleep_forever),
        "dnslb.daemon.listeners.open_tcp": simulation.open_tcp,
        "dnslb.daemon.listeners.open_unix": simulation.open_unix,
        "dnslb.daemon.endpoints.kubernetes_discovery.watch.ApiSession": lambda _: (
            simulation.kubernetes
        ),
        "dnslb.net.dns.resolver.read_resolv_conf": lambda: ResolvConf(servers=(RESOLVER,)),
        "dnslb.net.dns.resolver.read_hosts": lambda name: (),
        "dnslb.net.local_address.socket": mock.Mock(socket=mock.Mock(side_effect=OSError)),
        "dnslb.providers.zonefile.reload.run_command": simulation.run_reload_command,
        "dnslb.providers.zonefile.checkzone._find_program": lambda program: None,
        "dnslb.sources.prober.prober.Prober": partial(
            Prober, open_checks=checks, trust=io_doubles.NoCertificates(), concurrency=512
        ),
    }
    random.seed(source.random())
    with ExitStack() as stack:
        for target, replacement in replacements.items():
            stack.enter_context(mock.patch(target, replacement))
        yield


class _LogHandler(logging.Handler):
    """Passes dnslb's log to ``log``, and keeps the first entry that reports an internal error."""

    def __init__(self, log: Log) -> None:
        super().__init__()
        self._log = log
        self.internal_error = ""

    def emit(self, record: logging.LogRecord) -> None:
        self._log(f"{MEMBER.get()} {record.levelname}: {self.format(record)}")
        if record.exc_info:
            self.internal_error = self.internal_error or self.format(record)


def run(scenario: Scenario, log: Log | None = None) -> None:
    """Run a scenario. Raises `Violation`, or whatever ended a member."""
    clock = io_doubles.JumpingClock()
    world = World(scenario, clock.current_time)

    def timed_log(line: str) -> None:
        if log is not None:
            log(f"{clock.current_time():7.2f} {line}")

    async def main(simulation: Simulation) -> Violation | None:
        trio.socket.set_custom_socket_factory(simulation.network)
        trio.socket.set_custom_hostname_resolver(simulation)
        async with trio.open_nursery() as simulation.nursery:
            try:
                await Runner(world, simulation, timed_log).run()
            except Violation as violation:
                timed_log(f"VIOLATION {violation}")
                return violation
            finally:
                simulation.nursery.cancel_scope.cancel()
        return None

    handler, logger = _LogHandler(timed_log), logging.getLogger("dnslb")
    logger.handlers, logger.propagate = [handler], False
    logger.setLevel(logging.INFO if log else logging.ERROR)
    # SQLite syncs every commit, which is fast only in memory.
    with tempfile.TemporaryDirectory(
        dir="/dev/shm" if os.access("/dev/shm", os.W_OK) else None
    ) as name:
        simulation = Simulation(world, Path(name))
        with replaced_edges(simulation, clock):
            violation = trio.run(main, simulation, clock=clock)
    if handler.internal_error:
        raise Violation("crash", handler.internal_error)
    if violation is not None:
        raise violation
