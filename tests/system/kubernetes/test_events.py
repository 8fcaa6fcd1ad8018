"""A team with only ``kubectl describe`` learns what happens to its names, on a real API server."""

import ssl
import threading
from collections.abc import Iterator, Sequence
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.doubles.pki import Authority
from tests.system.harness import ZONE, DaemonHarness
from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.kubernetes.kube_objects import (
    accept_route,
    create_ingress,
    create_object,
    create_route,
    define_httproute_crd,
    delete_object,
    grant_cluster_role,
    patch_object,
    set_addresses,
)
from tests.system.ports import free_port
from tests.system.servers.web_servers import WebServers

pytestmark = pytest.mark.slow

DOMAIN, TLS_DOMAIN = "apps.example.org", "tls.example.org"
IP_A, IP_B = "127.0.0.1", "127.0.0.2"
RESOURCES = ("ingresses", "httproutes", "gateways")
EVENTS_RULE = {"apiGroups": [""], "resources": ["events"], "verbs": ["create"]}
FOREIGN_RECORDS = "old.apps IN A 192.0.2.9\ndocs.apps IN CNAME mail\n*.wild.apps IN A 192.0.2.9\n"


class Application(BaseHTTPRequestHandler):
    """Returns 200 for /healthz, and otherwise the status in the host's first label, if any."""

    def do_GET(self) -> None:
        label = self.headers["Host"].partition(".")[0]
        is_healthy = self.path == "/healthz" or not label.isdigit()
        self.send_response(200 if is_healthy else int(label))
        self.send_header("Location", "https://login.example.net/?token=hunter2")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Keep the test's output clean."""


class Platform:
    """dnslb with a zone file, an ingress controller, and one team's namespace."""

    def __init__(self, kube: KubeNamespace, directory: Path) -> None:
        self.kube = kube
        self.labels = {"dnslb": kube.name}
        self.harness = DaemonHarness(directory, endpoints=0)
        self.harness.zone.write_text(ZONE + FOREIGN_RECORDS)
        self.servers = [ThreadingHTTPServer((IP_A, free_port()), Application) for _ in range(2)]
        self.port, self.tls_port = (server.server_port for server in self.servers)
        certificate = Authority(directory / "pki").issue("rival.example.org")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate.cert, certificate.key)
        self.servers[1].socket = context.wrap_socket(self.servers[1].socket, server_side=True)
        for server in self.servers:
            threading.Thread(target=server.serve_forever, daemon=True).start()

    def start(self, rules: list[dict[str, list[str]]], readable: Sequence[str] = RESOURCES) -> None:
        define_httproute_crd(self.kube)
        kubeconfig = self.kube.kubeconfig(rules)
        grant_cluster_role(self.kube, "*", readable)
        query = f"selector=dnslb%3D{self.kube.name}&kubeconfig={kubeconfig}"
        kinds = ("ingresses", "httproutes")
        sources = [f"k8s://*/{kind}?{query}&check=http:{self.port}/" for kind in kinds]
        tls_source = f"k8s://{self.kube.name}/ingresses?{query}&check=https:{self.tls_port}/"
        self.harness.config.write_text(
            self.harness.config.read_text().partition("[lb.")[0]
            + f'[discover."{DOMAIN}"]\nfrom = {sources}\nup-after = 0\n'
            + 'networks = ["127.0.0.0/8"]\n'
            + f'[discover."{TLS_DOMAIN}"]\nfrom = "{tls_source.replace("%3D", "-tls%3D")}"\n'
            + 'networks = ["127.0.0.0/8"]\n'
        )
        self.harness.start()

    def declare(self, name: str, *addresses: str, host: str = "", **metadata: object) -> None:
        hosts = [host or f"{name.removeprefix('http-')}.{DOMAIN}"]
        create_ingress(self.kube, name, hosts, *addresses, **{"labels": self.labels, **metadata})

    def wait_event(self, name: str, reason: str, *phrases: str, kind: str = "ingress") -> None:
        """Wait for an Event, and require ``kubectl describe`` to show it with these phrases."""

        def is_recorded() -> bool:
            return any(
                (event["involvedObject"]["name"], event["reason"]) == (name, reason)
                for event in self.kube.list_objects("Event")
            )

        self.harness.wait(is_recorded)
        events_text = self.kube.run("kubectl", "describe", kind, name).stdout.partition("Events:")[
            2
        ]
        line = next(line for line in events_text.splitlines() if f" {reason} " in line)
        assert all(phrase in line for phrase in phrases), line

    def close(self) -> None:
        self.harness.close()
        for server in self.servers:
            server.shutdown()
            server.server_close()


@pytest.fixture
def platform(kube_namespace: KubeNamespace, tmp_path: Path) -> Iterator[Platform]:
    platform = Platform(kube_namespace, tmp_path)
    yield platform
    platform.close()


def test_common_mistakes_are_explained_by_kubectl_describe(platform: Platform) -> None:
    kube = platform.kube
    platform.start([EVENTS_RULE])
    rival = KubeNamespace(kube.server, kube.admin, kube.directory)
    create_ingress(rival, "theirs", [f"taken.{DOMAIN}"], IP_A, labels=platform.labels)
    platform.harness.wait(lambda: "taken" in platform.harness.zone.read_text())
    for name in ("http-302", "http-401", "http-404", "http-503", "taken", "old", "docs"):
        platform.declare(name, IP_A)
    platform.declare("no-address")
    platform.declare("star", IP_A, host=f"*.{DOMAIN}")
    platform.declare("shadowed", IP_A, host=f"web.wild.{DOMAIN}")
    platform.declare("typo", IP_A, host="web.app.example.org")
    platform.declare("path", IP_A, annotations={"dnslb/path": "healthz"})
    platform.declare("tls", IP_A, host=f"web.{TLS_DOMAIN}", labels={"dnslb-tls": kube.name})
    create_object(kube, "gateways", "edge")
    set_addresses(kube, "gateways", "edge", IP_A)
    create_route(kube, "route", [f"route.{DOMAIN}"], {"name": "edge"}, labels=platform.labels)
    accept_route(kube, "route", refusing_parents=[{"name": "edge"}])

    platform.wait_event("http-302", "CheckFailed", "redirect to https://login", "dnslb/path")
    platform.wait_event("http-401", "CheckFailed", "HTTP 401", "dnslb/path", "without a login")
    platform.wait_event("http-404", "CheckFailed", "path /)", "HTTP 404", "dnslb/path")
    platform.wait_event("http-503", "CheckFailed", "HTTP 503", "ready pods", f"DNS has {IP_A}")
    platform.wait_event("tls", "CheckFailed", "certificate", "TLS Secret")
    platform.wait_event("taken", "Refused", "belongs to another namespace")
    platform.wait_event("old", "Held", "records that dnslb did not create")
    platform.wait_event("docs", "Blocked", "CNAME")
    platform.wait_event("shadowed", "Held", "wildcard record")
    platform.wait_event("no-address", "Pending", "no address yet", "ingressClassName")
    platform.wait_event("star", "Refused", "wildcard")
    platform.wait_event("typo", "Ignored", f"only hosts below {DOMAIN}")
    platform.wait_event("path", "Refused", "dnslb/path has an invalid path 'healthz'")
    platform.wait_event("route", "Refused", "NotAllowedByListeners", kind="httproute")
    messages = " ".join(event["message"] for event in kube.list_objects("Event"))
    assert not [text for text in (rival.name, "theirs", "rival", "hunter2") if text in messages]

    assert "has rejected the route" in platform.harness.ctl("why", f"route.{DOMAIN}").stderr
    assert "dnslb/path" in platform.harness.ctl("why", f"path.{DOMAIN}").stderr
    alerts = platform.harness.json("status")["attention"]
    assert "critical" not in {alert["severity"] for alert in alerts}
    assert {a["namespace"] for a in alerts if a["kind"] == "declaration-refused"} == {kube.name}

    patch_object(
        kube, "ingresses", "http-401", metadata={"annotations": {"dnslb/path": "/healthz"}}
    )
    platform.wait_event("http-401", "Published", f"401.{DOMAIN}: DNS has {IP_A}")


def test_name_is_published_fails_over_and_is_released(platform: Platform) -> None:
    second_server = WebServers(platform.port, [IP_B])
    platform.start([EVENTS_RULE])
    platform.declare("web", IP_A, IP_B)
    platform.wait_event("web", "Published", f"DNS has {IP_A}, {IP_B}.")
    second_server.close(IP_B)
    platform.wait_event("web", "FailedOver", f"failed over to {IP_A}", IP_B, "connection refused")
    patch_object(platform.kube, "ingresses", "web", metadata={"labels": None})
    platform.wait_event("web", "Released", "stay in DNS without failover")
    assert len(platform.kube.list_objects("Event")) == 3


def test_name_of_a_deleted_object_is_released_while_a_source_is_unreadable(
    platform: Platform,
) -> None:
    name = f"web.{DOMAIN}"
    harness = platform.harness
    platform.start([EVENTS_RULE], readable=["ingresses"])
    platform.declare("web", IP_A)
    platform.wait_event("web", "Published")
    assert "is still declared" in harness.ctl("release", name).stderr
    delete_object(platform.kube, "ingresses", "web")
    harness.wait(lambda: "declared_by" not in harness.json(f"why/{name}"))
    assert "no readable source declares" in harness.json(f"why/{name}")["notes"][0]
    assert harness.ctl("release", name, "--delete", "--yes").returncode == 0
    harness.wait(lambda: "web.apps" not in harness.zone.read_text())


def test_without_the_permission_names_work_and_there_is_one_notice(platform: Platform) -> None:
    platform.start([])
    platform.declare("web", IP_A)
    platform.declare(
        "tls", IP_A, host=f"web.{TLS_DOMAIN}", labels={"dnslb-tls": platform.kube.name}
    )
    notice = platform.harness.wait_alert("endpoints-from")
    assert notice["severity"] == "info"
    assert 'cannot create resource "events"' in notice["sentence"]
    assert "web.apps" in platform.harness.zone.read_text()
