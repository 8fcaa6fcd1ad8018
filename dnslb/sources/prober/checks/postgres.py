"""The ``postgres`` check, which starts a session but sends no password, like ``pg_isready``."""

from __future__ import annotations

import struct

from dnslb.sources.prober.checks.buffered_connection import Connection, unexpected
from dnslb.sources.prober.result import CheckFailed, failed

_HEADER = struct.Struct("!cI")
_PARAMETERS = b"user\0dnslb\0database\0postgres\0\0"
STARTUP = struct.pack("!IHH", 8 + len(_PARAMETERS), 3, 0) + _PARAMETERS
_STARTUP_WITHOUT_USER = struct.pack("!IHH", 9, 3, 0) + b"\0"
_TERMINATE = _HEADER.pack(b"X", 4)
_AUTHENTICATION_OK = bytes(4)
_CANNOT_CONNECT_NOW = b"C57P03"
_MESSAGE_BYTES_MAX = 30_000


async def exchange(connection: Connection) -> bytes:
    # The server logs nothing if a client closes when asked for a password.
    return _TERMINATE if await _start(connection) == (b"R", _AUTHENTICATION_OK) else b""


async def is_pooler(connection: Connection) -> bool:
    """Return whether a connection pooler, such as PgBouncer, responds instead of PostgreSQL.

    Both reject a session without a user name, but only PostgreSQL adds the name of the C function
    (the field ``R``) to its errors.
    """
    kind, body = await _start(connection, _STARTUP_WITHOUT_USER)
    return kind == b"E" and not any(field.startswith(b"R") for field in body.split(b"\0"))


async def asks_for_password(connection: Connection) -> bool:
    """Return whether the server asks for a password when a session starts.

    A server that does not ask may log every check.
    """
    kind, body = await _start(connection)
    return kind == b"R" and body != _AUTHENTICATION_OK


async def _start(connection: Connection, message: bytes = STARTUP) -> tuple[bytes, bytes]:
    """Send a startup message, and return the type and body of the response."""
    await connection.send(message)
    kind, length = _HEADER.unpack(await connection.read(_HEADER.size))
    if kind not in (b"R", b"E") or not 8 <= length <= _MESSAGE_BYTES_MAX:
        raise unexpected("PostgreSQL")
    body = await connection.read(length - 4)
    if kind == b"E" and _CANNOT_CONNECT_NOW in body.split(b"\0"):
        raise CheckFailed(
            failed("PostgreSQL is starting up, shutting down or in recovery, SQLSTATE 57P03")
        )
    return kind, body
