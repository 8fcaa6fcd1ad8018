"""Lets ``dnslb`` commands call a running daemon's control socket.

`dnslbctl` has its own client, because neither program may import the other.
"""

import json
import os
from collections.abc import Mapping
from contextlib import aclosing
from pathlib import Path
from typing import Any, NamedTuple

from dnslb.api.codec import BODY_BYTES_MAX
from dnslb.api.version import PREFIX
from dnslb.config.config import Config
from dnslb.config.load import socket_directories
from dnslb.errors import CommandRefused, LocalError
from dnslb.net.error_causes import causes_of
lazy from dnslb.net.http.client import HttpClient, HttpFailure

REQUEST_TIMEOUT_S = 40.0


class DaemonNotRunning(LocalError):
    """No daemon is listening on the control socket."""


class UnknownToDaemon(CommandRefused):
    """The daemon does not have the requested object (HTTP 404)."""


class ControlResponse(NamedTuple):
    """A control API response: the decoded JSON body, and the headers with lower-case names."""

    body: Any
    headers: Mapping[str, str]


def find_socket(config: Config) -> Path:
    """Return the path of the running daemon's control socket.

    The daemon may run as another user, whose default socket directory differs from ours.
    """
    if config.is_control_socket_explicit:
        return config.control_socket
    default_path = config.control_socket
    fallbacks = (directory / default_path.name for directory in socket_directories(os.environ))
    return next((path for path in (default_path, *fallbacks) if os.path.exists(path)), default_path)


async def call_control_api(socket: Path, path: str, body: object = None) -> ControlResponse:
    """Send a GET request to the control API, or a POST request if there is a ``body``.

    Raises `CommandRefused` with the daemon's message if it rejects the request, and `LocalError` if
    it does not respond.
    """
    method, content = ("GET", None) if body is None else ("POST", json.dumps(body).encode())
    try:
        async with aclosing(HttpClient(unix_socket=str(socket))) as client:
            request = client.build_request(method, f"http://dnslb{PREFIX}{path}", content=content)
            response = await client.send(request, s_max=REQUEST_TIMEOUT_S, bytes_max=BODY_BYTES_MAX)
    except HttpFailure as error:
        raise _connection_error(error, socket) from error
    try:
        value = json.loads(response.body)
    except ValueError as error:
        raise LocalError(f"dnslb at {socket} sent an incomplete response") from error
    if response.status != 200:
        error_type = UnknownToDaemon if response.status == 404 else CommandRefused
        raise error_type(str(value.get("error") or " ".join(value["sentences"])))
    return ControlResponse(value, response.headers)


def _connection_error(error: Exception, socket: Path) -> LocalError:
    cause = next(causes_of(error, OSError), None)
    if isinstance(cause, PermissionError):
        return LocalError(
            f"permission denied for {socket}: use sudo, or join the group set by --control-group"
        )
    if isinstance(cause, FileNotFoundError | ConnectionRefusedError):
        return DaemonNotRunning(
            f"dnslb is not running (nothing listens on the control socket {socket})"
        )
    return LocalError(f"the request to dnslb at {socket} failed ({error})")
