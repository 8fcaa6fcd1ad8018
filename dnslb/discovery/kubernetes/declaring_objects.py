"""Decodes what Ingresses and HTTPRoutes declare, and the addresses of Gateways. No I/O.

Teams write these objects, so an error in one makes only that object invalid.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import NamedTuple

import msgspec

from dnslb.discovery.declaring_object import DeclaringObject, with_name_to_resolve
from dnslb.discovery.kubernetes.objects import (
    ApiObject,
    Fields,
    Listing,
    Metadata,
    listing_of,
)
from dnslb.discovery.kubernetes.requests import (
    GATEWAY_GROUP,
    RESOURCES,
    SourceRequest,
)
from dnslb.discovery.kubernetes.source_url import KubernetesSource
from dnslb.errors import InvalidValue
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS
from dnslb.model.checks.monitor import Monitor

PATH_ANNOTATION = "dnslb/path"
HOSTS_MAX = 1000
"""The limit on the hosts of one object, each of which costs time at every change."""


class _Head(Fields, frozen=True):
    """The part of an object that the API server has validated, whatever the schema of its kind."""

    metadata: Metadata


class _Annotations(Fields, frozen=True):
    path: str = msgspec.field(default="", name=PATH_ANNOTATION)


class _Metadata(Fields, frozen=True):
    creation_timestamp: str | None = None
    annotations: _Annotations | None = None


class _Parent(Fields, frozen=True):
    """A reference to a route's parent, with the Gateway API's defaults."""

    name: str
    namespace: str = ""
    group: str = GATEWAY_GROUP
    kind: str = "Gateway"

    def gateway_key(self, route_namespace: str) -> str:
        """Return the parent as "NAMESPACE/NAME"; "" if it is not a Gateway."""
        is_gateway = (self.group, self.kind) == (GATEWAY_GROUP, "Gateway")
        return f"{self.namespace or route_namespace}/{self.name}" if is_gateway else ""


class _Rule(Fields, frozen=True):
    host: str = ""


class _Spec(Fields, frozen=True):
    rules: tuple[_Rule, ...] | None = None
    hostnames: tuple[str, ...] | None = None
    parent_refs: tuple[_Parent, ...] | None = None
    use_default_gateways: str = "None"


class _Condition(Fields, frozen=True):
    type: str
    status: str


class _ParentStatus(Fields, frozen=True):
    parent_ref: _Parent
    conditions: tuple[_Condition, ...] | None = None


class _Status(Fields, frozen=True):
    parents: tuple[_ParentStatus, ...] | None = None


class _Declaring(Fields, frozen=True):
    metadata: _Metadata
    spec: _Spec = _Spec()
    status: _Status = _Status()


class DecodedObject(NamedTuple):
    """An Ingress, an HTTPRoute or a Gateway."""

    declaration: DeclaringObject
    """What it declares, still without targets."""
    listing: Listing = Listing()
    gateways: tuple[str, ...] = ()
    """The Gateways that have accepted it, as "NAMESPACE/NAME"."""


def parse_object(request: SourceRequest, raw_json: msgspec.Raw) -> tuple[Metadata, DecodedObject]:
    """Decode an object of the response to ``request``."""
    metadata = request.decode(raw_json, _Head).metadata
    label = f"{RESOURCES[request.source.resource].kind} {metadata.key}"
    try:
        return metadata, _decode_declaration(request.source, raw_json, metadata.namespace, label)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError, InvalidValue) as error:
        reason = f"it is malformed ({error})"
        invalid_object = DeclaringObject(metadata.namespace, label, (), (), error=reason)
        return metadata, DecodedObject(invalid_object)


def _decode_declaration(
    source: KubernetesSource, raw_json: msgspec.Raw, namespace: str, label: str
) -> DecodedObject:
    resource = msgspec.json.decode(raw_json, type=_Declaring)
    # Without host names, a route would inherit those of a listener, which are not its team's.
    rules = resource.spec.rules or ()
    hosts = resource.spec.hostnames or tuple(rule.host for rule in rules if rule.host)
    if len(hosts := tuple(dict.fromkeys(hosts))) > HOSTS_MAX:
        raise InvalidValue(f"it has {len(hosts)} hosts, more than {HOSTS_MAX}")
    path = resource.metadata.annotations.path if hosts and resource.metadata.annotations else ""
    created_at, error = resource.metadata.creation_timestamp or "", _path_error(path)
    obj = DeclaringObject(namespace, label, hosts, (), "" if error else path, created_at, error)
    status_listing = listing_of(source, msgspec.json.decode(raw_json, type=ApiObject))
    return DecodedObject(obj, status_listing, _accepting_gateways(resource, namespace))


def declarations(
    objects: Mapping[str, DecodedObject], gateways: Mapping[str, DecodedObject]
) -> Iterator[DeclaringObject]:
    """Yield each object with the addresses in its own status, or in those of its Gateways."""
    for obj in objects.values():
        if not (obj.declaration.hosts or obj.declaration.error):
            continue
        listings = [obj.listing, *(gateways[k].listing for k in obj.gateways if k in gateways)]
        items = dict.fromkeys(row for listing in listings for row in listing.rows)
        skip_reasons = (text for listing in listings for text in listing.skip_reasons if not items)
        error = obj.declaration.error or next(skip_reasons, "")
        yield obj.declaration._replace(targets=tuple(map(with_name_to_resolve, items)), error=error)


def _accepting_gateways(route: _Declaring, namespace: str) -> tuple[str, ...]:
    """Return the Gateways that have accepted a route, and to which it still refers.

    An acceptance of an earlier generation counts: otherwise each edit of the route would withdraw
    a Gateway's addresses until its controller has caught up.
    """
    parents = {parent.gateway_key(namespace) for parent in route.spec.parent_refs or ()}
    accepting_gateways = {
        parent.parent_ref.gateway_key(namespace)
        for parent in route.status.parents or ()
        if _Condition("Accepted", "True") in (parent.conditions or ())
    }
    allow_any = route.spec.use_default_gateways == "All"
    return tuple(sorted(key for key in accepting_gateways if key and (allow_any or key in parents)))


def _path_error(path: str) -> str:
    try:
        Monitor("http", ANY_ADDRESS, 80, path)
    except InvalidValue as error:
        return f"the annotation {PATH_ANNOTATION} has an {error}"
    return ""
