"""A minimal client that ``dnslb`` commands use to call a running daemon's control socket.

`dnslbctl` has its own client, because neither program may import the other.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import trio

from dnslb.api.codec import BODY_BYTES_MAX
from dnslb.api.version import PREFIX
from dnslb.config.config import Config
from dnslb.config.load import socket_directories
from dnslb.errors import CommandRefused, LocalError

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
    payload = b"" if body is None else json.dumps(body).encode()
    method = "GET" if body is None else "POST"
    head = f"{method} {PREFIX}{path} HTTP/1.0\r\nHost: dnslb\r\nContent-Length: {len(payload)}\r\n"
    response = bytearray()
    try:
        with trio.fail_after(REQUEST_TIMEOUT_S):
            async with await trio.open_unix_socket(str(socket)) as stream:
                await stream.send_all(head.encode() + b"\r\n" + payload)
                async for chunk in stream:
                    response += chunk
                    if len(response) > BODY_BYTES_MAX:
                        raise LocalError(f"the response from dnslb at {socket} is too large")
    except PermissionError as error:
        raise LocalError(
            f"permission denied for {socket}: use sudo, or join the group set by --control-group"
        ) from error
    except (FileNotFoundError, ConnectionRefusedError) as error:
        raise DaemonNotRunning(
            f"dnslb is not running (nothing listens on the control socket {socket})"
        ) from error
    except trio.TooSlowError as error:
        raise LocalError(
            f"dnslb at {socket} did not respond within {REQUEST_TIMEOUT_S:g} s"
        ) from error
    except (OSError, trio.BrokenResourceError) as error:
        cause = error if isinstance(error, OSError) else error.__cause__
        msg = (cause.strerror if isinstance(cause, OSError) else None) or str(error)
        raise LocalError(f"the connection to dnslb at {socket} failed ({msg.lower()})") from error
    return _parse_response(bytes(response), socket)


def _parse_response(response: bytes, socket_path: Path) -> ControlResponse:
    header_block, _, body_bytes = response.partition(b"\r\n\r\n")
    status_line, *header_lines = header_block.decode("latin-1").split("\r\n")
    header_parts = (line.partition(":") for line in header_lines)
    headers = {name.strip().lower(): value.strip() for name, _, value in header_parts}
    try:
        body = json.loads(body_bytes)
    except ValueError as error:
        raise LocalError(f"dnslb at {socket_path} sent an incomplete response") from error
    if (status := status_line.split(" ")[1:2]) != ["200"]:
        error_type = UnknownToDaemon if status == ["404"] else CommandRefused
        raise error_type(str(body.get("error") or " ".join(body["sentences"])))
    return ControlResponse(body, headers)
