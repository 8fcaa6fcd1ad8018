"""Runs the examples of the guide to discovered names, with local paths and ports."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import product
from pathlib import Path

import dns.zone
import pytest
import yaml

from tests.deploy.manifests import find_workload, render_chart
from tests.system import daemons
from tests.system.faults.network import NetNamespace
from tests.system.harness import DaemonHarness, Endpoint
from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.kubernetes.kube_objects import set_addresses
from tests.system.servers.kube_apiserver import KubeApiServer
from tests.tidy import ROOT

pytestmark = pytest.mark.slow

GUIDE_TEXT = (ROOT / "docs/guides/discovered-names.md").read_text()


def _code_blocks(language: str) -> list[str]:
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```$", GUIDE_TEXT)


(GRANT_ACCESS_SCRIPT,) = _code_blocks("sh")
TWO_CLUSTERS_TOML, FILE_SOURCE_TOML, DELETE_AFTER_TOML = _code_blocks("toml")
INGRESS_YAML, RBAC_RULES_YAML, HELM_VALUES_YAML = _code_blocks("yaml")
(NAMES_JSON,) = _code_blocks("json")
SHOP_NAME = "shop.apps.example.org"


@pytest.fixture
def daemon_harness(tmp_path: Path) -> Iterator[DaemonHarness]:
    harness = DaemonHarness(tmp_path, endpoints=0)
    yield harness
    harness.close()


def _write_config(harness: DaemonHarness, table_toml: str) -> None:
    base_config = harness.config.read_text().partition("[lb.")[0]
    harness.config.write_text(
        base_config + table_toml.replace("/etc/dnslb", str(harness.directory))
    )


def test_tables_are_valid(daemon_harness: DaemonHarness) -> None:
    (daemon_harness.directory / "names.json").write_text(NAMES_JSON)
    _write_config(daemon_harness, TWO_CLUSTERS_TOML + FILE_SOURCE_TOML + DELETE_AFTER_TOML)
    check_result = daemons.run("check", "--offline", "--config", str(daemon_harness.config))
    assert check_result.returncode == 0, check_result


def test_targets_file_declares_its_name(daemon_harness: DaemonHarness) -> None:
    daemon_harness.endpoints.append(endpoint := Endpoint())
    names_json = re.sub(r"192\.0\.2\.\d", f"127.0.0.1:{endpoint.port}", NAMES_JSON)
    (daemon_harness.directory / "names.json").write_text(names_json)
    _write_config(daemon_harness, FILE_SOURCE_TOML)
    daemon_harness.start()
    daemon_harness.wait(lambda: daemon_harness.ctl("why", "wiki.vm.example.org").returncode == 0)
    assert re.search(
        r"declared by .*names\.json", daemon_harness.ctl("why", "wiki.vm.example.org").stdout
    )


def _permissions(rules: list[dict[str, list[str]]]) -> set[tuple[str, ...]]:
    return {
        permission
        for rule in rules
        for permission in product(rule["apiGroups"], rule["resources"], rule["verbs"])
    }


def test_helm_values_grant_the_listed_rules_and_mount_the_kubeconfigs(tmp_path: Path) -> None:
    (values_file := tmp_path / "values.yaml").write_text(HELM_VALUES_YAML)
    objects = render_chart("--values", str(values_file))
    granted_rules = [rule for manifest in objects for rule in manifest.get("rules", ())]
    assert _permissions(granted_rules) == _permissions(yaml.safe_load(RBAC_RULES_YAML))
    pod_spec = find_workload(objects)["spec"]["template"]["spec"]
    assert "/etc/dnslb/clusters" in [
        mount["mountPath"] for mount in pod_spec["containers"][0]["volumeMounts"]
    ]


def test_manifest_grants_the_listed_rules() -> None:
    manifest_text = (ROOT / "docs/deploy/kubernetes/discover-rbac.yaml").read_text()
    role, binding = yaml.safe_load_all(manifest_text)
    assert role["rules"] == yaml.safe_load(RBAC_RULES_YAML)
    assert binding["roleRef"]["name"] == role["metadata"]["name"]


@pytest.mark.long
@pytest.mark.usefixtures("kube_apiserver")  # skips the test if the programs are missing
def test_name_from_two_clusters_fails_over(daemon_harness: DaemonHarness) -> None:
    def published_ips() -> set[str]:
        rdataset = dns.zone.from_file(str(daemon_harness.zone), "example.org.").get_rdataset(
            "shop.apps", "A"
        )
        return {record.to_text() for record in rdataset or ()}

    with ExitStack() as stack:
        table_toml = f"{TWO_CLUSTERS_TOML}up-after = 0\n"
        servers_by_site = {}
        for site in ("fra", "ams"):
            (daemon_harness.directory / site).mkdir()
            servers_by_site[site] = KubeApiServer(daemon_harness.directory / site)
            stack.callback(servers_by_site[site].stop)
        for (site, server), address in zip(
            servers_by_site.items(), ("127.0.0.1", "127.0.0.2"), strict=True
        ):
            server.wait_ready()
            admin_client = stack.enter_context(server.client(server.admin_token))
            kube = KubeNamespace(server, admin_client, server.directory)
            script = GRANT_ACCESS_SCRIPT.replace("fra.yaml", f"{site}.yaml")
            script += "kubectl create namespace shop\nkubectl apply -f -\n"
            script_result = kube.run(
                "bash", "-ec", script, stdin=INGRESS_YAML, cwd=daemon_harness.directory
            )
            assert script_result.returncode == 0, script_result.stderr
            kube.name = "shop"
            set_addresses(kube, "ingresses", "web", address)
            daemon_harness.endpoints.append(ingress_endpoint := Endpoint(NetNamespace(address)))
            table_toml = table_toml.replace("https:443", f"http:{ingress_endpoint.port}", 1)
        _write_config(daemon_harness, table_toml)
        script_result = daemons.run("check", "--config", str(daemon_harness.config))
        assert script_result.returncode == 0, script_result
        daemon_harness.start()
        daemon_harness.wait(lambda: published_ips() == {"127.0.0.1"})
        daemon_harness.wait(
            lambda: daemon_harness.ctl("why", SHOP_NAME).stdout.count("Ingress shop/web") == 2
        )

        daemon_harness.wait(lambda: any(kube.list_objects("Event")))

        assert daemon_harness.ctl("drain", "site:fra", "--reason", "test").returncode == 0
        daemon_harness.wait(lambda: published_ips() == {"127.0.0.2"})
        assert daemon_harness.ctl("clear", "site:fra").returncode == 0
        daemon_harness.wait(lambda: published_ips() == {"127.0.0.1"})

        servers_by_site["fra"].stop()
        daemon_harness.endpoints[0].down()
        daemon_harness.wait(lambda: published_ips() == {"127.0.0.2"})
