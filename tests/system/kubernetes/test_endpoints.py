"""A real daemon and the ``dnslb`` commands with endpoints from a real Kubernetes API server."""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from dnslb.cli.main import run as main_run
from dnslb.net.kubernetes import session
from tests.system.daemons import run
from tests.system.harness import DaemonHarness
from tests.system.kubernetes.kube_namespace import KubeNamespace, shipped_rbac_rules
from tests.system.kubernetes.kube_objects import NodeManager
from tests.system.servers.kube_apiserver import KubeApiServer

pytestmark = pytest.mark.slow

WWW = "www.example.org"


class NodeDaemonHarness(DaemonHarness):
    """A daemon that publishes the test's nodes, whose health checks all go to one local server."""

    def __init__(self, directory: Path, kube_namespace: KubeNamespace, **lb: object) -> None:
        super().__init__(directory, endpoints=1, **lb)
        self.nodes = NodeManager(kube_namespace)
        self.kubeconfig = kube_namespace.kubeconfig([])
        self.nodes.grant_verbs("list", "watch")
        self.use_source(self.nodes.url)

    def use_source(self, url: str) -> None:
        query = f"kubeconfig={self.kubeconfig}&check=http:{self.endpoints[0].port}/"
        options = {"endpoints-from": f"{url}{'&' if '?' in url else '?'}{query}", **self.lb_options}
        option_lines = "".join(f"{key} = {json.dumps(value)}\n" for key, value in options.items())
        config_head = self.config.read_text().partition("[lb.")[0]
        self.config.write_text(f'{config_head}[lb."{WWW}"]\n{option_lines}')


@pytest.fixture
def daemon_harness(tmp_path: Path, kube_namespace: KubeNamespace) -> Iterator[NodeDaemonHarness]:
    harness = NodeDaemonHarness(tmp_path, kube_namespace, interval=0.1, **{"up-after": 0})
    yield harness
    harness.close()


def test_rolling_replacement_of_all_nodes_needs_no_approval(
    daemon_harness: NodeDaemonHarness,
) -> None:
    nodes = daemon_harness.nodes
    nodes.add(1)
    nodes.add(2)
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    nodes.cordon(1)
    daemon_harness.wait_octets("2")
    output = " ".join(daemon_harness.ctl("why", WWW).stdout.split())
    assert f"drained by Kubernetes (node {nodes.name(1)} is cordoned)" in output
    assert f"to undo: kubectl uncordon {nodes.name(1)}" in output
    nodes.delete(1)
    nodes.cordon(2)
    daemon_harness.wait(
        lambda: "but not drained from DNS" in daemon_harness.json(f"why/{WWW}")["sentence"]
    )
    assert daemon_harness.zone_octets() == {"2"}
    nodes.add(3)
    daemon_harness.wait_octets("3")
    nodes.delete(2)
    nodes.add(4)
    daemon_harness.wait_octets("3", "4")
    changes = daemon_harness.json(f"why/{WWW}")["changes"]
    assert all(change["after"] and change["state"] != "held" for change in changes)


@pytest.mark.long
def test_restart_without_the_api_server_keeps_the_nodes_and_their_cordons(
    daemon_harness: NodeDaemonHarness,
) -> None:
    daemon_harness.nodes.add(1)
    daemon_harness.nodes.add(2)
    daemon_harness.nodes.cordon(2)
    daemon_harness.start()
    daemon_harness.wait_octets("1")
    daemon_harness.stop()
    daemon_harness.kubeconfig.unlink()
    daemon_harness.start()
    assert (
        "2 previously discovered endpoints"
        in daemon_harness.wait_alert("endpoints-from")["sentence"]
    )
    daemon_harness.wait(
        lambda: (
            [endpoint["state"] for endpoint in daemon_harness.json(f"why/{WWW}")["endpoints"]]
            == ["up"] * 2
        )
    )
    assert daemon_harness.json(f"why/{WWW}")["desired"] == ["192.0.2.1"]


@pytest.mark.long
def test_two_clusters_feed_one_name_and_the_outage_of_one_does_not_affect_the_other(
    daemon_harness: NodeDaemonHarness,
    kube_namespace: KubeNamespace,
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    """The source without a kubeconfig reads the cluster that also holds the election's Lease."""
    with ExitStack() as stack:
        server = KubeApiServer(tmp_path_factory.mktemp("ams"))
        stack.callback(server.stop)
        server.wait_ready()
        admin_client = stack.enter_context(server.client(server.admin_token))
        remote_namespace = KubeNamespace(server, admin_client, server.directory)
        remote_nodes, kubeconfig = NodeManager(remote_namespace), remote_namespace.kubeconfig([])
        remote_nodes.grant_verbs("list", "watch")
        remote_nodes.add(3)
        daemon_harness.nodes.add(1)
        daemon_harness.nodes.add(2)
        kube_namespace.grant(shipped_rbac_rules())
        check_parameter = f"check=http:{daemon_harness.endpoints[0].port}"
        urls = [
            f"{daemon_harness.nodes.url}&{check_parameter}",
            f"{remote_nodes.url}&{check_parameter}&kubeconfig={kubeconfig}&site=ams",
        ]
        election_toml = (
            f'election = "k8s"\nowner-id = "tests"\nfile-shared = true\n'
            f'k8s-lock-namespace = "{kube_namespace.name}"\n'
            f'k8s-kubeconfig = "{daemon_harness.kubeconfig}"'
        )
        config_head = daemon_harness.config.read_text().partition("endpoints-from")[0]
        config_head = config_head.replace('election = "singleton"', election_toml)
        daemon_harness.config.write_text(f"{config_head}endpoints-from = {urls}\nup-after = 0\n")
        daemon_harness.start()
        daemon_harness.wait_octets("1", "2", "3")

        def failed_sources() -> list[str]:
            # All nodes are checked at one loopback address, which raises a warning of its own.
            alerts = (
                alert
                for alert in daemon_harness.json("status")["attention"]
                if alert["kind"] == "endpoints-from"
            )
            return [r["subject"] for r in alerts if "but so is another node" not in r["sentence"]]

        assert failed_sources() == []
        server.stop()
        daemon_harness.wait(lambda: bool(failed_sources()))
        (failed_source,) = failed_sources()
        assert failed_source.endswith("site=ams")
        daemon_harness.nodes.cordon(1)
        daemon_harness.wait_octets("2", "3")


def test_check_and_plan_read_the_source(daemon_harness: NodeDaemonHarness) -> None:
    daemon_harness.nodes.add(1)
    daemon_harness.nodes.add(2)
    daemon_harness.nodes.cordon(2)
    daemon_harness.nodes.add(3, [("InternalIP", "127.0.0.1")])
    check_result = run("check", "--config", str(daemon_harness.config))
    assert check_result.returncode == 0
    assert "(2 endpoints; context " in check_result.stdout
    assert f"node {daemon_harness.nodes.name(3)} is skipped" in check_result.stdout
    assert "skipped" not in run("check", "--offline", "--config", str(daemon_harness.config)).stdout
    plan_result = run("plan", "--config", str(daemon_harness.config))
    assert plan_result.returncode == 2, plan_result.stderr
    assert [line for line in plan_result.stdout.splitlines() if "+ " in line] == ["  + 192.0.2.1"]
    assert f"node {daemon_harness.nodes.name(2)} is cordoned" in plan_result.stdout


def test_check_reports_a_missing_library_as_one_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(session, "find_spec", lambda name: None)
    config = tmp_path / "dnslb.toml"
    config.write_text(
        f'election = "singleton"\nstate-dir = "{tmp_path}"\n'
        f'[lb."{WWW}"]\nendpoints-from = "k8s://nodes?check=tcp:80"\n'
    )
    assert main_run(["check", "--config", str(config)]) == 1
    assert capsys.readouterr().err.count("also install dnslb-kubernetes") == 1
