"""Checks rendered objects against the real API server: schema, validation and pod admission."""

import copy
import json
from collections.abc import Iterable

import httpx

from tests.patience import poll_attempts
from tests.system.kubernetes.kube_namespace import KubeNamespace, KubeObject


def dry_run_apply(kube_namespace: KubeNamespace, manifest: KubeObject) -> httpx.Response:
    """Submit an object to the test's namespace by server-side apply, as Helm 4 and Flux do."""
    metadata = {**manifest["metadata"], "namespace": kube_namespace.name}
    return kube_namespace.admin.patch(
        kube_namespace.path(manifest["kind"], metadata["name"]),
        content=json.dumps({**manifest, "metadata": metadata}),
        params={"dryRun": "All", "fieldManager": "tests", "fieldValidation": "Strict"},
        headers={"Content-Type": "application/apply-patch+yaml"},
    )


def assert_accepted(kube_namespace: KubeNamespace, objects: Iterable[KubeObject]) -> None:
    """Assert that the server accepts the objects, and their pods, without a warning."""
    for manifest in objects:
        pods = (
            [_prepare_pod(kube_namespace, manifest)]
            if "template" in manifest.get("spec", {})
            else []
        )
        for resource in (manifest, *pods):
            response = dry_run_apply(kube_namespace, resource)
            assert response.is_success, response.text
            assert "Warning" not in response.headers, response.headers["Warning"]


def _prepare_pod(kube_namespace: KubeNamespace, workload: KubeObject) -> KubeObject:
    """Return the pod that the workload's controller would create; create its service account."""
    pod = {"apiVersion": "v1", "kind": "Pod", **copy.deepcopy(workload["spec"]["template"])}
    pod["metadata"]["name"] = f"{workload['metadata']['name']}-0"
    for claim in workload["spec"].get("volumeClaimTemplates", ()):
        name = claim["metadata"]["name"]
        pod["spec"]["volumes"].append({"name": name, "persistentVolumeClaim": {"claimName": name}})
    service_account_name = pod["spec"]["serviceAccountName"]
    if kube_namespace.get("ServiceAccount", service_account_name) is None:
        kube_namespace.create("ServiceAccount", service_account_name)
    return pod


def define_prometheus_kinds(kube_namespace: KubeNamespace) -> None:
    """Register the Prometheus operator's kinds, without their schemas. Tests may share them."""
    api_group = "monitoring.coreos.com"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind in ("PrometheusRule", "ServiceMonitor"):
        plural = f"{kind.lower()}s"
        spec = {
            "group": api_group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        }
        response = kube_namespace.admin.post(
            "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
            json={"metadata": {"name": f"{plural}.{api_group}"}, "spec": spec},
        )
        assert response.status_code in (201, 409), response.text
        assert any(
            kube_namespace.admin.get(kube_namespace.path(kind)).is_success for _ in poll_attempts()
        )
