"""An async Kubernetes client that reads, writes and watches objects in one namespace.

The election needs these RBAC permissions in the namespace given by -k8s-lock-namespace. NAME is
-k8s-lock-name for both kinds:

    apiGroups                resources   resourceNames  verbs
    coordination.k8s.io      leases      NAME           get, list, watch, update
    coordination.k8s.io      leases                     create
    (core, "")               configmaps  NAME           get, list, watch, update
    (core, "")               configmaps                 create

`create` cannot be limited to a name, because the server authorizes it before reading the body. It
is not needed if both objects already exist, except for the backup of a ConfigMap in an earlier
format. `list` and `watch` name the object in a field selector, as a rule with resourceNames
requires. Nothing is deleted or patched, and no other object is read.
"""

import random
from collections.abc import AsyncIterator, Callable
from dataclasses import replace

import trio

from dnslb.election.kubernetes.api_codec import (
    ApiRequest,
    KubernetesObject,
    ObjectKind,
    Payload,
    WatchEvent,
    decode_list_response,
    decode_response,
    decode_watch_event,
    encode_create,
    encode_update,
)
from dnslb.errors import (
    KubernetesInvalidResponse,
    KubernetesOutcomeUnknown,
    KubernetesTemporary,
    KubernetesThrottled,
)
from dnslb.net.backoff import Backoff
from dnslb.net.kubernetes.session import ApiSession, WatchStream
lazy from dnslb.net.kubernetes.connection import ApiServerConnection

_RETRY_BACKOFF = Backoff(initial_s=0.25, max_s=30.0)


class KubernetesClient:
    """Implements `KubernetesObjectApi` on an `ApiSession`.

    ``connect`` is a blocking function that loads the client configuration and may raise
    `ConfigError`.
    """

    def __init__(self, namespace: str, connect: Callable[[], ApiServerConnection]) -> None:
        self.namespace = namespace
        self._session = ApiSession(connect)

    async def load_config(self) -> str:
        """Load the client configuration and return the API server's URL, without sending a request.

        Raises `ConfigError` if the configuration is unusable.
        """
        return (await self._session.ensure_connected()).server_url

    async def read(self, kind: ObjectKind, name: str) -> KubernetesObject | None:
        request = ApiRequest("get", kind, self.namespace, name)
        return decode_response(request, await self._session.request(request))

    async def create(self, kind: ObjectKind, name: str, payload: Payload) -> KubernetesObject:
        request = ApiRequest("create", kind, self.namespace, name)
        return await self._write(request, encode_create(request, payload))

    async def check_create(self, kind: ObjectKind, name: str, payload: Payload) -> None:
        request = ApiRequest("create", kind, self.namespace, name, dry_run=True)
        response = await self._session.request(request, encode_create(request, payload))
        if response.status != 201:
            request.raise_failure(response)

    async def replace(self, existing: KubernetesObject, payload: Payload) -> KubernetesObject:
        request = ApiRequest("update", existing.kind, self.namespace, existing.name)
        return await self._write(request, encode_update(request, existing, payload))

    async def _write(self, req: ApiRequest, body: bytes) -> KubernetesObject:
        stored_object = decode_response(req, await self._session.request(req, body))
        if stored_object is not None:
            return stored_object
        raise KubernetesOutcomeUnknown(f"The response to the {req} does not contain the object.")

    def watch(self, kind: ObjectKind, name: str) -> ObjectWatch:
        return ObjectWatch(self._session, ApiRequest("watch", kind, self.namespace, name))

    @property
    def busy_thread_count(self) -> int:
        """The number of threads in calls and watches, including those of cancelled callers."""
        return self._session.busy_thread_count

    async def aclose(self) -> None:
        """Close the connection. Call this only after the last request has finished."""
        await trio.lowlevel.checkpoint()
        self._session.disconnect()


class ObjectWatch:
    """An async iterator over the versions of one object, using list-then-watch.

    If the watch breaks or its resource version expires, the object is listed again, with
    exponential backoff.
    """

    def __init__(self, session: ApiSession, request: ApiRequest) -> None:
        self._session = session
        self._request = request
        self._version = ""
        self._stream: WatchStream | None = None
        self._failure_count = 0
        self._retry_after_s = 0.0

    async def __aenter__(self) -> AsyncIterator[KubernetesObject | None]:
        await trio.lowlevel.checkpoint()
        return self

    async def __aexit__(self, *error: object) -> None:
        self._close_stream()
        await trio.lowlevel.cancel_shielded_checkpoint()

    def __aiter__(self) -> AsyncIterator[KubernetesObject | None]:
        return self

    async def __anext__(self) -> KubernetesObject | None:
        while True:
            if self._failure_count and self._stream is None:
                delay_s = _RETRY_BACKOFF.delay_s(self._failure_count, random.random())
                await trio.sleep(max(delay_s, min(self._retry_after_s, _RETRY_BACKOFF.max_s)))
            if not self._version:
                req = replace(self._request, verb="list")
                obj, self._version = decode_list_response(req, await self._session.request(req))
                return obj
            self._retry_after_s = 0.0
            try:
                event = await self._next_event()
            except (KubernetesTemporary, KubernetesInvalidResponse) as error:
                # The watch failed, so fall back to a list request, which raises if the API server
                # has a real problem.
                event = WatchEvent(False, None, "")
                if isinstance(error, KubernetesThrottled):
                    self._retry_after_s = error.retry_after_s or 0.0
            if event is None:
                continue
            self._failure_count = 0 if event.version else self._failure_count + 1
            self._version = event.version
            if not self._version:
                self._close_stream()
            if event.has_state:
                return event.k8s_object

    async def _next_event(self) -> WatchEvent | None:
        """Return the next watch event, or None if the stream ended and must be reopened."""
        if self._stream is None:
            self._stream = await self._session.open_watch(self._request, self._version)
        line = await self._stream.next_line()
        if line is None:
            self._failure_count = 0 if self._stream.is_long_lived else self._failure_count + 1
            self._close_stream()
            return None
        return decode_watch_event(self._request, line)

    def _close_stream(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.close()
