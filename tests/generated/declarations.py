"""Renders the [discover] tables, and the objects with which teams declare their names.

A table has one source of each kind that it needs: ingress, route, targets (a file), and standby
(Ingresses with priority 1). The selector of a Kubernetes source is ``KIND=DOMAIN``.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from tests.generated.ground_truth import Balancer, GroundTruth, ServerEntry
from tests.generated.scenario import RIVAL_ADDRESS, TEAMS, Name, Scenario

_MIXED_SOURCE_KINDS = ("ingress", "route", "targets")
_GATEWAY_API_GROUP = "gateway.networking.k8s.io"
type Manifest = dict[str, Any]


def source_kind_of(name: Name, entry: ServerEntry) -> str:
    """Return the kind of source that lists an entry."""
    if entry.priority and name.source != "targets":
        return "standby"
    return _MIXED_SOURCE_KINDS[entry.server % 3] if name.source == "mixed" else name.source


def entries_by_kind(balancer: Balancer) -> dict[str, list[ServerEntry]]:
    """Return what each source declares about a name; nothing for a configured name."""
    grouped_entries: dict[str, list[ServerEntry]] = {}
    for entry in (
        balancer.listed_entries if balancer.name.is_discovered and balancer.is_declared else ()
    ):
        grouped_entries.setdefault(source_kind_of(balancer.name, entry), []).append(entry)
    return grouped_entries


def _has_intruders(scenario: Scenario) -> bool:
    return any(step.action in ("intrude", "copy_names") for step in scenario.steps)


def largest_team(names: Iterable[Name]) -> tuple[str, int]:
    """Return the team with the most of these names, and their number."""
    return Counter(name.team for name in names).most_common(1)[0]


def discover_table_settings(scenario: Scenario, domain: str, directory: Path) -> dict[str, object]:
    """Return a table's sources and limits."""
    names = scenario.names_by_domain[domain]
    source_kinds = {*_MIXED_SOURCE_KINDS} if names[0].source == "mixed" else {names[0].source}
    if _has_intruders(scenario):
        source_kinds.add("ingress")
    if any(name.standby and name.source != "targets" for name in names):
        source_kinds.add("standby")
    check = {"tcp": "tcp:80", "http": "http:80/", "https": "https:443/"}[names[0].check]
    query = f"{domain}&check={check}&kubeconfig={directory}/kubeconfig"
    source_by_kind = {
        "ingress": f"k8s://*/ingresses?selector=ingress%3D{query}",
        "route": f"k8s://*/httproutes?selector=route%3D{query}",
        "standby": f"k8s://{TEAMS[0]}/ingresses?selector=standby%3D{query}&priority=1",
        "targets": f"{directory}/{domain}.json",
    }
    settings: dict[str, object] = {"from": [source_by_kind[kind] for kind in sorted(source_kinds)]}
    if scenario.delete_after:
        settings["delete-after"] = scenario.delete_after
    if len(names) > 250:
        settings["max-names-per-namespace"] = 1000
    if scenario.name_limit:
        is_total = scenario.name_limit == "max-names"
        settings[scenario.name_limit] = len(names) if is_total else largest_team(names)[1]
    if names[0].when_all_down != "keep":
        settings["publish-before-healthy"] = False
    elif scenario.publishes_early:
        settings["publish-before-healthy"] = True
    return settings


def file_labels(scenario: Scenario, name: Name) -> dict[str, str]:
    """Return the labels that declare a name. A file shares it only with the namespace it names."""
    has_namespace = name.source == "mixed" or _has_intruders(scenario)
    return {"name": name.fqdn} | ({"namespace": name.team} if has_namespace else {})


def kubernetes_objects(truth: GroundTruth) -> dict[str, dict[str, Manifest]]:
    """Return the declaring objects by their selector and their name."""
    objects_by_selector: defaultdict[str, dict[str, Manifest]] = defaultdict(dict)
    for balancer in truth.balancers_by_name.values():
        domain, label = balancer.name.domain, balancer.name.label.replace(".", "-")
        team = balancer.name.team
        for kind, entries in entries_by_kind(balancer).items():
            hosts, addresses, path = _hosts_addresses_and_path(balancer, entries)
            if kind == "route":
                objects_by_selector[f"route={domain}"][label] = _make_http_route(
                    team, hosts, path, label
                )
                objects_by_selector["gateways"] |= {
                    label: _make_gateway(team, addresses),
                    f"other-{team}": _make_gateway(team, [RIVAL_ADDRESS]),
                }
            elif kind != "targets":
                objects_by_selector[f"{kind}={domain}"][f"{label}-{kind}"] = _make_ingress(
                    team, hosts, addresses, path
                )
    for domain, (namespace, hosts) in truth.forbidden_ingresses_by_domain.items():
        objects_by_selector[f"ingress={domain}"]["intruder"] = _make_intruder(namespace, hosts)
    for name in truth.copied_names:
        (rival_team,) = {*TEAMS} - {name.team}
        copy = _make_intruder(rival_team, [name.fqdn])
        objects_by_selector[f"ingress={name.domain}"][f"copy-{name.label.replace('.', '-')}"] = copy
    return dict(objects_by_selector)


def _make_intruder(namespace: str, hosts: Iterable[str]) -> Manifest:
    """Return an Ingress that must be refused, although it is older than all others."""
    ingress = _make_ingress(namespace, hosts, [RIVAL_ADDRESS], "")
    ingress["metadata"]["creationTimestamp"] = "2020-01-01T00:00:00Z"
    return ingress


def _hosts_addresses_and_path(
    balancer: Balancer, entries: list[ServerEntry]
) -> tuple[list[str], list[str], str]:
    """Return an object's hosts, addresses and path. An invalid one also has a wrong address."""
    name, declaration_error = balancer.name, balancer.declaration_error
    invalid_hosts_by_flaw = {"wildcard": [f"*.{name.domain}"], "marker": [f"_dnslb.{name.domain}"]}
    is_invalid = declaration_error == "path"
    addresses = [entry.value for entry in entries] + ([RIVAL_ADDRESS] if is_invalid else [])
    return (
        [name.fqdn, *invalid_hosts_by_flaw.get(declaration_error, ())],
        [] if declaration_error == "empty" else addresses,
        "no path\r\n" if declaration_error == "path" else balancer.path,
    )


def _make_metadata(namespace: str, path: str = "") -> Manifest:
    return {
        "namespace": namespace,
        "creationTimestamp": "2026-01-01T00:00:00Z",
        "annotations": {"dnslb/path": path} if path else {},
    }


def _make_ingress(team: str, hosts: Iterable[str], addresses: Iterable[str], path: str) -> Manifest:
    return {
        "metadata": _make_metadata(team, path),
        "spec": {"rules": [{"host": host} for host in hosts]},
        "status": {"loadBalancer": {"ingress": [{"ip": address} for address in addresses]}},
    }


def _make_http_route(team: str, hosts: list[str], path: str, gateway: str) -> Manifest:
    """Return an HTTPRoute that its own Gateway has accepted, and another one has not."""
    parents = [
        {
            "parentRef": {"group": _GATEWAY_API_GROUP, "kind": "Gateway", "name": name},
            "controllerName": "example.org/gateway",
            "conditions": [{"type": "Accepted", "status": status}],
        }
        for name, status in ((gateway, "True"), (f"other-{team}", "False"))
    ]
    return {
        "metadata": _make_metadata(team, path),
        "spec": {"hostnames": hosts, "parentRefs": [parent["parentRef"] for parent in parents]},
        "status": {"parents": parents},
    }


def _make_gateway(team: str, addresses: Iterable[str]) -> Manifest:
    return {
        "metadata": _make_metadata(team),
        "spec": {"listeners": [{"name": "web", "port": 80, "protocol": "HTTP"}]},
        "status": {"addresses": [{"type": "IPAddress", "value": address} for address in addresses]},
    }
