"""Runs the guides in docs/deploy from the first command to the last, as a reader would."""

import json
import os
import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest

from dnslb.election.raft.consensus.log import (
    RaftConfiguration,
    RaftLog,
    RaftServer,
    bootstrap_entry,
)
from dnslb.election.raft.storage.sqlite_store import SqliteStore
from tests.deploy.admission import define_prometheus_kinds
from tests.deploy.cluster import EmulatedCluster
from tests.deploy.conftest import SandboxFactory
from tests.deploy.guides import StubbedShell, headings_with_commands, section_commands
from tests.deploy.pods import RunningPod
from tests.deploy.sandbox import Account, ReadOnlyFile
from tests.deploy.virtual_network import GATEWAY, VirtualSwitch
from tests.repository import ROOT
from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.provider_setups import ZONE, BindSetup, StartNamed, start_named

__all__ = ["start_named"]

HELM_GUIDE = "docs/deploy/helm/README.md"
K8S_GUIDE = "docs/deploy/kubernetes/README.md"
CONTAINER_GUIDE = "docs/deploy/container/README.md"
PREREQUISITES_HEADING = "What you need"
WWW = f"www.{ZONE}"
AGENTS_HOST = "dnslb-agents.example.org"
POD_NAMES = [f"dnslb-{i}" for i in range(3)]


TESTED_SECTIONS = {
    HELM_GUIDE: {
        PREREQUISITES_HEADING,
        "Three members with raft",
        "Two replicas with a Lease",
        "Monitor it",
    },
    CONTAINER_GUIDE: {"Build the image", "A single instance", "Three members"},
}
TESTED_SECTIONS[K8S_GUIDE] = TESTED_SECTIONS[HELM_GUIDE] | {
    "Use the tools in the pod",
    "Change it",
    "The majority is lost",
}


@pytest.mark.parametrize("page", TESTED_SECTIONS)
def test_every_guide_section_is_covered_by_a_test(page: str) -> None:
    """The tests are here and in test_container.py."""
    assert set(headings_with_commands(page)) == TESTED_SECTIONS[page]


class Workstation(NamedTuple):
    """The machine on which a guide starts, with the source, a key and access to a cluster."""

    directory: Path
    shell: StubbedShell
    cluster: EmulatedCluster
    dns_setup: BindSetup

    def run_section(self, page: str, heading: str, **replacements: str) -> str:
        """Run the commands below the heading, and return their output.

        ``replacements`` has the replacements that the guide's text describes.
        """
        scripts = section_commands(page, heading)
        for old_text, new_text in replacements.items():
            assert any(old_text in script for script in scripts)
            scripts = [script.replace(old_text, new_text) for script in scripts]
        return "".join(map(self.shell.run, scripts))

    def is_published(self) -> bool:
        return self.dns_setup.values(WWW) == {"192.0.2.1"}

    def has_three_voters(self) -> bool:
        members_result = self.cluster.pods_by_name["dnslb-0"].run("dnslbctl", "--json", "members")
        members = json.loads(members_result.stdout or "[]")
        return [member["id"] for member in members if member["suffrage"] == "voter"] == POD_NAMES


@pytest.fixture
def workstation(
    kube_namespace: KubeNamespace,
    make_sandbox: SandboxFactory,
    switch: VirtualSwitch,
    start_named: StartNamed,
    tmp_path: Path,
) -> Iterator[Workstation]:
    source_dir, work_dir = tmp_path / "source", tmp_path / "cluster"
    shutil.copytree(ROOT / "docs/deploy", source_dir / "docs/deploy")
    dns_setup = BindSetup(source_dir, start_named, netns=switch.netns_at(GATEWAY))
    # As an operator edits them.
    toml = (
        'owner-id = "tests"\nprovider = "bind"\n'
        f'bind-server = "{GATEWAY}:{dns_setup.named.port}"\n'
        'bind-key-file = "/etc/dnslb/provider/tsig.key"\n'
        f'verify-servers = "{GATEWAY}:{dns_setup.named.port}"\n'
        f'[lb."{WWW}"]\nup-after = 0.2\nendpoints = ["none://192.0.2.1:80"]\n'
    )
    for path in (source_dir, *(source_dir / "docs/deploy/kubernetes").iterdir()):
        if path.is_dir():
            (path / "dnslb.toml").write_text(toml)
    # The usual profile is for quiet machines.
    toml = f'raft-profile = "wan"\n{toml}'
    (source_dir / "docs/deploy/kubernetes/raft/dnslb.toml").write_text(toml)
    agents_config = source_dir / "docs/deploy/kubernetes/raft-with-agents/dnslb.toml"
    agents_config.write_text(f'agents = ["fra-1"]\n{toml}')
    work_dir.mkdir()
    for path in source_dir.rglob("kustomization.yaml"):
        path.write_text(
            path.read_text().replace("namespace: dns\n", f"namespace: {kube_namespace.name}\n")
        )
    define_prometheus_kinds(kube_namespace)
    cluster = EmulatedCluster(kube_namespace, make_sandbox, switch, work_dir)
    shell = StubbedShell(source_dir, {"kubectl": cluster.kubectl, "helm": cluster.helm}, work_dir)
    yield Workstation(source_dir, shell, cluster, dns_setup)
    shell.close()
    cluster.close()


def start_agent(
    workstation: Workstation, make_sandbox: SandboxFactory, switch: VirtualSwitch
) -> None:
    """Outside of the cluster; it reports to the second member."""
    account = Account("agent", 1000, 1000)
    file_names = ("ca.crt", "fra-1.crt", "fra-1.key")
    read_only_files = [
        ReadOnlyFile(f"/agent/{name}", (workstation.directory / "pki" / name).read_bytes(), account)
        for name in file_names
    ]
    ips_by_host = {AGENTS_HOST: workstation.cluster.pods_by_name["dnslb-1"].address}
    sandbox = make_sandbox(accounts=(account,), read_only_files=read_only_files, hosts=ips_by_host)
    switch.attach_host(sandbox, "10.1.0.100")
    args = ("dnslb", "agent", "-name", "fra-1", "-upstream", f"https://{AGENTS_HOST}:8443")
    ca_path, crt_path, key_path = (f"/agent/{name}" for name in file_names)
    command = [*args, "-ca", ca_path, "-crt", crt_path, "-key", key_path]
    sandbox.start(command, account, {}, workstation.directory / "agent.log")


def has_agent_report(pod: RunningPod) -> bool:
    return any(agent["fresh"] for agent in pod.status()["agents"] if agent["name"] == "fra-1")


@pytest.mark.slow
def test_kubernetes_guide_runs_three_members_and_an_agent(
    workstation: Workstation, make_sandbox: SandboxFactory, switch: VirtualSwitch
) -> None:
    """The guide's changes for remote agents apply. A report to one member reaches the others."""
    workstation.run_section(K8S_GUIDE, PREREQUISITES_HEADING)
    workstation.run_section(
        K8S_GUIDE,
        "Three members with raft",
        **{
            "-role member": f"-role member -host {AGENTS_HOST}",
            "kubernetes/raft\n": "kubernetes/raft-with-agents\n",
        },
    )
    workstation.cluster.pods_by_name["dnslb-0"].wait(workstation.has_three_voters)
    workstation.shell.run("dnslb pki issue fra-1 -role agent")
    start_agent(workstation, make_sandbox, switch)
    pods_by_name = workstation.cluster.pods_by_name
    for pod in pods_by_name.values():
        pod.wait(partial(has_agent_report, pod))
    pods_by_name["dnslb-0"].wait(workstation.is_published)
    workstation.run_section(K8S_GUIDE, "Monitor it")
    assert workstation.cluster.kube_namespace.get("PrometheusRule", "dnslb")
    workstation.run_section(K8S_GUIDE, "Change it")
    for pod in pods_by_name.values():
        pod.terminate()
    for pod in pods_by_name.values():
        pod.wait_exit()
        assert "secret" not in pod.log


@pytest.mark.slow
def test_kubernetes_guide_recovers_from_a_lost_quorum(
    workstation: Workstation, tmp_path: Path
) -> None:
    """One of the three members still has its volume."""
    volume_dir = tmp_path / "volume"
    (volume_dir / "dnslb-0").mkdir(parents=True)
    store = SqliteStore(volume_dir / "dnslb-0")
    members = (
        RaftServer(name, f"{name}.dnslb-raft:3648", "voter", f"0{name[-1]}") for name in POD_NAMES
    )
    raft_log = RaftLog(store)
    raft_log.append(bootstrap_entry(RaftConfiguration("0a", 1_700_000_000, tuple(members))))
    raft_log.sync()
    raft_log.close()
    for path in (volume_dir, *volume_dir.rglob("*")):
        os.chown(path, 65532, 65532)
    cluster = workstation.cluster
    cluster.persistent_dirs_by_pod = {"dnslb-0": {"/var/lib/dnslb": volume_dir}}
    cluster.runs_pods = False
    workstation.run_section(K8S_GUIDE, PREREQUISITES_HEADING)
    workstation.run_section(K8S_GUIDE, "Three members with raft")
    cluster.runs_pods = True
    workstation.run_section(K8S_GUIDE, "The majority is lost")
    cluster.pods_by_name["dnslb-0"].wait(workstation.has_three_voters)
    cluster.pods_by_name["dnslb-0"].wait(workstation.is_published)


@pytest.mark.slow
def test_kubernetes_guide_runs_two_replicas_with_a_lease(workstation: Workstation) -> None:
    workstation.run_section(K8S_GUIDE, PREREQUISITES_HEADING)
    workstation.run_section(K8S_GUIDE, "Two replicas with a Lease")
    pods = [*workstation.cluster.pods_by_name.values()]
    pods[0].wait(workstation.is_published)
    ordered_pods: list[RunningPod] = []
    pods[0].wait(lambda: bool(ordered_pods.extend(sort_leader_first(pods)) or ordered_pods))
    leader, standby = ordered_pods
    output = workstation.run_section(K8S_GUIDE, "Use the tools in the pod")
    assert "instance:        dnslb-0, election k8s" in output
    assert "nothing would change" in output
    leader.terminate()
    leader.wait_exit()
    standby.wait(lambda: standby.status()["role"] == "leader")
    for pod in pods:
        assert "secret" not in pod.log


def sort_leader_first(pods: list[RunningPod]) -> list[RunningPod]:
    """Return the members with the leader first, once the other one knows it."""
    statuses = [pod.status() for pod in pods]
    leaders = [
        pod for pod, status in zip(pods, statuses, strict=True) if status["role"] == "leader"
    ]
    leader_ids = {(status["leader"] or {}).get("id") for status in statuses}
    if len(leaders) != 1 or leader_ids != {leaders[0].pod.name}:
        return []
    return sorted(pods, key=lambda pod: pod is not leaders[0])


@pytest.mark.slow
def test_helm_guide_commands_run_as_written(workstation: Workstation) -> None:
    """Its pods are those of the plain manifests, so they are not run again."""
    workstation.cluster.runs_pods = False
    workstation.run_section(HELM_GUIDE, PREREQUISITES_HEADING)
    output = workstation.run_section(HELM_GUIDE, "Three members with raft")
    for command in section_commands(HELM_GUIDE, "Three members with raft")[-1].splitlines():
        assert f"  {command}\n" in output + "\n", "what it prints is what the guide says"
    workstation.run_section(HELM_GUIDE, "Monitor it")
    for kind in ("PrometheusRule", "ServiceMonitor"):
        assert workstation.cluster.kube_namespace.get(kind, "dnslb")["metadata"]["labels"][
            "release"
        ]
    workstation.shell.run("helm uninstall dnslb -n dns")
    workstation.cluster.pods_by_name.clear()
    workstation.run_section(HELM_GUIDE, "Two replicas with a Lease")
