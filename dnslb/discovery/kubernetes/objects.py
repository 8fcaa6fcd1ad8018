"""Decodes Nodes, Services, Ingresses and Gateways, and derives their endpoints. No I/O.

Only the few fields that discovery uses are decoded. The bulk of a Node, such as its images and
conditions, is skipped, so a node costs little memory and its heartbeats change nothing.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from ipaddress import ip_address, ip_network
from typing import NamedTuple

import msgspec

from dnslb.discovery.kubernetes.source_url import KubernetesSource
from dnslb.errors import InvalidValue
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.balancers.merge_discovered_endpoints import ListedTarget, Target
from dnslb.model.balancers.site_names import to_site
from dnslb.model.checks.monitor import to_address
from dnslb.model.names import to_name

_REMOVAL_TAINTS = frozenset(
    {"ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted", "karpenter.sh/disruption"}
)
"""The taints with which autoscalers announce a node's removal. The last is Karpenter 0.x's."""
_PRIVATE_NETWORKS = tuple(
    map(ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"))
)


class Fields(msgspec.Struct, frozen=True, rename="camel"):
    """The base of the decoded parts of an object; unknown fields are ignored."""


class _Labels(Fields, frozen=True):
    zone: str = msgspec.field(default="", name="topology.kubernetes.io/zone")


class Metadata(Fields, frozen=True):
    """The metadata of an object or of a list."""

    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""
    deletion_timestamp: str | None = None
    labels: _Labels | None = None
    next_page: str = msgspec.field(default="", name="continue")
    """The token for the next page of a list; "" on the last page."""

    @property
    def key(self) -> str:
        return f"{self.namespace}/{self.name}"


class _Taint(Fields, frozen=True):
    key: str = ""


class _Spec(Fields, frozen=True):
    unschedulable: bool = False
    taints: tuple[_Taint, ...] | None = None


class _Address(Fields, frozen=True):
    """An entry of ``status.addresses``: a Node sets ``address``, and a Gateway sets ``value``."""

    type: str = "IPAddress"
    address: str = ""
    value: str = ""


class _IngressPoint(Fields, frozen=True):
    ip: str = ""
    hostname: str = ""


class _LoadBalancerStatus(Fields, frozen=True):
    ingress: tuple[_IngressPoint, ...] | None = None


class _Status(Fields, frozen=True):
    addresses: tuple[_Address, ...] | None = None
    load_balancer: _LoadBalancerStatus = _LoadBalancerStatus()


class ApiObject(Fields, frozen=True):
    """The fields of a Node, Service, Ingress or Gateway that discovery reads."""

    metadata: Metadata
    spec: _Spec = _Spec()
    status: _Status = _Status()


class CheckedNode(NamedTuple):
    """A node that is checked at an internal address, which another cluster may use too."""

    host: str
    name: str
    external_addresses: tuple[str, ...]
    """The node's external addresses. Names alone may be equal in two clusters."""


class Listing(NamedTuple):
    """The endpoints of one object, or of all objects of a source."""

    rows: tuple[ListedTarget, ...] = ()
    skip_reasons: tuple[str, ...] = ()
    """The reason for each node or status entry that yields no endpoint."""
    nodes: tuple[CheckedNode, ...] = ()


def is_private(address: str) -> bool:
    """Return whether an address is in a range that clients on the internet cannot reach."""
    return any(ip_address(address) in network for network in _PRIVATE_NETWORKS)


def is_publishable(source: KubernetesSource, address: str) -> bool:
    """Return whether the source's ``publish`` admits an address in an object's status."""
    return not source.publish or is_private(address) == (source.publish == "internal")


def listing_of(source: KubernetesSource, api_object: ApiObject) -> Listing:
    """Return the endpoints of one object."""
    if source.resource == "nodes":
        return _node_listing(source, api_object)
    entries = []
    reasons = []
    for ip, hostname, text in _status_entries(source, api_object.status):
        address = _usable_address(ip)
        name = _usable_name(hostname)
        if address and not is_publishable(source, address):
            reasons.append(f"the address {address} is skipped, because of publish={source.publish}")
        elif address or name:
            # The final dot keeps a pod's search domains from being tried first.
            lookup_name = "" if address else f"{name}."
            entries.append(ListedTarget(lookup_name, Target(address, name=name, site=source.site)))
        else:
            cause = "it is neither a usable IP address nor a host name"
            reasons.append(f"the status entry {text[:80]!r} is skipped, because {cause}")
    return Listing(tuple(entries), tuple(reasons))


def merge_listings(by_name: Mapping[str, Listing], own_names: Collection[str] = ()) -> Listing:
    """Return the endpoints of all objects, ordered by object name.

    A host name in ``own_names`` is left out: it resolves to what dnslb has published, so a
    withdrawn address would never be discovered again.

    A cordoned node is left out if an uncordoned node has the same published address: the address
    has moved to that node, and must not be drained or checked at the old one.
    """
    listings = [by_name[name] for name in sorted(by_name)]
    rows = [entry for listing in listings for entry in listing.rows]
    own_entries = [entry for entry in rows if entry.name and entry.target.name in own_names]
    rows = [entry for entry in rows if entry not in own_entries]
    skip_reasons = [
        f"the host name {item.target.name} is skipped, because dnslb publishes that name from this "
        "source"
        for item in own_entries
    ]
    active = {entry.target.dns_value for entry in rows if not entry.target.cordoned_node}
    rows = [
        row for row in rows if not (row.target.cordoned_node and row.target.dns_value in active)
    ]
    skip_reasons += (reason for listing in listings for reason in listing.skip_reasons)
    nodes = tuple(node for listing in listings for node in listing.nodes)
    return Listing(tuple(rows), tuple(skip_reasons), nodes)


def _node_listing(source: KubernetesSource, node: ApiObject) -> Listing:
    """Return a node's endpoints: one for each IP version of its published addresses."""
    name = node.metadata.name
    addresses = node.status.addresses or ()
    internal_ips = _first_address_by_rtype(addresses, "InternalIP")
    external_ips = _first_address_by_rtype(addresses, "ExternalIP")
    published_ips = internal_ips if source.publish == "internal" else external_ips
    if not published_ips or (source.checks_external_ip and not external_ips):
        addr_type = "InternalIP" if source.publish and not internal_ips else "ExternalIP"
        text = f"node {name} is skipped, because it has no {addr_type} address that clients can use"
        return Listing(skip_reasons=(text,))
    checked_ips = external_ips if source.checks_external_ip else internal_ips
    site = source.site
    if not site and node.metadata.labels is not None:
        # Any non-empty label value is a valid site name.
        with suppress(InvalidValue):
            site = to_site(node.metadata.labels.zone)
    entries = []
    for rtype, address in published_ips.items():
        host = checked_ips.get(rtype) or next(iter(checked_ips.values()), address)
        target = Target(host, address="" if host == address else address, site=site)
        entries.append(
            ListedTarget("", target._replace(cordoned_node=name) if _is_cordoned(node) else target)
        )
    checked_hosts = (entry.target.host for entry in entries)
    hosts = dict.fromkeys(host for host in checked_hosts if host not in external_ips.values())
    nodes = tuple(CheckedNode(host, name, tuple(external_ips.values())) for host in hosts)
    return Listing(tuple(entries), nodes=nodes)


def _is_cordoned(node: ApiObject) -> bool:
    """Return whether a node is cordoned, or is about to be removed without a cordon."""
    is_tainted = any(taint.key in _REMOVAL_TAINTS for taint in node.spec.taints or ())
    return node.spec.unschedulable or is_tainted or node.metadata.deletion_timestamp is not None


def _first_address_by_rtype(addresses: Iterable[_Address], address_type: str) -> dict[str, str]:
    """Return a node's first usable address of this kind for each record type.

    Later addresses belong to secondary network interfaces.
    """
    by_rtype: dict[str, str] = {}
    for entry in addresses:
        if entry.type == address_type and (address := _usable_address(entry.address)):
            by_rtype.setdefault(rtype_of(address), address)
    return by_rtype


def _status_entries(source: KubernetesSource, status: _Status) -> Iterator[tuple[str, str, str]]:
    """Yield the IP address, host name and text of each status entry; each may be ""."""
    if source.resource != "gateways":
        for ingress in status.load_balancer.ingress or ():
            yield ingress.ip, ingress.hostname, ingress.ip or ingress.hostname
        return
    for entry in status.addresses or ():
        value_by_type = {entry.type: entry.value}
        yield value_by_type.get("IPAddress", ""), value_by_type.get("Hostname", ""), entry.value


def _usable_name(text: str) -> str:
    """Return a host name in canonical form; "" if it is invalid or a wildcard."""
    try:
        return "" if text.startswith("*") else to_name(text)
    except InvalidValue:
        return ""


def _usable_address(text: str) -> str:
    """Return an IP address in canonical form; "" if it is invalid, or cannot be a server's."""
    try:
        address = to_address(text)
    except InvalidValue:
        return ""
    ip = ip_address(address)
    return "" if ip.is_unspecified or ip.is_link_local or ip.is_multicast else address
