"""The chart installed and upgraded by Helm on a real API server, alone and as a dependency."""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path

import pytest

from tests.deploy.manifests import CHART_DIR, Pod
from tests.system.kubernetes.kube_namespace import Namespace

RELEASED_CHARTS_DIR = Path(__file__).with_name("charts")
"""The charts of earlier releases, made by `helm package`."""
WORKLOAD_KIND_BY_ELECTION = {"raft": "StatefulSet", "k8s": "Deployment"}


@pytest.fixture(autouse=True)
def _prerequisites(kube: Namespace) -> None:
    """Create the guide's Secrets, and the ConfigMap that a controller puts in every namespace."""
    kube.create("ConfigMap", "kube-root-ca.crt")
    for name in ("dnslb-provider", "dnslb-tls"):
        kube.create("Secret", name)


def deploy(kube: Namespace, *arguments: str, chart: Path = CHART_DIR) -> str:
    """Install or upgrade the release "dnslb", and return what Helm printed."""
    helm_result = kube.run("helm", "upgrade", "--install", "dnslb", str(chart), *arguments)
    assert helm_result.returncode == 0, helm_result.stderr
    assert "PodSecurity" not in helm_result.stderr
    return helm_result.stdout


def deploy_error(kube: Namespace, *arguments: str) -> str:
    helm_result = kube.run("helm", "upgrade", "--install", "dnslb", str(CHART_DIR), *arguments)
    assert helm_result.returncode != 0
    return helm_result.stderr


def write_parent_chart(directory: Path, *dependencies: dict[str, str]) -> Path:
    shutil.copytree(CHART_DIR, directory / "charts/dnslb")
    chart_dependencies = [
        {"name": "dnslb", "version": "*", **dependency} for dependency in dependencies
    ]
    chart = {
        "apiVersion": "v2",
        "name": "platform",
        "version": "1.0.0",
        "dependencies": chart_dependencies,
    }
    (directory / "Chart.yaml").write_text(json.dumps(chart))
    return directory


def create_volume_claim(kube: Namespace, pod: str) -> None:
    """Create a member's claim as the StatefulSet controller does."""
    labels = kube.get("StatefulSet", "dnslb")["spec"]["selector"]["matchLabels"]
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    kube.create("PersistentVolumeClaim", f"data-{pod}", metadata={"labels": labels}, spec=spec)


@pytest.mark.parametrize(
    ("election", "reuse_flag"), [("raft", "--reset-then-reuse-values"), ("k8s", "--reuse-values")]
)
@pytest.mark.parametrize("chart_version", [pytest.param("0.3.0", marks=pytest.mark.long), "0.4.0"])
def test_upgrade_from_the_previous_chart_keeps_the_workload(
    kube: Namespace, election: str, reuse_flag: str, chart_version: str
) -> None:
    """With --reuse-values, the defaults of values that were added since are not set."""
    values = f"election={election},replicas=5,nameOverride=dns,commonLabels.team=a,image.tag=t"
    deploy(kube, "--set", values, chart=RELEASED_CHARTS_DIR / f"dnslb-{chart_version}.tgz")
    old_workload = kube.get(WORKLOAD_KIND_BY_ELECTION[election], "dnslb")
    deploy(kube, reuse_flag)
    new_workload = kube.get(WORKLOAD_KIND_BY_ELECTION[election], "dnslb")
    assert (new_workload["metadata"]["uid"], new_workload["spec"]) == (
        old_workload["metadata"]["uid"],
        old_workload["spec"],
    )
    assert (kube.get("Role", "dnslb") is not None) == (election == "k8s")


def test_upgrade_keeps_a_variable_that_the_previous_chart_rendered_twice(kube: Namespace) -> None:
    """Only client-side apply accepted that; it is what Helm 3 always uses."""
    has_flag = "--server-side" in kube.run("helm", "upgrade", "--help").stdout
    flags = ("--set-json", 'extraEnv=[{"name": "LISTEN", "value": "::"}]')
    deploy(
        kube,
        *flags,
        *["--server-side=false"] * has_flag,
        chart=RELEASED_CHARTS_DIR / "dnslb-0.3.0.tgz",
    )
    deploy(kube, *flags)
    assert Pod(kube.get("StatefulSet", "dnslb"), "dnslb-0").environ({})["LISTEN"] == "::"


def test_chart_version_with_build_metadata_installs(kube: Namespace, tmp_path: Path) -> None:
    """Flux appends the revision. This one is so long that the label is cut after a dot."""
    chart_dir = shutil.copytree(CHART_DIR, tmp_path / "chart")
    version = f"1.2.3+{'a' * 50}.b"
    text = (chart_dir / "Chart.yaml").read_text()
    (chart_dir / "Chart.yaml").write_text(re.sub(r"(?m)^version: .*", f"version: {version}", text))
    deploy(kube, chart=chart_dir)
    labels = kube.get("StatefulSet", "dnslb")["metadata"]["labels"]
    assert labels["helm.sh/chart"] == f"dnslb-1.2.3_{'a' * 50}"


def test_extra_env_replaces_the_charts_variables(kube: Namespace) -> None:
    extra_env = [
        {"name": "ANY", "value": "::"},
        {"name": "LISTEN", "value": "$(ANY)"},
        {"name": "RAFT_LISTEN", "value": "[::]:3648"},
        {"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
    ]
    deploy(kube, "--set-json", f"extraEnv={json.dumps(extra_env)}")
    pod = Pod(kube.get("StatefulSet", "dnslb"), "dnslb-0")
    environ = pod.environ({})
    names = [variable["name"] for variable in pod.container["env"]]
    assert len(names) == len(set(names))
    assert (environ["LISTEN"], environ["RAFT_LISTEN"]) == ("::", "[::]:3648")
    assert environ["INSTANCE_ID"] == "dnslb-0"


def test_dependency_enabled_by_an_upgrade_bootstraps(kube: Namespace, tmp_path: Path) -> None:
    parent_chart_dir = write_parent_chart(tmp_path, {"condition": "dnslb.enabled"})
    deploy(kube, "--set", "dnslb.enabled=false,global.region=eu", chart=parent_chart_dir)
    assert kube.get("StatefulSet", "dnslb") is None
    deploy(kube, "--set", "dnslb.enabled=true,global.region=eu", chart=parent_chart_dir)
    assert kube.get("StatefulSet", "dnslb")["spec"]["replicas"] == 3
    assert kube.get("ConfigMap", "dnslb-founder")["data"]["pod"] == "dnslb-0"


def test_aliases_with_components_select_only_their_own_pods(
    kube: Namespace, tmp_path: Path
) -> None:
    parent_chart_dir = write_parent_chart(tmp_path, {"alias": "internalZones"}, {"alias": "public"})
    deploy(kube, "--set", "internalZones.component=a,public.component=b", chart=parent_chart_dir)
    names = ("dnslb-internalzones", "dnslb-public")
    pod_labels = {
        workload_name: kube.get("StatefulSet", workload_name)["spec"]["template"]["metadata"][
            "labels"
        ]
        for workload_name in names
    }
    for name in names:
        for selector in (
            kube.get("PodDisruptionBudget", name)["spec"]["selector"]["matchLabels"],
            kube.get("Service", f"{name}-metrics")["spec"]["selector"],
        ):
            assert [n for n in names if selector.items() <= pod_labels[n].items()] == [name]


@pytest.mark.slow
def test_scaling_up_from_zero_bootstraps_only_without_volumes(kube: Namespace) -> None:
    notes = deploy(kube, "--set", "replicaCount=0")
    assert kube.get("StatefulSet", "dnslb")["spec"]["replicas"] == 0
    assert "has no replicas" in notes
    kube.delete("ConfigMap", "dnslb-founder")
    deploy(kube, "--set", "replicaCount=3")
    assert kube.get("ConfigMap", "dnslb-founder") is not None

    create_volume_claim(kube, "dnslb-2")
    kube.delete("ConfigMap", "dnslb-founder")
    deploy(kube, "--set", "replicas=0")
    assert kube.get("StatefulSet", "dnslb")["spec"]["replicas"] == 0
    deploy(kube, "--set", "replicas=3")
    assert kube.get("ConfigMap", "dnslb-founder") is None
    deploy(kube, "--set", "fullnameOverride=renamed")
    assert kube.get("ConfigMap", "renamed-founder") is None


@pytest.mark.parametrize("secret_name", ["dnslb-provider", "dnslb-tls"])
def test_installation_without_a_secret_is_refused(kube: Namespace, secret_name: str) -> None:
    """The pods would wait for it, and report that only in their events."""
    kube.delete("Secret", secret_name)
    assert f"Secret {secret_name} not found in namespace {kube.name}" in deploy_error(kube)


def test_bootstrap_configmap_created_by_hand_is_left_unchanged(kube: Namespace) -> None:
    config_map = kube.create("ConfigMap", "dnslb-founder", data={"pod": "dnslb-1"})
    deploy(kube)
    assert kube.get("ConfigMap", "dnslb-founder") == config_map


def test_upgrade_refuses_another_volume_size(kube: Namespace) -> None:
    deploy(kube)
    deploy(kube, "--set", "raft.storage.size=1024Mi")
    assert "from 1Gi to 2Gi" in deploy_error(kube, "--set", "raft.storage.size=2Gi")
    kube.delete("StatefulSet", "dnslb")
    deploy(kube, "--set", "raft.storage.size=2Gi")
