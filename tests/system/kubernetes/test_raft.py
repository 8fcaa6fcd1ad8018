"""A real Raft cluster with endpoints from a real Kubernetes API server."""

import signal
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.kubernetes.kube_objects import NodeManager
from tests.system.raft.harness import Cluster

pytestmark = pytest.mark.slow

WWW = "www.example.org"
ZONE = "$ORIGIN example.org.\n$TTL 60\n@ SOA ns hostmaster 1 3600 600 86400 60\n@ NS ns.example.\n"


@pytest.mark.long
def test_new_leader_keeps_a_cordon_without_the_api_server_and_then_follows_the_uncordon(
    make_cluster: Callable[..., Cluster], kube_namespace: KubeNamespace, tmp_path: Path
) -> None:
    nodes, kubeconfig = NodeManager(kube_namespace), kube_namespace.kubeconfig([])
    nodes.grant_verbs("list", "watch")
    nodes.add(1)
    nodes.add(2)
    (zone := tmp_path / "example.org.zone").write_text(ZONE)
    provider_toml = f'provider = "file"\nfile-shared = true\nfile-dir = "{tmp_path}"'
    cluster = make_cluster(endpoints=1, provider_toml=provider_toml)
    source_url = f"{nodes.url}&kubeconfig={kubeconfig}&check=tcp:{cluster.endpoints[0].port}"
    cluster.lb_toml = f'[lb."{WWW}"]\nup-after = 0\nendpoints-from = "{source_url}"\n'

    def published_octets() -> list[int]:
        text = zone.read_text()
        return [octet for octet in (1, 2) if f"192.0.2.{octet}" in text]

    cluster.bootstrap()
    cluster.wait(lambda: published_octets() == [1, 2])
    nodes.cordon(2)
    cluster.wait(lambda: published_octets() == [1])
    hidden_path = kubeconfig.rename(kubeconfig.with_suffix(".hidden"))
    cluster.stop(old_leader := cluster.leader(), signal.SIGKILL)
    new_leader = cluster.leader(exclude=old_leader)
    cluster.wait(lambda: "2 previously discovered endpoints" in str(cluster.status(new_leader)))
    fetch_explanation = partial(cluster.client(new_leader).get, f"/why/{WWW}")
    cluster.wait(
        lambda: (
            [endpoint["state"] for endpoint in fetch_explanation().value["endpoints"]]
            == ["up", "up"]
        )
    )
    assert (fetch_explanation().value["desired"], published_octets()) == (["192.0.2.1"], [1])
    nodes.patch(2, spec={"unschedulable": False})
    hidden_path.rename(kubeconfig)
    cluster.wait(lambda: published_octets() == [1, 2])
