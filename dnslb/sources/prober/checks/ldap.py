"""The ``ldap`` check, which sends an anonymous bind (RFC 4511, 4.2) and unbinds."""

from __future__ import annotations

from dnslb.sources.prober.checks.buffered_connection import Connection, unexpected
from dnslb.sources.prober.result import CheckFailed, failed

_BIND = bytes.fromhex("300c 020101 6007 020103 0400 8000")
_UNBIND = bytes.fromhex("3005 020102 4200")
_SEQUENCE, _INTEGER, _BIND_RESPONSE, _ENUMERATED = 0x30, 0x02, 0x61, 0x0A
# The LDAP result codes that fail the check. Any other result, such as a ban on anonymous binds,
# comes from a working server.
_FAILURES = {51: "busy", 52: "unavailable"}


async def exchange(connection: Connection) -> bytes:
    await connection.send(_BIND)
    await _read_header(connection, _SEQUENCE)
    await connection.read(await _read_header(connection, _INTEGER))
    await _read_header(connection, _BIND_RESPONSE)
    code = int.from_bytes(await connection.read(await _read_header(connection, _ENUMERATED)))
    if code in _FAILURES:
        raise CheckFailed(failed(f"the LDAP server is {_FAILURES[code]}, result code {code}"))
    return _UNBIND


async def _read_header(connection: Connection, tag: int) -> int:
    """Read the tag and length of a BER element, and return the length."""
    found, length = await connection.read(2)
    if found != tag or length > 0x84:
        raise unexpected("LDAP")
    # Active Directory uses the long form even for short elements.
    return length if length < 0x80 else int.from_bytes(await connection.read(length - 0x80))
