"""The chart's access for ``k8s://`` sources, tested with dnslb's requests on a real API server."""

from __future__ import annotations

import json

import pytest
import trio

from dnslb.config.tables.kubernetes_source import read_place
from dnslb.daemon.endpoints.kubernetes_discovery.watch import SourceWatch
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigChoice
from tests.deploy.manifests import CHART, documents, helm, rendered, workload
from tests.system.kube_namespace import Namespace
from tests.system.kube_objects import RBAC, Nodes, create_object, set_addresses

RESOURCES = ("services", "ingresses", "gateways")


def test_rules_of_the_chart_allow_reading_only_the_listed_objects(kube: Namespace) -> None:
    values = {"nodes": True, **{one: [f"{kube.name}/front"] for one in RESOURCES}}
    flags = ("--namespace", kube.name, "--set-json", f"discovery={json.dumps(values)}")
    objects = documents(helm("template", "dnslb", str(CHART), *flags).stdout)
    assert workload(objects)["spec"]["template"]["spec"]["automountServiceAccountToken"] is True
    kube.create("ServiceAccount", "dnslb")
    for found in (one for one in objects if "Role" in one["kind"]):
        assert all(rule["verbs"] == ["list", "watch"] for rule in found.get("rules", ()))
        scope = "" if found["kind"].startswith("Cluster") else f"/namespaces/{kube.name}"
        path = f"{RBAC}{scope}/{found['kind'].lower()}s?fieldValidation=Strict"
        response = kube.admin.post(path, json=found)
        assert response.is_success, response.text
    kube.wait_allowed({"namespace": "", "resource": "nodes", "verb": "watch"})
    kube.wait_allowed({"resource": "services", "name": "front", "verb": "watch"})
    kubeconfig = kube.server.write_kubeconfig(kube.directory / "pod", kube.token(), kube.name)

    def read(url: str) -> SourceWatch:
        watch = SourceWatch(read_place(url), KubeconfigChoice(kubeconfig))
        trio.run(watch.read_once)
        return watch

    nodes = Nodes(kube)
    nodes.add(1)
    assert read(nodes.url).problem is None
    for resource in RESOURCES:
        create_object(kube, resource, "front")
        set_addresses(kube, resource, "front", "192.0.2.1")
        assert read(f"k8s://{kube.name}/{resource}/front").problem is None
        assert "returned 403" in str(read(f"k8s://{kube.name}/{resource}/other").problem)


@pytest.mark.parametrize(
    ("given", "has_token"),
    [("discovery=null", False), ("discovery.nodes=true,rbac.create=false", True)],
)
def test_token_without_roles_is_mounted_only_on_request(given: str, has_token: bool) -> None:
    objects = rendered("--set", given)
    assert not [found for found in objects if "Role" in found["kind"]]
    pod = workload(objects)["spec"]["template"]["spec"]
    assert pod["automountServiceAccountToken"] is has_token
