"""Async access to a Kubernetes API server, for the election and for endpoint discovery.

The underlying calls block, so they run in a bounded number of threads. Once its caller has been
cancelled, a thread sends no further request, and its response is discarded.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from importlib.util import find_spec
from pathlib import Path

import trio

from dnslb.errors import ConfigError, KubernetesRefusal
from dnslb.net.clock import mono_s
from dnslb.net.kubernetes.reloading_connection import ReloadingConnection
from dnslb.net.kubernetes.request_response_types import ApiResponse, Request
from dnslb.net.kubernetes.threads import CancellableCall, make_cancellable_call, run_in_thread
from dnslb.net.system.replaced_files import ReplacementWarning
lazy from dnslb.net.kubernetes.connection import ApiServerConnection, WatchReader

CONCURRENT_CALLS_MAX = 8
"""The limit on threads making API calls, including those whose caller was cancelled."""
WATCHES_MAX = 4
HEALTHY_WATCH_S_MIN = 5.0
"""A watch that ends within this many seconds counts as failed, not as timed out normally."""


class ApiSession:
    """Sends requests through a blocking `ApiServerConnection`, in worker threads.

    ``connect`` is a blocking function that loads the client configuration and may raise
    `ConfigError`. A request that gets a 401 had no effect, and is repeated once with freshly loaded
    credentials, because those of a plugin can be revoked without any change to a file.
    """

    def __init__(self, connect: Callable[[], ApiServerConnection]) -> None:
        self._connect = connect
        self._connection: ReloadingConnection | None = None
        # The connection before `disconnect`, in case its files have become unusable.
        self._fallback: ReloadingConnection | None = None
        self._warning = ReplacementWarning()
        self._load_lock = trio.Lock()
        self._call_limiter = trio.CapacityLimiter(CONCURRENT_CALLS_MAX)
        self._watch_limiter = trio.CapacityLimiter(WATCHES_MAX)

    @property
    def busy_thread_count(self) -> int:
        """The number of threads in calls and watches, including those of cancelled callers."""
        return int(self._call_limiter.borrowed_tokens + self._watch_limiter.borrowed_tokens)

    async def ensure_connected(self) -> ReloadingConnection:
        """Return the connection, loading its configuration if necessary. Raises `ConfigError`."""
        async with self._load_lock:
            if self._connection is None:
                self._connection = await self._load()
                self._fallback = None
            return self._connection

    async def _load(self) -> ReloadingConnection:
        try:
            connection = await run_in_thread(
                self._connect, self._call_limiter, make_cancellable_call()
            )
        except ConfigError as error:
            if self._fallback is None:
                raise
            self._warning.report(str(error))
            return self._fallback
        self._warning.clear()
        return ReloadingConnection(connection, self._warning)

    def disconnect(self) -> None:
        """Close the connection. The next request loads the client configuration again."""
        if self._connection is not None:
            self._fallback = self._connection
            self._discard_connection(self._connection)

    async def request(self, request: Request, body: bytes | None = None) -> ApiResponse:
        """Send a request and return its response, whatever the status. Raises `KubernetesError`."""
        connection = await self._connect_or_refuse()
        call_state = make_cancellable_call()
        send = partial(connection.request, request, body, call_state)
        response = await run_in_thread(send, self._call_limiter, call_state)
        if response.status == 401:
            self._discard_connection(connection)
            connection = await self._connect_or_refuse()
            send = partial(connection.request, request, body, call_state)
            response = await run_in_thread(send, self._call_limiter, call_state)
        return response

    async def open_watch(self, request: Request, resource_version: str) -> WatchStream:
        """Open a watch from ``resource_version``. Raises `KubernetesError`."""
        connection = await self._connect_or_refuse()
        try:
            return await self._open_watch(connection, request, resource_version)
        except KubernetesRefusal as refusal:
            if refusal.status != 401:
                raise
        self._discard_connection(connection)
        return await self._open_watch(await self._connect_or_refuse(), request, resource_version)

    async def _open_watch(
        self, connection: ReloadingConnection, request: Request, resource_version: str
    ) -> WatchStream:
        call_state = make_cancellable_call()
        start_watch = partial(connection.open_watch, request, resource_version, call_state)
        line_reader = await run_in_thread(start_watch, self._watch_limiter, call_state)
        return WatchStream(line_reader, call_state, self._watch_limiter)

    async def _connect_or_refuse(self) -> ReloadingConnection:
        try:
            return await self.ensure_connected()
        except ConfigError as error:
            raise KubernetesRefusal(str(error)) from error

    def _discard_connection(self, connection: ReloadingConnection) -> None:
        if self._connection is connection:
            self._connection = None
        connection.close()


class WatchStream:
    """One open watch request, read as a sequence of lines with one event each."""

    def __init__(
        self, reader: WatchReader, call_state: CancellableCall, limiter: trio.CapacityLimiter
    ) -> None:
        self._reader = reader
        self._call_state = call_state
        self._limiter = limiter
        self._lines: deque[bytes] = deque()
        self._opened_mono = mono_s()

    @property
    def is_long_lived(self) -> bool:
        """Whether the stream has been open long enough for its end to count as a normal timeout."""
        return mono_s() - self._opened_mono >= HEALTHY_WATCH_S_MIN

    async def next_line(self) -> bytes | None:
        """Return the next event as JSON, or None at the end of the stream."""
        while not self._lines:
            lines = await run_in_thread(self._reader.next_lines, self._limiter, self._call_state)
            if lines is None:
                return None
            self._lines.extend(lines)
        return self._lines.popleft()

    def close(self) -> None:
        self._call_state.abandon()


def is_kubernetes_installed() -> bool:
    """Return whether the `kubernetes` package is installed; dnslb's Debian package omits it."""
    return find_spec("kubernetes") is not None


def require_package(feature: str) -> None:
    """Raise `ConfigError` if the `kubernetes` package, which ``feature`` needs, is missing."""
    if not is_kubernetes_installed():
        raise ConfigError(
            f"{feature} needs the Python package kubernetes. If you installed dnslb "
            "from a Debian package, also install dnslb-kubernetes; otherwise run: pip install "
            "kubernetes"
        )


def make_connector(kubeconfig: Path | None) -> Callable[[], ApiServerConnection]:
    """Return the blocking ``connect`` function for the election's `ApiSession`.

    The slow import of the `kubernetes` package happens in the thread that connects. Raises
    `ConfigError` if the package is not installed.
    """
    require_package("Kubernetes election")

    def connect() -> ApiServerConnection:
        return ApiServerConnection(kubeconfig)

    return connect
