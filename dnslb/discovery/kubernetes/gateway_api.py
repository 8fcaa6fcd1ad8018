"""Finds the Gateways that serve each host of an HTTPRoute. No I/O.

A parent serves a host if it has accepted the route, and one of the listeners that the route refers
to allows the route and matches the host. The status alone does not show that, because a parent
accepts a route as soon as one listener matches one of its hosts. See "Hostnames in Gateway API" in
the Gateway API's documentation.

dnslb has no permission to read a namespace's labels. A listener that selects by them gives a route
its name only if the parent cannot have accepted the route without that selector matching.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from dnslb.discovery.declaring_object import HostProblem
from dnslb.discovery.kubernetes.objects import Fields, Listing
from dnslb.discovery.kubernetes.requests import GATEWAY_GROUP
from dnslb.discovery.refusal import RefusalKind

GATEWAY = "Gateway"
LISTENER_SET = "ListenerSet"
_PROTOCOLS_WITHOUT_HTTP = ("TCP", "TLS", "UDP")
_NAMESPACE_NAME_LABEL = "kubernetes.io/metadata.name"
_REASON_LENGTH_MAX = 80
_LISTENER_CONDITIONS = ("ResolvedRefs", "Accepted", "Programmed")
"""The conditions that a usable listener meets, the most specific first."""
_CERTIFICATE_REASONS = ("InvalidCertificateRef", "RefNotPermitted")


class ParentRef(Fields, frozen=True):
    """A reference to a parent, with the Gateway API's defaults."""

    name: str
    namespace: str = ""
    group: str = GATEWAY_GROUP
    kind: str = GATEWAY
    section_name: str = ""
    port: int = 0

    @property
    def key(self) -> str:
        return f"{self.namespace}/{self.name}"

    @property
    def label(self) -> str:
        return f"{self.kind} {self.key}"

    def in_namespace(self, namespace: str) -> ParentRef:
        """Return the reference with the namespace of its object, unless it has its own."""
        return msgspec.structs.replace(self, namespace=self.namespace or namespace)


class _Condition(Fields, frozen=True):
    type: str
    status: str
    reason: str = ""
    observed_generation: int = 0


class _Requirement(Fields, frozen=True):
    key: str
    operator: str
    values: tuple[str, ...] | None = None


type _Requirements = frozenset[_Requirement]


class _Selector(Fields, frozen=True):
    match_labels: dict[str, str] | None = None
    match_expressions: tuple[_Requirement, ...] | None = None

    @property
    def label_requirements(self) -> _Requirements:
        """The requirements on labels other than the namespace's name, which dnslb cannot test."""
        labels = (self.match_labels or {}).items()
        requirements = [_Requirement(key, "In", (value,)) for key, value in labels]
        requirements += self.match_expressions or ()
        return frozenset(entry for entry in requirements if entry.key != _NAMESPACE_NAME_LABEL)

    def may_select(self, namespace: str) -> bool:
        """Return whether a namespace's name fits. dnslb may not read its other labels."""
        return (self.match_labels or {}).get(_NAMESPACE_NAME_LABEL, namespace) == namespace and all(
            (namespace in (requirement.values or ())) == (requirement.operator == "In")
            for requirement in self.match_expressions or ()
            if requirement.key == _NAMESPACE_NAME_LABEL and requirement.operator in ("In", "NotIn")
        )


class _RouteNamespaces(Fields, frozen=True):
    origin: str = msgspec.field(default="", name="from")
    """One of All, Same and Selector. The API server fills in the default."""
    selector: _Selector = _Selector()


class _RouteKind(Fields, frozen=True):
    kind: str
    group: str = GATEWAY_GROUP


class _AllowedRoutes(Fields, frozen=True):
    namespaces: _RouteNamespaces = _RouteNamespaces()
    kinds: tuple[_RouteKind, ...] | None = None


class _Listener(Fields, frozen=True):
    name: str = ""
    port: int = 0
    protocol: str = ""
    hostname: str = ""
    allowed_routes: _AllowedRoutes = _AllowedRoutes()

    def attaches(self, reference: ParentRef, route_namespace: str) -> bool:
        """Return whether an HTTPRoute refers to this listener, and is allowed there."""
        kinds = self.allowed_routes.kinds
        namespaces = self.allowed_routes.namespaces
        return (
            reference.section_name in ("", self.name)
            and reference.port in (0, self.port)
            and self.protocol not in _PROTOCOLS_WITHOUT_HTTP
            and (not kinds or _RouteKind("HTTPRoute") in kinds)
            and (namespaces.origin != "Same" or route_namespace == reference.namespace)
            and (namespaces.origin != "Selector" or namespaces.selector.may_select(route_namespace))
        )

    def matches(self, host: str) -> bool:
        """Return whether it takes requests for a host. A wildcard stands for one or more labels."""
        if self.hostname.startswith("*."):
            return host.endswith(self.hostname[1:])
        return self.hostname in ("", host)

    def intersects(self, host: str) -> bool:
        """Return whether it shares a host name with a route's host, which may be a wildcard."""
        return self.matches(host) or (host.startswith("*.") and self.hostname.endswith(host[1:]))

    @property
    def label_requirements(self) -> _Requirements:
        namespaces = self.allowed_routes.namespaces
        is_selective = namespaces.origin == "Selector"
        return namespaces.selector.label_requirements if is_selective else frozenset()


class _ListenerStatus(Fields, frozen=True):
    name: str = ""
    conditions: tuple[_Condition, ...] | None = None

    @property
    def fault(self) -> str:
        """The reason of an unmet condition, or "". Its message may name another team's Secret."""
        reasons = {c.type: c.reason for c in self.conditions or () if c.status == "False"}
        return next(filter(None, map(reasons.get, _LISTENER_CONDITIONS)), "")[:_REASON_LENGTH_MAX]


class _ParentStatus(Fields, frozen=True):
    parent_ref: ParentRef
    conditions: tuple[_Condition, ...] | None = None


class _Spec(Fields, frozen=True):
    parent_refs: tuple[ParentRef, ...] | None = None
    use_default_gateways: str = "None"
    parent_ref: ParentRef | None = None
    listeners: tuple[_Listener, ...] | None = None


class _Status(Fields, frozen=True):
    parents: tuple[_ParentStatus, ...] | None = None
    conditions: tuple[_Condition, ...] | None = None
    listeners: tuple[_ListenerStatus, ...] | None = None


class _Metadata(Fields, frozen=True):
    generation: int = 0


class _Object(Fields, frozen=True):
    """The fields of an HTTPRoute, a Gateway and a ListenerSet that attach them to each other."""

    metadata: _Metadata = _Metadata()
    spec: _Spec = _Spec()
    status: _Status = _Status()


class Attachment(NamedTuple):
    """The reference of a route or a ListenerSet to a parent, and the parent's response."""

    reference: ParentRef
    is_accepted: bool | None
    """None until the parent's controller has decided."""
    reason: str = ""
    """The reason of a rejection, such as "NotAllowedByListeners"."""
    is_current: bool = True
    """False if the response is to an earlier generation, or to other listeners of the parent."""


class Parent(NamedTuple):
    """A Gateway or a ListenerSet."""

    listeners: tuple[_Listener, ...] | None
    """None if the object is malformed."""
    listing: Listing = Listing()
    """The addresses of a Gateway."""
    attachment: Attachment | None = None
    """The Gateway of a ListenerSet."""
    faults: Mapping[str, str] = {}
    """Why each unusable listener is so, by its name."""


class Parents(NamedTuple):
    """The Gateways and ListenerSets of a cluster, by "NAMESPACE/NAME"."""

    gateways: Mapping[str, Parent]
    listener_sets: Mapping[str, Parent] | None = None
    """None unless they have been read."""
    are_sets_denied: bool = False
    """Whether dnslb may not read them, or the cluster does not have that kind."""


class HostService(NamedTuple):
    """The result of matching one host of a route with its Gateways."""

    is_declared: bool
    """False if no listener accepts the host."""
    gateways: tuple[str, ...] = ()
    """The keys of the Gateways that serve it."""
    problem: HostProblem | None = None
    """Why there is none."""


def decode_attachments(raw_json: msgspec.Raw, namespace: str) -> tuple[Attachment, ...]:
    """Return a route's references to Gateways and ListenerSets, with their responses.

    A response to an earlier generation counts: otherwise each edit of the route would withdraw a
    Gateway's addresses until its controller has caught up.
    """
    route = msgspec.json.decode(raw_json, type=_Object)
    generation = route.metadata.generation
    responses = [
        _attachment(entry.parent_ref.in_namespace(namespace), entry.conditions, generation)
        for entry in route.status.parents or ()
    ]
    references = [reference.in_namespace(namespace) for reference in route.spec.parent_refs or ()]
    if route.spec.use_default_gateways == "All":
        references += (response.reference for response in responses)
    return tuple(
        _response_to(reference, responses)
        for reference in dict.fromkeys(references)
        if reference.group == GATEWAY_GROUP and reference.kind in (GATEWAY, LISTENER_SET)
    )


def _response_to(reference: ParentRef, responses: Sequence[Attachment]) -> Attachment:
    """Return the response to a reference, or else the best one to other listeners of its parent."""
    matches = [response for response in responses if response.reference == reference] or [
        response._replace(is_current=False)
        for response in responses
        if (response.reference.group, response.reference.label) == (GATEWAY_GROUP, reference.label)
    ]
    best = max(matches, key=lambda match: bool(match.is_accepted), default=None)
    return best._replace(reference=reference) if best else Attachment(reference, None)


def _attachment(
    reference: ParentRef, conditions: Sequence[_Condition] | None, generation: int = 0
) -> Attachment:
    for condition in conditions or ():
        if condition.type == "Accepted" and condition.status == "True":
            is_outdated = 0 < condition.observed_generation < generation
            return Attachment(reference, True, is_current=not is_outdated)
        if condition.type == "Accepted" and condition.status == "False":
            return Attachment(reference, False, condition.reason[:_REASON_LENGTH_MAX])
    return Attachment(reference, None)


def decode_parent(raw_json: msgspec.Raw, namespace: str, listing: Listing) -> Parent:
    """Decode a Gateway or a ListenerSet, without the listeners that conflict with others."""
    parent = msgspec.json.decode(raw_json, type=_Object)
    conflicted_names = {
        listener.name
        for listener in parent.status.listeners or ()
        for condition in listener.conditions or ()
        if (condition.type, condition.status) == ("Conflicted", "True")
    }
    listeners = tuple(
        listener
        for listener in parent.spec.listeners or ()
        if listener.name not in conflicted_names
    )
    faults = {entry.name: entry.fault for entry in parent.status.listeners or () if entry.fault}
    if (reference := parent.spec.parent_ref) is None:
        return Parent(listeners, listing, faults=faults)
    attachment = _attachment(reference.in_namespace(namespace), parent.status.conditions)
    return Parent(listeners, attachment=attachment, faults=faults)


class _Path(NamedTuple):
    """The way from one reference of a route to a Gateway."""

    listeners: tuple[_Listener, ...] | None
    """The listeners to which it attaches the route; None if they are unknown."""
    gateway: str = ""
    """The key of the Gateway, unless there is an obstacle."""
    obstacle: tuple[RefusalKind, str] = ("pending", "")
    may_serve: bool = False
    """Whether it may lead to a Gateway after all, once the ListenerSets have been read."""
    alternatives: frozenset[_Requirements] = frozenset()
    """The route's namespace is known to meet at least one of these sets of requirements."""
    faults: Mapping[str, str] = {}
    """`Parent.faults`, if the route or its ListenerSet has not been accepted."""

    def problem_for(self, host: str) -> HostProblem:
        """Return the obstacle, with the condition of the host's listener if that is unusable."""
        kind, reason = self.obstacle
        for listener in self.listeners or ():
            if listener.matches(host) and (fault := self.faults.get(listener.name)):
                subject = f"{reason}, and the listener {listener.name}"
                if fault in _CERTIFICATE_REASONS:
                    reason = f"{subject} has no usable certificate ({fault})"
                    return HostProblem(host, "listener-certificate", reason)
                return HostProblem(host, kind, f"{subject} is not ready ({fault})")
        return HostProblem(host, kind, reason)

    def is_proven_for(self, host: str) -> bool:
        """Return whether a listener for a host allows the route, whichever alternative holds."""
        options = {x.label_requirements for x in self.listeners or () if x.matches(host)}
        return bool(self.gateway) and all(
            any(option <= alternative for option in options) for alternative in self.alternatives
        )


def serve_hosts(
    hosts: Sequence[str], namespace: str, attachments: Sequence[Attachment], parents: Parents
) -> Iterator[tuple[str, HostService]]:
    """Yield how each host of a route in ``namespace`` is served."""
    paths = [
        _with_evidence(_follow(attachment, namespace, parents), attachment, hosts)
        for attachment in attachments
    ]
    for host in hosts:
        matches = [
            path
            for path in paths
            if path.listeners is None or any(listener.matches(host) for listener in path.listeners)
        ]
        gateways = tuple(sorted({path.gateway for path in matches if path.gateway}))
        unproven = [path for path in matches if not path.is_proven_for(host)]
        if len(unproven) < len(matches) and not any(path.may_serve for path in matches):
            yield host, HostService(True, gateways)
        elif matches:
            yield host, HostService(True, problem=unproven[0].problem_for(host))
        elif paths:
            labels = " or ".join(dict.fromkeys(entry.reference.label for entry in attachments))
            reason = f"no listener of {labels} accepts that host from this route"
            yield host, HostService(False, problem=HostProblem(host, "no-listener", reason))
        else:
            reason = "it is not attached to a Gateway"
            yield host, HostService(True, problem=HostProblem(host, "pending", reason))


def _with_evidence(path: _Path, attachment: Attachment, hosts: Sequence[str]) -> _Path:
    """Add what a parent's acceptance shows about the labels of the route's namespace."""
    if not path.gateway:
        return path
    label = attachment.reference.label
    if not attachment.is_current:
        reason = f"{label} has not accepted the route's last change yet"
        return path._replace(obstacle=("pending", reason), alternatives=frozenset([frozenset()]))
    candidates = (entry for entry in path.listeners or () if any(map(entry.intersects, hosts)))
    reason = (
        f"the listener of {label} for that host selects namespaces by label, and another listener "
        "may be the one that has accepted the route"
    )
    return path._replace(
        obstacle=("ambiguous-listener", reason),
        alternatives=frozenset(entry.label_requirements for entry in candidates),
    )


def _follow(attachment: Attachment, namespace: str, parents: Parents) -> _Path:
    reference = attachment.reference
    known_parents = parents.gateways if reference.kind == GATEWAY else parents.listener_sets
    if known_parents is None and parents.are_sets_denied:
        return _Path(None, obstacle=("unreadable-parent", f"dnslb cannot read {reference.label}"))
    if known_parents is None:
        reason = f"dnslb has not read {reference.label} yet"
        return _Path(None, obstacle=("pending", reason), may_serve=bool(attachment.is_accepted))
    if (parent := known_parents.get(reference.key)) is None:
        return _Path(None, obstacle=_missing(reference))
    if parent.listeners is None:
        return _Path(None, obstacle=("unreadable-parent", f"{reference.label} is malformed"))
    listeners = tuple(entry for entry in parent.listeners if entry.attaches(reference, namespace))
    if not attachment.is_accepted:
        return _Path(
            listeners, obstacle=_not_accepted(attachment, "the route"), faults=parent.faults
        )
    if reference.kind == GATEWAY:
        return _Path(listeners, reference.key)
    if parent.attachment is None:
        return _Path(listeners, obstacle=("missing-parent", f"{reference.label} has no parent"))
    gateway = parent.attachment.reference
    if gateway.key not in parents.gateways:
        return _Path(listeners, obstacle=_missing(gateway))
    if not parent.attachment.is_accepted:
        obstacle = _not_accepted(parent.attachment, reference.label)
        return _Path(listeners, obstacle=obstacle, faults=parent.faults)
    return _Path(listeners, gateway.key)


def _missing(reference: ParentRef) -> tuple[RefusalKind, str]:
    return "missing-parent", f"{reference.label} does not exist"


def _not_accepted(attachment: Attachment, child: str) -> tuple[RefusalKind, str]:
    if attachment.is_accepted is None:
        return "pending", f"{attachment.reference.label} has not accepted {child} yet"
    suffix = f" ({attachment.reason})" if attachment.reason else ""
    return "rejected", f"{attachment.reference.label} has rejected {child}{suffix}"
