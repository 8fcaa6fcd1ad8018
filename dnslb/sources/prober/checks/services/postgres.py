"""The ``postgres`` check, which starts a session but sends no password, like ``pg_isready``."""

import re
import struct

from dnslb.sources.prober.checks.buffered_connection import Connection, unexpected
from dnslb.sources.prober.checks.service_base import Reply, quote_error, tolerated_error
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, failed

_HEADER_STRUCT = struct.Struct("!cI")
_STARTUP_PARAMETERS = b"user\0dnslb\0database\0postgres\0\0"
STARTUP_MESSAGE = struct.pack("!IHH", 8 + len(_STARTUP_PARAMETERS), 3, 0) + _STARTUP_PARAMETERS
_STARTUP_WITHOUT_USER = struct.pack("!IHH", 9, 3, 0) + b"\0"
_TERMINATE_MESSAGE = _HEADER_STRUCT.pack(b"X", 4)
_AUTHENTICATION_OK = bytes(4)
_MESSAGE_BYTES_MAX = 30_000
# These patterns match an error as "SQLSTATE message". PgBouncer gives all of its own errors the
# SQLSTATE 08P01, so only their text tells them apart.
_UNAVAILABLE_RE = re.compile(
    # Insufficient resources, shutdown or startup, system errors, and failed connections.
    rb"53|57P0[123]|58|0800[136]"
    rb"|08P01 .*(server login has been failing|cannot connect to server|server conn crashed"
    rb"|no more connections allowed|query_wait_timeout|server down|shutting down)"
)
# With auth_user, PgBouncer looks up the user in the database that the check names. If only that
# database is closed to it, clients of the others are served. Older versions do not give the cause.
_DATABASE_DENIED_RE = re.compile(rb'08P01 .*cached error: .*(pg_hba\.conf|database "postgres")')
_LOGIN_REFUSED_RE = re.compile(
    # Invalid authorization, an unknown database, and a missing privilege.
    rb"28|3D000|42501"
    rb"|08P01 .*(no such (user|database)|authentication failed|login rejected|SSL required)"
)


async def exchange(connection: Connection) -> Reply:
    message_type, body = await _startup(connection)
    if message_type == b"E":
        return Reply(_result_of_error(body))
    # The server logs nothing if a client closes when asked for a password.
    return Reply(quit_message=_TERMINATE_MESSAGE if body == _AUTHENTICATION_OK else b"")


def _result_of_error(body: bytes) -> CheckResult:
    fields = {field[:1]: field[1:] for field in body.split(b"\0")}
    error = b"%b %b" % (fields.get(b"C", b""), fields.get(b"M", b""))
    if _UNAVAILABLE_RE.match(error) and not _DATABASE_DENIED_RE.match(error):
        return failed(f"PostgreSQL responded with the error {quote_error(error)}")
    return PASS_RESULT if _LOGIN_REFUSED_RE.match(error) else tolerated_error(quote_error(error))


async def is_pooler(connection: Connection) -> bool:
    """Return whether a connection pooler, such as PgBouncer, responds instead of PostgreSQL.

    Both reject a session without a user name, but only PostgreSQL adds the name of the C function
    (the field ``R``) to its errors.
    """
    message_type, body = await _startup(connection, _STARTUP_WITHOUT_USER)
    return message_type == b"E" and not any(field.startswith(b"R") for field in body.split(b"\0"))


async def requires_password(connection: Connection) -> bool | None:
    """Return whether the server asks for a password when a session starts; None if it cannot serve.

    A server that does not ask may log every check.
    """
    message_type, body = await _startup(connection)
    if message_type == b"E":
        return False if _result_of_error(body).healthy else None
    return body != _AUTHENTICATION_OK


async def _startup(connection: Connection, message: bytes = STARTUP_MESSAGE) -> tuple[bytes, bytes]:
    """Send a startup message, and return the type and body of the response."""
    await connection.send(message)
    message_type, length = _HEADER_STRUCT.unpack(await connection.read(_HEADER_STRUCT.size))
    if message_type not in (b"R", b"E") or not 8 <= length <= _MESSAGE_BYTES_MAX:
        raise unexpected("PostgreSQL")
    return message_type, await connection.read(length - 4)
