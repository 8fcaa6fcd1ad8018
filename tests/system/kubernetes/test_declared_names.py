"""Names that two real Kubernetes clusters declare, with three members and a real named."""

import signal
from contextlib import ExitStack

import pytest

from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.kubernetes.kube_objects import (
    GATEWAY_GROUP,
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
from tests.system.provider_setups import BindSetup
from tests.system.servers.kube_apiserver import KubeApiServer
from tests.system.servers.web_servers import WebServers

pytestmark = pytest.mark.slow

DOMAIN = "apps.example.org"
WEB_NAME, API = f"web.{DOMAIN}", f"api.{DOMAIN}"
FRA_IP, AMS_IP, HIJACK_IP = "127.0.0.11", "127.0.0.12", "127.0.0.13"
LABELS = {"dnslb": "yes"}


class TwoClusterDeployment:
    """The namespace shop in two clusters: fra has Ingresses, and ams has HTTPRoutes."""

    def __init__(self, stack, tmp_path, named, make_cluster):
        servers = []
        for site in ("fra", "ams"):
            (tmp_path / site).mkdir()
            servers.append(KubeApiServer(tmp_path / site))
            stack.callback(servers[-1].stop)
        self.web_servers = WebServers(free_port(), (FRA_IP, AMS_IP, HIJACK_IP))
        stack.callback(self.web_servers.close, FRA_IP, AMS_IP, HIJACK_IP)
        namespaces, urls = [], []
        api_resources = (
            ("networking.k8s.io", "ingresses"),
            (GATEWAY_GROUP, "httproutes", "gateways"),
        )
        for server, (group, *resources) in zip(servers, api_resources, strict=True):
            server.wait_ready()
            admin = stack.enter_context(server.client(server.admin_token))
            namespaces.append(shop := KubeNamespace(server, admin, server.directory, "shop"))
            urls.append(
                f"k8s://*/{resources[0]}?selector=dnslb%3Dyes&check=http:{self.web_servers.port}/"
                f"&kubeconfig={shop.kubeconfig([])}&site={server.directory.name}"
            )
            grant_cluster_role(shop, group, resources, may_create_events=True)
        self.fra, self.ams = namespaces
        self.dns_setup = BindSetup(tmp_path, named)
        lb_toml = f'[discover."{DOMAIN}"]\nfrom = {urls}\nup-after = 0.2\n'
        lb_toml += 'networks = ["127.0.0.0/8"]\n'
        self.cluster = make_cluster(provider_toml=self.dns_setup.toml, lb_toml=lb_toml)
        self.cluster.bootstrap()

    def wait_dns(self, name, *addresses):
        self.cluster.wait(lambda: self.dns_setup.values(name) == set(addresses))

    def alert_text(self, kind):
        alerts = self.cluster.status(self.cluster.leader())["attention"]
        return "\n".join(f"{r['sentence']} | {r['next']}" for r in alerts if r["kind"] == kind)

    def wait_alert(self, kind, text):
        self.cluster.wait(lambda: text in self.alert_text(kind))

    def fail_over(self, failing_ip, healthy_ip):
        self.web_servers.close(failing_ip)
        self.wait_dns(WEB_NAME, healthy_ip)
        self.web_servers.open(failing_ip)
        self.wait_dns(WEB_NAME, failing_ip, healthy_ip)


@pytest.mark.long
def test_two_clusters_declare_one_name(tmp_path, start_named, make_cluster):
    """The steps share their servers, because starting them is slow."""
    with ExitStack() as stack:
        deployment = TwoClusterDeployment(stack, tmp_path, start_named, make_cluster)
        foreign_records = deployment.dns_setup.foreign()
        declare_in_both_clusters(deployment)
        claim_from_another_namespace(deployment)
        break_the_annotation(deployment)
        undeclare_api_name(deployment)
        restart_without_an_api_server(deployment)
        assert [
            line for line in deployment.dns_setup.foreign() if DOMAIN not in line
        ] == foreign_records


def declare_in_both_clusters(deployment):
    create_ingress(deployment.fra, "web", [WEB_NAME, "www.example.org"], FRA_IP, labels=LABELS)
    deployment.wait_dns(WEB_NAME, FRA_IP)
    deployment.wait_alert("endpoints-from", "install the Gateway API's CRDs")
    define_httproute_crd(deployment.ams)
    infra_namespace = KubeNamespace(
        deployment.ams.server, deployment.ams.admin, deployment.ams.directory
    )
    create_object(infra_namespace, "gateways", "edge")
    set_addresses(infra_namespace, "gateways", "edge", AMS_IP)
    parent = {"name": "edge", "namespace": infra_namespace.name}
    create_route(deployment.ams, "web", [WEB_NAME], parent, labels=LABELS)
    accept_route(deployment.ams, "web", parent)
    deployment.wait_dns(WEB_NAME, FRA_IP, AMS_IP)
    assert not deployment.alert_text("endpoints-from")
    assert not deployment.dns_setup.values("www.example.org")
    # Only checks that send the name as Host fail now.
    deployment.web_servers.ignored_marker = f"Host: {WEB_NAME}".encode()
    deployment.wait_alert("all-down", WEB_NAME)
    deployment.web_servers.ignored_marker = b""
    deployment.fail_over(FRA_IP, AMS_IP)


def claim_from_another_namespace(deployment):
    """The name stays with shop, also under a new leader."""
    other_namespace = KubeNamespace(
        deployment.fra.server, deployment.fra.admin, deployment.fra.directory, "other"
    )
    create_ingress(other_namespace, "web", [WEB_NAME, API], HIJACK_IP, labels=LABELS)
    deployment.wait_dns(API, HIJACK_IP)
    deployment.wait_alert("declaration-refused", "that name belongs to the namespace shop")
    leader = deployment.cluster.leader()
    deployment.cluster.stop(leader, signal.SIGKILL)
    deployment.wait_alert("declaration-refused", "Ingress other/web")
    deployment.fail_over(AMS_IP, FRA_IP)
    deployment.cluster.start(leader)
    deployment.other = other_namespace


def break_the_annotation(deployment):
    patch_object(
        deployment.fra, "ingresses", "web", metadata={"annotations": {"dnslb/path": "ready"}}
    )
    deployment.wait_alert("declaration-refused", "dnslb/path has an invalid path 'ready'")
    deployment.fail_over(FRA_IP, AMS_IP)
    patch_object(
        deployment.fra, "ingresses", "web", metadata={"annotations": {"dnslb/path": "/ready"}}
    )
    deployment.cluster.wait(lambda: "shop/web" not in deployment.alert_text("declaration-refused"))


def undeclare_api_name(deployment):
    delete_object(deployment.other, "ingresses", "web")
    deployment.wait_alert("released", API)
    assert not deployment.alert_text("declaration-refused")
    assert deployment.dns_setup.values(API) == {HIJACK_IP}


def restart_without_an_api_server(deployment):
    deployment.ams.server.stop()
    for name in deployment.cluster.hosts_by_name:
        deployment.cluster.stop(name)
    for name in deployment.cluster.hosts_by_name:
        deployment.cluster.start(name)
    deployment.wait_alert(
        "endpoints-from", "keeps health-checking the 1 name that it last declared"
    )
    deployment.fail_over(FRA_IP, AMS_IP)
    delete_object(deployment.fra, "ingresses", "web")
    deployment.wait_dns(WEB_NAME, AMS_IP)
