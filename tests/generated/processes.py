"""Runs a scenario in real time: dnslb as processes, a real BIND, and checks over real sockets.

This covers what the simulation replaces. Everything runs in a network namespace of its own.
"""

import ctypes
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import dns.exception
import dns.query
import dns.zone
import trio

from tests.generated import config_files, receiver
from tests.generated.ground_truth import GroundTruth
from tests.generated.name_servers import (
    RRsets,
    changed_values,
    initial_zones,
    ttls_at,
    values_at,
    write_key_file,
)
from tests.generated.oracle import Violation
from tests.generated.runner import OnWrite, ScenarioRunner, request_control_api
from tests.generated.scenario import AUTO_CHECKS, Provider, Scenario, internal_address

_CLONE_NEWUSER, _CLONE_NEWNET = 0x10000000, 0x40000000
_LOCAL_NETWORKS = ("192.0.2.0/24", "10.0.0.0/24")
_PROVIDER_STEPS = ("break", "glitch", "refuse", "freeze", "cut", "edit")
_SIMULATION_ONLY_STEPS = (*_PROVIDER_STEPS, "agent_fault", "disturb", "drop_requests")
_SOURCE_SUBSTITUTES = {"static": "static", "table": "table"}
_FAULT_SUBSTITUTES = {
    "timeout": "refused",
    "unroutable": "error",
    "isolate": "kill",
    "cordon": "drain",
}
START_TIMEOUT_S = 120


def enter_network_namespace() -> None:
    """Move this process into a new network namespace, in which the servers' addresses are local."""
    uid, gid, libc = os.getuid(), os.getgid(), ctypes.CDLL(None, use_errno=True)
    if libc.unshare(_CLONE_NEWNET | (_CLONE_NEWUSER if uid else 0)) != 0:
        raise OSError(ctypes.get_errno(), "cannot create a network namespace")
    if uid:
        text_by_proc_file = {"setgroups": "deny", "uid_map": f"0 {uid} 1", "gid_map": f"0 {gid} 1"}
        for name, text in text_by_proc_file.items():
            Path("/proc/self", name).write_text(text)
    _run_ip("link set lo up", *(f"address add {network} dev lo" for network in _LOCAL_NETWORKS))


def _program_path(name: str) -> str:
    return shutil.which(name) or f"/usr/sbin/{name}"


def _run_ip(*commands: str) -> None:
    subprocess.run(
        [_program_path("ip"), "-batch", "-"], input="\n".join(commands), text=True, check=True
    )


def restrict_scenario(scenario: Scenario) -> Scenario:
    """Return a similar scenario with only what this module provides."""
    names = tuple(
        replace(
            name,
            source="targets"
            if name.is_discovered
            else _SOURCE_SUBSTITUTES.get(name.source, "file"),
            check=name.check if name.check in (*AUTO_CHECKS, "tcp") else "http",
        )
        for name in scenario.names[:21]
    )
    steps = tuple(
        replace(step, how=_FAULT_SUBSTITUTES.get(step.how, step.how))
        for step in scenario.steps
        if step.action not in _SIMULATION_ONLY_STEPS
    )
    member_count = 3 if scenario.lease_s else scenario.members
    return Scenario(scenario.seed, names, steps, members=member_count, guard=scenario.guard)


class ProcessInstallation:
    """Implements `Installation`."""

    patience_s = 30.0

    def __init__(self, truth: GroundTruth, directory: Path, nursery: trio.Nursery) -> None:
        self.truth, self.directory, self.nursery = truth, directory, nursery
        self.members = truth.scenario.member_ids
        self.on_write: OnWrite = lambda *_: None
        (self._provider,) = truth.scenario.providers
        self._zones_by_name = initial_zones(truth.scenario, self._provider)
        self._zones_by_fqdn = {
            name.fqdn: self._zones_by_name[name.zone] for name in truth.scenario.names
        }
        self._processes_by_member: dict[str, trio.Process] = {}
        self._scopes_by_web_server: dict[int, trio.CancelScope] = {}

    async def _spawn(self, name: str, *command: str) -> None:
        """Start a process, which is terminated when the nursery is cancelled."""
        async with await trio.open_file(self.directory / f"{name}.log", "a") as log:
            run_process = partial(
                trio.run_process, command, stdout=log.wrapped, stderr=subprocess.STDOUT, check=False
            )
            self._processes_by_member[name] = await self.nursery.start(run_process)

    # --------------------------------------------------------------------------------------- BIND

    async def start_named(self) -> None:
        directory = trio.Path(self.directory)
        write_key_file(self.directory / "key")
        text = (
            f'include "{directory}/key"; controls {{}}; options {{ directory "{directory}";'
            "pid-file none; session-keyfile none; listen-on { 127.0.0.1; }; listen-on-v6 { none; };"
            "recursion no; dnssec-validation no; notify no; empty-zones-enable no; };"
        )
        for name, zone in self._zones_by_name.items():
            zone.on_change = self._on_change
            await (directory / name).write_text(zone.to_text())
            text += f'zone "{name}" {{ type primary; file "{name}"; allow-transfer {{ any; }};'
            text += "allow-update { key dnslb-key; }; };"
        await (directory / "named.conf").write_text(text)
        await self._spawn(
            "named", _program_path("named"), "-g", "-n1", "-c", f"{directory}/named.conf"
        )
        with trio.fail_after(START_TIMEOUT_S):
            while True:
                with suppress(OSError, dns.exception.DNSException):
                    await self._read_zones()
                    break
                await trio.sleep(0.2)
        self.nursery.start_soon(self._watch_zones)

    async def _read_zones(self) -> None:
        def transfer_zone(name: str) -> str:
            messages = dns.query.xfr("127.0.0.1", name, relativize=False, lifetime=START_TIMEOUT_S)
            return dns.zone.from_xfr(messages, relativize=False).to_text(relativize=False)

        for name, zone in self._zones_by_name.items():
            zone.load(await trio.to_thread.run_sync(transfer_zone, name))

    async def _watch_zones(self) -> None:
        while True:
            await trio.sleep(0.3)
            await self._read_zones()

    def _on_change(self, old_rrsets: RRsets, new_rrsets: RRsets) -> None:
        for fqdn, old_values, new_values in changed_values(old_rrsets, new_rrsets):
            self.on_write(fqdn, self._provider, old_values, new_values)

    def served(self, fqdn: str, provider: Provider) -> tuple[set[str], set[str]]:
        values = values_at(self._zones_by_fqdn[fqdn].rrsets, fqdn)
        return values, values

    def ttls(self, fqdn: str, provider: Provider) -> set[int]:
        return ttls_at(self._zones_by_fqdn[fqdn].rrsets, fqdn)

    # -------------------------------------------------------------------------------- web servers

    async def apply_truth(self) -> None:
        listed_servers = {
            server
            for lb in self.truth.balancers_by_name.values()
            for server in lb.entries_by_server
        }
        listening_servers = {
            server for server in listed_servers if self.truth.servers[server].state != "refused"
        }
        for server in self._scopes_by_web_server.keys() - listening_servers:
            self._scopes_by_web_server.pop(server).cancel()
            await trio.sleep(0.01)
        for server in listening_servers - self._scopes_by_web_server.keys():
            self._scopes_by_web_server[server] = await self.nursery.start(self._serve_web, server)
        bind_settings = {"bind-server": "127.0.0.1", "bind-key-file": str(self.directory / "key")}
        bind_settings["verify-servers"] = "127.0.0.1"
        config_files.write_config_files(self.truth, self.directory, {self._provider: bind_settings})

    async def serve_receiver(self, task_status: Any) -> None:
        async def respond(stream: trio.SocketStream) -> None:
            buffer = bytearray()
            with suppress(trio.BrokenResourceError):
                async for chunk in stream:
                    buffer += chunk
                    await stream.send_all(
                        receiver.handle_webhook_request(self.truth, buffer) or b""
                    )

        host, port = receiver.ADDRESS
        await trio.serve_tcp(respond, port, host=host, task_status=task_status)

    async def _serve_web(self, server: int, task_status: Any) -> None:
        async def respond(stream: trio.SocketStream) -> None:
            with suppress(trio.BrokenResourceError):
                async for _ in stream:
                    status = 200 if self.truth.servers[server].state == "up" else 503
                    await stream.send_all(b"HTTP/1.1 %d -\r\nContent-Length: 2\r\n\r\nok" % status)

        hosts = (self.truth.scenario.address(server), internal_address(server))
        edit_count = sum(
            step.action in ("edit_check", "restore") for step in self.truth.scenario.steps
        )
        bind_addresses = [
            (port, host) for port in (80, *range(8001, 8001 + edit_count)) for host in hosts
        ]
        listeners = [
            listener
            for port, host in bind_addresses
            for listener in await trio.open_tcp_listeners(port, host=host)
        ]
        with trio.CancelScope() as scope:
            task_status.started(scope)
            await trio.serve_listeners(respond, listeners)

    # ------------------------------------------------------------------------------------ members

    async def start(self, member: str) -> None:
        program = str(Path(sys.executable).with_name("dnslb"))
        await self._spawn(member, program, "--config", str(self.directory / f"{member}.toml"))
        with trio.fail_after(START_TIMEOUT_S):
            while self._processes_by_member[member].returncode is None:
                with suppress(OSError):
                    await self.request(member, "status")
                    return
                await trio.sleep(0.1)
        raise Violation("crash", await trio.Path(self.directory / f"{member}.log").read_text())

    async def stop(self, member: str, method: str) -> None:
        process = self._processes_by_member[member]
        (process.terminate if method == "term" else process.kill)()
        await process.wait()

    async def request(self, member: str, path: str, body: object = None) -> tuple[int, Any]:
        async with await trio.open_unix_socket(self.directory / f"{member}.sock") as stream:
            return await request_control_api(stream, path, body)


def run_scenario(scenario: Scenario, log: Callable[[str], None] | None = None) -> None:
    """Run a scenario, after `enter_network_namespace`. Raises `Violation`."""

    async def main(directory: Path) -> Violation | None:
        started_at = trio.current_time()
        truth = GroundTruth(restrict_scenario(scenario), lambda: trio.current_time() - started_at)

        def timed_log(line: str) -> None:
            if log is not None:
                log(f"{truth.now():7.2f} {line}")

        async with trio.open_nursery() as nursery:
            try:
                installation = ProcessInstallation(truth, directory, nursery)
                await installation.start_named()
                await nursery.start(installation.serve_receiver)
                await ScenarioRunner(truth, installation, timed_log).run()
            except Violation as violation:
                return violation
            finally:
                nursery.cancel_scope.cancel()
        return None

    with tempfile.TemporaryDirectory() as name:
        if (violation := trio.run(main, Path(name))) is not None:
            logs = (path.read_text()[-3000:] for path in sorted(Path(name).glob("m?.log")))
            raise Violation(violation.rule, "\n".join([violation.text, *logs]))
