"""Nodes, Services, Ingresses, Gateways and routes on the real API server, for discovery tests.

No controller runs there, so the tests write each status as a kubelet or cloud controller would.
"""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any

import httpx

from tests.patience import poll_attempts
from tests.system.kubernetes.kube_namespace import KubeNamespace, KubeObject
from tests.system.ports import HOST

GATEWAY_GROUP = "gateway.networking.k8s.io"
NODES_PATH = "/api/v1/nodes"
RBAC_PATH = "/apis/rbac.authorization.k8s.io/v1"
_API_PATHS = {
    "services": "/api/v1",
    "ingresses": "/apis/networking.k8s.io/v1",
    "gateways": f"/apis/{GATEWAY_GROUP}/v1",
    "httproutes": f"/apis/{GATEWAY_GROUP}/v1",
    "listenersets": f"/apis/{GATEWAY_GROUP}/v1",
}
_INGRESS_BACKEND = {"service": {"name": "web", "port": {"number": 80}}}
_GATEWAY_LISTENER = {"name": "http", "port": 80, "protocol": "HTTP"}
_BODY_BY_RESOURCE: dict[str, KubeObject] = {
    "services": {
        "spec": {
            "type": "LoadBalancer",
            "allocateLoadBalancerNodePorts": False,
            "ports": [{"port": 80}],
        }
    },
    "ingresses": {"spec": {"defaultBackend": _INGRESS_BACKEND}},
    "gateways": {
        "apiVersion": f"{GATEWAY_GROUP}/v1",
        "kind": "Gateway",
        "spec": {"gatewayClassName": "test", "listeners": [_GATEWAY_LISTENER]},
    },
}


def _require_success_json(response: httpx.Response) -> KubeObject:
    assert response.is_success, response.text
    return response.json()


def _merge_patch(admin_client: httpx.Client, path: str, patch: KubeObject) -> KubeObject:
    headers = {"Content-Type": "application/merge-patch+json"}
    return _require_success_json(admin_client.patch(path, json=patch, headers=headers))


def node_status(addresses: list[tuple[str, str]], images: int = 0) -> KubeObject:
    """Return a status as a kubelet reports it. By default, a kubelet lists up to 50 images."""
    timestamp = "2026-01-01T00:00:00Z"
    times = {"lastHeartbeatTime": timestamp, "lastTransitionTime": timestamp}
    resources = {"cpu": "16", "memory": "65011712Ki", "ephemeral-storage": "200Gi", "pods": "110"}
    repositories = (f"registry.example.org/team-{i % 7}/application-{i}" for i in range(images))
    return {
        "addresses": [{"type": kind, "address": address} for kind, address in addresses],
        "capacity": resources,
        "allocatable": resources,
        "conditions": [
            {"type": kind, "status": str(kind == "Ready"), "reason": f"Kubelet{kind}", **times}
            for kind in ("MemoryPressure", "DiskPressure", "PIDPressure", "Ready")
        ],
        "images": [
            {
                "names": [
                    f"{repository}@sha256:{hashlib.sha256(repository.encode()).hexdigest()}",
                    f"{repository}:1.2",
                ],
                "sizeBytes": 123_456_789,
            }
            for repository in repositories
        ],
    }


class NodeManager:
    """One test's nodes. Nodes have no namespace, so their names and a label contain the test's."""

    def __init__(self, kube_namespace: KubeNamespace) -> None:
        self._kube_namespace = kube_namespace
        self.url = f"k8s://nodes?selector=test%3D{kube_namespace.name}"
        self._heartbeat_count = 0

    def name(self, index: int) -> str:
        return f"{self._kube_namespace.name}-{index}"

    def add(
        self,
        index: int,
        addresses: list[tuple[str, str]] | None = None,
        labels: Mapping[str, str] | None = None,
    ) -> None:
        """Create a node; by default with loopback as internal and 192.0.2.N as external address."""
        if addresses is None:
            addresses = [("InternalIP", HOST), ("ExternalIP", f"192.0.2.{index}")]
        metadata = {
            "name": self.name(index),
            "labels": {"test": self._kube_namespace.name, **(labels or {})},
        }
        node = {"metadata": metadata, "status": node_status(addresses)}
        _require_success_json(self._kube_namespace.admin.post(NODES_PATH, json=node))

    def patch(self, index: int, **fields: Any) -> None:
        _merge_patch(self._kube_namespace.admin, f"{NODES_PATH}/{self.name(index)}", fields)

    def cordon(self, index: int, *, is_cordoned: bool = True) -> None:
        self.patch(index, spec={"unschedulable": is_cordoned})

    def send_heartbeat(self, index: int) -> None:
        self._heartbeat_count += 1
        timestamp = f"2026-01-02T00:00:{self._heartbeat_count % 60:02}Z"
        conditions = [{"type": "Ready", "status": "True", "lastHeartbeatTime": timestamp}]
        path = f"{NODES_PATH}/{self.name(index)}/status"
        _merge_patch(self._kube_namespace.admin, path, {"status": {"conditions": conditions}})

    def delete(self, index: int) -> None:
        _require_success_json(self._kube_namespace.admin.delete(f"{NODES_PATH}/{self.name(index)}"))

    def grant_verbs(self, *verbs: str, account: str = "dnslb") -> None:
        """Let an existing service account use exactly ``verbs`` on nodes."""
        grant_cluster_role(self._kube_namespace, "", ["nodes"], verbs, account)


def grant_cluster_role(
    kube_namespace: KubeNamespace,
    group: str,
    resources: Sequence[str],
    verbs: Sequence[str] = ("list", "watch"),
    account: str = "dnslb",
    *,
    may_create_events: bool = False,
) -> None:
    """Replace the cluster-wide permissions of an existing service account."""
    name = f"{kube_namespace.name}-{account}"
    rules = [{"apiGroups": [group], "resources": list(resources), "verbs": list(verbs)}]
    if may_create_events:
        rules.append({"apiGroups": [""], "resources": ["events"], "verbs": ["create"]})
    role = {"metadata": {"name": name}, "rules": rules}
    _require_success_json(kube_namespace.admin.put(f"{RBAC_PATH}/clusterroles/{name}", json=role))
    binding = {
        "metadata": {"name": name},
        "roleRef": {"kind": "ClusterRole", "name": name},
        "subjects": [{"kind": "ServiceAccount", "name": account, "namespace": kube_namespace.name}],
    }
    _require_success_json(
        kube_namespace.admin.put(f"{RBAC_PATH}/clusterrolebindings/{name}", json=binding)
    )
    request = {"namespace": "", "group": group, "resource": resources[-1], "verb": verbs[-1]}
    kube_namespace.wait_allowed(request, account)


def object_path(kube_namespace: KubeNamespace, resource: str, name: str = "") -> str:
    return f"{_API_PATHS[resource]}/namespaces/{kube_namespace.name}/{resource}/{name}".rstrip("/")


def create_object(kube_namespace: KubeNamespace, resource: str, name: str) -> None:
    """Create a Service, Ingress or Gateway that has no address yet."""
    if resource == "gateways":
        define_gateway_crd(kube_namespace)
    body = {"metadata": {"name": name}, **_BODY_BY_RESOURCE[resource]}
    _require_success_json(
        kube_namespace.admin.post(object_path(kube_namespace, resource), json=body)
    )


def set_addresses(kube_namespace: KubeNamespace, resource: str, name: str, *values: str) -> None:
    """Put IP addresses and host names, which end with a letter, into an object's status."""
    status: KubeObject
    if resource == "gateways":
        # An IP address gets no type, which leaves it to the schema's default.
        address_entries = [
            {"value": value, **({"type": "Hostname"} if value[-1].isalpha() else {})}
            for value in values
        ]
        status = {"addresses": address_entries}
    else:
        ingress_entries = [{"hostname" if value[-1].isalpha() else "ip": value} for value in values]
        status = {"loadBalancer": {"ingress": ingress_entries}}
    _merge_patch(
        kube_namespace.admin,
        f"{object_path(kube_namespace, resource, name)}/status",
        {"status": status},
    )


def define_gateway_crd(kube_namespace: KubeNamespace) -> None:
    """Register a minimal Gateway CRD, which tests may share.

    Its ``status.addresses`` follows the type GatewayStatusAddress of the Gateway API, version v1.
    """
    text = {"type": "string", "minLength": 1, "maxLength": 253}
    address_schema = {
        "type": "object",
        "required": ["value"],
        "properties": {"type": {**text, "default": "IPAddress"}, "value": text},
    }
    addresses = {"type": "array", "maxItems": 16, "items": address_schema}
    properties = {
        "spec": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
        "status": {"type": "object", "properties": {"addresses": addresses}},
    }
    define_crd(kube_namespace, "Gateway", properties)


def define_httproute_crd(kube_namespace: KubeNamespace) -> None:
    """Register a minimal HTTPRoute CRD, with the defaults of the Gateway API's ParentReference."""
    define_gateway_crd(kube_namespace)

    def object_schema(**properties: KubeObject) -> KubeObject:
        return {"type": "object", "properties": properties}

    def array_schema(items: KubeObject) -> KubeObject:
        return {"type": "array", "items": items}

    string_schema = {"type": "string"}
    parent_schema = object_schema(
        group={**string_schema, "default": GATEWAY_GROUP},
        kind={**string_schema, "default": "Gateway"},
        namespace=string_schema,
        name=string_schema,
    )
    condition_schema = object_schema(
        type=string_schema,
        status=string_schema,
        reason=string_schema,
        observedGeneration={"type": "integer"},
    )
    parent_status_schema = object_schema(
        parentRef=parent_schema,
        controllerName=string_schema,
        conditions=array_schema(condition_schema),
    )
    spec = object_schema(
        hostnames=array_schema(string_schema), parentRefs=array_schema(parent_schema)
    )
    define_crd(
        kube_namespace,
        "HTTPRoute",
        {"spec": spec, "status": object_schema(parents=array_schema(parent_status_schema))},
    )


def define_crd(
    kube_namespace: KubeNamespace,
    kind: str,
    properties: KubeObject,
    *,
    plural: str = "",
    version_name: str = "v1",
) -> None:
    """Register a kind of the Gateway API, and wait until it is served."""
    plural = plural or f"{kind.lower()}s"
    version = {
        "name": version_name,
        "served": True,
        "storage": True,
        "subresources": {"status": {}},
        "schema": {"openAPIV3Schema": {"type": "object", "properties": properties}},
    }
    definition = {
        "metadata": {
            "name": f"{plural}.{GATEWAY_GROUP}",
            # The API server requires this annotation for a group below k8s.io.
            "annotations": {"api-approved.kubernetes.io": "unapproved, for tests only"},
        },
        "spec": {
            "group": GATEWAY_GROUP,
            "scope": "Cluster" if kind == "GatewayClass" else "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [version],
        },
    }
    path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    response = kube_namespace.admin.post(path, json=definition)
    assert response.status_code in (201, 409), response.text
    assert any(
        kube_namespace.admin.get(f"/apis/{GATEWAY_GROUP}/{version_name}/{plural}").is_success
        for _ in poll_attempts()
    )


def patch_object(kube_namespace: KubeNamespace, resource: str, name: str, **fields: Any) -> None:
    _merge_patch(kube_namespace.admin, object_path(kube_namespace, resource, name), fields)


def delete_object(kube_namespace: KubeNamespace, resource: str, name: str) -> None:
    _require_success_json(kube_namespace.admin.delete(object_path(kube_namespace, resource, name)))


def create_ingress(
    kube_namespace: KubeNamespace, name: str, hosts: Sequence[str], *addresses: str, **metadata: Any
) -> None:
    spec = {"rules": [{"host": host} for host in hosts]}
    body = {"metadata": {"name": name, **metadata}, "spec": spec}
    _require_success_json(
        kube_namespace.admin.post(object_path(kube_namespace, "ingresses"), json=body)
    )
    set_addresses(kube_namespace, "ingresses", name, *addresses)


def create_route(
    kube_namespace: KubeNamespace,
    name: str,
    hosts: Sequence[str],
    *parents: KubeObject,
    **metadata: Any,
) -> None:
    """Create an HTTPRoute that no parent has accepted yet; see `define_httproute_crd`."""
    body = {
        "apiVersion": f"{GATEWAY_GROUP}/v1",
        "kind": "HTTPRoute",
        "metadata": {"name": name, **metadata},
        "spec": {"hostnames": hosts, "parentRefs": parents},
    }
    _require_success_json(
        kube_namespace.admin.post(object_path(kube_namespace, "httproutes"), json=body)
    )


def create_listener_set(
    kube_namespace: KubeNamespace, name: str, gateway: str, hostname: str
) -> None:
    """Create a ListenerSet with one listener, which ``gateway`` has accepted."""
    any_object = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    define_crd(kube_namespace, "ListenerSet", {"spec": any_object, "status": any_object})
    listener = {**_GATEWAY_LISTENER, "hostname": hostname}
    body = {
        "apiVersion": f"{GATEWAY_GROUP}/v1",
        "kind": "ListenerSet",
        "metadata": {"name": name},
        "spec": {"parentRef": {"name": gateway}, "listeners": [listener]},
    }
    _require_success_json(
        kube_namespace.admin.post(object_path(kube_namespace, "listenersets"), json=body)
    )
    status = {"conditions": [{"type": "Accepted", "status": "True"}]}
    patch_object(kube_namespace, "listenersets", f"{name}/status", status=status)


def accept_route(
    kube_namespace: KubeNamespace,
    name: str,
    *parents: KubeObject,
    refusing_parents: Sequence[KubeObject] = (),
) -> None:
    """Write a route's status for its first generation."""
    parent_statuses = [
        {
            "parentRef": parent,
            "controllerName": "example.net/gateway",
            "conditions": [
                {
                    "type": "Accepted",
                    "status": str(parent in parents),
                    "reason": "Accepted" if parent in parents else "NotAllowedByListeners",
                    "message": "",
                    "observedGeneration": 1,
                    "lastTransitionTime": "2026-01-01T00:00:00Z",
                }
            ],
        }
        for parent in (*parents, *refusing_parents)
    ]
    patch_object(
        kube_namespace, "httproutes", f"{name}/status", status={"parents": parent_statuses}
    )
