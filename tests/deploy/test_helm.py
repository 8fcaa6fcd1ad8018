"""The Helm chart renders the same objects as the plain manifests, and each value works."""

import copy
import json
import re
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.deploy.admission import assert_accepted, dry_run_apply
from tests.deploy.manifests import (
    CHART_DIR,
    DEPLOYMENT_MODES,
    Manifest,
    Pod,
    find_manifest,
    find_workload,
    parse_manifests,
    render_chart,
    render_kustomize,
    run_helm,
)
from tests.repository import ROOT
from tests.system.kubernetes.kube_namespace import KubeNamespace

pytestmark = pytest.mark.slow

HELM_LABELS = {"app.kubernetes.io/version", "app.kubernetes.io/managed-by", "helm.sh/chart"}
ELECTIONS = ("raft", "k8s")
VALUES_BY_MODE = {
    "raft": "election=raft",
    "raft-with-agents": "agents.enabled=true",
    "lease": "election=k8s",
}


def normalize_manifests(objects: list[Manifest]) -> list[Manifest]:
    """Remove what each tool adds: digests, labels, and the API's defaults."""
    text = re.sub(r"dnslb-config-[a-z0-9]{10}\b", "dnslb-config", json.dumps(objects))
    manifests: list[Manifest] = json.loads(text)
    for manifest in manifests:
        for label in HELM_LABELS:
            manifest["metadata"]["labels"].pop(label, None)
        template = manifest.get("spec", {}).get("template")
        if template is None:
            continue
        template["metadata"].pop("annotations", None)
        (container,) = template["spec"]["containers"]
        assert container.pop("imagePullPolicy", "IfNotPresent") == "IfNotPresent"
        list_keys = ("volumeMounts", "env", "ports")
        for named_items in (*(container[key] for key in list_keys), template["spec"]["volumes"]):
            named_items.sort(key=lambda item: str(item["name"]))
    return sorted(manifests, key=lambda manifest: (manifest["kind"], manifest["metadata"]["name"]))


@pytest.mark.parametrize("mode", DEPLOYMENT_MODES)
def test_chart_renders_the_same_objects_as_the_plain_manifests(mode: str) -> None:
    config = find_manifest(render_kustomize(mode), "ConfigMap")["data"]["dnslb.toml"]
    manifests = render_chart("--set", VALUES_BY_MODE[mode], "--set-literal", f"config={config}")
    chart_objects, plain_objects = (
        normalize_manifests(manifests),
        normalize_manifests(render_kustomize(mode)),
    )
    assert [(o["kind"], o["metadata"]["name"]) for o in chart_objects] == [
        (manifest["kind"], manifest["metadata"]["name"]) for manifest in plain_objects
    ]
    for chart_object, plain_object in zip(chart_objects, plain_objects, strict=True):
        assert chart_object == plain_object


def test_default_config_matches_the_plain_manifests() -> None:
    values = yaml.safe_load((CHART_DIR / "values.yaml").read_text())
    plain_config = find_manifest(render_kustomize("raft"), "ConfigMap")["data"]["dnslb.toml"]
    config = tomllib.loads(values["config"])
    # The chart omits host-header, because an upgrade with default values must not change a check.
    config["lb"] = {
        name: {"host-header": name, "endpoints": urls} for name, urls in config["lb"].items()
    }
    assert config == tomllib.loads(plain_config)


def test_helm_finds_nothing_wrong() -> None:
    for election in ELECTIONS:
        lint_result = run_helm(
            "lint", "--strict", "--quiet", str(CHART_DIR), "--set", f"election={election}"
        )
        assert lint_result.returncode == 0, lint_result.stdout


@pytest.mark.parametrize(
    ("setting", "expected_error"),
    [
        ("election=paxos", "/election"),
        ("replicas=-1", "/replicas"),
        ("replicas=0,replicaCount=3", "replicaCount"),
        ("dnsPolicy=Cluster", "/dnsPolicy"),
        ("replicaCount=10", "/replicaCount"),
        ("replicas=3,replicaCount=5", "replicaCount"),
        ("image.digest=latest", "/image/digest"),
        ("replica=3", "replica"),
        ("raft.storage.size=lots", "/raft/storage/size"),
        ("k8s.lockName=No", "/k8s/lockName"),
        ("discovery.services={front}", "/discovery/services"),
        ("config=", "/config"),
        ("agents.enabled=true,election=k8s", "/election"),
    ],
)
def test_wrong_values_are_refused(setting: str, expected_error: str) -> None:
    helm_result = run_helm("template", "dnslb", str(CHART_DIR), "--set", setting)
    assert helm_result.returncode != 0
    assert expected_error in helm_result.stderr


IMAGE_DIGEST = f"sha256:{'0a' * 32}"
SIDECAR_CONTAINER = {
    "name": "sidecar",
    "image": "r.example.org/s",
    "volumeMounts": [{"name": "more", "mountPath": "/more"}],
    "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
}
SPREAD_CONSTRAINT = {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway"}
ALL_VALUES: dict[str, Any] = {
    "component": "public",
    "extraContainers": [SIDECAR_CONTAINER],
    "extraInitContainers": [{**SIDECAR_CONTAINER, "name": "init"}],
    "dnsPolicy": "None",
    "dnsConfig": {"nameservers": ["192.0.2.53"]},
    "topologySpreadConstraints": [
        SPREAD_CONSTRAINT,
        {**SPREAD_CONSTRAINT, "topologyKey": "rack", "labelSelector": {}},
    ],
    "replicaCount": 5,
    "commonLabels": {"team": "dns", "app.kubernetes.io/name": "not ours"},
    "image": {"repository": "r.example.org/d", "tag": "2", "digest": IMAGE_DIGEST},
    "imagePullSecrets": [{"name": "pull"}],
    "providerSecret": "",
    "extraArgs": ["-debug", "-drift", "report"],
    "extraEnv": [{"name": "AUTODNS_USERNAME", "value": "u"}],
    "extraVolumes": [{"name": "more", "emptyDir": {}}],
    "extraVolumeMounts": [{"name": "more", "mountPath": "/more"}],
    "raft": {"tlsSecret": "t", "storage": {"className": "fast"}},
    "agents": {"serviceType": "LoadBalancer"},
    "k8s": {"lockName": "lock"},
    "serviceAccount": {"name": "robot", "annotations": {"a": "b"}},
    "networkPolicy": {"enabled": False},
    "podSecurityContext": {"runAsUser": None, "runAsGroup": None, "fsGroup": None},
    "securityContext": {"readOnlyRootFilesystem": False},
    "priorityClassName": "system-cluster-critical",
    "nodeSelector": {"disk": "ssd"},
    "affinity": {"nodeAffinity": {}},
    "tolerations": [{"operator": "Exists"}],
    "podAnnotations": {"a": "b"},
    "podLabels": {"c": "d"},
}
PASS_THROUGH_KEYS = (
    "imagePullSecrets",
    "priorityClassName",
    "nodeSelector",
    "affinity",
    "tolerations",
)
PASS_THROUGH_KEYS += ("dnsPolicy", "dnsConfig")


def test_every_chart_value_is_in_the_schema_and_tested() -> None:
    value_keys = yaml.safe_load((CHART_DIR / "values.yaml").read_text()).keys()
    schema_keys = json.loads((CHART_DIR / "values.schema.json").read_text())["properties"].keys()
    assert schema_keys - {"global"} == value_keys
    tested_keys = {
        "election",
        "config",
        "replicas",
        "resources",
        "nameOverride",
        "fullnameOverride",
    }
    tested_keys |= {
        "serviceMonitor",
        "prometheusRule",
        "checkSecrets",
        "enabled",
        "rbac",
        "hostNetwork",
    }
    tested_keys |= {"discovery"}
    assert value_keys == ALL_VALUES.keys() | tested_keys


@pytest.mark.parametrize("election", ELECTIONS)
def test_every_value_takes_effect(
    kube_namespace: KubeNamespace, election: str, tmp_path: Path
) -> None:
    """Under another name, in which all names must agree."""
    path = tmp_path / "values.yaml"
    values = copy.deepcopy({"election": election, **ALL_VALUES})
    values["agents"]["enabled"] = election == "raft"
    path.write_text(yaml.safe_dump(values))
    helm_result = run_helm(
        "template", "east", str(CHART_DIR), "--values", str(path), "--namespace", "n"
    )
    assert helm_result.returncode == 0, helm_result.stderr
    objects = [manifest for manifest in yaml.safe_load_all(helm_result.stdout) if manifest]
    assert_accepted(kube_namespace, objects)
    for manifest in objects:
        assert manifest["metadata"]["namespace"] == "n"
        assert manifest["metadata"]["labels"]["team"] == "dns"
        assert manifest["metadata"]["labels"]["app.kubernetes.io/name"] == "dnslb"
    names = {manifest["metadata"]["name"] for manifest in objects}
    assert {name for name in names if not name.startswith("east-dnslb")} == {"robot"}
    assert "NetworkPolicy" not in {manifest["kind"] for manifest in objects}
    assert find_manifest(objects, "ServiceAccount")["metadata"]["annotations"] == {"a": "b"}
    chart_workload = find_workload(objects)
    pod = Pod(chart_workload, "east-dnslb-0", "n")
    assert chart_workload["spec"]["replicas"] == 5
    assert pod.container["image"] == f"r.example.org/d@{IMAGE_DIGEST}"
    assert pod.container["args"][-3:] == ["-debug", "-drift", "report"]
    assert pod.container["env"][-1] == {"name": "AUTODNS_USERNAME", "value": "u"}
    for key in PASS_THROUGH_KEYS:
        assert pod.spec[key] == ALL_VALUES[key]
    assert pod.spec["containers"][1:] == [SIDECAR_CONTAINER]
    assert pod.spec["initContainers"] == ALL_VALUES["extraInitContainers"]
    spread_selectors = [
        constraint["labelSelector"] for constraint in pod.spec["topologySpreadConstraints"]
    ]
    assert spread_selectors == [chart_workload["spec"]["selector"], {}]
    assert pod.spec["serviceAccountName"] == "robot"
    assert not {"runAsUser", "runAsGroup", "fsGroup"} & pod.spec["securityContext"].keys()
    assert pod.spec["securityContext"]["runAsNonRoot"] is True
    assert pod.container["securityContext"]["readOnlyRootFilesystem"] is False
    metadata = chart_workload["spec"]["template"]["metadata"]
    assert metadata["annotations"]["a"] == "b"
    assert metadata["labels"].items() >= {"c": "d", "team": "dns"}.items()
    assert "team" not in chart_workload["spec"]["selector"]["matchLabels"], (
        "it cannot be changed later"
    )
    assert "/etc/dnslb/provider" not in pod.mounts
    assert pod.mounts["/more"][1] == {"name": "more", "emptyDir": {}}
    if election == "raft":
        assert pod.mounts["/etc/dnslb/tls"][1]["secret"]["secretName"] == "t"
        assert chart_workload["spec"]["serviceName"] in names
        address = pod.build_environ({})["RAFT_ADDRESS"]
        assert address == f"east-dnslb-0.{chart_workload['spec']['serviceName']}:3648"
        (claim,) = chart_workload["spec"]["volumeClaimTemplates"]
        assert claim["spec"]["storageClassName"] == "fast"
        assert find_manifest(objects, "Service", "agents")["spec"]["type"] == "LoadBalancer"
    else:
        assert pod.build_environ({})["K8S_LOCK_NAME"] == "lock"
        lock_names = {
            name
            for rule in find_manifest(objects, "Role")["rules"]
            for name in rule.get("resourceNames", [])
        }
        assert lock_names == {"lock"}
        (subject,) = find_manifest(objects, "RoleBinding")["subjects"]
        assert subject["name"] == "robot"


@pytest.mark.parametrize(
    ("setting", "name"),
    [
        ("fullnameOverride=edge", "edge"),
        ("nameOverride=names", "dnslb-names"),
        ("nameOverride=dns", "dnslb"),
    ],
)
def test_the_name_can_be_chosen(setting: str, name: str) -> None:
    objects = render_chart("--set", setting)
    assert find_workload(objects)["metadata"]["name"] == name
    assert {o["metadata"]["name"].removeprefix(name)[:1] for o in objects} == {"", "-"}


def first_members(**values: object) -> str | None:
    arguments = (a for key, v in values.items() for a in ("--set-json", f"{key}={json.dumps(v)}"))
    pod = Pod(find_workload(render_chart(*arguments)), "dnslb-0")
    return pod.build_environ({}).get("RAFT_FIRST_MEMBERS")


@pytest.mark.parametrize("count", [1, 5])
def test_all_pods_are_first_members(count: int) -> None:
    expected = ",".join(f"lb-{i}=lb-{i}.lb-raft:3648" for i in range(count))
    assert first_members(replicaCount=count, fullnameOverride="lb") == expected


def test_first_members_follow_a_custom_raft_address() -> None:
    extra_env = [{"name": "RAFT_ADDRESS", "value": "$(POD_NAME).example.net:1"}]
    assert first_members(replicaCount=1, extraEnv=extra_env) == "dnslb-0=dnslb-0.example.net:1"


@pytest.mark.parametrize(
    "values",
    [
        {"extraArgs": ["--raft-bootstrap"]},
        {"extraEnv": [{"name": "RAFT_BOOTSTRAP", "value": "true"}]},
        {"config": 'owner-id = "a"\nraft-first-members = ["a=a:1"]'},
        {"extraEnv": [{"name": "RAFT_ADDRESS", "value": "$(POD_NAME).$(DOMAIN):3648"}]},
    ],
)
def test_chart_sets_no_first_members_that_would_break_an_existing_release(
    values: dict[str, object],
) -> None:
    assert first_members(**values) is None


def test_service_monitor_and_prometheus_rule_are_rendered() -> None:
    """The alerts as they are, and a job for the installation."""
    enable_flags = "serviceMonitor.enabled=true,prometheusRule.enabled=true"
    manifests = render_chart(
        "--set", f"{enable_flags},serviceMonitor.labels.release=p,prometheusRule.labels.release=p"
    )
    rule, monitor = (
        find_manifest(manifests, "PrometheusRule"),
        find_manifest(manifests, "ServiceMonitor"),
    )
    shipped_rules = yaml.safe_load((ROOT / "docs/deploy/prometheus/dnslb.rules.yml").read_text())
    assert rule["spec"] == shipped_rules
    assert {manifest["metadata"]["labels"]["release"] for manifest in (rule, monitor)} == {"p"}
    (endpoint,) = monitor["spec"]["endpoints"]
    ports_by_service = {
        manifest["metadata"]["name"]: {port["name"] for port in manifest["spec"]["ports"]}
        for manifest in manifests
        if manifest["kind"] == "Service"
        and monitor["spec"]["selector"]["matchLabels"].items()
        <= manifest["metadata"]["labels"].items()
    }
    assert [name for name in ports_by_service if endpoint["port"] in ports_by_service[name]] == [
        "dnslb-metrics"
    ]


def test_a_lock_may_have_dots() -> None:
    manifests = render_chart("--set", "election=k8s,k8s.lockName=dnslb.eu-1")
    assert (
        Pod(find_workload(manifests), "dnslb-a").build_environ({})["K8S_LOCK_NAME"] == "dnslb.eu-1"
    )


def test_extra_args_reach_the_daemon() -> None:
    manifests = render_chart("--set", "extraArgs={-debug,-owner-id,two words}")
    command = Pod(find_manifest(manifests, "StatefulSet"), "dnslb-0").command({}, ["dnslb"])
    assert command == ["dnslb", "-debug", "-owner-id", "two words"]


@pytest.mark.parametrize("election", ELECTIONS)
def test_web_sidecar_shares_the_directory_of_the_control_socket(
    kube_namespace: KubeNamespace, election: str
) -> None:
    values = str(CHART_DIR.with_name("web-sidecar.yaml"))
    manifest = find_workload(render_chart("--set", f"election={election}", "--values", values))
    response = dry_run_apply(kube_namespace, manifest)
    assert response.is_success, response.text
    daemon, web = response.json()["spec"]["template"]["spec"]["containers"]
    (mount,) = web["volumeMounts"]
    assert {"name": mount["name"], "mountPath": mount["mountPath"]} in daemon["volumeMounts"]
    assert (web["command"], web["securityContext"]) == (
        ["dnslbctl", "web"],
        daemon["securityContext"],
    )


@pytest.mark.parametrize("election", ELECTIONS)
def test_host_network_keeps_cluster_dns_and_needs_no_spare_node(
    kube_namespace: KubeNamespace, election: str
) -> None:
    manifest = find_workload(render_chart("--set", f"election={election},hostNetwork=true"))
    response = dry_run_apply(kube_namespace, manifest)
    assert response.is_success, response.text
    spec = response.json()["spec"]
    assert spec["template"]["spec"]["hostNetwork"] is True
    assert spec["template"]["spec"]["dnsPolicy"] == "ClusterFirstWithHostNet"
    if election == "k8s":
        assert spec["strategy"]["rollingUpdate"] == {"maxSurge": 0, "maxUnavailable": "99%"}


def test_replicas_rbac_and_spread_can_be_turned_off(kube_namespace: KubeNamespace) -> None:
    overrides = ("election=k8s,replicaCount=0,rbac.create=false", "topologySpreadConstraints=[]")
    manifests = render_chart("--set", overrides[0], "--set-json", overrides[1])
    assert_accepted(kube_namespace, manifests)
    assert find_workload(manifests)["spec"]["replicas"] == 0
    assert "topologySpreadConstraints" not in Pod(find_workload(manifests), "dnslb-a").spec
    kinds = {manifest["kind"] for manifest in manifests}
    assert kinds & {"Role", "RoleBinding", "ServiceAccount"} == {"ServiceAccount"}


def test_values_that_look_like_other_yaml_stay_strings(kube_namespace: KubeNamespace) -> None:
    config = "  # indented\nowner-id = 'example'\n"
    flags = ("--set-string", "election=k8s,k8s.lockName=1", "--set-literal", f"config={config}")
    manifests = parse_manifests(
        run_helm("template", "2026", str(CHART_DIR), "--namespace", "53", *flags).stdout
    )
    assert {manifest["metadata"]["namespace"] for manifest in manifests} == {"53"}
    assert find_manifest(manifests, "ConfigMap")["data"]["dnslb.toml"] == config
    # The name of a Service must begin with a letter.
    assert_accepted(
        kube_namespace, (manifest for manifest in manifests if manifest["kind"] != "Service")
    )
