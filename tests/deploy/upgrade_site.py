"""An installation of the previous release on Kubernetes, which a test upgrades as an operator does.

The API server, its workload controllers, Helm, kubectl, BIND and the daemons are real.
"""

import compileall
import json
import py_compile
import re
import shutil
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import pytest

from tests.deploy.cluster import RETRY_PATTERN
from tests.deploy.conftest import SandboxFactory
from tests.deploy.guides import ProgramResult, StubbedShell, section_commands
from tests.deploy.kubelet import Container, Kubelet
from tests.deploy.monitoring.servers import WebhookReceiver
from tests.deploy.virtual_network import GATEWAY, VirtualSwitch
from tests.patience import poll_attempts
from tests.repository import ROOT
from tests.system.faults.tcp_relay import TcpRelay
from tests.system.harness import Endpoint
from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.provider_setups import ZONE, BindSetup, StartNamed
from tests.system.servers.kube_apiserver import KubeApiServer
from tests.system.upgrades import open_state
from tests.system.upgrades.api_answers import RESOURCES, Answers
from tests.system.upgrades.releases import PREVIOUS_RELEASE, extract_source
from tests.system.upgrades.steps import ips_from_octets, stable_override_fields

type Installer = Literal["helm", "kubernetes"]
"""The chart or the plain manifests, by their directory in docs/deploy."""
type Election = Literal["lease", "raft"]

OLD_TAG, NEW_TAG = PREVIOUS_RELEASE, "new"
WWW = f"www.{ZONE}"
ENDPOINT_COUNT = 6
_HEADING_BY_ELECTION = {"lease": "Two replicas with a Lease", "raft": "Three members with raft"}
_READ_ANSWERS_SCRIPT = """
import glob, json, sys
from dnslbctl.client import Client
(socket,) = glob.glob("/tmp/dnslb-*/*.sock")
client = Client(socket, 30)
assert client.get("/status").value["role"] == "leader"
print(json.dumps({resource: client.get(f"/{resource}").value for resource in sys.argv[1:]}))
"""
"""One process for all resources costs much less than a ``dnslbctl`` for each."""


@dataclass
class UpgradeSite:
    """A cluster and a workstation, whose directories `old` and `new` have the two releases."""

    installer: Installer
    election: Election
    kube_namespace: KubeNamespace
    kubelet: Kubelet
    dns_setup: BindSetup
    endpoints: list[Endpoint]
    receiver: WebhookReceiver
    directory: Path

    def __post_init__(self) -> None:
        stubs = {"kubectl": self._kubectl, "helm": self._helm}
        self.shell = StubbedShell(self.directory, stubs, self.directory)

    def install(self) -> None:
        """Install the previous release with the commands of its own guide."""
        guide = f"docs/deploy/{self.installer}/README.md"
        for heading in ("What you need", _HEADING_BY_ELECTION[self.election]):
            for script in section_commands(guide, heading, self.directory / "old"):
                self.shell.run(f"cd old\n{script}")

    def start_upgrade(self) -> None:
        if self.installer == "helm":
            options = f"--reset-then-reuse-values --set image.tag={NEW_TAG}"
            self.shell.run(f"helm upgrade dnslb new/docs/deploy/helm/dnslb -n dns {options}")
        else:
            self.shell.run(f"kubectl apply -k new/docs/deploy/kubernetes/{self.election}")

    def revert_image(self) -> None:
        if self.installer == "helm":
            self.shell.run("helm rollback dnslb -n dns")
        else:
            self.shell.run(f"kubectl apply -k old/docs/deploy/kubernetes/{self.election}")

    def running(self, tag: str = "") -> list[Container]:
        return [container for container in self.kubelet.containers(tag) if container.is_running]

    def wait(self, condition: Callable[[], object]) -> None:
        for has_time_left in poll_attempts():
            if condition():
                return
            assert has_time_left, "\n".join(
                f"{container.name}:\n{container.pod.log[-3000:]}"
                for container in self.kubelet.containers()
            )

    def ctl(self, tag: str, *argv: str) -> str:
        """Run a command in each pod of a release until one accepts it, and return its output."""
        outputs: list[str] = []

        def is_accepted() -> bool:
            results = (container.pod.run("dnslbctl", *argv) for container in self.running(tag))
            result = next((result for result in results if result.returncode == 0), None)
            outputs.extend([result.stdout] if result else [])
            return bool(outputs)

        self.wait(is_accepted)
        return outputs[0]

    def overrides(self, tag: str) -> Any:
        return json.loads(self.ctl(tag, "--json", "overrides"))

    def answers(self, tag: str) -> Answers | None:
        """Return the responses of a release's leader, without the random name of its pod."""
        for container in self.running(tag):
            result = container.pod.run(sys.executable, "-c", _READ_ANSWERS_SCRIPT, *RESOURCES)
            if result.returncode == 0:
                answers: Answers = json.loads(result.stdout.replace(container.name, "POD"))
                return answers
        return None

    def wait_dns(self, *last_octets: int) -> None:
        self.wait(lambda: self.dns_setup.values(WWW) == ips_from_octets(*last_octets))

    def check_failover(self, *last_octets: int) -> None:
        """Check that the last endpoint leaves DNS when it fails, and returns to these others."""
        self.endpoints[-1].down()
        self.wait_dns(*last_octets)
        self.endpoints[-1].up()
        self.wait_dns(*last_octets, ENDPOINT_COUNT)

    def install_and_drain(self) -> set[tuple[object, ...]]:
        """Install the previous release, drain the first endpoint, and return the overrides."""
        self.install()
        self.wait_dns(1, 2, 3, 4, 5, 6)
        self.ctl(OLD_TAG, "drain", "192.0.2.1", "--reason", "kernel", "--for", "2h")
        self.wait_dns(2, 3, 4, 5, 6)
        return stable_override_fields(self.overrides(OLD_TAG))

    def wait_for_rollout(self, workload: str) -> None:
        self.wait(lambda: not self.running(OLD_TAG))
        self.shell.run(f"kubectl -n dns rollout status {workload}")

    def assert_dns_history(self, *last_octets: str) -> None:
        """Assert that the name had exactly these addresses in turn, from the first drain on."""
        history = self.dns_setup.named.address_history(ZONE, WWW)
        expected = [ips_from_octets(*map(int, octets)) for octets in last_octets]
        assert history[history.index(ips_from_octets(1, 2, 3, 4, 5, 6)) + 1 :] == expected

    def pages(self) -> list[Any]:
        bodies = self.receiver.bodies_for_path("/dnslb")
        return [body for body in bodies if body["severity"] == "critical"]

    def _helm(self, argv: list[str], directory: Path, stdin: str) -> ProgramResult:
        result = self.kube_namespace.run("helm", *argv, stdin=stdin, cwd=directory)
        return ProgramResult(result.returncode, result.stdout, result.stderr)

    def _kubectl(self, argv: list[str], directory: Path, stdin: str) -> ProgramResult:
        match argv:
            case ["create", "namespace", "dns"]:
                return ProgramResult()
            case ["-n", "dns", "exec", target, "--", *command]:
                return self._exec(target, command)
        result = self.kube_namespace.run("kubectl", *argv, stdin=stdin, cwd=directory)
        return ProgramResult(result.returncode, result.stdout, result.stderr)

    def _exec(self, target: str, command: list[str]) -> ProgramResult:
        pod = next(c.pod for c in self.running() if target in (c.name, "deployment/dnslb"))
        for _ in poll_attempts():
            result = pod.run(*command)
            if result.returncode == 0 or not RETRY_PATTERN.search(result.stderr):
                break
        return ProgramResult(result.returncode, result.stdout, result.stderr)


@pytest.fixture
def names_toml() -> str:
    """The names besides www. A test overrides this with a parameter."""
    return ""


@pytest.fixture
def site(
    installer: Installer,
    election: Election,
    names_toml: str,
    make_sandbox: SandboxFactory,
    switch: VirtualSwitch,
    start_named: StartNamed,
    tmp_path: Path,
) -> Iterator[UpgradeSite]:
    """The test's parameters are ``installer`` and ``election``. Nothing is installed yet."""
    old_dir = extract_source(PREVIOUS_RELEASE, tmp_path / "old", "dnslb", "dnslbctl", "docs/deploy")
    shutil.copytree(ROOT / "docs/deploy", tmp_path / "new/docs/deploy")
    netns = switch.netns_at(GATEWAY)
    with ExitStack() as stack:
        # Controllers would act on the workloads of every test that shares an API server.
        (tmp_path / "api").mkdir()
        server = KubeApiServer(tmp_path / "api")
        stack.callback(server.stop)
        files_by_tag = {OLD_TAG: _read_compiled_packages(old_dir)}
        server.wait_ready()
        server.start_controller_manager("deployment", "replicaset", "statefulset")
        admin = stack.enter_context(server.client(server.admin_token))
        kube_namespace = KubeNamespace(server, admin, server.directory, "dns")

        dns_setup = BindSetup(old_dir, start_named, netns=netns)
        open_state.create_unmanaged_record(dns_setup)
        endpoints = [Endpoint(netns) for _ in range(ENDPOINT_COUNT)]
        for endpoint in endpoints:
            stack.callback(endpoint.down)
        receiver = stack.enter_context(closing(WebhookReceiver()))
        relay = stack.enter_context(closing(TcpRelay(int(receiver.url.rpartition(":")[2]), netns)))
        config = _config(election, dns_setup, endpoints, relay.port) + names_toml
        _edit_examples(tmp_path, election, config)

        kubelet = Kubelet(kube_namespace, make_sandbox, switch, tmp_path, files_by_tag)
        stack.callback(kubelet.close)
        upgrade_site = UpgradeSite(
            installer, election, kube_namespace, kubelet, dns_setup, endpoints, receiver, tmp_path
        )
        stack.callback(upgrade_site.shell.close)
        yield upgrade_site


def _read_compiled_packages(source_dir: Path) -> dict[str, bytes]:
    """Return a release's packages with their bytecode, which a read-only pod could not cache."""
    files: dict[str, bytes] = {}
    for package in ("dnslb", "dnslbctl"):
        mode = py_compile.PycInvalidationMode.UNCHECKED_HASH
        assert compileall.compile_dir(source_dir / package, quiet=1, invalidation_mode=mode)
        for path in filter(Path.is_file, (source_dir / package).rglob("*")):
            files[str(path.relative_to(source_dir))] = path.read_bytes()
    return files


def _config(
    election: Election, dns_setup: BindSetup, endpoints: list[Endpoint], webhook_port: int
) -> str:
    endpoints_toml = ", ".join(
        f'{{ monitor = "http://{GATEWAY}:{endpoint.port}", address = "192.0.2.{octet}" }}'
        for octet, endpoint in enumerate(endpoints, 1)
    )
    # The usual Raft profile is for quiet machines.
    profile_toml = 'raft-profile = "wan"\n' if election == "raft" else ""
    return (
        f'{profile_toml}owner-id = "tests"\nprovider = "bind"\n'
        f'bind-server = "{GATEWAY}:{dns_setup.named.port}"\n'
        'bind-key-file = "/etc/dnslb/provider/tsig.key"\n'
        f'verify-servers = "{GATEWAY}:{dns_setup.named.port}"\n'
        f'[notify]\nwebhook = "http://{GATEWAY}:{webhook_port}/dnslb"\n'
        f'[lb."{WWW}"]\nup-after = 0.2\nendpoints = [{endpoints_toml}]\n'
    )


def _edit_examples(directory: Path, election: Election, config: str) -> None:
    """Put the configuration and the image's tag where the guides say."""
    (directory / "old/dnslb.toml").write_text(config)
    for release, tag in (("old", OLD_TAG), ("new", NEW_TAG)):
        manifests_dir = directory / release / "docs/deploy/kubernetes" / election
        (manifests_dir / "dnslb.toml").write_text(config)
        path = manifests_dir / "kustomization.yaml"
        path.write_text(re.sub("newTag: .*", f"newTag: {tag}", path.read_text()))
