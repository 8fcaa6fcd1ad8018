"""Real cluster members: daemons on loopback, each in its own directory.

Each has its built-in agent. ``provider_toml`` and ``lbs`` are added to every configuration, with
{member} replaced by the member's name.
"""

import json
import os
import re
import signal
import subprocess
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from dnslbctl.client import Client, Failed
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.system import daemons
from tests.system.daemons import Process
from tests.system.faults.network import HOST_NETNS, NetNamespace
from tests.system.harness import Endpoint
from tests.system.ports import free_port
from tests.system.upgrades.releases import Release
from tests.system.waiting import find_leader, wait_for

SIMPLE_PAGE_ARGS = {("status",), ("members",), ("changes",), ("overrides",)}
RETRYABLE_ERROR_PATTERN = re.compile(
    "no new leader is elected yet|did not catch up|cannot change the membership yet"
    "|before it could transfer|knows of no leader|cannot find a leader|no leader is known"
    "|is no longer the leader; nothing was changed"
    "|is not responding; start dnslb"  # On a busy machine, a new member can miss the handshake.
)
"""The refusals during a change of leader, which can happen at any time on a busy machine."""


class MemberHost:
    """One member, with the state that survives its process."""

    def __init__(self, directory: Path, name: str, netns: NetNamespace) -> None:
        self.name = name
        self.place = netns
        self.directory = directory
        self.address = f"{netns.host}:{free_port()}"
        # Chosen once: `free_port` cycles, and would in time return a stopped member's Raft port.
        self.metrics_port = free_port()
        self.socket = directory / f"{name}.sock"
        self.log_file = directory / f"{name}.log"
        self.process: Process | subprocess.Popen[bytes] | None = None
        self.release: Release | None = None
        """The earlier release that the next process runs, instead of this one."""

    @property
    def log(self) -> str:
        return self.log_file.read_text()


class Cluster:
    """A real cluster, whose members all run once `bootstrap` was called.

    - ``lb``: further keys of the load balancer.
    - ``cert_paths_by_member``: each member's key pair, as a path without extension, with ca.crt
      beside it.
    - ``netns_by_member``, ``web``: the namespaces of the members, by name, and of the endpoints.
    - ``timing_profile``: one of dnslb's, which lose leaders on a busy machine, or
      `daemons.relax_leader_timeout`.
    - ``omitted_indexes_by_member``: for each member, the endpoints (from 1) that its configuration
      omits.
    - ``lb_toml``: TOML that replaces the load balancer with ``endpoints``. Each member has its name
      in the environment variable ``MEMBER``.
    """

    def __init__(
        self,
        directory: Path,
        *,
        provider_toml: str = "",
        endpoints: int = 0,
        size: int = 3,
        lb: str = "up-after = 0.2",
        profile: str = "steady",
        netns_by_member: Mapping[str, NetNamespace] = {},
        web: NetNamespace = HOST_NETNS,
        lb_toml: str = "",
    ) -> None:
        self.directory = directory
        self.verify_servers = "off"
        self.provider_toml = provider_toml
        self.cert_paths_by_member: dict[str, Path] = {}
        self.omitted_indexes_by_member: dict[str, set[int]] = {}
        self.lb = lb
        self.lb_toml = lb_toml
        self.timing_profile = profile
        self.preset = ""
        """Replaces the preset of the timing profile; see `daemons.PRESETS`."""
        self.endpoints = [Endpoint(web) for _ in range(endpoints)]
        names = [f"m{i}" for i in range(1, size + 1)]
        self.hosts_by_name = {
            name: MemberHost(directory, name, netns_by_member.get(name, HOST_NETNS))
            for name in names
        }

    def __getitem__(self, name: str) -> MemberHost:
        return self.hosts_by_name[name]

    # ------------------------------------------------------------------------------- processes

    def configure(self, member_host: MemberHost) -> Path:
        endpoints_toml = ", ".join(
            f'{{ monitor = "http://{e.netns.address}:{e.port}", address = "192.0.2.{i}" }}'
            for i, e in enumerate(self.endpoints, 1)
            if i not in self.omitted_indexes_by_member.get(member_host.name, ())
        )
        lb = f'[lb."www.example.org"]\n{self.lb}\nendpoints = [{endpoints_toml}]\n'
        tls_toml = ""
        if (cert_path := self.cert_paths_by_member.get(member_host.name)) is not None:
            tls_toml = f'raft-ca = "{cert_path.parent / "ca.crt"}"\nraft-crt = "{cert_path}.crt"\n'
            tls_toml += f'raft-key = "{cert_path}.key"\n'
        path = self.directory / f"{member_host.name}.toml"
        profile = "wan" if self.timing_profile == "steady" else self.timing_profile
        path.write_text(
            f'election = "raft"\nraft-profile = "{profile}"\n'
            f'instance-identifier = "{member_host.name}"\n'
            f'raft-address = "{member_host.address}"\nraft-dir = "{self.directory}"\n'
            f'control-socket = "{member_host.socket}"\n'
            f'verify-servers = "{self.verify_servers}"\n'
            f"port = {member_host.metrics_port}\n"
            f"zone-sync-interval-upload = 0.05\n{tls_toml}"
            f"{self.provider_toml.replace('{member}', member_host.name)}\n"
            f"{self.lb_toml or (lb if self.endpoints else '')}"
        )
        return path

    def start(self, name: str, *flags: str) -> MemberHost:
        member_host = self.hosts_by_name[name]
        preset = self.preset or ("steady" if self.timing_profile == "steady" else "")
        with member_host.log_file.open("ab") as log:
            args = ["-cfg", str(self.configure(member_host)), *flags]
            environ = {**os.environ, "MEMBER": name}
            if member_host.release is not None:
                member_host.process = member_host.release.start(*args, stderr=log, environ=environ)
                return member_host
            member_host.process = Process(
                *args, stderr=log, preset=preset, netns=member_host.place, environ=environ
            )
        return member_host

    def wait_ready(self, *names: str) -> None:
        for name in names:
            self.wait(partial(self._is_responding, name))

    def _is_responding(self, name: str) -> bool:
        try:
            self.status(name)
        except Failed:
            return False
        return True

    def send_signal(self, name: str, signum: int) -> None:
        process = self.hosts_by_name[name].process
        assert process is not None
        process.send_signal(signum)

    def stop(self, name: str, signum: int = signal.SIGTERM) -> int:
        member_host = self.hosts_by_name[name]
        assert member_host.process is not None
        member_host.process.send_signal(signum)
        exit_code = member_host.process.wait(timeout=WAIT_TIMEOUT_S)
        member_host.process = None
        return exit_code

    def bootstrap(self) -> None:
        """Bootstrap the cluster on the first member, and add all others as voters."""
        first_member, *other_members = self.hosts_by_name
        self.start(first_member, "-raft-bootstrap")
        for name in other_members:
            self.start(name)
        self.wait_ready(*self.hosts_by_name)
        for name in other_members:
            self.raft(first_member, "add_voter", name, self.hosts_by_name[name].address, "0")

    def close(self) -> None:
        for member_host in self.hosts_by_name.values():
            if member_host.process is not None:
                member_host.process.kill()
                member_host.process.wait()
        for endpoint in self.endpoints:
            endpoint.down()

    # --------------------------------------------------------------------------------- asking

    def ctl(self, name: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        return daemons.run_dnslbctl(self.hosts_by_name[name].socket, *arguments)

    def client(self, name: str, timeout_s: float = 10.0) -> Client:
        return Client(str(self.hosts_by_name[name].socket), timeout_s)

    def status(self, name: str) -> Any:
        """Return the status without starting a process. Raises `Failed`."""
        return self.client(name).get("/status").value

    def raft(self, name: str, *arguments: str) -> str:
        """Run a Raft command, and retry it if the refusal advises that."""
        for has_time_left in poll_attempts():
            result = self.ctl(name, "raft", *arguments)
            if result.returncode == 0:
                return result.stdout
            assert has_time_left, result.stderr
            assert RETRYABLE_ERROR_PATTERN.search(result.stderr), result.stderr
        raise AssertionError

    def ctl_json(self, name: str, *arguments: str) -> Any:
        """Return the output of ``dnslbctl --json``; a simple page is fetched without a process."""
        if arguments in SIMPLE_PAGE_ARGS:
            return self.client(name, 30.0).get(f"/{arguments[0]}").value
        result = self.ctl(name, "--json", *arguments)
        assert result.returncode == 0, result.stderr
        return json.loads(result.stdout)

    def raftadmin(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return daemons.run(*arguments, program="raftadmin")

    def multi_address(self, *names: str) -> str:
        return "multi:///" + ",".join(
            self.hosts_by_name[name].address for name in names or self.hosts_by_name
        )

    def leader(self, *, exclude: str = "") -> str:
        """Wait for a member whose status shows that it leads, and return it."""
        leaders: list[str] = []

        def has_leader() -> bool:
            name = find_leader(self.hosts_by_name.values(), self.status, exclude)
            leaders.extend([name] if name else [])
            return bool(leaders)

        self.wait(has_leader)
        return leaders[-1]

    def wait(self, condition: Callable[[], bool], timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Wait until the condition holds. The timeout only bounds a failing test."""
        wait_for(self.hosts_by_name.values, condition, timeout_s)


@pytest.fixture
def make_cluster(tmp_path: Path) -> Iterator[Callable[..., Cluster]]:
    """Makes clusters, and ends them all with the test."""
    clusters: list[Cluster] = []

    def make(**options: Any) -> Cluster:
        directory = tmp_path / f"cluster-{len(clusters)}"
        directory.mkdir()
        clusters.append(Cluster(directory, **options))
        return clusters[-1]

    yield make
    for cluster in clusters:
        cluster.close()
