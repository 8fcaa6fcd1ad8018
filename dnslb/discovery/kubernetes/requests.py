"""Builds the list and watch requests of a discovery source, and decodes the responses. No I/O.

A source needs only the RBAC verbs list and watch on its resource. A single object is selected by
the field ``metadata.name``, so its rule can be limited with ``resourceNames``.
"""

from dataclasses import dataclass
from typing import Literal, NamedTuple, NoReturn
from urllib.parse import urlencode

import msgspec

from dnslb.discovery.kubernetes.objects import Metadata
from dnslb.discovery.kubernetes.source_url import ALL_NAMESPACES, KubernetesSource, ResourceType
from dnslb.errors import (
    KubernetesError,
    KubernetesInvalidResponse,
    KubernetesRefusal,
    KubernetesTemporary,
    KubernetesThrottled,
)
from dnslb.net.http.retry_after import parse_retry_after
from dnslb.net.kubernetes.request_response_types import (
    ApiResponse,
    error_message,
)

PAGE_SIZE = 25
"""The objects per list response. A Node can take 50 kB, and a whole page is held in memory."""
GATEWAY_GROUP = "gateway.networking.k8s.io"


class GroupKind(NamedTuple):
    """The kind and API group of a resource. All of them have the API version v1."""

    kind: str
    group: str


RESOURCES: dict[ResourceType, GroupKind] = {
    "nodes": GroupKind("Node", ""),
    "services": GroupKind("Service", ""),
    "ingresses": GroupKind("Ingress", "networking.k8s.io"),
    "gateways": GroupKind("Gateway", GATEWAY_GROUP),
    "httproutes": GroupKind("HTTPRoute", GATEWAY_GROUP),
    "listenersets": GroupKind("ListenerSet", GATEWAY_GROUP),
}


class ResourceVersionExpired(KubernetesTemporary):
    """The API server no longer has the requested resource version (410), so a new list is due."""


class Page(msgspec.Struct):
    """One page of a list response."""

    kind: str
    metadata: Metadata
    items: list[msgspec.Raw] | None


class _Event(msgspec.Struct):
    type: Literal["ADDED", "MODIFIED", "DELETED", "BOOKMARK", "ERROR"]
    object: msgspec.Raw


class _ErrorStatus(msgspec.Struct):
    code: int = 500


@dataclass(frozen=True, slots=True)
class SourceRequest:
    """A list or watch request for the objects of one discovery source."""

    verb: Literal["list", "watch"]
    source: KubernetesSource
    page: str = ""
    """The token of the requested page of a list; "" for the first page."""
    limit: int = 0
    """The number of objects on that page, if fewer than `PAGE_SIZE`."""

    @property
    def writes(self) -> bool:
        return False

    @property
    def target(self) -> str:
        source = self.source
        group = RESOURCES[self.source.resource].group
        path = f"/apis/{group}/v1" if group else "/api/v1"
        if source.namespace not in ("", ALL_NAMESPACES):
            path += f"/namespaces/{source.namespace}"
        if source.name:
            query = {"fieldSelector": f"metadata.name={source.name}"}
        else:
            query = {"labelSelector": source.selector}
        if self.verb == "list":
            query |= {"limit": str(min(self.limit or PAGE_SIZE, PAGE_SIZE)), "continue": self.page}
        return f"{path}/{source.resource}?{urlencode(query)}"

    def __str__(self) -> str:
        return f"request to {self.verb} {describe_objects(self.source)}"

    def raise_failure(self, response: ApiResponse) -> NoReturn:
        status = response.status
        text = f"The API server returned {status} for the {self}: {error_message(response.body)}"
        if status == 410:
            raise ResourceVersionExpired(text)
        if status == 429:
            raise KubernetesThrottled(text, parse_retry_after(response.retry_after))
        if status == 408 or status >= 500:
            raise KubernetesTemporary(text)
        if status >= 400:
            raise KubernetesRefusal(text, status)
        raise KubernetesInvalidResponse(text)

    def decode_page(self, response: ApiResponse) -> Page:
        """Decode a list response. Raises `KubernetesError` for anything but the requested list."""
        if response.status != 200:
            self.raise_failure(response)
        page = self.decode(response.body, Page)
        expected_kind = f"{RESOURCES[self.source.resource].kind}List"
        if page.kind != expected_kind or not page.metadata.resource_version:
            raise KubernetesInvalidResponse(f"The response to the {self} is not a {expected_kind}.")
        return page

    def decode_event(self, line: bytes) -> tuple[str, msgspec.Raw]:
        """Decode a watch event into its type and object. An ERROR raises `KubernetesError`."""
        event = self.decode(line, _Event)
        if event.type == "ERROR":
            body = bytes(event.object)
            self.raise_failure(ApiResponse(self.decode(body, _ErrorStatus).code, body))
        return event.type, event.object

    def decode[T](self, body: bytes | msgspec.Raw, struct_type: type[T]) -> T:
        """Decode a part of the response. Raises `KubernetesInvalidResponse`."""
        try:
            return msgspec.json.decode(body, type=struct_type)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            message = f"The response to the {self} is invalid: {error}."
            raise KubernetesInvalidResponse(message) from error


def describe_objects(source: KubernetesSource) -> str:
    """Name a source's objects in a message, as "nodes" or "Service shop/front"."""
    if source.declares_names:
        is_all_namespaces = source.namespace == ALL_NAMESPACES
        return f"{source.resource} in {'all namespaces' if is_all_namespaces else source.namespace}"
    if not source.name:
        return source.resource
    return f"{RESOURCES[source.resource].kind} {source.namespace}/{source.name}"


def is_transient(error: KubernetesError) -> bool:
    """Return whether a watch may have failed only because its connection or version was lost."""
    return isinstance(error, KubernetesTemporary) and not isinstance(error, KubernetesThrottled)
