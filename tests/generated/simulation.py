"""Runs real `Instance` objects from TOML files in simulated time, on an in-memory network.

`run_scenario` patches the process-wide clock, threads and random sources, so it needs a process of
its own.
"""

import itertools
import logging
import os
import random
import shutil
import socket
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import trio

from dnslb.config.load import load_config
from dnslb.daemon.instance import Instance
from dnslb.daemon.rollout.service import ReloadService
from dnslb.model.checks.monitor import Monitor
from dnslb.net.dns.resolv_conf import ResolvConf
from dnslb.net.system.sdnotify import SystemdNotifier
from dnslb.net.system.subprocesses import CapturedOutput, SubprocessResult
from dnslb.sources.prober.prober import Prober
from dnslb.sources.prober.result import CheckResult
from tests.election.kubernetes.memory_api import InMemoryApiServer
from tests.fake_clock import FakeClock
from tests.generated import config_files, io_doubles, receiver
from tests.generated.agents import StandaloneAgentRunner
from tests.generated.full_disk import FillableDisk
from tests.generated.ground_truth import GroundTruth, LoggedAlert
from tests.generated.isolation import ENV_OVERRIDES
from tests.generated.name_servers import FakeNameServer, RRsets, Zone, values_at
from tests.generated.network import MEMBER, InMemoryNetwork, Service
from tests.generated.oracle import Violation
from tests.generated.process_pause import pause_tasks
from tests.generated.providers import NAME_SERVER_IPS_BY_LABEL, SimulatedProvider
from tests.generated.runner import OnWrite, ScenarioRunner, request_control_api
from tests.generated.scenario import HOSTS_ZONE, Provider, Scenario, host_name, record_type

START_WALL = 1_780_000_000.0
RESOLVER_ADDRESS = "10.53.0.100"
type Log = Callable[[str], None]


@dataclass
class _SimulatedProcess:
    lease_client: io_doubles.FakeLeaseClient
    instance: Instance | None = None
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    exit_event: trio.Event = field(default_factory=trio.Event)


class Simulation(trio.abc.HostnameResolver):
    """Implements `Installation`."""

    patience_s = 0.0

    def __init__(self, truth: GroundTruth, directory: Path) -> None:
        self.truth, self.scenario, self.directory = truth, truth.scenario, directory
        self.members = self.scenario.member_ids
        self.on_write: OnWrite = lambda *_: None
        self.nursery: trio.Nursery
        self.network = InMemoryNetwork()
        self.kubernetes = io_doubles.FakeKubernetesApi(truth)
        self.disk = FillableDisk(directory / "state")
        self._lease_server = InMemoryApiServer()
        self._clocks_by_member = {member: FakeClock(wall_at=START_WALL) for member in self.members}
        self._hosts_zone = Zone(HOSTS_ZONE)
        self._processes_by_member: dict[str, _SimulatedProcess] = {}
        self._agents = StandaloneAgentRunner(truth, directory, START_WALL)
        self._simulators_by_provider = {
            provider: SimulatedProvider(
                truth, provider, self.network, directory, self._report_write
            )
            for provider in self.scenario.providers
        }
        resolver = FakeNameServer(self._resolvable_records, is_resolver=True)
        self.network.services[RESOLVER_ADDRESS, 53] = Service(resolver.respond)
        self.network.services[receiver.ADDRESS] = Service(
            lambda _, buffer: receiver.handle_webhook_request(truth, buffer),
            refuses_member=lambda _: truth.receiver_fault == "down",
        )

    # ---------------------------------------------------------------------------------------- DNS

    def _report_write(self, *write_args: Any) -> None:
        self.on_write(*write_args)

    def served(self, fqdn: str, provider: Provider) -> tuple[set[str], set[str]]:
        return self._simulators_by_provider[provider].served_values(fqdn)

    def ttls(self, fqdn: str, provider: Provider) -> set[int]:
        return self._simulators_by_provider[provider].ttls(fqdn)

    def edit(self, fqdn: str, provider: Provider, values: set[str]) -> None:
        self._simulators_by_provider[provider].edit_records(fqdn, values)

    def _resolvable_records(self, zone: str) -> RRsets | None:
        if zone == HOSTS_ZONE:
            return self._hosts_zone.rrsets
        zone_rrsets = (
            provider.public_records(zone) for provider in self._simulators_by_provider.values()
        )
        return next(filter(None, zone_rrsets), None)

    async def getaddrinfo(self, host: bytes, port: Any, family=0, kind=0, proto=0, flags=0) -> list:
        await trio.lowlevel.checkpoint()
        if not (addresses := values_at(self._hosts_zone.rrsets, host.decode().removesuffix("."))):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, kind, proto, "", (address, port or 0)) for address in addresses]

    async def getnameinfo(self, sockaddr: Any, flags: int) -> tuple[str, str]:
        raise AssertionError("dnslb makes no reverse lookups")

    def _host_records(self) -> RRsets:
        records = [
            (f"{label}.{HOSTS_ZONE}", "A", address)
            for label, address in NAME_SERVER_IPS_BY_LABEL.items()
        ]
        for balancer in self.truth.balancers_by_name.values():
            for server_entry in balancer.entries_by_server.values():
                address, host = (
                    self.scenario.address(server_entry.server),
                    host_name(server_entry.server),
                )
                records.append((host, record_type(address), address))
                if server_entry.is_listed and balancer.name.source == "host":
                    records.append(
                        (f"{balancer.name.label}.{HOSTS_ZONE}", record_type(address), address)
                    )
                elif server_entry.is_listed and balancer.name.source == "srv":
                    service = config_files.srv_record_name(balancer)
                    port = config_files.check_port(server_entry)
                    records.append((service, "SRV", f"{server_entry.priority} 0 {port} {host}."))
        rrsets = {
            key: rrset for key, rrset in self._hosts_zone.rrsets.items() if key[0] == HOSTS_ZONE
        }
        for name, rtype, value in records:
            rrsets[name, rtype] = (5, rrsets.get((name, rtype), (0, frozenset()))[1] | {value})
        return rrsets

    # ------------------------------------------------------------------- the providers' commands

    async def run_reload_command(
        self, arguments: Sequence[str], *_: object, **__: object
    ) -> SubprocessResult:
        _, provider_index, zone = arguments
        return await self._simulators_by_provider[
            self.scenario.providers[int(provider_index)]
        ].reload(zone)

    async def run_dns_command(
        self, arguments: Sequence[str], limit_s: float, *_: object, **__: object
    ) -> CapturedOutput:
        _, provider_index, *script_args = arguments
        return await self._simulators_by_provider[
            self.scenario.providers[int(provider_index)]
        ].dns_script.run(script_args, limit_s)

    # ------------------------------------------------------------------------------------ members

    async def apply_truth(self) -> None:
        for provider in self._simulators_by_provider.values():
            provider.apply_truth()
        self._hosts_zone.replace(self._host_records())
        self.kubernetes.sync_from_truth()
        self._agents.reconcile_agents(self.nursery)
        settings_by_provider = {
            provider: simulator.settings
            for provider, simulator in self._simulators_by_provider.items()
        }
        self._write_config_files(settings_by_provider)

    def _write_config_files(self, settings_by_provider: dict[Provider, dict[str, object]]) -> None:
        config_files.write_config_files(self.truth, self.directory, settings_by_provider)

    def open_check_backend(self, *arguments: Any) -> io_doubles.FakeCheckBackend:
        return io_doubles.FakeCheckBackend(self.truth, *arguments)

    async def run_check(self, monitor: Monitor, names: object) -> CheckResult:
        backend = self.open_check_backend(None, io_doubles.EmptyTrustStore(), lambda: None)
        return await backend.run_once(monitor)

    async def play(self, log: Log) -> None:
        """Perform the scenario's steps. Raises `Violation`."""
        await ScenarioRunner(self.truth, self, log).run()

    def instance(self, member: str) -> Instance:
        return self._processes_by_member[member].instance

    def lease_client(self, *_: object) -> io_doubles.FakeLeaseClient:
        return self._processes_by_member[MEMBER.get()].lease_client

    async def start(self, member: str) -> None:
        if member in self.network.isolated_members:
            self._processes_by_member[member].lease_client.is_cut_off = False
            self.network.end_isolation(member)
            return
        self.network.killed_members.discard(member)
        process = _SimulatedProcess(io_doubles.FakeLeaseClient(self._lease_server))
        self._processes_by_member[member] = process
        await self.nursery.start(self._run_member, member, process)

    async def _run_member(self, member: str, process: _SimulatedProcess, task_status: Any) -> None:
        """Do what `dnslb.daemon.process` does, apart from handling signals."""
        MEMBER.set(member)
        if self.scenario.lease_s:
            (self.directory / "state" / member).mkdir(parents=True)
        config_loader = partial(
            load_config, ["--config", str(self.directory / f"{member}.toml")], os.environ
        )
        clock = self._clocks_by_member[member]
        reloads = ReloadService(config_loader, SystemdNotifier.from_environment())
        instance = Instance(config_loader(is_startup=True), clock=clock, reloads=reloads)
        process.instance = instance
        assert not instance.config.lb_errors, instance.config.lb_errors

        async def announce_ready() -> None:
            await instance.ready.wait()
            task_status.started()

        with process.scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(reloads.run, instance)
                nursery.start_soon(announce_ready)
                await instance.run()
                nursery.cancel_scope.cancel()
        process.exit_event.set()

    async def stop(self, member: str, how: str) -> None:
        process, state_dir = self._processes_by_member[member], self.directory / "state" / member
        process.lease_client.is_cut_off = how != "term"
        if how == "isolate":
            self.network.isolate_member(member)
            return
        if how == "term":
            process.instance.stop()
            await process.exit_event.wait()
        else:
            # Cancellation runs cleanup code that SIGKILL would not, so undo its effects.
            shutil.copytree(state_dir, self.directory / "killed")
            self.network.kill(member)
            process.scope.cancel()
            await process.exit_event.wait()
            shutil.rmtree(state_dir)
            (self.directory / "killed").rename(state_dir)
        if self.scenario.lease_s:  # The next pod has none of this one's files.
            shutil.rmtree(state_dir)

    async def pause(self, member: str, duration_s: float) -> None:
        await pause_tasks(member, duration_s)
        self.instance(member).parts.stall_detector._on_stall(duration_s)

    def step_clock(self, member: str, seconds: float) -> None:
        self._clocks_by_member[member].jump_wall(seconds)

    def set_disk(self, *, is_full: bool) -> None:
        self.disk.set_full(is_full=is_full)

    async def request(self, member: str, path: str, body: object = None) -> tuple[int, Any]:
        with self.network.socket() as sock:
            await sock.connect((member, 0))
            return await request_control_api(trio.SocketStream(sock), path, body)

    async def open_tcp_listeners(self, port: int, host: str) -> list[trio.SocketListener]:
        return [self.network.listen((host, port), socket.AF_INET)]

    async def open_unix_listener(self, path: Path, **_: object) -> trio.SocketListener:
        return self.network.listen((MEMBER.get(), 0), socket.AF_UNIX)


@contextmanager
def _scenario_directory(seed: int) -> Iterator[Path]:
    """Create a temporary directory that has the same name in every run, unless that is in use.

    Paths are part of the names of sources, whose hashes decide the order of some events.
    """
    # SQLite syncs every commit, which is fast only in memory.
    parent = Path("/dev/shm" if os.access("/dev/shm", os.W_OK) else tempfile.gettempdir())
    for number in itertools.count():
        directory = parent / f"dnslb-{seed}-{number}"
        with suppress(FileExistsError):
            directory.mkdir(mode=0o700)
            break
    try:
        yield directory
    finally:
        shutil.rmtree(directory)


@contextmanager
def patched_io(simulation: Simulation, clock: trio.abc.Clock) -> Iterator[None]:
    """Replace everything through which dnslb touches real time, threads, processes or sockets."""
    rng = random.Random(simulation.scenario.seed)
    replacements = {
        "time.time": lambda: START_WALL + clock.current_time(),
        "os.pwrite": simulation.disk.pwrite,
        "os.posix_fallocate": simulation.disk.posix_fallocate,
        "os.statvfs": simulation.disk.statvfs,
        "os.replace": simulation.disk.replace,
        "sqlite3.connect": simulation.disk.connect,
        "dnslb.daemon.coordinators.kubernetes.KubernetesClient": simulation.lease_client,
        "dnslb.daemon.coordinators.kubernetes.SystemRandom": lambda: random.Random(rng.random()),
        "random.SystemRandom": lambda: random.Random(rng.random()),
        "secrets.randbits": rng.getrandbits,
        "secrets.token_hex": lambda size: rng.randbytes(size).hex(),
        "trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING": True,
        "trio._core._run._r": random.Random(rng.random()),
        "trio.to_thread.run_sync": io_doubles.run_without_thread,
        "dnslb.net.system.file_io_timeouts.threading": SimpleNamespace(
            Thread=io_doubles.ImmediateThread
        ),
        "dnslb.net.clock.StallDetector.run": staticmethod(trio.sleep_forever),
        # It would take each jump of the simulated clock for a wait.
        "dnslb.net.clock.CpuWaitMeter.open": lambda meter: None,
        "dnslb.daemon.listeners.local.open_tcp_listeners": simulation.open_tcp_listeners,
        "dnslb.daemon.listeners.raft.open_tcp_listeners": simulation.open_tcp_listeners,
        "dnslb.sources.receiver.receiver.open_tcp_listeners": simulation.open_tcp_listeners,
        "dnslb.daemon.listeners.local.open_unix_listener": simulation.open_unix_listener,
        "dnslb.discovery.kubernetes.watch.ApiSession": lambda _: simulation.kubernetes,
        "dnslb.net.dns.resolver.read_resolv_conf": lambda: ResolvConf(servers=(RESOLVER_ADDRESS,)),
        "dnslb.net.trust._load_system_cas": lambda context: None,
        "dnslb.net.dns.resolver.read_hosts": lambda name: (),
        "dnslb.net.local_address.socket": mock.Mock(socket=mock.Mock(side_effect=OSError)),
        "dnslb.providers.exec.command.capture_command": simulation.run_dns_command,
        "dnslb.providers.zonefile.reload.run_command": simulation.run_reload_command,
        "dnslb.providers.zonefile.checkzone._find_program": lambda program: None,
        "dnslb.daemon.health_sources.HealthSourceManager.run_check": simulation.run_check,
        "dnslb.daemon.source_factory.Prober": partial(
            Prober,
            open_backend=simulation.open_check_backend,
            trust=io_doubles.EmptyTrustStore(),
            concurrency=512,
        ),
    }
    random.seed(rng.random())
    with ExitStack() as stack:
        # Whoever runs a scenario, botocore must not look for this machine's credentials.
        stack.enter_context(mock.patch.dict(os.environ, ENV_OVERRIDES))
        for target, replacement in replacements.items():
            stack.enter_context(mock.patch(target, replacement))
        yield


class _LogHandler(logging.Handler):
    """Passes dnslb's log to ``log``, and keeps the first entry that reports an internal error."""

    def __init__(self, log: Log | None, truth: GroundTruth) -> None:
        super().__init__()
        self._log, self._truth = log, truth
        self.internal_error = ""

    def emit(self, record: logging.LogRecord) -> None:
        if self._log is not None:
            self._log(f"{MEMBER.get()} {record.levelname}: {self.format(record)}")
        if record.levelno >= logging.WARNING and record.getMessage().startswith("alert firing"):
            self._truth.alert_logged_at = self._truth.now()
            sentence = record.getMessage().partition(": ")[2]
            self._record_alert(vars(record).get("fields", {}), sentence)
        elif record.levelno >= logging.ERROR and record.getMessage().startswith("alert updated"):
            self._truth.critical_update_times[vars(record)["fields"]["kind"]] = self._truth.now()
        if record.exc_info:
            self.internal_error = self.internal_error or self.format(record)

    def _record_alert(self, fields: dict[str, str], sentence: str) -> None:
        if "subject" in fields:
            identity = (fields["kind"], fields["subject"], fields["severity"])
            is_change = fields["kind"].startswith("held-")
            topic = fields.get("lb", "") if is_change else fields["subject"]
            part_of = fields.get("part_of", "")
            now = self._truth.now()
            alert = LoggedAlert(MEMBER.get(), *identity, topic, part_of, sentence, now)
            self._truth.logged_alerts.append(alert)


def run_scenario(
    scenario: Scenario,
    log: Log | None = None,
    make_simulation: Callable[[GroundTruth, Path], Simulation] = Simulation,
) -> None:
    """Run a scenario. Raises `Violation`, or whatever ended a member."""
    clock = io_doubles.JumpingClock()
    truth = GroundTruth(scenario, clock.current_time)

    def timed_log(line: str) -> None:
        if log is not None:
            log(f"{clock.current_time():7.2f} {line}")

    async def main(simulation: Simulation) -> Violation | None:
        trio.socket.set_custom_socket_factory(simulation.network)
        trio.socket.set_custom_hostname_resolver(simulation)
        async with trio.open_nursery() as simulation.nursery:
            try:
                await simulation.play(timed_log)
            except Violation as violation:
                timed_log(f"VIOLATION {violation}")
                return violation
            finally:
                simulation.nursery.cancel_scope.cancel()
        return None

    handler, logger = _LogHandler(log and timed_log, truth), logging.getLogger("dnslb")
    logger.handlers, logger.propagate = [handler], False
    logger.setLevel(logging.INFO if log else logging.WARNING)
    with _scenario_directory(truth.scenario.seed) as directory:
        simulation = make_simulation(truth, directory)
        with patched_io(simulation, clock):
            violation = trio.run(main, simulation, clock=clock)
    if handler.internal_error:
        raise Violation("crash", handler.internal_error)
    if violation is not None:
        raise violation
