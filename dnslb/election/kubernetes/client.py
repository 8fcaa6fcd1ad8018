"""An async Kubernetes client that reads, writes and watches objects in one namespace.

The underlying calls block, so they run in a bounded number of threads. Once its caller has been
cancelled, a thread sends no further request, and its response is discarded.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import AsyncIterator, Callable
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from dnslb.election.kubernetes.codec import (
    ApiRequest,
    ApiResponse,
    KubernetesObject,
    ObjectKind,
    Payload,
    Verb,
    WatchEvent,
    decode_list_response,
    decode_response,
    decode_watch_event,
    encode_create,
    encode_update,
)
from dnslb.election.kubernetes.threads import CancellableCall, cancellable_call, run_in_thread
from dnslb.errors import (
    ConfigError,
    KubernetesInvalidResponse,
    KubernetesOutcomeUnknown,
    KubernetesRefusal,
    KubernetesTemporary,
    KubernetesThrottled,
)
from dnslb.net.clock import Backoff, mono_s

if TYPE_CHECKING:
    from dnslb.election.kubernetes.connection import ApiServerConnection, WatchLines

CALLS_MAX = 8
"""The limit on threads making API calls, including those whose caller was cancelled."""
WATCHES_MAX = 4
_AGAIN = Backoff(first_s=0.25, max_s=30.0)
_LASTING_S = 5.0
"""A watch that ends within this many seconds counts as failed, not as timed out normally."""


class KubernetesClient:
    """Implements `KubernetesObjects` by running a blocking `Connection` in worker threads.

    ``connect`` is a blocking function that loads the client configuration and may raise
    `ConfigError`.
    """

    def __init__(self, namespace: str, connect: Callable[[], ApiServerConnection]) -> None:
        self.namespace = namespace
        self._connect = connect
        self._connection: ApiServerConnection | None = None
        self._loading = trio.Lock()
        self._calls = trio.CapacityLimiter(CALLS_MAX)
        self._watches = trio.CapacityLimiter(WATCHES_MAX)

    async def load_config(self) -> str:
        """Load the client configuration and return the API server's URL, without sending a request.

        Raises `ConfigError` if the configuration is unusable.
        """
        return (await self._connected()).server

    async def read(self, kind: ObjectKind, name: str) -> KubernetesObject | None:
        call = self._describe_request("get", kind, name)
        return decode_response(call, await self._request(call))

    async def create(self, kind: ObjectKind, name: str, payload: Payload) -> KubernetesObject:
        call = self._describe_request("create", kind, name)
        return _decode_write_response(call, await self._request(call, encode_create(call, payload)))

    async def replace(self, existing: KubernetesObject, payload: Payload) -> KubernetesObject:
        call = self._describe_request("update", existing.kind, existing.name)
        return _decode_write_response(
            call, await self._request(call, encode_update(call, existing, payload))
        )

    def watch(self, kind: ObjectKind, name: str) -> ObjectWatch:
        return ObjectWatch(self, kind, name)

    async def list_one(self, kind: ObjectKind, name: str) -> tuple[KubernetesObject | None, str]:
        """Return the named object (None if absent) and the resource version to watch from."""
        call = self._describe_request("list", kind, name)
        return decode_list_response(call, await self._request(call))

    async def open_watch(self, kind: ObjectKind, name: str, since: str) -> WatchStream:
        """Open a watch stream on the named object, starting at resource version ``since``."""
        call = self._describe_request("watch", kind, name)
        connection = await self._connected_for(call)
        cancellable = cancellable_call()
        follow = partial(connection.open_watch, call, since, cancellable)
        stream = await run_in_thread(follow, self._watches, cancellable)
        return WatchStream(call, stream, cancellable, self._watches)

    @property
    def threads_busy(self) -> int:
        """The number of threads in calls and watches, including those of cancelled callers."""
        return int(self._calls.borrowed_tokens + self._watches.borrowed_tokens)

    def _describe_request(self, verb: Verb, kind: ObjectKind, name: str) -> ApiRequest:
        return ApiRequest(verb, kind, self.namespace, name)

    async def _request(self, call: ApiRequest, body: bytes | None = None) -> ApiResponse:
        connection = await self._connected_for(call)
        cancellable = cancellable_call()
        ask = partial(connection.request, call, body, cancellable)
        answer = await run_in_thread(ask, self._calls, cancellable)
        if answer.status == 401:
            # A 401 means the request had no effect, so retry with freshly loaded credentials.
            # Tokens and certificates get rotated, and the kubernetes package does not reload every
            # kind.
            self._discard_connection(connection)
            connection = await self._connected_for(call)
            ask = partial(connection.request, call, body, cancellable)
            answer = await run_in_thread(ask, self._calls, cancellable)
        return answer

    async def _connected_for(self, call: ApiRequest) -> ApiServerConnection:
        try:
            return await self._connected()
        except ConfigError as error:
            raise KubernetesRefusal(f"The {call} was not sent: {error}") from error

    async def _connected(self) -> ApiServerConnection:
        async with self._loading:
            if self._connection is None:
                self._connection = await run_in_thread(
                    self._connect, self._calls, cancellable_call()
                )
            return self._connection

    def _discard_connection(self, connection: ApiServerConnection) -> None:
        if self._connection is connection:
            self._connection = None
        connection.close()

    async def aclose(self) -> None:
        """Close the connection. Call this only after the last request has finished."""
        await trio.lowlevel.checkpoint()
        if self._connection is not None:
            self._discard_connection(self._connection)


class ObjectWatch:
    """An async iterator over the versions of one object, using list-then-watch.

    If the watch breaks or its resource version expires, the object is listed again, with
    exponential backoff.
    """

    def __init__(self, client: KubernetesClient, kind: ObjectKind, name: str) -> None:
        self._client = client
        self._kind = kind
        self._name = name
        self._version = ""
        self._stream: WatchStream | None = None
        self._failures = 0
        self._retry_after_s = 0.0

    async def __aenter__(self) -> AsyncIterator[KubernetesObject | None]:
        await trio.lowlevel.checkpoint()
        return self

    async def __aexit__(self, *error: object) -> None:
        self._stop()
        await trio.lowlevel.cancel_shielded_checkpoint()

    def __aiter__(self) -> AsyncIterator[KubernetesObject | None]:
        return self

    async def __anext__(self) -> KubernetesObject | None:
        while True:
            if self._failures and self._stream is None:
                delay_s = _AGAIN.delay_s(self._failures, random.random())
                await trio.sleep(max(delay_s, min(self._retry_after_s, _AGAIN.max_s)))
            if not self._version:
                found, self._version = await self._client.list_one(self._kind, self._name)
                return found
            self._retry_after_s = 0.0
            try:
                event = await self._next()
            except (KubernetesTemporary, KubernetesInvalidResponse) as error:
                # The watch failed, so fall back to a list request, which raises if the API server
                # has a real problem.
                event = WatchEvent(False, None, "")
                if isinstance(error, KubernetesThrottled):
                    self._retry_after_s = error.retry_after_s or 0.0
            if event is None:
                continue
            self._failures = 0 if event.version else self._failures + 1
            self._version = event.version
            if not self._version:
                self._stop()
            if event.shown:
                return event.present

    async def _next(self) -> WatchEvent | None:
        """Return the next watch event, or None if the stream ended and must be reopened."""
        if self._stream is None:
            self._stream = await self._client.open_watch(self._kind, self._name, self._version)
        event = await self._stream.next()
        if event is None:
            self._failures = 0 if self._stream.is_long_lived else self._failures + 1
            self._stop()
        return event

    def _stop(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.close()


class WatchStream:
    """One open watch request, read as a sequence of events."""

    def __init__(
        self,
        call: ApiRequest,
        stream: WatchLines,
        cancellable: CancellableCall,
        limiter: trio.CapacityLimiter,
    ) -> None:
        self._call = call
        self._stream = stream
        self._errand = cancellable
        self._limiter = limiter
        self._lines: deque[bytes] = deque()
        self._since = mono_s()

    @property
    def is_long_lived(self) -> bool:
        """Whether the stream has been open long enough for its end to count as a normal timeout."""
        return mono_s() - self._since >= _LASTING_S

    async def next(self) -> WatchEvent | None:
        """Return the next event, or None at the end of the stream."""
        while not self._lines:
            lines = await run_in_thread(self._stream.next_lines, self._limiter, self._errand)
            if lines is None:
                return None
            self._lines.extend(lines)
        return decode_watch_event(self._call, self._lines.popleft())

    def close(self) -> None:
        self._errand.abandon()


def _decode_write_response(call: ApiRequest, answer: ApiResponse) -> KubernetesObject:
    written = decode_response(call, answer)
    if written is None:
        raise KubernetesOutcomeUnknown(f"The response to the {call} does not contain the object.")
    return written


def is_installed() -> bool:
    """Return whether the `kubernetes` package is installed; dnslb's Debian package omits it."""
    return find_spec("kubernetes") is not None


def connector(kubeconfig: Path | None) -> Callable[[], ApiServerConnection]:
    """Return the blocking ``connect`` function for `KubernetesClient`.

    The slow import of the `kubernetes` package happens in the thread that connects. Raises
    `ConfigError` if the package is not installed.
    """
    if not is_installed():
        raise ConfigError(
            "Kubernetes election needs the Python package kubernetes. If you installed dnslb "
            "from a Debian package, also install dnslb-kubernetes; otherwise run: pip install "
            "kubernetes"
        )

    def connect() -> ApiServerConnection:
        from dnslb.election.kubernetes.connection import ApiServerConnection  # noqa: PLC0415 - lazy

        return ApiServerConnection(kubeconfig)

    return connect
