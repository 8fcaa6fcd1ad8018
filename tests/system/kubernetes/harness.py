"""Real replicas that compete for a Lease: daemons on loopback, and a real API server.

Each replica has only its built-in agent.
"""

import json
import signal
import ssl
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest

from dnslbctl.client import Client, Failed
from tests.doubles.kubernetes_api.calls_and_faults import Framing
from tests.patience import WAIT_TIMEOUT_S
from tests.system.daemons import Process, run_dnslbctl
from tests.system.faults.tcp_relay import TcpRelay
from tests.system.harness import Endpoint
from tests.system.kubernetes.kube_namespace import KubeNamespace, shipped_rbac_rules
from tests.system.ports import HOST, free_port
from tests.system.upgrades.releases import Release
from tests.system.waiting import find_leader, wait_for

LEASE_DURATION_S, RENEW_DEADLINE_S, RETRY_S = 6, 4.0, 0.5


class RelayedApiServer:
    """The real API server behind a relay, so that one test can make it hang or become
    unreachable.
    """

    def __init__(self, kube_namespace: KubeNamespace) -> None:
        self.namespace = kube_namespace.name
        self._kube_namespace = kube_namespace
        self._relay = TcpRelay(kube_namespace.server.port)

    def kubeconfig(self, name: str) -> Path:
        """Return the kubeconfig of a replica, which has a service account of the same name."""
        kube, url = self._kube_namespace, f"https://{HOST}:{self._relay.port}"
        path = kube.directory / f"{name}.kubeconfig"
        if not path.exists():
            kube.grant(shipped_rbac_rules(), name)
            kube.server.write_kubeconfig(path, kube.token(name), kube.name, url)
        return path

    def lease(self) -> Any:
        """Return the Lease's spec, or None while there is no Lease."""
        return (self._kube_namespace.get("Lease", "dnslb") or {}).get("spec")

    def pause(self) -> None:
        self._relay.pause()

    def resume(self) -> None:
        self._relay.resume()

    def close(self) -> None:
        self._relay.close()


class FakeApiServer:
    """The double as a process, for HTTP framing that the real server does not produce."""

    namespace = "dns"

    def __init__(self, directory: Path, framing: Framing) -> None:
        self._directory = directory
        options = ["--framing", framing, str(directory)]
        command = [sys.executable, "-m", "tests.doubles.kubernetes_api", *options]
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        assert self._process.stdout is not None
        self._url = json.loads(self._process.stdout.readline())["url"]

    def kubeconfig(self, name: str) -> Path:
        return self._directory / "dnslb.kubeconfig"

    def lease(self) -> Any:
        response = httpx.get(
            f"{self._url}/apis/coordination.k8s.io/v1/namespaces/dns/leases/dnslb",
            headers={"Authorization": f"Bearer {(self._directory / 'dnslb.token').read_text()}"},
            verify=ssl.create_default_context(cafile=next(self._directory.rglob("ca.*"))),
            trust_env=False,
            timeout=WAIT_TIMEOUT_S,
        )
        return response.json().get("spec")

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()


class Replica:
    def __init__(self, directory: Path, name: str) -> None:
        self.name = name
        self.socket = directory / f"{name}.sock"
        self.log_file = directory / f"{name}.log"
        self.process: Process | subprocess.Popen[bytes] | None = None
        self.release: Release | None = None
        """The earlier release that the next process runs, instead of this one."""

    @property
    def log(self) -> str:
        return self.log_file.read_text()


class Fleet:
    """Real replicas.

    ``provider_toml`` has the top-level keys for a provider, with {member} replaced by the replica's
    name. ``extra_toml`` applies to all replicas.
    """

    def __init__(
        self,
        directory: Path,
        server: RelayedApiServer | FakeApiServer,
        *,
        publisher: str,
        endpoints: int = 2,
        size: int = 2,
        extra_toml: str = "",
    ) -> None:
        self.directory, self.provider_toml, self.extra_toml = directory, publisher, extra_toml
        names = [f"r{i}" for i in range(1, size + 1)]
        self.server = server
        self.endpoints = [Endpoint() for _ in range(endpoints)]
        self.replicas_by_name = {name: Replica(directory, name) for name in names}

    def __getitem__(self, name: str) -> Replica:
        return self.replicas_by_name[name]

    def configure(self, replica: Replica) -> Path:
        endpoints_toml = ", ".join(
            f'{{ monitor = "http://127.0.0.1:{endpoint.port}", address = "192.0.2.{i}" }}'
            for i, endpoint in enumerate(self.endpoints, 1)
        )
        path = self.directory / f"{replica.name}.toml"
        path.write_text(
            f'election = "k8s"\ninstance-identifier = "{replica.name}"\n'
            f'k8s-kubeconfig = "{self.server.kubeconfig(replica.name)}"\n'
            f'k8s-lock-namespace = "{self.server.namespace}"\n'
            f"k8s-lease-duration = {LEASE_DURATION_S}\n"
            f"k8s-renew-deadline = {RENEW_DEADLINE_S}\nk8s-retry-period = {RETRY_S}\n"
            f'control-socket = "{replica.socket}"\nverify-servers = "off"\nport = {free_port()}\n'
            f"zone-sync-interval-upload = 0.05\n"
            f"{self.provider_toml.replace('{member}', replica.name)}\n{self.extra_toml}\n"
            f'[lb."www.example.org"]\nup-after = 0.2\nendpoints = [{endpoints_toml}]\n'
        )
        return path

    def start(self, *names: str, flags: tuple[str, ...] = ()) -> None:
        for name in names:
            replica = self.replicas_by_name[name]
            with replica.log_file.open("ab") as log:
                start_process = replica.release.start if replica.release else Process
                replica.process = start_process(
                    "-cfg", str(self.configure(replica)), *flags, stderr=log
                )
        for name in names:
            self.wait(partial(self._responds, name))

    def _responds(self, name: str) -> bool:
        try:
            self.status(name)
        except Failed:
            return False
        return True

    def send_signal(self, name: str, signum: int) -> None:
        process = self.replicas_by_name[name].process
        assert process is not None
        process.send_signal(signum)

    def stop(self, name: str, signum: int = signal.SIGTERM) -> int:
        replica = self.replicas_by_name[name]
        assert replica.process is not None
        replica.process.send_signal(signum)
        exit_code = replica.process.wait(timeout=WAIT_TIMEOUT_S)
        replica.process = None
        return exit_code

    def close(self) -> None:
        for replica in self.replicas_by_name.values():
            if replica.process is not None:
                replica.process.kill()
                replica.process.wait()
        self.server.close()
        for endpoint in self.endpoints:
            endpoint.down()

    # --------------------------------------------------------------------------------- asking

    def ctl(self, name: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        return run_dnslbctl(self.replicas_by_name[name].socket, *arguments)

    def status(self, name: str) -> Any:
        """Return the status without starting a process. Raises `Failed`."""
        return Client(str(self.replicas_by_name[name].socket), 10.0).get("/status").value

    def alert_text(self, name: str, kind: str) -> str:
        """Return the text of the alert of this kind, or "" if there is none."""
        alerts = self.status(name)["attention"]
        return next((alert["sentence"] for alert in alerts if alert["kind"] == kind), "")

    def wait_for_holder(self, *, exclude: str = "") -> str:
        """Wait for a replica whose status shows that it may write, and return it."""
        holders: list[str] = []

        def has_holder() -> bool:
            name = find_leader(self.replicas_by_name.values(), self.status, exclude)
            holders.extend([name] if name else [])
            return bool(holders)

        self.wait(has_holder)
        return holders[-1]

    def wait(self, condition: Callable[[], bool], timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Wait until the condition holds. The timeout only bounds a failing test."""
        wait_for(self.replicas_by_name.values, condition, timeout_s)


@pytest.fixture
def make_fleet(kube_namespace: KubeNamespace, tmp_path: Path) -> Iterator[Callable[..., Fleet]]:
    """Makes fleets, and ends them all with the test."""
    fleets: list[Fleet] = []

    def create_fleet(framing: Framing | None = None, **options: Any) -> Fleet:
        directory = tmp_path / f"fleet-{len(fleets)}"
        directory.mkdir()
        server = (
            FakeApiServer(directory / "api", framing)
            if framing
            else RelayedApiServer(kube_namespace)
        )
        fleets.append(Fleet(directory, server, **options))
        return fleets[-1]

    yield create_fleet
    for fleet in fleets:
        fleet.close()
