"""Encodes requests to the API server and decodes its responses, for Leases and ConfigMaps. No I/O.

Each update names the object that it replaces by uid and resource version. An object counts as
missing only if a Status with reason NotFound names it. A write with an ambiguous outcome raises
`KubernetesOutcomeUnknown`. Text from the server is truncated to one line before it is shown.
"""

from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Literal, NamedTuple, NoReturn, Protocol
from urllib.parse import quote, urlencode

import msgspec

from dnslb.errors import (
    KubernetesAdmissionRefusal,
    KubernetesConflict,
    KubernetesInvalidResponse,
    KubernetesOutcomeUnknown,
    KubernetesRefusal,
    KubernetesTemporary,
    KubernetesThrottled,
)
from dnslb.net.http.retry_after import parse_retry_after
from dnslb.net.kubernetes.request_response_types import (
    ApiResponse,
    error_message,
    parse_json_object,
    text_field,
)

type JsonValue = str | int | float | bool | list[JsonValue] | dict[str, JsonValue] | None

type Payload = Mapping[str, JsonValue]
"""The content of an object: the ``spec`` of a Lease, or the ``data`` of a ConfigMap."""


class ObjectKind(Enum):
    """The kinds of Kubernetes object that dnslb uses."""

    LEASE = "Lease"
    CONFIG_MAP = "ConfigMap"


@dataclass(frozen=True, slots=True)
class KubernetesObject:
    """A Lease or ConfigMap as the API server returned it."""

    kind: ObjectKind
    name: str
    uid: str
    """Changes when an object is deleted and recreated under the same name."""
    resource_version: str
    """An opaque version: compare it for equality only, never for order."""
    payload: Payload
    """The JSON content as received. A MicroTime stays a string, and unknown keys are preserved."""
    document: Payload = field(default_factory=dict, compare=False, repr=False)
    """The whole object as received, so that an update can preserve its other fields."""


def version_of(k8s_object: KubernetesObject | None) -> tuple[str, str] | None:
    """Return the object's (uid, resource version), which is unique even across recreation.

    Returns None if there is no object.
    """
    return None if k8s_object is None else (k8s_object.uid, k8s_object.resource_version)


type ObjectVersions = AsyncIterator[KubernetesObject | None]
"""The versions of a watched object: the current one first, then newer ones.

None means that the object does not exist. Intermediate versions may be skipped, and a version may
repeat.
"""


class KubernetesObjectApi(Protocol):
    """Access to the Leases and ConfigMaps of one namespace.

    The caller's cancel scope sets the deadline, and each call also has its own time limit. The
    server may still execute a cancelled call; its response is discarded.

    All methods may raise `KubernetesConflict`, `KubernetesRefusal`, `KubernetesTemporary` (whose
    subclass `KubernetesThrottled` carries a retry delay) and `KubernetesInvalidResponse`. `create`
    and `replace` may also raise `KubernetesOutcomeUnknown`; read the object to learn whether the
    write was applied.
    """

    async def read(self, kind: ObjectKind, name: str) -> KubernetesObject | None: ...

    async def create(self, kind: ObjectKind, name: str, payload: Payload) -> KubernetesObject:
        """Create an object. Raises `KubernetesConflict` if the name already exists."""

    async def check_create(self, kind: ObjectKind, name: str, payload: Payload) -> None:
        """Raise the error that `create` would raise, without storing anything."""

    async def replace(self, existing: KubernetesObject, payload: Payload) -> KubernetesObject:
        """Replace the payload of ``existing`` by compare-and-swap, preserving its metadata.

        Raises `KubernetesConflict` if the object has since been changed, deleted or recreated.
        """

    def watch(self, kind: ObjectKind, name: str) -> AbstractAsyncContextManager[ObjectVersions]:
        """Watch an object, as a context manager that yields an async iterator of its versions.

        After a lost connection or an expired resource version, the object is read again with
        backoff. An error from that read ends the iteration; the caller may start a new watch.
        """


_RETRYABLE_STATUSES = frozenset({408, 410, 500, 502, 503, 504})
"""HTTP statuses worth retrying. 410 means that a watch's resource version has expired."""

type Verb = Literal["get", "list", "watch", "create", "update"]
"""The API operations that dnslb uses, by their RBAC names."""


class _Resource(NamedTuple):
    """The API path and names of one kind of object, and the key that holds its payload."""

    api_version: str
    path: str
    plural_name: str
    payload_key: str
    component: str
    """The value of the object's ``app.kubernetes.io/component`` label."""


_RESOURCES: Mapping[ObjectKind, _Resource] = {
    ObjectKind.LEASE: _Resource(
        "coordination.k8s.io/v1", "/apis/coordination.k8s.io/v1", "leases", "spec", "lease"
    ),
    ObjectKind.CONFIG_MAP: _Resource("v1", "/api/v1", "configmaps", "data", "state"),
}


@dataclass(frozen=True, slots=True)
class ApiRequest:
    """A description of one API request, safe to log: the operation and its target object."""

    verb: Verb
    kind: ObjectKind
    namespace: str
    name: str
    dry_run: bool = False
    """Whether the server only checks a `create`, and stores nothing."""

    @property
    def writes(self) -> bool:
        return self.verb in ("create", "update")

    @property
    def target(self) -> str:
        """The URL path and query of the request. A watch appends its own parameters."""
        resource = _RESOURCES[self.kind]
        namespace = quote(self.namespace, safe="")
        collection_path = f"{resource.path}/namespaces/{namespace}/{resource.plural_name}"
        if self.verb == "create":
            return f"{collection_path}?dryRun=All" if self.dry_run else collection_path
        if self.verb in ("list", "watch"):
            # An RBAC rule with resourceNames allows list and watch only with exactly this field
            # selector.
            return f"{collection_path}?{urlencode({'fieldSelector': f'metadata.name={self.name}'})}"
        return f"{collection_path}/{quote(self.name, safe='')}"

    def raise_failure(self, answer: ApiResponse) -> NoReturn:
        """Raise the `KubernetesError` subclass that matches an unsuccessful response."""
        status = answer.status
        message = error_message(answer.body)
        description = f"The API server returned {status} for the {self}: {message}"
        if status == 409 or (status == 404 and self.verb == "update"):
            raise KubernetesConflict(description)
        if status == 429:
            raise KubernetesThrottled(description, parse_retry_after(answer.retry_after))
        if status in _RETRYABLE_STATUSES or status >= 500:
            # A write that timed out in the API server's etcd has usually been applied anyway.
            raise (KubernetesOutcomeUnknown if self.writes else KubernetesTemporary)(description)
        if status == 403 and self.writes and not _is_denied_by_rbac(self, answer.body):
            raise KubernetesAdmissionRefusal(description, status)
        if 400 <= status < 500:
            raise KubernetesRefusal(f"{description} {_advice(self, status)}".rstrip(), status)
        if self.writes:
            raise KubernetesOutcomeUnknown(f"{description} The write may have been applied.")
        raise KubernetesInvalidResponse(description)

    def __str__(self) -> str:
        return f"request to {self.verb} {self.kind.value} {self.namespace}/{self.name}"


_encoder = msgspec.json.Encoder()


def _type_fields(kind: ObjectKind) -> dict[str, JsonValue]:
    return {"apiVersion": _RESOURCES[kind].api_version, "kind": kind.value}


def _common_labels(kind: ObjectKind) -> dict[str, JsonValue]:
    """Return the recommended Kubernetes labels for an object that dnslb manages.

    ``app.kubernetes.io/instance`` is left out on purpose: Argo CD can track an application's
    resources by that label, and would prune these objects because they are not in Git.
    """
    return {
        "app.kubernetes.io/name": "dnslb",
        "app.kubernetes.io/component": _RESOURCES[kind].component,
        "app.kubernetes.io/managed-by": "dnslb",
    }


def encode_create(req: ApiRequest, payload: Payload) -> bytes:
    """Return the request body that creates an object with ``payload``."""
    metadata = {"name": req.name, "namespace": req.namespace, "labels": _common_labels(req.kind)}
    return _encode_object(req.kind, {}, metadata, payload)


def encode_update(request: ApiRequest, current_object: KubernetesObject, payload: Payload) -> bytes:
    """Return the request body that updates ``current_object`` with a new payload.

    The body includes the uid, so the server refuses to overwrite a recreated object or to recreate
    a deleted one.
    """
    old_metadata = current_object.document.get("metadata")
    metadata = dict(old_metadata) if isinstance(old_metadata, dict) else {}
    # The server maintains managedFields itself, and keeps them if the request omits them.
    metadata.pop("managedFields", None)
    labels = metadata.get("labels")
    metadata |= {
        # Existing label values take precedence, so that deployment tools see no drift.
        "labels": _common_labels(request.kind) | (labels if isinstance(labels, dict) else {}),
        "name": request.name,
        "namespace": request.namespace,
        "uid": current_object.uid,
        "resourceVersion": current_object.resource_version,
    }
    return _encode_object(request.kind, current_object.document, metadata, payload)


def _encode_object(kind: ObjectKind, fields: Payload, metadata: object, payload: Payload) -> bytes:
    """Encode an object, keeping any further top-level keys in ``fields``."""
    content = {"metadata": metadata, _RESOURCES[kind].payload_key: dict(payload)}
    return _encoder.encode({**fields, **_type_fields(kind), **content})


def decode_response(request: ApiRequest, response: ApiResponse) -> KubernetesObject | None:
    """Decode the response to a get, create or update. Return None if a get found no object.

    Raises the errors that `KubernetesObjectApi` documents.
    """
    if response.status in (200, 201):
        try:
            return decode_object(request, parse_json_object(response.body))
        except KubernetesInvalidResponse as error:
            if request.writes:
                message = f"{error} The write may have been applied."
                raise KubernetesOutcomeUnknown(message) from error
            raise
    if response.status != 404 or request.verb != "get" or not _is_not_found(request, response.body):
        request.raise_failure(response)
    return None


def decode_list_response(
    request: ApiRequest, response: ApiResponse
) -> tuple[KubernetesObject | None, str]:
    """Decode a list response into its single object (or None) and the version to watch from."""
    if response.status != 200:
        request.raise_failure(response)
    document = parse_json_object(response.body)
    items = document.get("items")
    version = text_field(document.get("metadata"), "resourceVersion")
    if document.get("kind") != f"{request.kind.value}List" or version is None:
        raise _invalid_response(request, "it is not a list")
    # Go encodes an empty (nil) slice as null, so null is valid but a missing key is not.
    if "items" not in document or not isinstance(items, list | None):
        raise _invalid_response(request, "its items are missing or malformed")
    # List items carry neither kind nor apiVersion, so add them before decoding.
    type_fields = _type_fields(request.kind)
    objects = [
        decode_object(request, type_fields | item) if isinstance(item, dict) else None
        for item in items or ()
    ]
    if len(objects) > 1 or None in objects:
        raise _invalid_response(request, "it lists objects that were not requested")
    return (objects[0] if objects else None), version


class WatchEvent(NamedTuple):
    """One decoded event of a watch stream."""

    has_state: bool
    """Whether this watch event carries the object's state.

    False for a bookmark event, and for the error that the resource version has expired.
    """
    k8s_object: KubernetesObject | None
    """The object after the event, or None if it was deleted or the event carries no state."""
    version: str
    """The resource version to resume from, or "" if it has expired and a new list is needed."""


def decode_watch_event(request: ApiRequest, line: bytes) -> WatchEvent:
    """Decode one line of a watch stream.

    An ERROR event raises like a failed response, unless it only reports an expired version.
    """
    event = parse_json_object(line)
    event_type = event.get("type")
    document = event.get("object")
    if not isinstance(document, dict):
        raise _invalid_response(request, "a watch event has no object")
    if event_type == "ERROR":
        code = document.get("code")
        if code == 410 or document.get("reason") in ("Expired", "Gone"):
            return WatchEvent(False, None, "")
        status = code if isinstance(code, int) else 500
        request.raise_failure(ApiResponse(status, _encoder.encode(document)))
    if event_type == "BOOKMARK":
        version = text_field(document.get("metadata"), "resourceVersion")
        if version is None:
            raise _invalid_response(request, "a bookmark has no resourceVersion")
        return WatchEvent(False, None, version)
    k8s_object = decode_object(request, document)
    if event_type == "DELETED":
        return WatchEvent(True, None, k8s_object.resource_version)
    if event_type in ("ADDED", "MODIFIED"):
        return WatchEvent(True, k8s_object, k8s_object.resource_version)
    raise _invalid_response(request, "a watch event has an unknown type")


def decode_object(req: ApiRequest, document: Mapping[str, Any]) -> KubernetesObject:
    """Validate and convert a JSON object.

    Raises `KubernetesInvalidResponse` if it is not as requested.
    """
    resource = _RESOURCES[req.kind]
    if any(document.get(key) != value for key, value in _type_fields(req.kind).items()):
        raise _invalid_response(req, f"it is not a {req.kind.value} of {resource.api_version}")
    metadata = document.get("metadata")
    uid = text_field(metadata, "uid")
    version = text_field(metadata, "resourceVersion")
    if uid is None or version is None:
        raise _invalid_response(req, "it has no uid or no resourceVersion")
    namespace = text_field(metadata, "namespace")
    name = text_field(metadata, "name")
    if (namespace, name) != (req.namespace, req.name):
        raise _invalid_response(req, "it is not the requested object")
    payload: dict[str, JsonValue] | None = document.get(resource.payload_key, {})
    if not isinstance(payload, dict | None):
        raise _invalid_response(req, f"its {resource.payload_key} is not a mapping")
    values = (payload or {}).values()
    if req.kind is ObjectKind.CONFIG_MAP and not all(isinstance(value, str) for value in values):
        raise _invalid_response(req, "its data contains a value that is not a string")
    return KubernetesObject(req.kind, req.name, uid, version, payload or {}, document)


def _is_denied_by_rbac(request: ApiRequest, body: bytes) -> bool:
    """Return whether a 403 came from RBAC rather than admission control, judging by its Status.

    The authorizer names the resource and gives no causes. For a `create` it names no object, since
    it runs before the body is read. A quota names the object, a policy or a terminating namespace
    gives causes, and a webhook gives no details.
    """
    try:
        status_details = parse_json_object(body).get("details")
    except KubernetesInvalidResponse:
        return False
    return (
        isinstance(status_details, dict)
        and status_details.get("kind") == _RESOURCES[request.kind].plural_name
        and not status_details.get("causes")
        and (request.verb != "create" or not status_details.get("name"))
    )


def _advice(request: ApiRequest, status: int) -> str:
    resource = _RESOURCES[request.kind]
    if status == 401:
        return (
            "The API server rejected dnslb's token or client certificate. Renew the "
            "credentials; dnslb reloads them without a restart."
        )
    if status == 403:
        api_group = resource.api_version.rpartition("/")[0]
        resource_name = f"{resource.plural_name}.{api_group}" if api_group else resource.plural_name
        if request.verb != "create":
            # The Role grants this verb for one name only, so `can-i` must include the name.
            resource_name += f"/{request.name}"
        return (
            f"dnslb's Role in namespace {request.namespace} must allow {request.verb} on "
            f"{resource.plural_name} (API group {api_group!r}); check with `kubectl auth can-i "
            f"{request.verb} {resource_name} -n {request.namespace} --as "
            "system:serviceaccount:NAMESPACE:NAME`."
        )
    if status == 404 and request.verb == "create":
        return f"Namespace {request.namespace} does not exist; check --k8s-lock-namespace."
    if status == 413:
        return "The object is too large."
    return ""


def _is_not_found(request: ApiRequest, body: bytes) -> bool:
    """Return whether a 404 body names this object; proxies and unknown paths also return 404."""
    try:
        document = parse_json_object(body)
    except KubernetesInvalidResponse:
        return False
    status_details = document.get("details")
    return (
        document.get("kind") == "Status"
        and document.get("reason") == "NotFound"
        and text_field(status_details, "name") == request.name
        and text_field(status_details, "kind") == _RESOURCES[request.kind].plural_name
    )


def _invalid_response(req: ApiRequest, msg: str) -> KubernetesInvalidResponse:
    return KubernetesInvalidResponse(f"Invalid response from the API server to the {req}: {msg}.")
