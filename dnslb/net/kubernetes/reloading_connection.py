"""Follows the files that a connection to the API server was configured from. All calls block."""

import math
import threading
from contextlib import suppress
from http import HTTPStatus

from dnslb.errors import ConfigError
from dnslb.net.clock import boot_s
from dnslb.net.kubernetes.request_response_types import ApiResponse, Request
from dnslb.net.kubernetes.threads import CancellableCall
from dnslb.net.system.file_io_timeouts import BackgroundCall
from dnslb.net.system.replaced_files import ReplacementWarning, file_signatures
lazy from dnslb.net.kubernetes.connection import ApiServerConnection, WatchReader

RELOAD_WAIT_S_MAX = 0.5
"""How long a request waits for new credentials. A slow plugin or mount must not cost the Lease."""
RELOAD_RETRY_S = 60.0
"""When unusable files are tried again, although they are unchanged; a plugin may have recovered."""


class ReloadingConnection:
    """Sends each request with the latest usable version of a connection's files."""

    def __init__(self, connection: ApiServerConnection, warning: ReplacementWarning) -> None:
        self._connection = connection
        self._warning = warning
        self._seen_files = connection.files
        self._retry_boot = math.inf
        self._lock = threading.Lock()
        self._reload: BackgroundCall[None] | None = None
        # The server that the caller has its resource versions from.
        self._last_read_url = connection.server_url

    @property
    def server_url(self) -> str:
        return self._connection.server_url

    def close(self) -> None:
        """Close the idle sockets. A later request opens a new one."""
        self._connection.close()

    def request(self, request: Request, body: bytes | None, call: CancellableCall) -> ApiResponse:
        """See `ApiServerConnection.request`."""
        connection = self._current_connection()
        if not request.writes:
            self._last_read_url = connection.server_url
        return connection.request(request, body, call)

    def open_watch(self, request: Request, version: str, call: CancellableCall) -> WatchReader:
        """See `ApiServerConnection.open_watch`."""
        connection = self._current_connection()
        if connection.server_url != self._last_read_url:
            # It may be another cluster, where the version means nothing. The caller reads again.
            request.raise_failure(ApiResponse(HTTPStatus.GONE, b"the kubeconfig has a new server"))
        return connection.open_watch(request, version, call)

    def _current_connection(self) -> ApiServerConnection:
        with self._lock:
            if self._reload is None or self._reload.is_done:
                self._reload = BackgroundCall(self._reload_if_changed)
                with suppress(TimeoutError):  # It continues, and a later request gets the result.
                    self._reload.result(RELOAD_WAIT_S_MAX)
            return self._connection

    def _reload_if_changed(self) -> None:
        files = file_signatures(self._seen_files)
        if files == self._seen_files and boot_s() < self._retry_boot:
            return
        old_connection = self._connection
        try:
            self._connection = old_connection.reloaded()
        except ConfigError as error:
            self._seen_files = files
            self._retry_boot = boot_s() + RELOAD_RETRY_S
            self._warning.report(str(error))
            return
        self._seen_files = self._connection.files
        self._retry_boot = math.inf
        self._warning.clear()
        old_connection.close()
