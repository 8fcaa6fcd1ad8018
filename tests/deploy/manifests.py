"""Renders the Kubernetes objects of docs/deploy with kustomize and helm.

Also derives a pod's command line, environment and mounts, as a kubelet does.
"""

import functools
import re
import subprocess
from collections.abc import Mapping, Sequence
from typing import Any

import yaml

from tests.programs import require_program
from tests.repository import ROOT
from tests.system.upgrades.releases import PREVIOUS_RELEASE

MANIFESTS_DIR = ROOT / "docs/deploy/kubernetes"
CHART_DIR = ROOT / "docs/deploy/helm/dnslb"
PREVIOUS_CHART = ROOT / f"tests/deploy/charts/dnslb-{PREVIOUS_RELEASE}.tgz"
"""The chart of the previous release, made by `helm package`."""
DEPLOYMENT_MODES = ("raft", "raft-with-agents", "lease")
type Manifest = dict[str, Any]
_ENV_REFERENCE_PATTERN = re.compile(r"\$\((\w+)\)")


def render_kustomize(mode: str) -> list[Manifest]:
    """Render with kustomize; skip the test if kubectl is missing."""
    kubectl = require_program("kubectl")
    return parse_manifests(_cached_output(kubectl, "kustomize", str(MANIFESTS_DIR / mode)))


def render_chart(*args: str) -> list[Manifest]:
    """The chart, in the namespace and under the name that the plain manifests have."""
    return parse_manifests(
        run_helm("template", "dnslb", str(CHART_DIR), "--namespace", "dns", *args).stdout
    )


def run_helm(*args: str) -> subprocess.CompletedProcess[str]:
    program = require_program("helm")
    return subprocess.run([program, *args], capture_output=True, text=True, check=False)


def parse_manifests(text: str) -> list[Manifest]:
    manifests = [document for document in yaml.safe_load_all(text) if document]
    assert manifests, text
    return manifests


def find_manifest(manifests: Sequence[Manifest], kind: str, name: str = "") -> Manifest:
    (manifest,) = (o for o in manifests if o["kind"] == kind and name in o["metadata"]["name"])
    return manifest


def find_workload(manifests: Sequence[Manifest]) -> Manifest:
    (manifest,) = (o for o in manifests if o["kind"] in {"StatefulSet", "Deployment"})
    return manifest


@functools.cache
def _cached_output(*command: str) -> str:
    """Return a program's output. Starting ``kubectl`` takes half a second of CPU."""
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


class Pod:
    """One pod of a workload, as a kubelet would start it."""

    def __init__(self, workload: Manifest, name: str, namespace: str = "dns") -> None:
        self.name = name
        self.spec = workload["spec"]["template"]["spec"]
        self.container = self.spec["containers"][0]
        self._downward_api_fields = {"metadata.name": name, "metadata.namespace": namespace}

    def build_environ(self, config_maps_by_name: Mapping[str, Mapping[str, str]]) -> dict[str, str]:
        """Return the environment. Any ConfigMap outside ``config_maps_by_name`` must be
        optional.
        """
        environ: dict[str, str] = {}
        for variable in self.container["env"]:
            value_from = variable.get("valueFrom", {})
            if "value" in variable:
                environ[variable["name"]] = _expand_env(variable["value"], environ)
            elif "fieldRef" in value_from:
                environ[variable["name"]] = self._downward_api_fields[
                    value_from["fieldRef"]["fieldPath"]
                ]
            else:
                reference = value_from["configMapKeyRef"]
                value = config_maps_by_name.get(reference["name"], {}).get(reference["key"])
                assert value is not None or reference["optional"]
                if value is not None:
                    environ[variable["name"]] = value
        return environ

    def command(self, environ: Mapping[str, str], entrypoint: Sequence[str]) -> list[str]:
        """Return the command line, with the image's ``entrypoint`` if the pod has no command."""
        args = [*self.container.get("command", entrypoint), *self.container.get("args", ())]
        return [_expand_env(arg, environ) for arg in args]

    @property
    def mounts(self) -> dict[str, tuple[Manifest, Manifest]]:
        """Return (mount, volume) by path. A claim's volume has only its name."""
        volumes_by_name = {volume["name"]: volume for volume in self.spec["volumes"]}
        return {
            mount["mountPath"]: (mount, volumes_by_name.get(mount["name"], {"name": mount["name"]}))
            for mount in self.container["volumeMounts"]
        }

    def probe_target(self, name: str) -> tuple[int, str]:
        """Return a probe's port and path."""
        http_get = self.container[name]["httpGet"]
        ports_by_name = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        return ports_by_name[http_get["port"]], http_get["path"]


def _expand_env(text: str, environ: Mapping[str, str]) -> str:
    """Expand ``$(NAME)`` as Kubernetes does, leaving unknown names unchanged."""
    return _ENV_REFERENCE_PATTERN.sub(lambda match: environ.get(match[1], match[0]), text)
