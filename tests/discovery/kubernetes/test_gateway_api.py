"""A route declares only the hosts that its listeners accept, with their Gateways' addresses."""

import json

import msgspec
import pytest

from dnslb.discovery.events.refusal_text import refusal_report
from dnslb.discovery.kubernetes.declaring_objects import declarations, parse_object, parse_parent
from dnslb.discovery.kubernetes.gateway_api import Parents
from dnslb.discovery.kubernetes.requests import SourceRequest
from dnslb.discovery.kubernetes.source_url import KubernetesSource
from tests.doubles.name_tables import (
    AMS_SOURCE,
    DOMAIN,
    admit_once,
    make_declaration,
    make_name_table,
)

WEB, PAY = f"web.{DOMAIN}", f"pay.{DOMAIN}"
IP_A, IP_B = "192.0.2.1", "192.0.2.2"
NAME_LABEL = "kubernetes.io/metadata.name"
PUBLIC = {"name": "public", "namespace": "infra"}
OTHER = {"name": "other", "namespace": "infra"}
OWN_SET = {"name": "set", "kind": "ListenerSet"}


def decode(parse, resource, namespace, name, spec, status):
    metadata = {"namespace": namespace, "name": name, "uid": f"uid-{name}", "generation": 2}
    raw_json = json.dumps({"metadata": metadata, "spec": spec, "status": status}).encode()
    return parse(SourceRequest("list", KubernetesSource(resource, "*")), msgspec.Raw(raw_json))[1]


def accepted(status="True", generation=2):
    condition = {"type": "Accepted", "status": status, "reason": "Because"}
    return [condition | {"observedGeneration": generation}]


def listener(**fields):
    allowed_routes = {"namespaces": {"from": "All"}}
    return {
        "name": "http",
        "port": 80,
        "protocol": "HTTP",
        "allowedRoutes": allowed_routes,
    } | fields


def selecting(**selector):
    return listener(allowedRoutes={"namespaces": {"from": "Selector", "selector": selector}})


def for_team(team, hostname):
    return selecting(matchLabels={"team": team}) | {"name": team, "hostname": hostname}


def gateway(address, *listeners, **status):
    status["addresses"] = [{"value": address}]
    return decode(parse_parent, "gateways", "infra", "any", {"listeners": listeners}, status)


def listener_set(*listeners, status="True"):
    spec = {"parentRef": PUBLIC, "listeners": listeners}
    return decode(
        parse_parent, "listenersets", "shop", "set", spec, {"conditions": accepted(status)}
    )


def route(hosts, *references, status="True", responses=None, generation=2, **spec):
    conditions = accepted(status, generation)
    parents = [{"parentRef": ref, "conditions": conditions} for ref in responses or references]
    spec |= {"hostnames": hosts, "parentRefs": references}
    return decode(parse_object, "httproutes", "shop", "web", spec, {"parents": parents})


def outcome(obj, parents, stored_names=()):
    """Return the addresses of each name, and the kind of each refusal."""
    declaration = make_declaration(AMS_SOURCE, "192.0.2.9")._replace(label="HTTPRoute shop/web")
    stored = dict.fromkeys(stored_names, (declaration,))
    readings = {AMS_SOURCE: list(declarations(obj, parents))}
    admitted, refusals = admit_once(make_name_table(AMS_SOURCE), stored, readings)
    assert {(r.label, r.uid) for r in refusals} <= {("HTTPRoute shop/web", "uid-web")}
    addresses = {
        name: sorted(t.host for d in admitted[name] for t in d.targets) for name in admitted
    }
    return addresses, {refusal.name: refusal.kind for refusal in refusals}


@pytest.mark.parametrize(
    ("candidate", "reference", "is_served"),
    [
        (listener(), {}, True),
        (listener(hostname=WEB), {}, True),
        (listener(hostname=PAY), {}, False),
        (listener(hostname=f"*.{DOMAIN}"), {}, True),
        (listener(hostname="*.org"), {}, True),
        (listener(hostname=f"*.{WEB}"), {}, False),
        (listener(hostname=f"*.{WEB[1:]}"), {}, False),
        (listener(), {"sectionName": "http", "port": 80}, True),
        (listener(), {"sectionName": "https"}, False),
        (listener(), {"sectionName": "http", "port": 443}, False),
        (listener(protocol="TCP"), {}, False),
        (listener(allowedRoutes={"kinds": [{"kind": "GRPCRoute"}]}), {}, False),
        (listener(allowedRoutes={"kinds": [{"kind": "HTTPRoute"}]}), {}, True),
        (listener(allowedRoutes={"namespaces": {"from": "Same"}}), {}, False),
        (selecting(matchLabels={NAME_LABEL: "shop"}), {}, True),
        (selecting(matchLabels={NAME_LABEL: "pay"}), {}, False),
        (selecting(matchLabels={"team": "unknown"}), {}, True),
        *(
            (selecting(matchExpressions=[{"key": NAME_LABEL, **requirement}]), {}, is_served)
            for requirement, is_served in (
                ({"operator": "In", "values": ["shop"]}, True),
                ({"operator": "In", "values": ["pay"]}, False),
                ({"operator": "NotIn", "values": ["shop"]}, False),
                ({"operator": "Exists"}, True),
            )
        ),
    ],
)
def test_host_is_declared_only_if_a_listener_accepts_it(candidate, reference, is_served):
    parents = Parents({"infra/public": gateway(IP_A, candidate)})
    assert outcome(route([WEB], PUBLIC | reference), parents, [WEB]) == (
        ({WEB: [IP_A]}, {}) if is_served else ({}, {WEB: "no-listener"})
    )


@pytest.mark.parametrize(
    ("hosts", "other_listener", "is_proven"),
    [
        ([PAY, WEB], listener(hostname=WEB), False),
        ([PAY, WEB], for_team("shop", WEB), False),
        ([PAY, "example.net"], listener(hostname="*.net"), False),
        ([PAY, "*.net"], listener(hostname="example.net"), False),
        ([PAY], listener(hostname=WEB), True),
        ([PAY, WEB], for_team("pay", WEB), True),
        ([PAY, WEB], listener(), True),
    ],
)
def test_acceptance_by_another_listener_does_not_satisfy_a_selector(
    hosts, other_listener, is_proven
):
    parents = Parents({"infra/public": gateway(IP_A, for_team("pay", PAY), other_listener)})
    addresses, refusals = outcome(route(hosts, PUBLIC), parents)
    assert (addresses.get(PAY), refusals.get(PAY)) == (
        ([IP_A], None) if is_proven else (None, "ambiguous-listener")
    )


def test_section_names_show_that_each_selector_is_satisfied():
    parents = Parents({"infra/public": gateway(IP_A, for_team("pay", PAY), for_team("shop", WEB))})
    references = [PUBLIC | {"sectionName": team} for team in ("pay", "shop")]
    assert outcome(route([WEB, PAY], *references), parents) == ({WEB: [IP_A], PAY: [IP_A]}, {})


@pytest.mark.parametrize(
    ("obj", "kind"),
    [
        (route([PAY], PUBLIC, generation=1), "pending"),
        (route([PAY], PUBLIC | {"sectionName": "pay"}, responses=[PUBLIC]), "pending"),
        (route([PAY, "example.net"], PUBLIC), "ambiguous-listener"),
    ],
    ids=["edited hosts", "edited section", "second listener"],
)
def test_unproven_selector_gives_no_name_and_takes_none_away(obj, kind):
    listeners = (for_team("pay", PAY), listener(hostname="example.net"))
    parents = Parents({"infra/public": gateway(IP_A, *listeners)})
    assert outcome(obj, parents) == ({}, {PAY: kind})
    assert outcome(obj, parents, [PAY]) == ({PAY: ["192.0.2.9"]}, {PAY: kind})


def test_conflicted_listener_accepts_nothing():
    statuses = [{"name": "http", "conditions": [{"type": "Conflicted", "status": "True"}]}]
    parents = Parents({"infra/public": gateway(IP_A, listener(), listeners=statuses)})
    assert outcome(route([WEB], PUBLIC), parents) == ({}, {WEB: "no-listener"})


def test_each_host_has_only_the_addresses_of_its_gateways():
    gateways = {
        "infra/public": gateway(IP_A, listener(hostname=WEB), listener(hostname=PAY)),
        "infra/other": gateway(IP_B, listener(hostname=PAY)),
    }
    unserved = f"x.{DOMAIN}"
    assert outcome(
        route([WEB, PAY, unserved, "example.net"], PUBLIC, OTHER), Parents(gateways)
    ) == (
        {WEB: [IP_A], PAY: [IP_A, IP_B]},
        {unserved: "no-listener"},
    )


def test_response_to_one_section_does_not_overrule_that_to_another():
    listeners = (listener(name="a", hostname=WEB), listener(name="b", hostname=PAY))
    references = [PUBLIC | {"sectionName": name} for name in "ab"]
    parents = [
        {"parentRef": reference, "conditions": accepted(status)}
        for reference, status in zip(references, ("True", "False"), strict=True)
    ]
    spec = {"hostnames": [WEB, PAY], "parentRefs": references}
    obj = decode(parse_object, "httproutes", "shop", "web", spec, {"parents": parents})
    gateways = {"infra/public": gateway(IP_A, *listeners)}
    assert outcome(obj, Parents(gateways)) == ({WEB: [IP_A]}, {PAY: "rejected"})


def test_edited_section_keeps_its_gateway_until_the_controller_responds():
    obj = route(
        [WEB], PUBLIC | {"sectionName": "http"}, responses=[PUBLIC | {"sectionName": "old"}]
    )
    assert outcome(obj, Parents({"infra/public": gateway(IP_A, listener())})) == ({WEB: [IP_A]}, {})


def test_default_gateway_serves_a_route_without_references():
    obj = route([WEB], responses=[PUBLIC], useDefaultGateways="All")
    assert outcome(obj, Parents({"infra/public": gateway(IP_A, listener())})) == ({WEB: [IP_A]}, {})


@pytest.mark.parametrize(
    ("obj", "sets", "kind"),
    [
        (route([WEB], PUBLIC, status="False"), {}, "rejected"),
        (route([WEB], PUBLIC, status="Unknown"), {}, "pending"),
        (route([WEB]), {}, "pending"),
        (route([WEB], OTHER), {}, "missing-parent"),
        (route([WEB], {"name": "broken"}), {}, "unreadable-parent"),
        (route([WEB], OWN_SET), {}, "missing-parent"),
        (route([WEB], OWN_SET), {"shop/set": listener_set(listener(), status="False")}, "rejected"),
        (route([WEB], OWN_SET), None, "pending"),
        (route([WEB], OWN_SET, PUBLIC), None, "pending"),
    ],
)
def test_host_that_may_yet_be_served_keeps_its_addresses(obj, sets, kind):
    gateways = {"infra/public": gateway(IP_A, listener()), "shop/broken": gateway(IP_B, 5)}
    assert outcome(obj, Parents(gateways, sets)) == ({}, {WEB: kind})
    assert outcome(obj, Parents(gateways, sets), [WEB]) == ({WEB: ["192.0.2.9"]}, {WEB: kind})


def test_listener_set_has_its_own_listeners_and_the_addresses_of_its_gateway():
    parents = Parents(
        {"infra/public": gateway(IP_A, listener(hostname=PAY))},
        {"shop/set": listener_set(listener(hostname=WEB))},
    )
    assert outcome(route([WEB, PAY], OWN_SET), parents) == ({WEB: [IP_A]}, {PAY: "no-listener"})


def test_gateways_still_serve_a_route_whose_listener_set_is_denied():
    gateways = {"infra/public": gateway(IP_A, listener(hostname=WEB))}
    assert outcome(route([WEB, PAY], OWN_SET, PUBLIC), Parents(gateways, are_sets_denied=True)) == (
        {WEB: [IP_A]},
        {PAY: "unreadable-parent"},
    )


@pytest.mark.parametrize(
    ("reason", "kind", "advice"),
    [
        ("InvalidCertificateRef", "listener-certificate", "to the HTTP listener too"),
        ("InvalidRouteKinds", "rejected", "status.parents"),
    ],
)
def test_rejected_route_learns_the_condition_of_its_own_listener(reason, kind, advice):
    condition = {"type": "ResolvedRefs", "status": "False", "reason": reason, "message": "hunter2"}
    listeners = [listener(name="https", hostname=WEB), listener(hostname=PAY)]
    parent = gateway(IP_A, *listeners, listeners=[{"name": "https", "conditions": [condition]}])
    parts = declarations(
        route([WEB, PAY], PUBLIC, status="False"), Parents({"infra/public": parent})
    )
    _, refusals = admit_once(make_name_table(AMS_SOURCE), {}, {AMS_SOURCE: list(parts)})
    assert {refusal.name: refusal.kind for refusal in refusals} == {WEB: kind, PAY: "rejected"}
    texts = {refusal.name: refusal_report(refusal).text for refusal in refusals}
    assert [name for name, text in texts.items() if reason in text and advice in text] == [WEB]
    assert "hunter2" not in texts[WEB]


def test_route_without_hostnames_is_listed_for_its_event_but_declares_nothing():
    parents = Parents({"infra/public": gateway(IP_A, listener(hostname=WEB))})
    assert [part.hosts for part in declarations(route([], PUBLIC), parents)] == [()]
    assert outcome(route([], PUBLIC), parents) == ({}, {})
