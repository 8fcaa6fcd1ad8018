"""Names from Ingresses and HTTPRoutes, on a real API server."""

from __future__ import annotations

import json

import msgspec
import pytest

from dnslb.config.tables.kubernetes_source import KubernetesSource
from dnslb.daemon.endpoints import name_discovery
from dnslb.daemon.endpoints.kubernetes_discovery import watch
from dnslb.daemon.endpoints.kubernetes_discovery.declaring_objects import parse_object
from dnslb.daemon.endpoints.kubernetes_discovery.requests import SourceRequest
from dnslb.daemon.endpoints.name_reader import read_names_once
from dnslb.model.balancers.discovered_names import DECLARED
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.balancers.name_admission import admit
from dnslb.model.state.decision_settings import Settings
from dnslb.net.backoff import Backoff
from dnslb.net.kubernetes import connection
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector
from tests.doubles.name_leader import NameLeader
from tests.doubles.name_tables import (
    DOMAIN,
    FRA_SOURCE,
    declaration,
    name_table,
    stored_declarations,
)
from tests.system.kubernetes.kube_namespace import Namespace
from tests.system.kubernetes.kube_objects import (
    GATEWAY_GROUP,
    accept_route,
    create_ingress,
    create_object,
    create_route,
    define_routes,
    delete_object,
    grant_cluster_role,
    patch_object,
    set_addresses,
)

A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
WEB, API = f"web.{DOMAIN}", f"api.{DOMAIN}"
READ_ALL_RULE = {"apiGroups": ["*"], "resources": ["*"], "verbs": ["list", "watch"]}


@pytest.fixture(autouse=True)
def fast_retries(monkeypatch):
    monkeypatch.setattr(watch, "BACKOFF", Backoff(initial_s=0.02, max_s=0.02))
    monkeypatch.setattr(name_discovery, "BATCH_INTERVAL_S", 0.01)


def leader_of(kube, source):
    return NameLeader([name_table(f"k8s://{kube.name}/{source}")], kube.kubeconfig([READ_ALL_RULE]))


def set_path(kube, name, path):
    patch_object(kube, "ingresses", name, metadata={"annotations": {"dnslb/path": path}})


async def test_ingress_declares_its_hosts_until_it_is_deleted(kube):
    create_ingress(kube, "web", [WEB, API, "other.example.net"], A, "10.0.0.1")
    async with leader_of(kube, "ingresses?site=fra&publish=external").run_as_leader() as leader:
        await leader.discovery.wait_for_sources()
        assert leader.names == {"web": [A], "api": [A]}
        (one,) = leader.declarations("web")
        assert (one.label, one.targets) == (f"Ingress {kube.name}/web", (Target(A, site="fra"),))
        set_addresses(kube, "ingresses", "web")
        set_path(kube, "web", "/ready")
        await leader.wait_until(lambda: leader.declarations("web")[0].path == "/ready")
        assert leader.names == {"web": [A], "api": [A]}
        delete_object(kube, "ingresses", "web")
        await leader.wait_until(lambda: not leader.names)
        assert not leader.alerts()


async def test_equally_named_objects_of_two_namespaces_are_kept_apart(kube):
    other, labels = Namespace(kube.server, kube.admin, kube.directory), {"test": kube.name}
    create_ingress(kube, "web", [WEB], A, labels=labels)
    create_ingress(kube, "unselected", [f"no.{DOMAIN}"], A)
    table = name_table(f"k8s://*/ingresses?selector=test%3D{kube.name}")
    leader = NameLeader([table], kube.kubeconfig([]))
    async with leader.run_as_leader():
        await leader.wait_until(leader.alerts)
        assert "kubectl create clusterrole dnslb-ingresses --verb=list,watch" in leader.alerts()[0]
        grant_cluster_role(kube, "networking.k8s.io", ["ingresses"])
        await leader.wait_until(lambda: leader.names)
        create_ingress(other, "web", [WEB, API], B, labels=labels)
        await leader.wait_until(lambda: leader.names == {"web": [A], "api": [B]})
        (alert,) = leader.alerts()
        assert alert.startswith(f"Ingress {other.name}/web ")
        assert f"cannot declare {WEB}: that name belongs to the namespace {kube.name}" in alert


async def test_invalid_annotation_keeps_the_last_declaration_and_warns_until_fixed(kube):
    create_ingress(kube, "web", [WEB], A, annotations={"dnslb/path": "/ready"})
    async with leader_of(kube, "ingresses?site=fra").run_as_leader() as leader:
        await leader.wait_until(lambda: leader.names)
        set_path(kube, "web", "/ HTTP/1.1\r\nHost: other\x1b[2J")
        await leader.wait_until(leader.alerts)
        (alert,) = leader.alerts("declaration-refused")
        assert alert.isprintable()
        assert "dnslb/path has an invalid path" in alert
        assert "its previous declaration stays in effect" in alert
        assert leader.declarations("web")[0].path == "/ready"
        set_path(kube, "web", None)
        await leader.wait_until(
            lambda: not leader.alerts() and not leader.declarations("web")[0].path
        )


async def test_huge_objects_do_not_fail_the_list(kube, monkeypatch):
    monkeypatch.setattr(connection, "BYTES_MAX", 100_000)
    for index in range(3):
        create_ingress(kube, f"big{index}", [API], B, annotations={"dnslb/path": "/" * 60_000})
    create_ingress(kube, "web", [WEB], A)
    async with leader_of(kube, "ingresses?site=fra").run_as_leader() as leader:
        await leader.discovery.wait_for_sources()
        assert leader.names == {"web": [A]}
        assert len(leader.alerts("declaration-refused")) == len(leader.alerts()) == 3


@pytest.mark.long
async def test_object_that_json_inflates_sixfold_does_not_fail_the_watch(kube):
    create_ingress(kube, "big", [API], B)
    async with leader_of(kube, "ingresses?site=fra").run_as_leader() as leader:
        await leader.wait_until(lambda: leader.names)
        backend = {"service": {"name": "web", "port": {"number": 80}}}
        path = {"path": "/" + "<" * 1_500_000, "pathType": "Prefix", "backend": backend}
        rules = [{"host": WEB, "http": {"paths": [path]}}]
        patch_object(kube, "ingresses", "big", spec={"rules": rules})
        await leader.wait_until(lambda: leader.names == {"web": [B]})
        assert not leader.alerts()


async def test_route_has_the_addresses_of_the_gateways_that_accepted_it(kube):
    define_routes(kube)
    infra = Namespace(kube.server, kube.admin, kube.directory)
    for namespace, name, address in ((kube, "own", A), (infra, "shared", B), (infra, "no", C)):
        create_object(namespace, "gateways", name)
        set_addresses(namespace, "gateways", name, address)
    own, shared = {"name": "own"}, {"name": "shared", "namespace": infra.name}
    refusing = {"name": "no", "namespace": infra.name}
    service = {**refusing, "group": "", "kind": "Service"}
    create_route(kube, "web", [WEB], own, shared, refusing, service, labels={"dnslb": "yes"})
    create_route(kube, "nameless", [], own, labels={"dnslb": "yes"})
    accept_route(kube, "nameless", own)
    accept_route(kube, "web", own, shared, service, refused=[refusing])
    leader = leader_of(kube, "httproutes?selector=dnslb%3Dyes")
    leader.store(
        stored_declarations(
            API, declaration(f"k8s://{kube.name}/httproutes?selector=dnslb%3Dyes", C)
        )
    )
    async with leader.run_as_leader():
        await leader.discovery.wait_for_sources()
        (alert,) = leader.alerts()
        assert "kubectl create clusterrole dnslb-gateways" in alert
        assert "keeps health-checking the 1 name that it last declared" in alert
        assert leader.names == {"api": [C]}
        grant_cluster_role(kube, GATEWAY_GROUP, ["gateways"])
        await leader.wait_until(lambda: leader.names == {"web": [A, B]} and not leader.alerts())
        set_addresses(infra, "gateways", "shared", C)
        await leader.wait_until(lambda: leader.names == {"web": [A, C]})
        # The status is now of an earlier generation, and lists a parent that the route has left.
        patch_object(kube, "httproutes", "web", spec={"parentRefs": [shared]})
        await leader.wait_until(lambda: leader.names == {"web": [C]})


async def test_single_reading_resolves_host_names_except_those_in_the_domain(kube):
    create_ingress(kube, "web", [WEB], "lb.cloud.example")
    create_ingress(kube, "api", [API], API)
    create_ingress(kube, "private", [f"private.{DOMAIN}"], "inside.cloud.example")
    resolver = NameLeader([])
    resolver.hosts = {"lb.cloud.example.": (A, "10.0.0.1"), "inside.cloud.example.": ("10.0.0.2",)}
    settings = Settings(
        (), name_tables=(name_table(f"k8s://{kube.name}/ingresses?publish=external"),)
    )
    kubeconfigs = KubeconfigSelector(kube.kubeconfig([READ_ALL_RULE]))
    discovered, problems = await read_names_once(settings, lambda: resolver, kubeconfigs)
    assert {key: rows[1:] for key, rows in discovered.items()} == {
        DECLARED + WEB: (Target(A, name="lb.cloud.example"),)
    }
    assert f"its address {API} is itself within {DOMAIN}" in problems[0].sentence
    assert "inside.cloud.example has no address for publish=external" in problems[1].sentence


@pytest.mark.parametrize(
    "fields",
    [
        {"spec": {"rules": 5}},
        {"spec": {"rules": [{"host": f"n{i}.{DOMAIN}"} for i in range(1001)]}},
        {"spec": {"rules": [{"host": WEB}]}, "status": {"loadBalancer": {"ingress": [{"ip": 1}]}}},
    ],
)
def test_malformed_object_keeps_its_last_declaration(fields):
    raw = json.dumps({"metadata": {"namespace": "shop", "name": "web"}, **fields}).encode()
    call = SourceRequest("list", KubernetesSource("ingresses", "*"))
    _, decoded = parse_object(call, msgspec.Raw(raw))
    table, stored = name_table(FRA_SOURCE), {WEB: (declaration(FRA_SOURCE, A),)}
    names, (refusal,) = admit(
        table, [table], stored, {FRA_SOURCE: [decoded.declaration]}, (), lambda *_: ""
    )
    assert names == stored
    assert refusal.is_kept
    assert refusal.reason.startswith("it is malformed")
