"""Runs the examples of the guide to discovered names, with local paths and ports."""

import json
import re
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import product
from pathlib import Path

import dns.zone
import pytest
import yaml

from tests.deploy.manifests import find_workload, render_chart
from tests.doubles.pki import Authority
from tests.programs import needs_program
from tests.repository import ROOT
from tests.system import daemons
from tests.system.faults.network import NetNamespace
from tests.system.harness import DaemonHarness, Endpoint
from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.kubernetes.kube_objects import delete_object, set_addresses
from tests.system.ports import HOST, free_port
from tests.system.servers.kube_apiserver import KubeApiServer
from tests.system.servers.traefik import Traefik

pytestmark = pytest.mark.slow

GUIDE_TEXT = (ROOT / "docs/guides/discovered-names.md").read_text()


def _code_blocks(language: str) -> list[str]:
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```$", GUIDE_TEXT)


(GRANT_ACCESS_SCRIPT,) = _code_blocks("sh")
TWO_CLUSTERS_TOML, FILE_SOURCE_TOML, DELETE_AFTER_TOML = _code_blocks("toml")
INGRESS_YAML, HELM_VALUES_YAML = _code_blocks("yaml")
RBAC_ROLE, RBAC_BINDING = yaml.safe_load_all(
    (ROOT / "docs/deploy/kubernetes/discover-rbac.yaml").read_text()
)
(EVENTS_SESSION,) = _code_blocks("console")
(NAMES_JSON,) = _code_blocks("json")
SHOP_NAME = "shop.apps.example.org"
FRA_IP, AMS_IP = "127.0.0.1", "127.0.0.2"
ALLOW_LOOPBACK = 'networks = ["127.0.0.0/8"]\n'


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
    _write_config(daemon_harness, FILE_SOURCE_TOML + ALLOW_LOOPBACK)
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
    assert _permissions(granted_rules) == _permissions(RBAC_ROLE["rules"])
    (cluster_role,) = (manifest for manifest in objects if manifest["kind"] == "ClusterRole")
    assert "k8s://*/ingresses" in TWO_CLUSTERS_TOML
    assert ("networking.k8s.io", "ingresses", "list") in _permissions(cluster_role["rules"])
    pod_spec = find_workload(objects)["spec"]["template"]["spec"]
    assert "/etc/dnslb/clusters" in [
        mount["mountPath"] for mount in pod_spec["containers"][0]["volumeMounts"]
    ]


def test_manifest_binds_its_role() -> None:
    assert RBAC_BINDING["roleRef"]["name"] == RBAC_ROLE["metadata"]["name"]


@pytest.fixture
def clusters(daemon_harness: DaemonHarness) -> Iterator[list[KubeNamespace]]:
    """The namespace shop in fra and ams, with the guide's access and its Ingress."""
    (daemon_harness.directory / "docs").symlink_to(ROOT / "docs")
    with ExitStack() as stack:
        namespaces = []
        for site in ("fra", "ams"):
            (daemon_harness.directory / site).mkdir()
            server = KubeApiServer(daemon_harness.directory / site)
            stack.callback(server.stop)
            server.wait_ready()
            server.start_controller_manager("serviceaccount-token")
            admin_client = stack.enter_context(server.client(server.admin_token))
            kube = KubeNamespace(server, admin_client, server.directory, "shop")
            script = GRANT_ACCESS_SCRIPT.replace("fra.yaml", f"{site}.yaml") + "kubectl apply -f -"
            result = kube.run(
                "bash", "-ec", script, stdin=INGRESS_YAML, cwd=daemon_harness.directory
            )
            assert result.returncode == 0, result.stderr
            namespaces.append(kube)
        yield namespaces


def _published_ips(harness: DaemonHarness) -> set[str]:
    zone = dns.zone.from_file(str(harness.zone), "example.org.")
    return {record.to_text() for record in zone.get_rdataset("shop.apps", "A") or ()}


@pytest.mark.long
@needs_program("kubectl")
def test_name_from_two_clusters_fails_over(
    daemon_harness: DaemonHarness, clusters: list[KubeNamespace]
) -> None:
    harness = daemon_harness
    table_toml = f"{TWO_CLUSTERS_TOML}{ALLOW_LOOPBACK}up-after = 0\n"
    for kube, address in zip(clusters, (FRA_IP, AMS_IP), strict=True):
        set_addresses(kube, "ingresses", "web", address)
        harness.endpoints.append(ingress_endpoint := Endpoint(NetNamespace(address)))
        table_toml = table_toml.replace("https:443", f"http:{ingress_endpoint.port}", 1)
    _write_config(harness, table_toml)
    check_result = daemons.run("check", "--config", str(harness.config))
    assert check_result.returncode == 0, check_result
    harness.start()
    harness.wait(lambda: _published_ips(harness) == {FRA_IP})
    harness.wait(lambda: harness.ctl("why", SHOP_NAME).stdout.count("Ingress shop/web") == 2)
    harness.wait(lambda: any(clusters[1].list_objects("Event")))

    assert harness.ctl("drain", "site:fra", "--reason", "test").returncode == 0
    harness.wait(lambda: _published_ips(harness) == {AMS_IP})
    assert harness.ctl("clear", "site:fra").returncode == 0
    harness.wait(lambda: _published_ips(harness) == {FRA_IP})

    clusters[0].server.stop()
    harness.endpoints[0].down()
    harness.wait(lambda: _published_ips(harness) == {AMS_IP})


class Pod(BaseHTTPRequestHandler):
    """An application that fails the table's default path."""

    def do_GET(self) -> None:
        self.send_response(200 if self.path == "/healthz" else 404)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Keep the test's output clean."""


@pytest.fixture
def pod_port() -> Iterator[int]:
    with ThreadingHTTPServer((HOST, free_port()), Pod) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


def _newest_event(kube: KubeNamespace, kind: str) -> str:
    events = [e for e in kube.list_objects("Event") if e["involvedObject"]["kind"] == kind]
    newest = max(events, key=lambda event: int(event["metadata"]["resourceVersion"]), default=None)
    return f"{newest['reason']} {newest['message']}" if newest else ""


def _add_route_sources(harness: DaemonHarness, clusters: list[KubeNamespace]) -> None:
    patch = json.dumps({"rules": RBAC_ROLE["rules"]})
    for kube in clusters:
        result = kube.run("kubectl", "patch", "clusterrole", "dnslb-reader", "--patch", patch)
        assert result.returncode == 0, result.stderr
    config = harness.config.read_text()
    harness.config.write_text(re.sub(r"(.*)/ingresses(.*\n)", r"\g<0>\1/httproutes\2", config))
    assert harness.ctl("reload").returncode == 0


@pytest.mark.long
@needs_program("kubectl")
@needs_program("traefik")
def test_life_of_a_name_behind_traefik_has_true_events_and_no_page(
    daemon_harness: DaemonHarness, clusters: list[KubeNamespace], pod_port: int
) -> None:
    harness = daemon_harness
    port = free_port()
    tls = Authority(harness.directory / "pki").issue(SHOP_NAME)
    fra = Traefik(clusters[0], FRA_IP, port, tls)
    ams = Traefik(clusters[1], AMS_IP, port, tls)
    sent = harness.directory / "sent"
    command = harness.directory / "notify"
    command.write_text(f"#!/bin/sh\ncat >>{sent}\n")
    command.chmod(0o700)
    table_toml = TWO_CLUSTERS_TOML.replace(":443", f":{port}") + ALLOW_LOOPBACK
    _write_config(harness, f'{table_toml}ca = "{tls.ca}"\n[notify]\ncommand = "{command}"\n')

    def expect(kind: str, pattern: str, address: str) -> None:
        harness.wait(lambda: bool(re.match(pattern, _newest_event(fra.kube, kind))))
        assert _published_ips(harness) == {address}
        assert "critical" not in {
            alert["severity"] for alert in harness.json("status")["attention"]
        }

    published = rf"Published {SHOP_NAME}: DNS has {FRA_IP}\. The health check passes\.$"
    for traefik in (fra, ams):
        traefik.scale(1, pod_port)
    harness.start()
    harness.wait(lambda: _newest_event(ams.kube, "Ingress").startswith("Published"))
    expect("Ingress", published, FRA_IP)
    command_line, *documented_lines = EVENTS_SESSION.replace("192.0.2.1", FRA_IP).splitlines()
    printed = fra.kube.run(*command_line.split()[1:]).stdout
    # A check that ran before Traefik had the route adds an Event, which widens the columns.
    printed_rows = [line.split() for line in printed.splitlines()]
    assert all(line.split() in printed_rows for line in documented_lines), printed

    fra.scale(0, pod_port)
    cause = rf"{FRA_IP} at site fra .* HTTP 404\. Check that the backend Service has ready pods"
    expect("Ingress", f"FailedOver .* failed over to {AMS_IP}, because .* {cause}", AMS_IP)
    fra.scale(1, pod_port)
    expect("Ingress", published, FRA_IP)

    _add_route_sources(harness, clusters)
    metadata = yaml.safe_load(INGRESS_YAML)["metadata"]
    for traefik in (fra, ams):
        traefik.apply_route(SHOP_NAME, labels=metadata["labels"])
    harness.wait(lambda: _newest_event(ams.kube, "HTTPRoute").startswith("Published"))
    expect("HTTPRoute", published, FRA_IP)
    for traefik in (fra, ams):
        traefik.apply_route(SHOP_NAME, **metadata)
        delete_object(traefik.kube, "ingresses", "web")
    expect("Ingress", "Released .* but another object", FRA_IP)
    expect("HTTPRoute", published, FRA_IP)

    for traefik in (ams, fra):
        delete_object(traefik.kube, "httproutes", "web")
    expect("HTTPRoute", "Released .* Its records stay in DNS without failover", FRA_IP)
    # The warning about the released name takes a minute, so any page would have come before it.
    harness.wait(lambda: sent.exists() and "no longer declared" in sent.read_text())
    assert '"critical"' not in sent.read_text()
