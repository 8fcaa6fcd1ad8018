"""The manifests against a real API server, and the permissions of their pods."""

import copy
import json
from pathlib import Path

import pytest
import yaml

from dnslb.config.load import load_config
from dnslb.daemon.process import EXIT_TIMEOUT_S
from tests.deploy.admission import assert_accepted, dry_run_apply
from tests.deploy.manifests import (
    DEPLOYMENT_MODES,
    MANIFESTS_DIR,
    Manifest,
    Pod,
    find_manifest,
    find_workload,
    parse_manifests,
    render_kustomize,
)
from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.upgrades.releases import PREVIOUS_RELEASE, extract_source

pytestmark = pytest.mark.slow


@pytest.fixture(params=DEPLOYMENT_MODES)
def manifests(request: pytest.FixtureRequest) -> list[Manifest]:
    return render_kustomize(request.param)


def test_api_server_accepts_the_manifests(
    kube_namespace: KubeNamespace, manifests: list[Manifest]
) -> None:
    assert {"Service", "ConfigMap"} <= {manifest["kind"] for manifest in manifests}
    assert_accepted(kube_namespace, manifests)


@pytest.mark.parametrize("server_side", ["false", "true"])
@pytest.mark.parametrize("mode", DEPLOYMENT_MODES)
def test_manifests_apply_over_those_of_the_previous_release(
    kube_namespace: KubeNamespace, tmp_path: Path, mode: str, server_side: str
) -> None:
    """The API server refuses to change an immutable field."""
    old_dir = extract_source(PREVIOUS_RELEASE, tmp_path, "docs/deploy") / "docs/deploy/kubernetes"
    for directory in (old_dir, MANIFESTS_DIR):
        text = kube_namespace.run("kubectl", "kustomize", str(directory / mode)).stdout
        text = text.replace("namespace: dns\n", f"namespace: {kube_namespace.name}\n")
        result = kube_namespace.run(
            "kubectl", "apply", f"--server-side={server_side}", "-f", "-", stdin=text
        )
        assert result.returncode == 0, result.stderr
    workload = find_workload(render_kustomize(mode))
    stored_spec = kube_namespace.get(workload["kind"], "dnslb")["spec"]
    assert stored_spec.get("strategy") == workload["spec"].get("strategy")


def test_example_secrets_are_valid_and_hold_placeholders(kube_namespace: KubeNamespace) -> None:
    secrets = parse_manifests((MANIFESTS_DIR / "secrets.example.yaml").read_text())
    assert_accepted(kube_namespace, secrets)
    assert all("PUT" in value for secret in secrets for value in secret["stringData"].values())


@pytest.mark.parametrize("mode", DEPLOYMENT_MODES)
def test_api_server_accepts_each_manifest_file_on_its_own(
    kube_namespace: KubeNamespace, mode: str
) -> None:
    """Files that are only overlays are excluded."""
    directory = MANIFESTS_DIR / mode
    kustomization = yaml.safe_load((directory / "kustomization.yaml").read_text())
    resources = {name for name in kustomization["resources"] if name.endswith(".yaml")}
    patches = {patch["path"] for patch in kustomization.get("patches", [])}
    assert {path.name for path in directory.glob("*.yaml")} == {
        "kustomization.yaml",
        *resources,
        *patches,
    }
    for name in resources:
        assert_accepted(kube_namespace, parse_manifests((directory / name).read_text()))


def test_admission_check_fails_for_unknown_fields_and_unrestricted_pods(
    kube_namespace: KubeNamespace,
) -> None:
    bad_workload = copy.deepcopy(find_workload(render_kustomize("raft")))
    assert (
        "replicass"
        in dry_run_apply(
            kube_namespace, {**bad_workload, "spec": {**bad_workload["spec"], "replicass": 3}}
        ).text
    )
    del bad_workload["spec"]["template"]["spec"]["securityContext"]
    with pytest.raises(AssertionError, match="PodSecurity"):
        assert_accepted(kube_namespace, [bad_workload])


def test_objects_share_one_namespace_and_every_selector_matches_the_pods(
    manifests: list[Manifest],
) -> None:
    labels = find_workload(manifests)["spec"]["template"]["metadata"]["labels"]
    selectors = [find_workload(manifests)["spec"]["selector"]["matchLabels"]]
    for manifest in manifests:
        assert manifest["metadata"]["namespace"] == "dns"
        spec = manifest.get("spec", {})
        if manifest["kind"] == "Service":
            selectors.append(spec["selector"])
        if manifest["kind"] == "PodDisruptionBudget":
            selectors.append(spec["selector"]["matchLabels"])
        if manifest["kind"] == "NetworkPolicy":
            selectors.append(spec["podSelector"]["matchLabels"])
    assert len(selectors) >= 4
    for selector in selectors:
        assert selector
        assert selector.items() <= labels.items()


def test_referenced_port_names_match_the_container_ports(manifests: list[Manifest]) -> None:
    pod = Pod(find_workload(manifests), "dnslb-0")
    port_names = {port["name"] for port in pod.container["ports"]}
    policies = [manifest["spec"] for manifest in manifests if manifest["kind"] == "NetworkPolicy"]
    rules = [rule for policy in policies for rule in policy["ingress"]]
    used_ports = {port["port"] for rule in rules for port in rule["ports"]}
    for service in (o for o in manifests if o["kind"] == "Service"):
        used_ports |= {port["targetPort"] for port in service["spec"]["ports"]}
    assert used_ports == port_names


def test_liveness_probe_matches_that_of_the_go_chart(manifests: list[Manifest]) -> None:
    """It is that chart's only probe. `test_guides.py` sends it to running pods."""
    assert Pod(find_workload(manifests), "dnslb-0").probe_target("livenessProbe") == (
        8080,
        "/healthz",
    )


def test_pods_are_confined_beyond_the_restricted_standard(manifests: list[Manifest]) -> None:
    """The API server checks the standard itself."""
    pod = Pod(find_workload(manifests), "dnslb-0")
    assert pod.spec["securityContext"]["runAsUser"] > 0
    assert pod.container["securityContext"] == {
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
    }
    assert pod.spec["terminationGracePeriodSeconds"] > EXIT_TIMEOUT_S
    assert pod.spec["enableServiceLinks"] is False


def test_role_grants_only_the_required_permissions() -> None:
    """These are exactly the permissions that `dnslb.election.kubernetes.client` documents."""
    role = find_manifest(render_kustomize("lease"), "Role")
    granted_access = {
        (group, resource, name, verb)
        for rule in role["rules"]
        for group in rule["apiGroups"]
        for resource in rule["resources"]
        for name in rule.get("resourceNames", ["*"])
        for verb in rule["verbs"]
    }
    resources = (("coordination.k8s.io", "leases"), ("", "configmaps"))
    verbs = ("get", "list", "watch", "update")
    required_access = {
        (*group_resource, "dnslb", verb) for group_resource in resources for verb in verbs
    }
    assert granted_access == required_access | {
        (*group_resource, "*", "create") for group_resource in resources
    }
    raft_objects = render_kustomize("raft")
    assert not [manifest for manifest in raft_objects if manifest["kind"].startswith("Role")]
    assert Pod(find_workload(raft_objects), "dnslb-0").spec["automountServiceAccountToken"] is False


def test_role_allows_the_lease_and_the_configmap_only(kube_namespace: KubeNamespace) -> None:
    for manifest in render_kustomize("lease"):
        if manifest["kind"] in ("ServiceAccount", "Role", "RoleBinding"):
            fields = json.loads(json.dumps(manifest).replace('"dns"', f'"{kube_namespace.name}"'))
            kube_namespace.create(fields.pop("kind"), "dnslb", **fields)
    kube_namespace.wait_allowed({"verb": "create", "resource": "configmaps"})
    with kube_namespace.server.client(kube_namespace.token()) as pod_client:
        for kind in ("Lease", "ConfigMap"):
            collection_path, object_path = (
                kube_namespace.path(kind),
                kube_namespace.path(kind, "dnslb"),
            )
            create_response = pod_client.post(collection_path, json={"metadata": {"name": "dnslb"}})
            assert create_response.status_code == 201, create_response.text
            assert pod_client.get(object_path).status_code == 200
            assert pod_client.put(object_path, json=create_response.json()).status_code == 200
            assert (
                pod_client.get(f"{collection_path}?fieldSelector=metadata.name=dnslb").status_code
                == 200
            )
            for response in (
                pod_client.get(collection_path),
                pod_client.get(kube_namespace.path(kind, "other")),
                pod_client.get(object_path.replace(kube_namespace.name, "default")),
                pod_client.delete(object_path),
                pod_client.patch(object_path, json={}),
            ):
                assert response.status_code == 403
        assert pod_client.get(kube_namespace.path("Secret")).status_code == 403


def test_daemon_takes_no_arguments_that_kubectl_exec_would_miss(manifests: list[Manifest]) -> None:
    """``kubectl exec`` has a pod's variables, but not the arguments of its process."""
    assert Pod(find_workload(manifests), "dnslb-0").command({}, ["dnslb"]) == ["dnslb"]


def test_every_pod_is_a_first_member_at_its_raft_address() -> None:
    """Otherwise a member that lost its volume could bootstrap a second cluster."""
    workload = find_workload(render_kustomize("raft"))
    pods = (Pod(workload, f"dnslb-{i}") for i in range(workload["spec"]["replicas"]))
    environs = [pod.build_environ({}) for pod in pods]
    expected = ",".join(f"{e['INSTANCE_ID']}={e['RAFT_ADDRESS']}" for e in environs)
    assert {environ["RAFT_FIRST_MEMBERS"] for environ in environs} == {expected}


@pytest.mark.parametrize("mode", [*DEPLOYMENT_MODES, "autodns"])
def test_example_configurations_load_in_their_pods(mode: str, tmp_path: Path) -> None:
    """They use their pods' variables, with files at the paths that those name."""
    example_path = MANIFESTS_DIR / (f"{mode}.toml" if mode == "autodns" else f"{mode}/dnslb.toml")
    key_statement = 'key "k." { algorithm hmac-sha256; secret "c2VjcmV0"; };'
    for name in ("provider/autodns-password", "tls/ca.crt", "tls/dnslb-0.crt", "tls/dnslb-0.key"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("secret")
    (tmp_path / "provider/tsig.key").write_text(key_statement)
    (tmp_path / "dnslb.toml").write_text(
        example_path.read_text().replace("/etc/dnslb", str(tmp_path))
    )
    pod = Pod(find_workload(render_kustomize("raft" if mode == "autodns" else mode)), "dnslb-0")
    environ = {n: v.replace("/etc/dnslb", str(tmp_path)) for n, v in pod.build_environ({}).items()}
    config = load_config([], environ)
    assert (config.instance_id, config.owner_id) == ("dnslb-0", "example")
    assert (config.listen, config.port) == ("0.0.0.0", pod.probe_target("readinessProbe")[0])
    assert (config.healthd is not None) == (mode == "raft-with-agents")
