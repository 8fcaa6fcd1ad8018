"""Parses the endpoints of a load balancer with ``record = "CNAME"``, and validates its settings."""

from collections.abc import Callable, Container, Iterator, Mapping
from dataclasses import replace

from dnslb.config.syntax.errors import describe_value
from dnslb.config.tables.endpoint_advice import reject_url_as_address
from dnslb.config.tables.table_keys import LB_KEYS, Cname
from dnslb.discovery.kubernetes.source_url import K8S
from dnslb.errors import InvalidValue
from dnslb.model.balancers.loadbalancer import (
    EndpointSource,
    EndpointSpec,
    LoadBalancer,
    cname_endpoint,
)
from dnslb.model.cname import APEX_ADVICE, to_target
from dnslb.model.names import plain_name

TARGET_KEY = "target"
_KEYS = [key for cname_rule in Cname for key in LB_KEYS.values() if key.cname_rule is cname_rule]
"""The load balancer keys, in the order in which their errors are reported."""


def find_errors(
    name: str, table: Mapping[str, object], zones: Container[str]
) -> Iterator[tuple[str, str]]:
    """Yield the key and the message of each setting that a CNAME load balancer cannot have.

    ``zones`` has the zones that the configuration lists. The apex of any other zone is refused when
    the provider is read.
    """
    if name in zones and table.get("proxied") is not True:
        yield "record", f"{name} is the apex of its zone, which cannot be a CNAME; {APEX_ADVICE}"
    for flag in _KEYS:
        if flag.cname_rule is not Cname.APPLIES:
            allowed_value, reason = flag.cname_rule.value
            if table.get(flag.key, allowed_value) != allowed_value:
                yield flag.key, f'cannot be used with record = "CNAME": {reason}'
    sources = value if isinstance(value := table.get("endpoints-from"), list) else [value]
    if any(str(source).partition("?")[0].rstrip("/") == f"{K8S}nodes" for source in sources):
        advice = 'remove record = "CNAME", or use a Service, Ingress or Gateway'
        reason = f"{K8S}nodes provides only IP addresses, but a CNAME needs a host name"
        yield "endpoints-from", f"{reason}; {advice}"


def read_endpoint(
    name: str,
    raw_endpoint: object,
    parse_endpoint: Callable[[object], EndpointSpec | EndpointSource],
) -> EndpointSpec:
    """Parse one endpoint of the CNAME load balancer ``name``, or raise `InvalidValue`.

    ``parse_endpoint`` parses an endpoint of a load balancer that publishes addresses.
    """
    target = None
    if isinstance(raw_endpoint, str) and "://" not in raw_endpoint:
        raise InvalidValue(
            'with record = "CNAME", an endpoint is a URL with a host name, such as '
            f'"https://a.cdn.example/"; {describe_value(raw_endpoint)}'
        )
    if isinstance(raw_endpoint, dict):
        reject_url_as_address(raw_endpoint)
        if "address" in raw_endpoint:
            raise InvalidValue(
                'address cannot be used with record = "CNAME"; set target to a host name instead'
            )
        raw_endpoint = dict(raw_endpoint)
        if (raw_host := raw_endpoint.pop(TARGET_KEY, None)) is not None:
            if not isinstance(raw_host, str):
                raise InvalidValue(f"expected target to be a host name, {describe_value(raw_host)}")
            target = to_target(raw_host)
            if isinstance(url := raw_endpoint.get("monitor"), str) and url.startswith("exec:///"):
                raw_endpoint["monitor"] = url.replace("//", f"//{target}", 1)
    endpoint = parse_endpoint(raw_endpoint)
    if isinstance(endpoint, EndpointSource):
        host = to_target(endpoint.place)
        (template,) = endpoint.patterns
        endpoint = replace(template, monitor=replace(template.monitor, host=host), address=host)
    elif target is None:
        raise InvalidValue(
            f"a CNAME cannot point to the address {endpoint.address}; put a host name in the URL, "
            'or write { monitor = URL, target = "HOST" }'
        )
    target = target or endpoint.address
    if f"{plain_name(name)}." in (target, endpoint.monitor.host):
        raise InvalidValue(f"{plain_name(name)} cannot be its own endpoint; use another host name")
    # ``name`` is empty if the load balancer's name is invalid. That error has already been
    # reported, so a placeholder will do.
    return cname_endpoint(name or "invalid", endpoint, target)


def describe_cname_loop(lb: LoadBalancer, lbs_by_name: Mapping[str, LoadBalancer]) -> str | None:
    """Describe the CNAME loop that ``lb`` could form with ``lbs_by_name``, or return None."""
    suffix = lb.name.removeprefix(plain_name(lb.name))
    paths: list[tuple[str, ...]] = [(lb.name,)]
    seen_names = {lb.name}
    while paths:
        path = paths.pop()
        for target in lbs_by_name.get(path[-1], lb).addresses:
            name = target.removesuffix(".") + suffix
            if name == lb.name:
                chain = " -> ".join(map(plain_name, (*path, name)))
                return f"these targets could form a CNAME loop: {chain}; remove one of them"
            if name in lbs_by_name and name not in seen_names:
                seen_names.add(name)
                paths.append((*path, name))
    return None
