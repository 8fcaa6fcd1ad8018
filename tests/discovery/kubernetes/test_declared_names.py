"""Names from Ingresses and HTTPRoutes, on a real API server."""

import json

import msgspec
import pytest

from dnslb.discovery.kubernetes import watch
from dnslb.discovery.kubernetes.declaring_objects import parse_object
from dnslb.discovery.kubernetes.requests import SourceRequest
from dnslb.discovery.kubernetes.source_url import KubernetesSource
from dnslb.discovery.names import discovery as name_discovery
from dnslb.discovery.names.reader import read_names_once
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.state.decision_settings import Settings
from dnslb.net.backoff import Backoff
from dnslb.net.kubernetes import connection
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector
from tests.doubles.name_leader import NameDiscoveryHarness
from tests.doubles.name_tables import (
    DOMAIN,
    FRA_SOURCE,
    admit_once,
    make_declaration,
    make_name_table,
    stored_declarations,
)
from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.kubernetes.kube_objects import (
    GATEWAY_GROUP,
    accept_route,
    create_ingress,
    create_listener_set,
    create_object,
    create_route,
    define_httproute_crd,
    delete_object,
    grant_cluster_role,
    patch_object,
    set_addresses,
)

IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
WEB_NAME, API = f"web.{DOMAIN}", f"api.{DOMAIN}"
READ_ALL_RULE = {"apiGroups": ["*"], "resources": ["*"], "verbs": ["list", "watch"]}


@pytest.fixture(autouse=True)
def fast_retries(monkeypatch):
    monkeypatch.setattr(watch, "BACKOFF", Backoff(initial_s=0.02, max_s=0.02))
    monkeypatch.setattr(name_discovery, "BATCH_INTERVAL_S", 0.01)


def make_leader(kube_namespace, source):
    return NameDiscoveryHarness(
        [make_name_table(f"k8s://{kube_namespace.name}/{source}")],
        kube_namespace.kubeconfig([READ_ALL_RULE]),
    )


def set_path_annotation(kube_namespace, name, path):
    patch_object(kube_namespace, "ingresses", name, metadata={"annotations": {"dnslb/path": path}})


@pytest.mark.slow
async def test_ingress_declares_its_hosts_until_it_is_deleted(kube_namespace):
    create_ingress(kube_namespace, "web", [WEB_NAME, API, "other.example.net"], IP_A, "10.0.0.1")
    async with make_leader(
        kube_namespace, "ingresses?site=fra&publish=external"
    ).run_as_leader() as leader:
        await leader.discovery.wait_for_sources()
        assert leader.addresses_by_label == {"web": [IP_A], "api": [IP_A]}
        (web_declaration,) = leader.declarations("web")
        assert (web_declaration.label, web_declaration.targets) == (
            f"Ingress {kube_namespace.name}/web",
            (Target(IP_A, site="fra"),),
        )
        set_addresses(kube_namespace, "ingresses", "web")
        set_path_annotation(kube_namespace, "web", "/ready")
        await leader.wait_until(lambda: leader.declarations("web")[0].path == "/ready")
        assert leader.addresses_by_label == {"web": [IP_A], "api": [IP_A]}
        delete_object(kube_namespace, "ingresses", "web")
        await leader.wait_until(lambda: not leader.addresses_by_label)
        assert not leader.alert_texts()


@pytest.mark.slow
async def test_equally_named_objects_of_two_namespaces_are_kept_apart(kube_namespace):
    other_namespace, labels = (
        KubeNamespace(kube_namespace.server, kube_namespace.admin, kube_namespace.directory),
        {"test": kube_namespace.name},
    )
    create_ingress(kube_namespace, "web", [WEB_NAME], IP_A, labels=labels)
    create_ingress(kube_namespace, "unselected", [f"no.{DOMAIN}"], IP_A)
    table = make_name_table(f"k8s://*/ingresses?selector=test%3D{kube_namespace.name}")
    leader = NameDiscoveryHarness([table], kube_namespace.kubeconfig([]))
    async with leader.run_as_leader():
        await leader.wait_until(leader.alert_texts)
        assert (
            "kubectl create clusterrole dnslb-ingresses --verb=list,watch"
            in leader.alert_texts()[0]
        )
        grant_cluster_role(kube_namespace, "networking.k8s.io", ["ingresses"])
        await leader.wait_until(lambda: leader.addresses_by_label)
        create_ingress(other_namespace, "web", [WEB_NAME, API], IP_B, labels=labels)
        await leader.wait_until(lambda: leader.addresses_by_label == {"web": [IP_A], "api": [IP_B]})
        (alert,) = leader.alert_texts()
        assert alert.startswith(f"Ingress {other_namespace.name}/web ")
        assert (
            f"cannot declare {WEB_NAME}: that name belongs to the namespace {kube_namespace.name}"
            in alert
        )


@pytest.mark.slow
async def test_invalid_annotation_keeps_the_last_declaration_and_warns_until_fixed(kube_namespace):
    create_ingress(kube_namespace, "web", [WEB_NAME], IP_A, annotations={"dnslb/path": "/ready"})
    async with make_leader(kube_namespace, "ingresses?site=fra").run_as_leader() as leader:
        await leader.wait_until(lambda: leader.addresses_by_label)
        set_path_annotation(kube_namespace, "web", "/ HTTP/1.1\r\nHost: other\x1b[2J")
        await leader.wait_until(leader.alert_texts)
        (alert,) = leader.alert_texts("declaration-refused")
        assert alert.isprintable()
        assert "dnslb/path has an invalid path" in alert
        assert "its previous declaration stays in effect" in alert
        assert leader.declarations("web")[0].path == "/ready"
        set_path_annotation(kube_namespace, "web", None)
        await leader.wait_until(
            lambda: not leader.alert_texts() and not leader.declarations("web")[0].path
        )


@pytest.mark.slow
async def test_huge_objects_do_not_fail_the_list(kube_namespace, monkeypatch):
    monkeypatch.setattr(connection, "BYTES_MAX", 100_000)
    for index in range(3):
        create_ingress(
            kube_namespace, f"big{index}", [API], IP_B, annotations={"dnslb/path": "/" * 60_000}
        )
    create_ingress(kube_namespace, "web", [WEB_NAME], IP_A)
    async with make_leader(kube_namespace, "ingresses?site=fra").run_as_leader() as leader:
        await leader.discovery.wait_for_sources()
        assert leader.addresses_by_label == {"web": [IP_A]}
        assert len(leader.alert_texts("declaration-refused")) == len(leader.alert_texts()) == 3


@pytest.mark.long
async def test_object_that_json_inflates_sixfold_does_not_fail_the_watch(kube_namespace):
    create_ingress(kube_namespace, "big", [API], IP_B)
    async with make_leader(kube_namespace, "ingresses?site=fra").run_as_leader() as leader:
        await leader.wait_until(lambda: leader.addresses_by_label)
        backend = {"service": {"name": "web", "port": {"number": 80}}}
        path_rule = {"path": "/" + "<" * 1_500_000, "pathType": "Prefix", "backend": backend}
        rules = [{"host": WEB_NAME, "http": {"paths": [path_rule]}}]
        patch_object(kube_namespace, "ingresses", "big", spec={"rules": rules})
        await leader.wait_until(lambda: leader.addresses_by_label == {"web": [IP_B]})
        assert not leader.alert_texts()


@pytest.mark.slow
async def test_route_has_the_addresses_of_the_gateways_that_accepted_it(kube_namespace):
    define_httproute_crd(kube_namespace)
    infra_namespace = KubeNamespace(
        kube_namespace.server, kube_namespace.admin, kube_namespace.directory
    )
    for namespace, name, address in (
        (kube_namespace, "own", IP_A),
        (infra_namespace, "shared", IP_B),
        (infra_namespace, "no", IP_C),
    ):
        create_object(namespace, "gateways", name)
        set_addresses(namespace, "gateways", name, address)
    own_ref, shared_ref = {"name": "own"}, {"name": "shared", "namespace": infra_namespace.name}
    refusing_ref = {"name": "no", "namespace": infra_namespace.name}
    service_ref = {**refusing_ref, "group": "", "kind": "Service"}
    create_route(
        kube_namespace,
        "web",
        [WEB_NAME],
        own_ref,
        shared_ref,
        refusing_ref,
        service_ref,
        labels={"dnslb": "yes"},
    )
    create_route(kube_namespace, "nameless", [], own_ref, labels={"dnslb": "yes"})
    accept_route(kube_namespace, "nameless", own_ref)
    accept_route(
        kube_namespace, "web", own_ref, shared_ref, service_ref, refusing_parents=[refusing_ref]
    )
    leader = make_leader(kube_namespace, "httproutes?selector=dnslb%3Dyes")
    leader.store(
        stored_declarations(
            API,
            make_declaration(f"k8s://{kube_namespace.name}/httproutes?selector=dnslb%3Dyes", IP_C),
        )
    )
    async with leader.run_as_leader():
        await leader.discovery.wait_for_sources()
        (alert,) = leader.alert_texts()
        assert "kubectl create clusterrole dnslb-gateways" in alert
        assert "keeps health-checking the 1 name that it last declared" in alert
        assert leader.addresses_by_label == {"api": [IP_C]}
        grant_cluster_role(kube_namespace, GATEWAY_GROUP, ["gateways"])
        await leader.wait_until(
            lambda: leader.addresses_by_label == {"web": [IP_A, IP_B]} and not leader.alert_texts()
        )
        set_addresses(infra_namespace, "gateways", "shared", IP_C)
        await leader.wait_until(lambda: leader.addresses_by_label == {"web": [IP_A, IP_C]})
        # The status is now of an earlier generation, and lists a parent that the route has left.
        patch_object(kube_namespace, "httproutes", "web", spec={"parentRefs": [shared_ref]})
        await leader.wait_until(lambda: leader.addresses_by_label == {"web": [IP_C]})


@pytest.mark.slow
async def test_listener_sets_need_a_permission_only_for_their_own_routes(kube_namespace):
    define_httproute_crd(kube_namespace)
    create_object(kube_namespace, "gateways", "own")
    set_addresses(kube_namespace, "gateways", "own", IP_A)
    create_listener_set(kube_namespace, "set", "own", API)
    create_route(kube_namespace, "web", [WEB_NAME], {"name": "own"})
    accept_route(kube_namespace, "web", {"name": "own"})
    leader = make_leader(kube_namespace, "httproutes?site=fra")
    grant_cluster_role(kube_namespace, GATEWAY_GROUP, ["gateways"])
    async with leader.run_as_leader():
        await leader.discovery.wait_for_sources()
        assert (leader.addresses_by_label, leader.alert_texts()) == ({"web": [IP_A]}, [])
        set_ref = {"name": "set", "kind": "ListenerSet"}
        create_route(kube_namespace, "api", [API], set_ref)
        accept_route(kube_namespace, "api", set_ref)
        await leader.wait_until(lambda: leader.alert_texts("declaration-refused"))
        assert "dnslb cannot read ListenerSet" in leader.alert_texts("declaration-refused")[0]
        assert "clusterrole dnslb-listenersets" in leader.alert_texts("endpoints-from")[0]
        set_addresses(kube_namespace, "gateways", "own", IP_B)
        await leader.wait_until(lambda: leader.addresses_by_label == {"web": [IP_B]})
        grant_cluster_role(kube_namespace, GATEWAY_GROUP, ["gateways", "listenersets"])
        await leader.wait_until(lambda: not leader.alert_texts())
        assert leader.addresses_by_label == {"web": [IP_B], "api": [IP_B]}


@pytest.mark.slow
async def test_single_reading_resolves_host_names_except_those_in_the_domain(kube_namespace):
    create_ingress(kube_namespace, "web", [WEB_NAME], "lb.cloud.example")
    create_ingress(kube_namespace, "api", [API], API)
    create_ingress(kube_namespace, "private", [f"private.{DOMAIN}"], "inside.cloud.example")
    resolver = NameDiscoveryHarness([])
    resolver.lookup_results_by_host = {
        "lb.cloud.example.": (IP_A, "10.0.0.1"),
        "inside.cloud.example.": ("10.0.0.2",),
    }
    settings = Settings(
        (),
        name_tables=(make_name_table(f"k8s://{kube_namespace.name}/ingresses?publish=external"),),
    )
    kubeconfig_selector = KubeconfigSelector(kube_namespace.kubeconfig([READ_ALL_RULE]))
    discovered, problems = await read_names_once(settings, lambda: resolver, kubeconfig_selector)
    ((name, (declaration,)),) = discovered.declarations.items()
    assert (name, declaration.targets) == (WEB_NAME, (Target(IP_A, name="lb.cloud.example"),))
    assert f"its address {API} is itself within {DOMAIN}" in problems[0].sentence
    assert "inside.cloud.example has no address for publish=external" in problems[1].sentence


@pytest.mark.parametrize(
    "fields",
    [
        {"spec": {"rules": 5}},
        {"spec": {"rules": [{"host": f"n{i}.{DOMAIN}"} for i in range(1001)]}},
        {
            "spec": {"rules": [{"host": WEB_NAME}]},
            "status": {"loadBalancer": {"ingress": [{"ip": 1}]}},
        },
    ],
)
def test_malformed_object_keeps_its_last_declaration(fields):
    raw_json = json.dumps({"metadata": {"namespace": "shop", "name": "web"}, **fields}).encode()
    request = SourceRequest("list", KubernetesSource("ingresses", "*"))
    _, parsed_object = parse_object(request, msgspec.Raw(raw_json))
    table, stored_by_name = (
        make_name_table(FRA_SOURCE),
        {WEB_NAME: (make_declaration(FRA_SOURCE, IP_A),)},
    )
    admitted_by_name, (refusal,) = admit_once(
        table, stored_by_name, {FRA_SOURCE: [parsed_object.declaration]}
    )
    assert admitted_by_name == stored_by_name
    assert refusal.is_kept
    assert refusal.reason.startswith("it is malformed")
