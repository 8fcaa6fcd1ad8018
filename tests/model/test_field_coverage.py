"""Each field of a check, an endpoint or a policy reaches every place that must know it.

After adding a field, give it a value in `EXAMPLE_BY_FIELD`. The tests then name each place that
loses it. Pass it on there, or list it in `EXEMPTIONS` with the reason.
"""

from collections.abc import Callable
from dataclasses import fields, replace
from typing import Any, NamedTuple

import pytest

from dnslb.config.tables.table_keys import ENDPOINT_KEYS, LB_KEYS, NEW_NAME_KEYS
from dnslb.model.balancers.loadbalancer import (
    ANY_ADDRESS,
    EndpointSource,
    EndpointSpec,
    LoadBalancer,
    Policy,
)
from dnslb.model.balancers.merge_discovered_endpoints import Target, with_discovered_endpoints
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.http_options import AGENT_CERTIFICATE, HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.model.cname import CnameCheck
from dnslb.sources.receiver.codec import WireMonitors, parse_monitors
from tests.repository import ROOT

HOST = "192.0.2.1"
HTTP_MONITOR = Monitor("http", HOST, 80, http=HttpOptions(body="ok"))
EXEC_MONITOR = Monitor("exec", HOST, 80, "/bin/true")
TCP_MONITOR = Monitor("tcp", HOST, 6379)
BASE_MONITOR_BY_FIELD = {
    "Monitor.role": replace(TCP_MONITOR, service="redis"),
    "Monitor.password": replace(TCP_MONITOR, service="redis"),
    "Monitor.user": replace(TCP_MONITOR, service="redis", password=SourcedValue("", "secret")),
    "Monitor.dead_codes": EXEC_MONITOR,
    "Monitor.has_default_host": replace(HTTP_MONITOR, path="/", host_header="www.example.org"),
    **dict.fromkeys(("Monitor.service", "Monitor.send", "Monitor.expect_text"), TCP_MONITOR),
}
"""The monitor to change for each field that HTTP checks do not have."""

EXAMPLE_BY_FIELD: dict[str, object] = {
    "Monitor.protocol": "https",
    "Monitor.host": "192.0.2.2",
    "Monitor.port": 8080,
    "Monitor.path": "/ready",
    "Monitor.interval_s": 5.0,
    "Monitor.timeout_s": 0.5,
    "Monitor.host_header": "www.example.org",
    "Monitor.expect": (200, 399),
    "Monitor.rise": 3,
    "Monitor.fall": 3,
    "Monitor.hold": False,
    "Monitor.http": None,
    "Monitor.dead_codes": (1,),
    "Monitor.service": "redis",
    "Monitor.role": "primary",
    "Monitor.password": SourcedValue("", "secret"),
    "Monitor.user": "dnslb",
    "Monitor.greeting_s": 10.0,
    "Monitor.kind": "website",
    "Monitor.has_own_expect": True,
    "Monitor.has_default_host": True,
    "Monitor.other_host": "www.example.org",
    "Monitor.unverified": "own-name",
    "Monitor.usual_statuses": (429,),
    "Monitor.generation": 1,
    "Monitor.bypasses_caches": False,
    "Monitor.send": "version\r\n",
    "Monitor.expect_text": "VERSION",
    "Monitor.proxy_protocol": "v2",
    "HttpOptions.client_certificate": AGENT_CERTIFICATE,
    "Monitor.cname": CnameCheck("www.example.org", "a.cdn.example."),
    "HttpOptions.method": "POST",
    # Agents receive values without their source, so only an empty source comes back unchanged.
    "HttpOptions.headers": (("X-Probe", SourcedValue("", "dnslb")),),
    "HttpOptions.body": "ready",
    "HttpOptions.ca": SourcedValue("", "PEM"),
    "HttpOptions.server_name": "backend.example.org",
    "HttpOptions.confines_credentials": True,
    "EndpointSpec.monitor": replace(HTTP_MONITOR, port=8080),
    "EndpointSpec.address": "192.0.2.2",
    "EndpointSpec.priority": 1,
    "EndpointSpec.site": "fra",
    "Policy.record": "CNAME",
    "Policy.ttl": 30,
    "Policy.proxied": False,
    "Policy.up_after_s": 10.0,
    "Policy.down_after_s": 10.0,
    "Policy.when_all_down": "all",
    "Policy.fallback": ("192.0.2.9",),
    "Policy.min_published": 0.5,
    "Policy.max_withdraw": 0.5,
    "Policy.failback": "manual",
    "Policy.enough": 1,
    "Policy.returns_at_once": True,
    "Policy.keeps_ttl": True,
    "Policy.fallback_names": ("sorry.example.net",),
    "Policy.publishes_before_healthy": True,
    "Policy.overrides_wildcard": True,
    "Policy.publishes_objects_early": True,
}
"""For each field, a valid value other than the one in `example_pair`."""

NOT_IN_STORED_DIGESTS = {
    "Monitor.service": "stored digests lack it; it is in the id for agents and members",
    "Monitor.kind": "stored digests lack it; it is in the id for agents and members",
    "Monitor.has_own_expect": "stored digests lack it; they have expect itself",
    "Monitor.unverified": "detection sets it, and the check keeps its votes",
    "Monitor.usual_statuses": "detection sets it, and the check keeps its votes",
    "Monitor.greeting_s": "stored digests lack it",
    "Monitor.other_host": "stored digests lack it",
    "Monitor.bypasses_caches": "stored digests lack it",
    "Monitor.password": "stored digests have it only with a role",
    "Monitor.user": "the source of the password identifies it",
    "HttpOptions.confines_credentials": "stored digests lack it",
}

EXEMPTIONS: dict[str, dict[str, str]] = {
    "id": {
        **NOT_IN_STORED_DIGESTS,
        "EndpointSpec.priority": "overrides name an endpoint by id and must survive a reload",
        "EndpointSpec.site": "overrides name an endpoint by id and must survive a reload",
        "Policy": "a policy has no id",
    },
    "fingerprint": {
        **NOT_IN_STORED_DIGESTS,
        "Monitor.hold": "stored digests lack it; it is in the monitor's id",
        "Policy.returns_at_once": "stored digests lack it",
        "Policy.keeps_ttl": "stored digests lack it",
        "Policy.publishes_objects_early": "stored digests lack it",
    },
    "wire form": {
        "Monitor.dead_codes": "commands are never sent to agents",
        "EndpointSpec.priority": "agents only check; the leader decides what is published",
        "EndpointSpec.site": "agents only check; the leader decides what is published",
        "Policy": "agents only check; the leader decides what is published",
    },
    "reference": {
        "Monitor.service": "the scheme of the endpoint's URL",
        "Monitor.kind": "derived: the endpoint is a bare address or a URL",
        "Monitor.has_own_expect": "derived: a bare address has expect",
        "Monitor.has_default_host": "derived: host-header is not set",
        "Monitor.other_host": "derived: host-header is not set",
        "Monitor.unverified": "stored with the detected check",
        "Monitor.usual_statuses": "stored with the detected check",
        "Monitor.generation": "stored with the detected check",
        "Monitor.bypasses_caches": "derived: path is set to /",
        "Monitor.greeting_s": "derived: an SMTP check",
        "Monitor.protocol": "part of the endpoint's URL",
        "Monitor.host": "part of the endpoint's URL",
        "Monitor.port": "part of the endpoint's URL",
        "Monitor.cname": "derived: the load balancer's name and the endpoint's target",
        "Monitor.http": "each field of HttpOptions has its own key",
        "HttpOptions.client_certificate": "it has two keys, client-crt and client-key",
        "HttpOptions.confines_credentials": "derived: a [discover] table has credentials",
        "Policy.returns_at_once": "derived: up-after is not set",
        "Policy.keeps_ttl": "derived: ttl is not set",
        "Policy.publishes_objects_early": "derived: publish-before-healthy is not set",
        "Policy.fallback_names": "derived: the host names in fallback",
    },
    "discovery": {
        "Monitor.host": "this is what is discovered",
        "Policy.record": "a CNAME takes only discovered host names; see test_cname.py",
    },
}
"""Place → field, or class for all its fields → why it does not reach that place."""

FIELDS = [
    f"{cls.__name__}.{field.name}"
    for cls in (Monitor, HttpOptions, EndpointSpec, Policy)
    for field in fields(cls)
]


class BalancerPair(NamedTuple):
    """Two load balancers with one endpoint each, which differ only in the named field."""

    field: str
    before: LoadBalancer
    after: LoadBalancer


def example_pair(field: str) -> BalancerPair:
    class_name, name = field.split(".")
    change: dict[str, Any] = {name: EXAMPLE_BY_FIELD[field]}
    monitor = BASE_MONITOR_BY_FIELD.get(field, HTTP_MONITOR)
    endpoint = EndpointSpec(monitor, HOST)
    base_lb = LoadBalancer("www.example.org", (endpoint,))
    if class_name == "Policy":
        return BalancerPair(
            field, base_lb, replace(base_lb, policy=replace(base_lb.policy, **change))
        )
    if class_name == "HttpOptions":
        change = {"http": replace(monitor.http, **change)}
    if class_name != "EndpointSpec":
        change = {"monitor": replace(monitor, **change)}
    return BalancerPair(field, base_lb, replace(base_lb, endpoints=(replace(endpoint, **change),)))


def affects_id(pair: BalancerPair) -> bool:
    old_endpoint, new_endpoint = pair.before.endpoints[0], pair.after.endpoints[0]
    if pair.field.startswith("EndpointSpec."):
        return old_endpoint.id != new_endpoint.id
    return old_endpoint.monitor.id != new_endpoint.monitor.id


def affects_fingerprint(pair: BalancerPair) -> bool:
    return pair.before.fingerprint() != pair.after.fingerprint()


def agent_monitors(lb: LoadBalancer) -> MonitorList:
    return parse_monitors(WireMonitors(MonitorList.of([lb])).rich_body, is_rich=True).monitors


def affects_wire_form(pair: BalancerPair) -> bool:
    old_monitors, new_monitors = agent_monitors(pair.before), agent_monitors(pair.after)
    return old_monitors != new_monitors and new_monitors.monitors == (
        pair.after.endpoints[0].monitor,
    )


def is_documented(pair: BalancerPair) -> bool:
    class_name, name = pair.field.split(".")
    reference = (ROOT / "docs/reference/configuration.md").read_text()
    if class_name == "EndpointSpec":
        return name in ENDPOINT_KEYS and f"\n| `{name}` |" in reference
    toml_keys = [key for key, flag in LB_KEYS.items() if flag.field_name == name]
    toml_keys += [key for key, flag in NEW_NAME_KEYS.items() if flag.field_name == name]
    return any(f"\n| `{key}` |" in reference for key in toml_keys)


def survives_discovery(pair: BalancerPair) -> bool:
    (static_endpoint,) = pair.after.endpoints
    template = replace(static_endpoint, monitor=replace(static_endpoint.monitor, host=ANY_ADDRESS))
    source = EndpointSource("web.example.org", (template,))
    lb = replace(pair.after, endpoints=(), sources=(source,))
    (discovered_lb,) = with_discovered_endpoints((lb,), {source.place: (Target(HOST),)})
    return (discovered_lb.endpoints, discovered_lb.policy) == (
        pair.after.endpoints,
        pair.after.policy,
    )


PREDICATE_BY_CONSUMER: dict[str, Callable[[BalancerPair], bool]] = {
    "id": affects_id,
    "fingerprint": affects_fingerprint,
    "wire form": affects_wire_form,
    "reference": is_documented,
    "discovery": survives_discovery,
}


def test_every_field_has_an_example_that_changes_it() -> None:
    assert set(EXAMPLE_BY_FIELD) == set(FIELDS)
    assert [pair.field for pair in map(example_pair, FIELDS) if pair.before == pair.after] == []


@pytest.mark.parametrize("consumer", PREDICATE_BY_CONSUMER)
def test_every_field_reaches_each_consumer_or_is_exempt(consumer: str) -> None:
    lost_fields = {
        field
        for field in EXAMPLE_BY_FIELD
        if not PREDICATE_BY_CONSUMER[consumer](example_pair(field))
    }
    exempt_fields = {
        field for field in FIELDS if {field, field.split(".")[0]} & EXEMPTIONS[consumer].keys()
    }
    assert not lost_fields - exempt_fields, (
        f"missing from the {consumer}: {sorted(lost_fields - exempt_fields)}"
    )
    assert not exempt_fields - lost_fields, (
        f"exempt, but in the {consumer}: {sorted(exempt_fields - lost_fields)}"
    )


def test_exemptions_name_existing_fields() -> None:
    known_names = {*FIELDS, *(field.split(".")[0] for field in FIELDS)}
    assert {
        name for reasons_by_name in EXEMPTIONS.values() for name in reasons_by_name
    } <= known_names
