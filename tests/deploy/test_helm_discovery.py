"""The chart's access for ``k8s://`` sources, tested with dnslb's requests on a real API server."""

import json
from itertools import product

import pytest
import trio

from dnslb.discovery.kubernetes.source_url import parse_url
from dnslb.discovery.kubernetes.watch import SourceWatch
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector
from tests.deploy.manifests import CHART_DIR, find_workload, parse_manifests, render_chart, run_helm
from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.kubernetes.kube_objects import (
    GATEWAY_GROUP,
    RBAC_PATH,
    NodeManager,
    create_object,
    set_addresses,
)

pytestmark = pytest.mark.slow

RESOURCE_TYPES = ("services", "ingresses", "gateways")
API_GROUP_BY_RESOURCE = {
    "ingresses": "networking.k8s.io",
    "httproutes": GATEWAY_GROUP,
    "gateways": GATEWAY_GROUP,
    "listenersets": GATEWAY_GROUP,
}


def grant_access(kube_namespace: KubeNamespace, values: dict[str, object]) -> None:
    """Create the account and the roles that the chart renders for these ``discovery`` values."""
    flags = ("--namespace", kube_namespace.name, "--set-json", f"discovery={json.dumps(values)}")
    objects = parse_manifests(run_helm("template", "dnslb", str(CHART_DIR), *flags).stdout)
    assert (
        find_workload(objects)["spec"]["template"]["spec"]["automountServiceAccountToken"] is True
    )
    kube_namespace.create("ServiceAccount", "dnslb")
    for manifest in (obj for obj in objects if "Role" in obj["kind"]):
        for rule in manifest.get("rules", ()):
            is_for_events = rule["resources"] == ["events"]
            assert rule["verbs"] == (["create"] if is_for_events else ["list", "watch"])
        namespace_path = (
            "" if manifest["kind"].startswith("Cluster") else f"/namespaces/{kube_namespace.name}"
        )
        path = f"{RBAC_PATH}{namespace_path}/{manifest['kind'].lower()}s?fieldValidation=Strict"
        response = kube_namespace.admin.post(path, json=manifest)
        assert response.is_success, response.text


def test_rules_of_the_chart_allow_reading_only_the_listed_objects(
    kube_namespace: KubeNamespace,
) -> None:
    grant_access(
        kube_namespace,
        {
            "nodes": True,
            **{resource: [f"{kube_namespace.name}/front"] for resource in RESOURCE_TYPES},
        },
    )
    kube_namespace.wait_allowed({"namespace": "", "resource": "nodes", "verb": "watch"})
    kube_namespace.wait_allowed({"resource": "services", "name": "front", "verb": "watch"})
    kubeconfig = kube_namespace.server.write_kubeconfig(
        kube_namespace.directory / "pod", kube_namespace.token(), kube_namespace.name
    )

    def read_source(url: str) -> SourceWatch:
        watch = SourceWatch(parse_url(url), KubeconfigSelector(kubeconfig))
        trio.run(watch.read_once)
        return watch

    nodes = NodeManager(kube_namespace)
    nodes.add(1)
    assert read_source(nodes.url).problem is None
    for resource in RESOURCE_TYPES:
        create_object(kube_namespace, resource, "front")
        set_addresses(kube_namespace, resource, "front", "192.0.2.1")
        assert read_source(f"k8s://{kube_namespace.name}/{resource}/front").problem is None
        assert "returned 403" in str(
            read_source(f"k8s://{kube_namespace.name}/{resource}/other").problem
        )


@pytest.mark.parametrize("is_cluster_wide", [False, True], ids=["one namespace", "all"])
@pytest.mark.parametrize("resource", ["ingresses", "httproutes"])
def test_source_of_names_gets_only_the_access_that_it_needs(
    kube_namespace: KubeNamespace, resource: str, is_cluster_wide: bool
) -> None:
    grant_access(kube_namespace, {resource: ["*" if is_cluster_wide else kube_namespace.name]})
    required_access = {
        (resource, kube_namespace.name),
        *([(resource, "")] if is_cluster_wide else ()),
    }
    if resource == "httproutes":
        required_access |= set(product(("gateways", "listenersets"), (kube_namespace.name, "")))
    for resource_type, namespace in required_access:
        request = {
            "group": API_GROUP_BY_RESOURCE[resource_type],
            "resource": resource_type,
            "namespace": namespace,
        }
        kube_namespace.wait_allowed({**request, "verb": "watch"})
    kube_namespace.wait_allowed({"verb": "create", "resource": "events"})
    with kube_namespace.server.client(kube_namespace.token()) as client:
        for resource_type, namespace in product(API_GROUP_BY_RESOURCE, (kube_namespace.name, "")):
            namespace_path = f"/namespaces/{namespace}" if namespace else ""
            # Authorization comes first, so a missing CRD gives 404 only to an allowed request.
            status = client.get(
                f"/apis/{API_GROUP_BY_RESOURCE[resource_type]}/v1{namespace_path}/{resource_type}"
            ).status_code
            assert status in (
                (200, 404) if (resource_type, namespace) in required_access else (403,)
            ), (
                resource_type,
                namespace_path,
            )


def test_ingresses_of_one_namespace_need_no_cluster_role() -> None:
    objects = render_chart("--set", "discovery.ingresses={shop,shop/front}")
    roles = [(o["kind"], o["metadata"].get("namespace")) for o in objects if "Role" in o["kind"]]
    assert roles == [("Role", "shop"), ("RoleBinding", "shop")]


@pytest.mark.parametrize("setting", ["ingresses={*/front}", "httproutes={a/b}", "gateways={*}"])
def test_entry_that_matches_no_source_is_refused(setting: str) -> None:
    helm_result = run_helm("template", "dnslb", str(CHART_DIR), "--set", f"discovery.{setting}")
    assert helm_result.returncode != 0
    assert f"/discovery/{setting.partition('=')[0]}" in helm_result.stderr


@pytest.mark.parametrize(
    ("setting", "has_token"),
    [("discovery.nodes=false", False), ("discovery.nodes=true,rbac.create=false", True)],
)
def test_token_without_roles_is_mounted_only_on_request(setting: str, has_token: bool) -> None:
    objects = render_chart("--set", setting)
    assert not [manifest for manifest in objects if "Role" in manifest["kind"]]
    pod_spec = find_workload(objects)["spec"]["template"]["spec"]
    assert pod_spec["automountServiceAccountToken"] is has_token
