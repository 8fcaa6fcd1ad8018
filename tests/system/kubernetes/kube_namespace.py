"""The `kube_namespace` fixture: one test's own namespace on the real API server.

Its methods block and act as the cluster administrator. dnslb itself connects with
`Namespace.kubeconfig`, as a service account that has only the Role of the shipped manifests.
"""

import os
import secrets
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import httpx
import pytest
import yaml

from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.programs import require_program
from tests.repository import ROOT
from tests.system.servers.kube_apiserver import KubeApiServer

type KubeObject = dict[str, Any]
SERVICE_ACCOUNT = "dnslb"
_RBAC_GROUP = "rbac.authorization.k8s.io"
_API_VERSIONS = {
    "Deployment": "apps/v1",
    "Lease": "coordination.k8s.io/v1",
    "NetworkPolicy": "networking.k8s.io/v1",
    "PodDisruptionBudget": "policy/v1",
    "PrometheusRule": "monitoring.coreos.com/v1",
    "Role": f"{_RBAC_GROUP}/v1",
    "RoleBinding": f"{_RBAC_GROUP}/v1",
    "ServiceMonitor": "monitoring.coreos.com/v1",
    "StatefulSet": "apps/v1",
}
"""Kinds that are not listed belong to the core group."""


def shipped_rbac_rules() -> list[KubeObject]:
    """Return the rules of the Role in docs/deploy, which covers objects named "dnslb"."""
    text = (ROOT / "docs/deploy/kubernetes/lease/rbac.yaml").read_text()
    (role,) = (manifest for manifest in yaml.safe_load_all(text) if manifest["kind"] == "Role")
    return role["rules"]


class KubeNamespace:
    """A new namespace that enforces the "restricted" Pod Security Standard."""

    def __init__(
        self, server: KubeApiServer, admin: httpx.Client, directory: Path, name: str = ""
    ) -> None:
        self.server = server
        self.admin = admin
        self.directory = directory
        self.name = name or f"test-{secrets.token_hex(4)}"
        labels = {
            f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")
        }
        metadata = {"name": self.name, "labels": labels}
        _success_json(admin.post("/api/v1/namespaces", json={"metadata": metadata}))

    def path(self, kind: str, name: str = "") -> str:
        """Return the URL path of an object, or of its collection if there is no ``name``."""
        version = _API_VERSIONS.get(kind)
        api_prefix = f"/apis/{version}" if version else "/api/v1"
        plural = f"{kind[:-1]}ies" if kind.endswith("y") else f"{kind}s"
        return f"{api_prefix}/namespaces/{self.name}/{plural.lower()}/{name}".rstrip("/")

    def get(self, kind: str, name: str) -> KubeObject | None:
        response = self.admin.get(self.path(kind, name))
        return None if response.status_code == 404 else _success_json(response)

    def list_objects(self, kind: str) -> list[KubeObject]:
        return [
            {**item, "kind": kind}
            for item in _success_json(self.admin.get(self.path(kind)))["items"]
        ]

    def create(self, kind: str, name: str, **fields: Any) -> KubeObject:
        """Create an object from its top-level fields, such as ``spec``, ``data``, ``metadata``."""
        metadata = {**fields.pop("metadata", {}), "name": name}
        return _success_json(
            self.admin.post(self.path(kind), json={"metadata": metadata, **fields})
        )

    def patch(self, kind: str, name: str, **fields: Any) -> KubeObject:
        """Apply a JSON merge patch, in which None removes a key."""
        headers = {"Content-Type": "application/merge-patch+json"}
        return _success_json(self.admin.patch(self.path(kind, name), json=fields, headers=headers))

    def delete(self, kind: str, name: str) -> None:
        _success_json(self.admin.delete(self.path(kind, name)))

    def token(self, account: str = SERVICE_ACCOUNT) -> str:
        """Issue a token for an existing service account."""
        path = f"{self.path('ServiceAccount', account)}/token"
        return _success_json(self.admin.post(path, json={"spec": {}}))["status"]["token"]

    def kubeconfig(
        self, rules: Sequence[KubeObject] | None = None, account: str = SERVICE_ACCOUNT
    ) -> Path:
        """Return a service account kubeconfig with ``rules`` (default: `shipped_rbac_rules`)."""
        self.grant(shipped_rbac_rules() if rules is None else rules, account)
        path = self.directory / f"{account}.kubeconfig"
        return self.server.write_kubeconfig(path, self.token(account), self.name)

    def grant(self, rules: Sequence[KubeObject], account: str = SERVICE_ACCOUNT) -> None:
        """Replace the permissions of a service account, and wait until they are in effect."""
        # The authorizer reads Roles from a cache. A unique rule shows when it has this version.
        marker = secrets.token_hex(4)
        rules = [*rules, {"apiGroups": [""], "resources": [marker], "verbs": ["get"]}]
        if self.get("Role", account) is None:
            self.create("ServiceAccount", account)
            self.create("Role", account, rules=rules)
            role_ref = {"apiGroup": _RBAC_GROUP, "kind": "Role", "name": account}
            subject = {"kind": "ServiceAccount", "name": account}
            self.create("RoleBinding", account, roleRef=role_ref, subjects=[subject])
        else:
            self.patch("Role", account, rules=rules)
        self.wait_allowed({"verb": "get", "resource": marker}, account)

    def wait_allowed(self, attributes: Mapping[str, str], account: str = SERVICE_ACCOUNT) -> None:
        """Wait until the authorizer allows a request, given as ``resourceAttributes``."""
        spec = {
            "user": f"system:serviceaccount:{self.name}:{account}",
            "resourceAttributes": {"namespace": self.name, **attributes},
        }
        path = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
        for _ in poll_attempts():
            if _success_json(self.admin.post(path, json={"spec": spec}))["status"]["allowed"]:
                return
        pytest.fail(f"the service account {account} is not allowed {attributes}")

    def run(
        self, program: str, *arguments: str, stdin: str = "", cwd: Path | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run kubectl or helm as the administrator, with this namespace as the default."""
        require_program(program)
        kubeconfig = self.directory / "admin.kubeconfig"
        self.server.write_kubeconfig(kubeconfig, self.server.admin_token, self.name)
        # Nothing else is inherited, so no setting of the user can select another cluster.
        environ = {
            "PATH": os.environ["PATH"],
            "HOME": str(self.directory),
            "KUBECONFIG": str(kubeconfig),
        }
        return subprocess.run(
            [program, *arguments],
            input=stdin,
            cwd=cwd,
            env=environ,
            capture_output=True,
            text=True,
            timeout=WAIT_TIMEOUT_S,
            check=False,
        )


def _success_json(response: httpx.Response) -> KubeObject:
    assert response.is_success, response.text
    return response.json()


@pytest.fixture
def kube_namespace(
    kube_apiserver: KubeApiServer, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[KubeNamespace]:
    with kube_apiserver.client(kube_apiserver.admin_token) as admin_client:
        yield KubeNamespace(kube_apiserver, admin_client, tmp_path_factory.mktemp("kube"))
