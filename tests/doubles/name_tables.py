"""Builds [discover] tables, and what their sources list."""

from dnslb.config.tables.endpoint_sources import read_sources
from dnslb.decide.steps import run_to_completion
from dnslb.discovery.names.admission import TableAdmission
from dnslb.model.balancers.discovered_names import (
    Declaration,
    Discovered,
    NameTable,
    source_id,
)
from dnslb.model.balancers.loadbalancer import LoadBalancer, Policy
from dnslb.model.balancers.merge_discovered_endpoints import Target

DOMAIN = "apps.example.org"
FRA_SOURCE, AMS_SOURCE, FILE = (
    "k8s://*/ingresses?site=fra",
    "k8s://*/httproutes?site=ams",
    "/names.json",
)


def make_name_table(*source_urls, domain=DOMAIN, check="http:80/", policy=None, **limits):
    urls = [
        url if url == FILE else f"{url}&check={check}"
        for url in source_urls or (FRA_SOURCE, AMS_SOURCE, FILE)
    ]
    sources = read_sources(urls, {}, {}, for_names=True)
    template = LoadBalancer(f"*.{domain}", (), policy or Policy(returns_at_once=True), sources)
    return NameTable(domain, (template,), **limits)


def make_declaration(source_url, *addresses, namespace="shop", name="web", path=""):
    targets = tuple(map(Target, addresses))
    return Declaration(
        source_id(source_url), namespace, f"Ingress {namespace}/{name}", path, targets
    )


def stored_declarations(name, *declarations):
    """Return a name's declarations as they are stored; without any, the name is undeclared."""
    return Discovered(declarations={name: declarations})


def admit_once(table, stored_by_name, readings):
    """Return the declarations of all names after one admission without limits, and the refusals."""
    admission = TableAdmission(table, [table], ())
    changes = run_to_completion(admission.admit(stored_by_name, readings, lambda *_: ""))
    return {
        name: entries for name, entries in (stored_by_name | changes).items() if entries
    }, admission.refusals
