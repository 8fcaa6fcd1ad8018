"""A strict double of a Kubernetes API server: Leases and ConfigMaps over TLS on loopback.

It exists for faults and timing that a real server cannot produce on demand: broken connections, odd
responses, expired watches, tokens revoked at once. It authenticates, has no RBAC, and records every
request. Everything else is tested with the `kube_namespace` fixture.
"""

import json
import re
import ssl
import struct
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from socket import SO_LINGER, SO_REUSEADDR, SOL_SOCKET
from typing import Any
from urllib.parse import parse_qs, urlsplit

import h11
import trio

from tests.doubles.kubernetes_api.calls_and_faults import Fault, Framing, RecordedRequest
from tests.doubles.kubernetes_api.kinds import (
    RESOURCES_BY_NAME,
    Document,
    RequestRefused,
    ResourceType,
)
from tests.doubles.kubernetes_api.objects import ObjectStore, parse_body

_PATH_PATTERNS = (
    re.compile(r"/apis/coordination\.k8s\.io/v1/namespaces/([^/]+)/(leases)(?:/([^/]+))?"),
    re.compile(r"/api/v1/namespaces/([^/]+)/(configmaps)(?:/([^/]+))?"),
)
_VERB_BY_METHOD = {"POST": "create", "PUT": "update"}


class _CloseConnection(Exception):
    """Closes the connection; with ``should_reset``, by sending RST."""

    def __init__(self, should_reset: bool) -> None:
        super().__init__()
        self.should_reset = should_reset


@dataclass
class KubernetesApi:
    """The API server double.

    ``users_by_token`` maps bearer tokens to users, and ``reload_tokens`` refreshes it before each
    lookup. A watch ends after ``watch_s_max``, and sends a bookmark every ``bookmark_interval_s``.
    If ``can_watch`` is False, only lists work. ``framing`` applies to every response.
    """

    object_store: ObjectStore = field(default_factory=ObjectStore)
    users_by_token: dict[str, str] = field(default_factory=dict)
    faults: list[Fault] = field(default_factory=list)
    requests: list[RecordedRequest] = field(default_factory=list)
    watch_s_max: float = 300.0
    bookmark_interval_s: float = 60.0
    can_watch: bool = True
    framing: Framing = "kept"
    reload_tokens: Callable[[], None] = lambda: None

    def __post_init__(self) -> None:
        self.is_online = True
        self.port = 0
        self.activity_counts: Counter[str] = Counter()
        self._change_event, self._activity_event = trio.Event(), trio.Event()
        self._accept_scope = trio.CancelScope()
        self._activity_by_scope: dict[trio.CancelScope, str] = {}
        self.object_store.on_change = self._signal_change

    def allow_token(self, token: str, user: str) -> None:
        self.users_by_token[token] = user

    def go_offline(self) -> None:
        """Connections are reset, and new ones refused, until `go_online`."""
        self.is_online = False
        for scope in (*self._activity_by_scope, self._accept_scope):
            scope.cancel()

    def go_online(self) -> None:
        self.is_online = True
        self._signal_change()

    def abort_watches(self) -> None:
        """Break off each open watch in the middle of its response."""
        for scope, activity in list(self._activity_by_scope.items()):
            if activity == "watch":
                scope.cancel()

    async def serve(
        self,
        tls_context: ssl.SSLContext,
        *,
        host: str = "127.0.0.1",
        port: int = 0,
        task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        listeners = await trio.open_tcp_listeners(port, host=host)
        self.port = listeners[0].socket.getsockname()[1]
        task_status.started(self.port)
        async with trio.open_nursery() as nursery:
            while True:
                with trio.CancelScope() as self._accept_scope:
                    serve_connection = partial(self._serve_connection, tls_context)
                    await trio.serve_listeners(serve_connection, listeners, handler_nursery=nursery)
                # Bound, but not listening, so that no other process takes the port meanwhile.
                with trio.socket.socket() as port_holder:
                    port_holder.setsockopt(SOL_SOCKET, SO_REUSEADDR, 1)
                    await port_holder.bind((host, self.port))
                    while not self.is_online:
                        await self._change_event.wait()
                listeners = await trio.open_tcp_listeners(self.port, host=host)

    async def _serve_connection(
        self, tls_context: ssl.SSLContext, stream: trio.SocketStream
    ) -> None:
        with trio.CancelScope() as scope:
            self._activity_by_scope[scope] = "idle"
            try:
                await self._serve_stream(stream, tls_context, scope)
            except _CloseConnection as close_request:
                if close_request.should_reset:
                    _reset_on_close(stream)
            finally:
                del self._activity_by_scope[scope]
        if scope.cancelled_caught:
            _reset_on_close(stream)
        await trio.aclose_forcefully(stream)

    async def _serve_stream(
        self, tcp_stream: trio.SocketStream, tls_context: ssl.SSLContext, scope: trio.CancelScope
    ) -> None:
        stream = trio.SSLStream(tcp_stream, tls_context, server_side=True, https_compatible=True)
        try:
            await stream.do_handshake()
            certificate: Any = stream.getpeercert()
            subject_names = [
                value for rdn in (certificate or {}).get("subject", ()) for _, value in rdn
            ]
            connection = h11.Connection(h11.SERVER, max_incomplete_event_size=64 * 1024)
            while connection.our_state is h11.IDLE:
                exchange = _HttpExchange(
                    self, stream, connection, subject_names[-1] if subject_names else "", scope
                )
                if not await exchange.run():
                    await stream.aclose()
                    break
                connection.start_next_cycle()
        except trio.BrokenResourceError, trio.ClosedResourceError, h11.RemoteProtocolError:
            self.activity_counts["broken"] += 1

    def authenticate(self, authorization: str, cert_user: str) -> str:
        scheme, _, token = authorization.partition(" ")
        if scheme.lower() == "bearer":
            self.reload_tokens()
            if token not in self.users_by_token:
                raise RequestRefused(401, "Unauthorized", "Unauthorized")
            return self.users_by_token[token]
        if not cert_user:
            raise RequestRefused(401, "Unauthorized", "Unauthorized")
        return cert_user

    def consume_fault(self, verb: str, resource: str, user: str) -> Fault | None:
        for fault in self.faults:
            if fault.matches(verb, resource, user):
                fault.times -= 1
                return fault
        return None

    def _signal_change(self) -> None:
        self._change_event.set()
        self._change_event = trio.Event()

    async def wait_for_change(self, timeout_s: float) -> None:
        with trio.move_on_after(timeout_s):
            await self._change_event.wait()

    @property
    def is_watched(self) -> bool:
        return "watch" in self._activity_by_scope.values()

    async def wait_for_watch(self) -> None:
        """Wait until a watch is open."""
        while not self.is_watched:
            await self._activity_event.wait()

    async def wait_for_request(self, verb: str) -> None:
        """Wait until such a request has arrived since ``activity_counts`` was cleared."""
        while not self.activity_counts[verb]:
            await self._activity_event.wait()

    def record_activity(self, scope: trio.CancelScope, activity: str) -> None:
        self._activity_by_scope[scope] = activity
        self._activity_event.set()
        self._activity_event = trio.Event()


@dataclass
class _HttpExchange:
    """One request and its response."""

    api: KubernetesApi
    stream: trio.SSLStream[trio.SocketStream]
    connection: h11.Connection
    cert_user: str
    scope: trio.CancelScope
    verb: str = ""
    resource: str = ""
    name: str = ""
    user: str = ""
    body: Document | None = None
    is_unframed: bool = False
    """Whether the response is unframed, so that closing the connection ends it."""

    async def run(self) -> bool:
        """Serve the request, and return whether another may follow on this connection."""
        request = await self._next_event()
        if not isinstance(request, h11.Request):
            return False
        body = b""
        while not isinstance(event := await self._next_event(), h11.EndOfMessage):
            if not isinstance(event, h11.Data):
                return False
            body += event.data
        try:
            await self._respond(request, body)
        except _CloseConnection:
            self._record_request(0)
            raise
        return not self.is_unframed and self.connection.our_state is h11.DONE

    async def _respond(self, request: h11.Request, body: bytes) -> None:
        headers = {k.decode(): v.decode() for k, v in request.headers}
        url_parts = urlsplit(request.target.decode())
        query = {k: v[-1] for k, v in parse_qs(url_parts.query).items()}
        fault: Fault | None = None
        try:
            self.user = self.api.authenticate(headers.get("authorization", ""), self.cert_user)
            resource, namespace = self._parse_target(request.method.decode(), url_parts.path, query)
            fault = self.api.consume_fault(self.verb, self.resource, self.user)
            if fault is not None and fault.delay_s:
                await trio.sleep(fault.delay_s)
            if fault is None or fault.takes_effect or not _replaces_response(fault):
                if self.verb == "watch" and (fault is None or not _replaces_response(fault)):
                    return await self._serve_watch(resource, namespace, query)
                response = self._execute_verb(resource, namespace, headers, body)
            else:
                response = {}
            status = 201 if self.verb == "create" else 200
        except RequestRefused as refusal:
            response, status = refusal.document, refusal.code
        if fault is not None and _replaces_response(fault):
            return await self._apply_fault(fault)
        byte_delay_s = fault.drip_s if fault is not None else 0.0
        return await self._send_response(
            status, json.dumps(response).encode() + b"\n", {}, byte_delay_s
        )

    def _parse_target(
        self, method: str, path: str, query: dict[str, str]
    ) -> tuple[ResourceType, str]:
        for pattern in _PATH_PATTERNS:
            if match := pattern.fullmatch(path):
                namespace, self.resource, name = match.groups()
                break
        else:
            raise RequestRefused(
                404, "NotFound", "the server could not find the requested resource"
            )
        field_selector = query.get("fieldSelector", "")
        self.name = name or field_selector.removeprefix("metadata.name=")
        if method == "GET":
            is_watch = query.get("watch") in ("1", "true")
            self.verb = "get" if name else ("watch" if is_watch else "list")
        else:
            self.verb = _VERB_BY_METHOD.get(method, method.lower())
        return RESOURCES_BY_NAME[self.resource], namespace

    def _execute_verb(
        self, resource: ResourceType, namespace: str, headers: dict[str, str], body: bytes
    ) -> Document:
        object_store = self.api.object_store
        if self.verb == "get":
            return object_store.get(resource, namespace, self.name)
        if self.verb == "list":
            return object_store.list(resource, namespace, self.name or None)
        if self.verb not in ("create", "update"):
            raise RequestRefused(
                405, "MethodNotAllowed", "the server does not allow this method here"
            )
        if headers.get("content-type", "").partition(";")[0] != "application/json":
            raise RequestRefused(
                415, "UnsupportedMediaType", "the body of the request was in an unknown format"
            )
        self.body = parse_body(body)
        if self.verb == "create":
            return object_store.create(resource, namespace, self.body, time.time())
        return object_store.replace(resource, namespace, self.name, self.body, time.time())

    async def _serve_watch(
        self, resource: ResourceType, namespace: str, query: dict[str, str]
    ) -> None:
        if not self.api.can_watch:
            raise RequestRefused(
                405, "MethodNotAllowed", "watch is not supported on resources of this kind"
            )
        since_version = int(query.get("resourceVersion") or 0)
        deadline = trio.current_time() + min(
            float(query.get("timeoutSeconds", self.api.watch_s_max)), self.api.watch_s_max
        )
        await self._send_headers(200, {"content-type": "application/json"})
        self._record_request(200)
        self.api.activity_counts["watch"] += 1
        self.api.record_activity(self.scope, "watch")
        objects = self.api.object_store
        if since_version == 0:
            for document in objects.list(resource, namespace, self.name or None)["items"]:
                type_meta = {"kind": resource.kind, "apiVersion": resource.api_version}
                await self._send_watch_event("ADDED", type_meta | document)
            since_version = objects.version
        next_bookmark_at = trio.current_time() + self.api.bookmark_interval_s
        while (now := trio.current_time()) < deadline:
            if since_version < objects.compacted_version:
                message = f"too old resource version: {since_version} ({objects.compacted_version})"
                await self._send_watch_event(
                    "ERROR", RequestRefused(410, "Expired", message).document
                )
                break
            for event in list(
                objects.events_since(resource, namespace, self.name or None, since_version)
            ):
                await self._send_watch_event(event.type, event.watch_document())
            since_version = objects.version
            if now >= next_bookmark_at and query.get("allowWatchBookmarks") == "true":
                await self._send_watch_event("BOOKMARK", resource.bookmark_document(since_version))
                next_bookmark_at = now + self.api.bookmark_interval_s
            await self.api.wait_for_change(min(deadline, next_bookmark_at) - now)
        await self._send_h11_event(h11.EndOfMessage())
        self.api.record_activity(self.scope, "idle")

    async def _send_watch_event(self, event_type: str, document: Document) -> None:
        line = json.dumps({"type": event_type, "object": document}).encode() + b"\n"
        await self._send_h11_event(h11.Data(data=line))

    async def _apply_fault(self, fault: Fault) -> None:
        if fault.reset or fault.hangs_up:
            raise _CloseConnection(fault.reset)
        if fault.raw_response is not None:
            self.is_unframed = True
            self._record_request(0)
            return await self.stream.send_all(fault.raw_response)
        body = fault.body
        if body is None:
            body = json.dumps(
                RequestRefused(fault.status, "Fault", "it was told to fail").document
            ).encode()
        return await self._send_response(fault.status, body, fault.headers, fault.drip_s)

    async def _send_response(
        self, status: int, body: bytes, headers: dict[str, str], byte_delay_s: float = 0.0
    ) -> None:
        all_headers = {
            "content-type": "application/json",
            "content-length": str(len(body)),
            **headers,
        }
        self._record_request(status)
        await self._send_headers(status, all_headers)
        if not byte_delay_s:
            await self._send_h11_event(h11.Data(data=body))
        else:
            for offset in range(len(body)):
                await self._send_h11_event(h11.Data(data=body[offset : offset + 1]))
                await trio.sleep(byte_delay_s)
        await self._send_h11_event(h11.EndOfMessage())

    async def _send_headers(self, status: int, headers: dict[str, str]) -> None:
        headers = {"cache-control": "no-cache, private", "audit-id": "0", **headers}
        framing = self.api.framing
        if framing == "closed":
            headers["connection"] = "close"
        if framing in ("kept", "closed"):
            response = h11.Response(status_code=status, headers=[*headers.items()])
            return await self._send_h11_event(response)
        # h11 writes no such response to an HTTP/1.1 client.
        self.is_unframed = True
        headers.pop("content-length", None)
        http_version = "HTTP/1.0" if framing == "http/1.0" else "HTTP/1.1"
        lines = [
            f"{http_version} {status} Said",
            *(f"{k}: {v}" for k, v in headers.items()),
            "",
            "",
        ]
        return await self.stream.send_all("\r\n".join(lines).encode())

    async def _send_h11_event(self, event: Any) -> None:
        if self.is_unframed:
            data = bytes(event.data) if isinstance(event, h11.Data) else b""
        else:
            data = self.connection.send(event)
        if data:
            await self.stream.send_all(data)

    async def _next_event(self) -> Any:
        while (event := self.connection.next_event()) is h11.NEED_DATA:
            self.connection.receive_data(bytes(await self.stream.receive_some()))
        return event

    def _record_request(self, status: int) -> None:
        self.api.requests.append(
            RecordedRequest(
                self.verb,
                self.resource,
                self.name,
                self.user,
                status,
                self.body,
                time.monotonic(),
            )
        )


def _replaces_response(fault: Fault) -> bool:
    closes_connection = fault.reset or fault.hangs_up
    return bool(
        fault.status
        or closes_connection
        or fault.body is not None
        or fault.raw_response is not None
    )


def _reset_on_close(stream: trio.SocketStream) -> None:
    stream.socket.setsockopt(SOL_SOCKET, SO_LINGER, struct.pack("ii", 1, 0))
