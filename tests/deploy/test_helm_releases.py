"""The chart installed and upgraded by Helm on a real API server, alone and as a dependency."""

import json
import re
import shutil
from pathlib import Path

import pytest

from tests.deploy.manifests import CHART_DIR, PREVIOUS_CHART, Manifest, Pod
from tests.system.kubernetes.kube_namespace import KubeNamespace

pytestmark = pytest.mark.slow

WORKLOAD_KIND_BY_ELECTION = {"raft": "StatefulSet", "k8s": "Deployment"}


@pytest.fixture(autouse=True)
def _prerequisites(kube_namespace: KubeNamespace) -> None:
    """Create the guide's Secrets, and the ConfigMap that a controller puts in every namespace."""
    kube_namespace.create("ConfigMap", "kube-root-ca.crt")
    for name in ("dnslb-provider", "dnslb-tls"):
        kube_namespace.create("Secret", name)


def deploy_chart(kube_namespace: KubeNamespace, *arguments: str, chart: Path = CHART_DIR) -> str:
    """Install or upgrade the release "dnslb", and return what Helm printed."""
    helm_result = kube_namespace.run(
        "helm", "upgrade", "--install", "dnslb", str(chart), *arguments
    )
    assert helm_result.returncode == 0, helm_result.stderr
    assert "PodSecurity" not in helm_result.stderr
    return helm_result.stdout


def deploy_expecting_error(kube_namespace: KubeNamespace, *arguments: str) -> str:
    helm_result = kube_namespace.run(
        "helm", "upgrade", "--install", "dnslb", str(CHART_DIR), *arguments
    )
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


def first_member_count(kube_namespace: KubeNamespace) -> int:
    pod = Pod(kube_namespace.get("StatefulSet", "dnslb"), "dnslb-0")
    return pod.build_environ({}).get("RAFT_FIRST_MEMBERS", "").count("=")


def remove_bootstrap_settings(workload: Manifest) -> None:
    """Remove what the previous chart and this one do differently to bootstrap a cluster."""
    (container,) = workload["spec"]["template"]["spec"]["containers"]
    names = ("FOUNDER", "FOUNDER_UNTIL", "RAFT_FIRST_MEMBERS")
    container["env"] = [variable for variable in container["env"] if variable["name"] not in names]
    container.pop("command", None)
    container.pop("args", None)


@pytest.mark.parametrize(
    ("election", "reuse_flag"),
    [("raft", "--reset-then-reuse-values"), ("raft", "--reuse-values"), ("k8s", "--reuse-values")],
)
def test_upgrade_from_the_previous_chart_keeps_the_workload(
    kube_namespace: KubeNamespace, election: str, reuse_flag: str
) -> None:
    """With --reuse-values, the defaults of values that were added since are not set."""
    values = f"election={election},replicas=5,nameOverride=dns,commonLabels.team=a,image.tag=t"
    deploy_chart(kube_namespace, "--set", values, chart=PREVIOUS_CHART)
    old_workload = kube_namespace.get(WORKLOAD_KIND_BY_ELECTION[election], "dnslb")
    deploy_chart(kube_namespace, reuse_flag)
    new_workload = kube_namespace.get(WORKLOAD_KIND_BY_ELECTION[election], "dnslb")
    assert Pod(new_workload, "dnslb-0").command({}, ["dnslb"]) == ["dnslb"]
    for workload in (old_workload, new_workload):
        remove_bootstrap_settings(workload)
        workload["spec"].pop("strategy", None)  # Changing it restarts no pod.
    assert (new_workload["metadata"]["uid"], new_workload["spec"]) == (
        old_workload["metadata"]["uid"],
        old_workload["spec"],
    )
    assert (kube_namespace.get("Role", "dnslb") is not None) == (election == "k8s")


def test_chart_version_with_build_metadata_installs(
    kube_namespace: KubeNamespace, tmp_path: Path
) -> None:
    """Flux appends the revision. This one is so long that the label is cut after a dot."""
    chart_dir = shutil.copytree(CHART_DIR, tmp_path / "chart")
    version = f"1.2.3+{'a' * 50}.b"
    text = (chart_dir / "Chart.yaml").read_text()
    (chart_dir / "Chart.yaml").write_text(re.sub(r"(?m)^version: .*", f"version: {version}", text))
    deploy_chart(kube_namespace, chart=chart_dir)
    labels = kube_namespace.get("StatefulSet", "dnslb")["metadata"]["labels"]
    assert labels["helm.sh/chart"] == f"dnslb-1.2.3_{'a' * 50}"


def test_extra_env_replaces_the_charts_variables(kube_namespace: KubeNamespace) -> None:
    extra_env = [
        {"name": "ANY", "value": "::"},
        {"name": "LISTEN", "value": "$(ANY)"},
        {"name": "RAFT_LISTEN", "value": "[::]:3648"},
        {"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
    ]
    deploy_chart(kube_namespace, "--set-json", f"extraEnv={json.dumps(extra_env)}")
    pod = Pod(kube_namespace.get("StatefulSet", "dnslb"), "dnslb-0")
    environ = pod.build_environ({})
    names = [variable["name"] for variable in pod.container["env"]]
    assert len(names) == len(set(names))
    assert (environ["LISTEN"], environ["RAFT_LISTEN"]) == ("::", "[::]:3648")
    assert environ["INSTANCE_ID"] == "dnslb-0"


def test_dependency_enabled_by_an_upgrade_bootstraps(
    kube_namespace: KubeNamespace, tmp_path: Path
) -> None:
    parent_chart_dir = write_parent_chart(tmp_path, {"condition": "dnslb.enabled"})
    deploy_chart(
        kube_namespace, "--set", "dnslb.enabled=false,global.region=eu", chart=parent_chart_dir
    )
    assert kube_namespace.get("StatefulSet", "dnslb") is None
    deploy_chart(
        kube_namespace, "--set", "dnslb.enabled=true,global.region=eu", chart=parent_chart_dir
    )
    assert kube_namespace.get("StatefulSet", "dnslb")["spec"]["replicas"] == 3
    assert first_member_count(kube_namespace) == 3


def test_aliases_with_components_select_only_their_own_pods(
    kube_namespace: KubeNamespace, tmp_path: Path
) -> None:
    parent_chart_dir = write_parent_chart(tmp_path, {"alias": "internalZones"}, {"alias": "public"})
    deploy_chart(
        kube_namespace,
        "--set",
        "internalZones.component=a,public.component=b",
        chart=parent_chart_dir,
    )
    names = ("dnslb-internalzones", "dnslb-public")
    pod_labels = {
        workload_name: kube_namespace.get("StatefulSet", workload_name)["spec"]["template"][
            "metadata"
        ]["labels"]
        for workload_name in names
    }
    for name in names:
        for selector in (
            kube_namespace.get("PodDisruptionBudget", name)["spec"]["selector"]["matchLabels"],
            kube_namespace.get("Service", f"{name}-metrics")["spec"]["selector"],
        ):
            assert [n for n in names if selector.items() <= pod_labels[n].items()] == [name]


def test_scaling_up_from_zero_bootstraps(
    kube_namespace: KubeNamespace,
) -> None:
    notes = deploy_chart(kube_namespace, "--set", "replicaCount=0")
    assert kube_namespace.get("StatefulSet", "dnslb")["spec"]["replicas"] == 0
    assert "has no replicas" in notes
    deploy_chart(kube_namespace, "--set", "replicaCount=3")
    assert first_member_count(kube_namespace) == 3


@pytest.mark.parametrize("secret_name", ["dnslb-provider", "dnslb-tls"])
def test_installation_without_a_secret_is_refused(
    kube_namespace: KubeNamespace, secret_name: str
) -> None:
    """The pods would wait for it, and report that only in their events."""
    kube_namespace.delete("Secret", secret_name)
    assert (
        f"Secret {secret_name} not found in namespace {kube_namespace.name}"
        in deploy_expecting_error(kube_namespace)
    )


def test_upgrade_refuses_another_volume_size(kube_namespace: KubeNamespace) -> None:
    deploy_chart(kube_namespace)
    deploy_chart(kube_namespace, "--set", "raft.storage.size=1024Mi")
    assert "from 1Gi to 2Gi" in deploy_expecting_error(
        kube_namespace, "--set", "raft.storage.size=2Gi"
    )
    kube_namespace.delete("StatefulSet", "dnslb")
    deploy_chart(kube_namespace, "--set", "raft.storage.size=2Gi")
