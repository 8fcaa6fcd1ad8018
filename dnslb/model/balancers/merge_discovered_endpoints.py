"""Merges discovered endpoints (from DNS, files or Kubernetes) into load balancers.

Only the lease holder runs discovery. It stores the results, so that all cluster members decide on
the same endpoints. No I/O.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import NamedTuple

from dnslb.model.balancers.auto_checks.rates import FULL_RATE_NAMES_MAX, PAGE_S, page_interval_s
from dnslb.model.balancers.auto_checks.responses import HTTP_NOT_FOUND, OK_RANGES
from dnslb.model.balancers.default_host import (
    is_website_url,
    may_send_each_name,
    without_default_host,
)
from dnslb.model.balancers.endpoint_count import names_beyond_limit
from dnslb.model.balancers.loadbalancer import (
    ANY_ADDRESS,
    EndpointSource,
    EndpointSpec,
    LoadBalancer,
    address_limit,
    address_of,
    cname_endpoint,
)
from dnslb.model.checks.exec_check import EXEC
from dnslb.model.checks.monitor import HTTP_PORTS, HTTP_PROTOCOLS, Protocol
from dnslb.model.cname import CNAME
from dnslb.model.names import plain_name

_PROTOCOL_BY_WEB_PORT = {port: protocol for protocol, port in HTTP_PORTS.items()}


class Target(NamedTuple):
    """One discovered address to check. Empty fields take their values from the configuration."""

    host: str
    port: int = 0
    protocol: Protocol | None = None
    """None if the source names none. A target on a web port then also gets a website check."""
    path: str = ""
    """The path of an HTTP check."""
    name: str = ""
    """The host name that resolved to ``host``, if any."""
    address: str = ""
    """The address to publish, if it differs from ``host``."""
    priority: int = 0
    site: str = ""
    cordoned_node: str = ""
    """The name of the target's Kubernetes node, if that node is cordoned."""

    @property
    def dns_value(self) -> str:
        """The address to publish."""
        return self.address or self.host


class ListedTarget(NamedTuple):
    """One target from a discovery source, whose host name may still have to be resolved."""

    name: str
    """The host name to resolve, or "" if ``target`` has an address.

    A trailing dot marks it as fully qualified.
    """
    target: Target


type DiscoveredTargets = Mapping[str, tuple[Target, ...]]
"""The latest discovered targets, by discovery source (`EndpointSource.place`)."""
type EndpointCache = dict[tuple[str, int], dict[Target, tuple[EndpointSpec, ...]]]
"""The endpoints last built from a source's targets, by load balancer name and source index.

When one of a thousand targets changes, the others keep their endpoints, which saves time and
memory. A cache is valid only for the load balancers for which it was filled.
"""


def discovery_sources(lbs: Iterable[LoadBalancer]) -> frozenset[str]:
    """Return the discovery sources of all given load balancers."""
    return frozenset(source for lb in lbs for source in lb.places)


def with_discovered_endpoints(
    lbs: tuple[LoadBalancer, ...], targets: DiscoveredTargets, cache: EndpointCache | None = None
) -> tuple[LoadBalancer, ...]:
    """Return the load balancers with their discovered endpoints and fallback addresses added.

    Those that would exceed the limit on endpoints get none, which leaves their records unchanged.
    """
    if not any(lb.places for lb in lbs):
        return lbs
    lbs = tuple(_with_fallback(lb, targets) if lb.policy.fallback_names else lb for lb in lbs)
    cache = {} if cache is None else cache
    uses = {(source.place, plain_name(lb.name)) for lb in lbs for source in lb.sources}
    name_counts = Counter(place for place, _ in uses)
    excess_names = set(names_beyond_limit(lbs, targets))
    return tuple(
        _add_discovered(lb, {} if lb.name in excess_names else targets, name_counts, cache)
        if lb.sources
        else lb
        for lb in lbs
    )


def _with_fallback(lb: LoadBalancer, targets: DiscoveredTargets) -> LoadBalancer:
    policy = lb.policy
    hosts = (target.host for name in policy.fallback_names for target in targets.get(name, ()))
    addresses = tuple(dict.fromkeys((*policy.fallback, *hosts)))
    return replace(lb, policy=replace(policy, fallback=addresses))


def _add_discovered(
    lb: LoadBalancer, targets: DiscoveredTargets, name_counts: Counter[str], cache: EndpointCache
) -> LoadBalancer:
    """Return ``lb`` with its discovered endpoints added; configured ones win over duplicates.

    Never raises: limits are enforced when a source is read, and any excess addresses are dropped
    here. ``name_counts`` has the number of names that use each source.
    """
    endpoints = dict.fromkeys(lb.endpoints)
    first_by_address: dict[str, EndpointSpec] = {}
    for static_endpoint in lb.endpoints:
        first_by_address.setdefault(static_endpoint.address, static_endpoint)
    check_keys = {(endpoint.monitor, endpoint.address) for endpoint in lb.endpoints}
    cordoned_node_by_ip: dict[str, str] = {}
    host_names: dict[tuple[str, str], None] = {}
    missing_sources: list[EndpointSource] = []
    limit = address_limit(lb.places)
    for index, source in enumerate(lb.sources):
        listed = targets.get(source.place, ())
        by_target = _build_endpoints(lb, index, listed, name_counts[source.place], cache)
        if not any(by_target.values()):
            missing_sources.append(source)
        cordoned_node_by_ip |= {t.dns_value: t.cordoned_node for t in by_target if t.cordoned_node}
        for target, endpoint in ((t, e) for t, built in by_target.items() for e in built):
            if target.name and (host := address_of(target.name, CNAME)):
                host_names[host, endpoint.address] = None
            if (endpoint.monitor, endpoint.address) in check_keys:
                continue
            if endpoint.address not in first_by_address and len(first_by_address) >= limit:
                continue
            check_keys.add((endpoint.monitor, endpoint.address))
            base = first_by_address.setdefault(endpoint.address, endpoint)
            priority = endpoint.priority if target.priority else base.priority
            merged_endpoint = (
                base if base is endpoint else replace(endpoint, priority=priority, site=base.site)
            )
            endpoints[merged_endpoint] = None
    all_endpoints = tuple(endpoints)
    return replace(
        lb,
        endpoints=all_endpoints,
        found=all_endpoints[len(lb.endpoints) :],
        missing=tuple(missing_sources),
        cordoned=tuple(pair for pair in cordoned_node_by_ip.items() if pair[0] in first_by_address),
        host_names=tuple(pair for pair in host_names if pair[1] in first_by_address),
    )


def _build_endpoints(
    lb: LoadBalancer,
    source_index: int,
    targets: Iterable[Target],
    name_count: int,
    cache: EndpointCache,
) -> dict[Target, tuple[EndpointSpec, ...]]:
    """Return the endpoints for each target of one source, and update ``cache``."""
    source = lb.sources[source_index]

    def build(target: Target) -> tuple[EndpointSpec, ...]:
        if lb.policy.is_cname:
            return _to_cname_endpoints(lb.name, source, target)
        endpoint = _to_endpoint(source, target, name_count)
        return endpoint, *_website_checks(lb, source, target, endpoint, name_count)

    old_endpoints = cache.get((lb.name, source_index), {})
    endpoints = {target: old_endpoints.get(target) or build(target) for target in targets}
    cache[lb.name, source_index] = endpoints
    return endpoints


def _to_cname_endpoints(
    name: str, source: EndpointSource, target: Target
) -> tuple[EndpointSpec, ...]:
    """Return the endpoint for a discovered host name, which the agents resolve by themselves."""
    host = address_of(target.name, CNAME)
    if host is None or host == f"{plain_name(name)}.":
        return ()
    endpoint = _to_endpoint(source, target._replace(host=host, name=""), name_count=1)
    return (cname_endpoint(name, endpoint, host),)


def _website_checks(
    lb: LoadBalancer, source: EndpointSource, target: Target, port_check: EndpointSpec, count: int
) -> tuple[EndpointSpec, ...]:
    """Return the check of the front page for a web port without a protocol, of ``count`` names.

    The port may serve something else, so it counts only on a server that has passed it, and the
    port check stays. Any certificate passes, and no credentials are sent.
    """
    monitor = port_check.monitor
    protocol = _PROTOCOL_BY_WEB_PORT.get(target.port)
    host = source.patterns[0].monitor.other_host
    is_plain_tcp = monitor.scheme == "tcp" and not monitor.has_script
    if not (protocol and host and is_plain_tcp and target.protocol is None):
        return ()
    if target.host in (server.monitor.host for server in lb.auto_checks.servers):
        return ()
    interval_s = PAGE_S if count <= FULL_RATE_NAMES_MAX else page_interval_s(count)
    website = monitor.replace_unchecked(
        protocol=protocol,
        path="/",
        kind="website",
        host_header=host,
        other_host=host,
        expect=(*OK_RANGES, HTTP_NOT_FOUND, HTTP_NOT_FOUND),
        interval_s=max(interval_s, monitor.interval_s),
        timeout_s=max(PAGE_S, monitor.timeout_s),
        unverified="any" if protocol == "https" else "",
    )
    return (replace(port_check, monitor=website),)


def _to_endpoint(source: EndpointSource, target: Target, name_count: int) -> EndpointSpec:
    is_http = target.protocol in HTTP_PROTOCOLS
    base = next(
        template
        for template in source.patterns
        if target.protocol is None or (template.monitor.protocol in HTTP_PROTOCOLS) == is_http
    )
    monitor = base.monitor
    if EXEC in (monitor.protocol, target.protocol):
        # A target may come from the network, so it must never choose the command to run.
        target = target._replace(protocol=monitor.protocol, path=monitor.path)
    protocol = target.protocol or monitor.protocol
    port = target.port or monitor.port
    path = target.path or monitor.path
    name = monitor.host_header if monitor.has_default_host else monitor.other_host
    monitor = replace(
        monitor, protocol=protocol, host=target.host, port=port, path=path, other_host=""
    )
    if target.name or not is_website_url(monitor):
        monitor = without_default_host(monitor)
    if monitor.host_header is None and target.name and protocol in HTTP_PROTOCOLS:
        omits_port = port == HTTP_PORTS[protocol]
        monitor = replace(
            monitor, host_header=target.name if omits_port else f"{target.name}:{port}"
        )
    is_go_check = not (path or target.name) and source.place.startswith("/")
    lacks_name = protocol in HTTP_PROTOCOLS and name not in ("", monitor.host_header)
    if lacks_name and not is_go_check and may_send_each_name(port, name_count):
        monitor = monitor.replace_unchecked(other_host=name)
    address = target.address or (target.host if base.address == ANY_ADDRESS else base.address)
    priority = target.priority or base.priority
    site = target.site or base.site
    return replace(base, monitor=monitor, address=address, priority=priority, site=site)
