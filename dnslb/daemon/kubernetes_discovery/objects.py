"""Decodes Nodes, Services, Ingresses and Gateways, and derives their endpoints. No I/O.

Only the few fields that discovery uses are decoded. The bulk of a Node, such as its images and
conditions, is skipped, so a node costs little memory and its heartbeats change nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple

import msgspec

from dnslb.config.file_sd_targets import ListedTarget
from dnslb.config.kubernetes_source import KubernetesSource
from dnslb.errors import InvalidValue
from dnslb.model.loadbalancer import rtype_of
from dnslb.model.merge_discovered_endpoints import Target
from dnslb.model.monitor import to_address
from dnslb.model.names import to_name
from dnslb.model.site_names import to_site


class _Fields(msgspec.Struct, frozen=True, rename="camel"):
    """The base of the decoded parts of an object; unknown fields are ignored."""


class _Labels(_Fields, frozen=True):
    zone: str = msgspec.field(default="", name="topology.kubernetes.io/zone")


class Metadata(_Fields, frozen=True):
    """The metadata of an object or of a list."""

    name: str = ""
    resource_version: str = ""
    labels: _Labels | None = None
    next_page: str = msgspec.field(default="", name="continue")
    """The token for the next page of a list; "" on the last page."""


class _Spec(_Fields, frozen=True):
    unschedulable: bool = False


class _Address(_Fields, frozen=True):
    """An entry of ``status.addresses``: a Node sets ``address``, and a Gateway sets ``value``."""

    type: str = "IPAddress"
    address: str = ""
    value: str = ""


class _IngressPoint(_Fields, frozen=True):
    ip: str = ""
    hostname: str = ""


class _LoadBalancerStatus(_Fields, frozen=True):
    ingress: tuple[_IngressPoint, ...] | None = None


class _Status(_Fields, frozen=True):
    addresses: tuple[_Address, ...] | None = None
    load_balancer: _LoadBalancerStatus = _LoadBalancerStatus()


class ApiObject(_Fields, frozen=True):
    """The fields of a Node, Service, Ingress or Gateway that discovery reads."""

    metadata: Metadata
    spec: _Spec = _Spec()
    status: _Status = _Status()


class Listing(NamedTuple):
    """The endpoints of one object, or of all objects of a source."""

    rows: tuple[ListedTarget, ...] = ()
    skipped: tuple[str, ...] = ()
    """A warning for each node or status entry that yields no endpoint."""


def listing_of(source: KubernetesSource, found: ApiObject) -> Listing:
    """Return the endpoints of one object."""
    if source.resource == "nodes":
        return _node_listing(source, found)
    rows, skipped = [], []
    for ip, hostname, text in _status_entries(source, found.status):
        address, name = _usable_address(ip), _usable_name(hostname)
        if address or name:
            # The final dot keeps a pod's search domains from being tried first.
            to_resolve = "" if address else f"{name}."
            rows.append(ListedTarget(to_resolve, Target(address, name=name, site=source.site)))
        else:
            skipped.append(
                f"the status entry {text[:80]!r} is skipped, because it is neither a usable IP "
                "address nor a host name"
            )
    return Listing(tuple(rows), tuple(skipped))


def merge_listings(by_name: Mapping[str, Listing]) -> Listing:
    """Return the endpoints of all objects, ordered by object name.

    A cordoned node is left out if an uncordoned node has the same published address: the address
    has moved to that node, and must not be drained or checked at the old one.
    """
    listings = [by_name[name] for name in sorted(by_name)]
    rows = [row for listing in listings for row in listing.rows]
    active = {row.target.address or row.target.host for row in rows if not row.target.cordoned_node}
    return Listing(
        tuple(
            row
            for row in rows
            if not (row.target.cordoned_node and (row.target.address or row.target.host) in active)
        ),
        tuple(warning for listing in listings for warning in listing.skipped),
    )


def _node_listing(source: KubernetesSource, node: ApiObject) -> Listing:
    """Return a node's endpoints: one for each IP version of its published addresses."""
    name, addresses = node.metadata.name, node.status.addresses or ()
    internal = _first_of_each_version(addresses, "InternalIP")
    kind = "InternalIP" if source.publishes_internal else "ExternalIP"
    if not (published := _first_of_each_version(addresses, kind)):
        return Listing(skipped=(f"node {name} is skipped, because it has no {kind} address",))
    site = source.site
    if not site and node.metadata.labels is not None:
        # Any non-empty label value is a valid site name.
        with suppress(InvalidValue):
            site = to_site(node.metadata.labels.zone)
    rows = []
    for rtype, address in published.items():
        host = internal.get(rtype) or next(iter(internal.values()), address)
        target = Target(host, address="" if host == address else address, site=site)
        rows.append(ListedTarget("", target.cordoned(name) if node.spec.unschedulable else target))
    return Listing(tuple(rows))


def _first_of_each_version(addresses: Iterable[_Address], kind: str) -> dict[str, str]:
    """Return a node's first valid address of this kind for each record type.

    Later addresses belong to secondary network interfaces.
    """
    first: dict[str, str] = {}
    for one in addresses:
        if one.type == kind and (address := _usable_address(one.address)):
            first.setdefault(rtype_of(address), address)
    return first


def _status_entries(source: KubernetesSource, status: _Status) -> Iterator[tuple[str, str, str]]:
    """Yield the IP address, host name and text of each status entry; each may be ""."""
    if source.resource != "gateways":
        for point in status.load_balancer.ingress or ():
            yield point.ip, point.hostname, point.ip or point.hostname
        return
    for one in status.addresses or ():
        by_type = {one.type: one.value}
        yield by_type.get("IPAddress", ""), by_type.get("Hostname", ""), one.value


def _usable_name(text: str) -> str:
    """Return a host name in canonical form; "" if it is invalid or a wildcard."""
    try:
        return "" if text.startswith("*") else to_name(text)
    except InvalidValue:
        return ""


def _usable_address(text: str) -> str:
    """Return an IP address in canonical form; "" if it is invalid or unspecified."""
    try:
        address = to_address(text)
    except InvalidValue:
        return ""
    return "" if address in ("0.0.0.0", "::") else address
