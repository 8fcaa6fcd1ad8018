"""Decodes what Ingresses and HTTPRoutes declare, and gives them their addresses. No I/O.

Teams write these objects, so an error in one makes only that object invalid.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec

from dnslb.discovery.declaring_object import DeclaringObject, HostProblem, with_name_to_resolve
from dnslb.discovery.kubernetes.gateway_api import (
    LISTENER_SET,
    Attachment,
    Parent,
    Parents,
    decode_attachments,
    decode_parent,
    serve_hosts,
)
from dnslb.discovery.kubernetes.objects import (
    ApiObject,
    Fields,
    Listing,
    Metadata,
    listing_of,
)
from dnslb.discovery.kubernetes.requests import (
    RESOURCES,
    SourceRequest,
)
from dnslb.discovery.kubernetes.source_url import KubernetesSource
from dnslb.errors import InvalidValue
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS
from dnslb.model.checks.monitor import Monitor

PATH_ANNOTATION = "dnslb/path"
HOSTS_MAX = 1000
"""The limit on the hosts of one object, each of which costs time when the object changes."""
_DECODING_ERRORS = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError, InvalidValue)


class _Head(Fields, frozen=True):
    """The part of an object that the API server has validated, whatever the schema of its kind."""

    metadata: Metadata


class _Annotations(Fields, frozen=True):
    path: str = msgspec.field(default="", name=PATH_ANNOTATION)


class _Metadata(Fields, frozen=True):
    creation_timestamp: str | None = None
    annotations: _Annotations | None = None


class _Rule(Fields, frozen=True):
    host: str = ""


class _Spec(Fields, frozen=True):
    rules: tuple[_Rule, ...] | None = None
    hostnames: tuple[str, ...] | None = None


class _Declaring(Fields, frozen=True):
    metadata: _Metadata
    spec: _Spec = _Spec()


class DecodedObject(NamedTuple):
    """An Ingress or an HTTPRoute."""

    declaration: DeclaringObject
    """What it declares; for a route, still without targets."""
    attachments: tuple[Attachment, ...] | None = None
    """The parents of a valid route."""

    @property
    def needs_listener_sets(self) -> bool:
        return any(entry.reference.kind == LISTENER_SET for entry in self.attachments or ())


def parse_object(request: SourceRequest, raw_json: msgspec.Raw) -> tuple[Metadata, DecodedObject]:
    """Decode an Ingress or an HTTPRoute in the response to ``request``."""
    metadata = request.decode(raw_json, _Head).metadata
    label = f"{RESOURCES[request.source.resource].kind} {metadata.key}"
    blank = DeclaringObject(metadata.namespace, label, (), (), uid=metadata.uid)
    try:
        return metadata, _decode_declaration(request.source, raw_json, blank)
    except _DECODING_ERRORS as error:
        return metadata, DecodedObject(blank._replace(error=f"it is malformed ({error})"))


def parse_parent(request: SourceRequest, raw_json: msgspec.Raw) -> tuple[Metadata, Parent]:
    """Decode a Gateway or a ListenerSet in the response to ``request``."""
    metadata = request.decode(raw_json, _Head).metadata
    try:
        listing = listing_of(request.source, msgspec.json.decode(raw_json, type=ApiObject))
        return metadata, decode_parent(raw_json, metadata.namespace, listing)
    except _DECODING_ERRORS:
        return metadata, Parent(listeners=None)


def _decode_declaration(
    source: KubernetesSource, raw_json: msgspec.Raw, blank: DeclaringObject
) -> DecodedObject:
    resource = msgspec.json.decode(raw_json, type=_Declaring)
    # Without host names, a route would inherit those of a listener, which are not its team's.
    rules = resource.spec.rules or ()
    hosts = resource.spec.hostnames or tuple(rule.host for rule in rules if rule.host)
    if len(hosts := tuple(dict.fromkeys(hosts))) > HOSTS_MAX:
        raise InvalidValue(f"it has {len(hosts)} hosts, more than {HOSTS_MAX}")
    path = resource.metadata.annotations.path if hosts and resource.metadata.annotations else ""
    obj = blank._replace(hosts=hosts, created=resource.metadata.creation_timestamp or "")
    if error := _path_error(path):
        return DecodedObject(obj._replace(error=error))
    obj = obj._replace(path=path)
    if source.resource == "httproutes":
        return DecodedObject(obj, decode_attachments(raw_json, obj.namespace))
    listing = listing_of(source, msgspec.json.decode(raw_json, type=ApiObject))
    return DecodedObject(_with_addresses(obj, [listing]))


def declarations(obj: DecodedObject, parents: Parents) -> Iterator[DeclaringObject]:
    """Yield what an object declares; for a route, once for each set of Gateways of its hosts."""
    route = obj.declaration
    if obj.attachments is None or not route.hosts:
        yield route
        return
    hosts_by_gateways: dict[tuple[str, ...], list[str]] = {}
    problems: list[HostProblem] = []
    for host, service in serve_hosts(route.hosts, route.namespace, obj.attachments, parents):
        hosts = hosts_by_gateways.setdefault(service.gateways, [])
        if service.is_declared:
            hosts.append(host)
        if service.problem:
            problems.append(service.problem)
    for gateways, hosts in hosts_by_gateways.items():
        part = route._replace(hosts=tuple(hosts), host_problems=() if gateways else tuple(problems))
        yield _with_addresses(part, [parents.gateways[key].listing for key in gateways])


def _with_addresses(obj: DeclaringObject, listings: Sequence[Listing]) -> DeclaringObject:
    rows = dict.fromkeys(row for listing in listings for row in listing.rows)
    skip_reasons = [reason for listing in listings for reason in listing.skip_reasons]
    if skip_reasons and not rows:
        return obj._replace(host_problems=(HostProblem("", "invalid", skip_reasons[0]),))
    return obj._replace(targets=tuple(map(with_name_to_resolve, rows)))


def _path_error(path: str) -> str:
    try:
        Monitor("http", ANY_ADDRESS, 80, path)
    except InvalidValue as error:
        return f"the annotation {PATH_ANNOTATION} has an {error}"
    return ""
