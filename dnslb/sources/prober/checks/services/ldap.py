"""The ``ldap`` check, which sends an anonymous bind (RFC 4511, 4.2) and unbinds."""

from dnslb.sources.prober.checks.buffered_connection import Connection, unexpected
from dnslb.sources.prober.checks.service_base import Reply, tolerated_error
from dnslb.sources.prober.result import failed

_BIND_REQUEST = bytes.fromhex("300c 020101 6007 020103 0400 8000")
_UNBIND_REQUEST = bytes.fromhex("3005 020102 4200")
_SEQUENCE_TAG = 0x30
_INTEGER_TAG = 0x02
_BIND_RESPONSE_TAG = 0x61
_ENUMERATED_TAG = 0x0A
_UNAVAILABLE_CODES = {51: "busy", 52: "unavailable"}
_HEALTHY_CODES = (0, 7, 8, 13, 48, 49, 50, 53)
"""The result codes for success and for a refused bind, such as an anonymous or unencrypted one."""


async def exchange(connection: Connection) -> Reply:
    await connection.send(_BIND_REQUEST)
    await _read_header(connection, _SEQUENCE_TAG)
    await connection.read(await _read_header(connection, _INTEGER_TAG))
    await _read_header(connection, _BIND_RESPONSE_TAG)
    code = int.from_bytes(await connection.read(await _read_header(connection, _ENUMERATED_TAG)))
    if code in _UNAVAILABLE_CODES:
        return Reply(failed(f"the LDAP server is {_UNAVAILABLE_CODES[code]}, result code {code}"))
    if code in _HEALTHY_CODES:
        return Reply(quit_message=_UNBIND_REQUEST)
    return Reply(tolerated_error(f"LDAP result code {code}"), _UNBIND_REQUEST)


async def _read_header(connection: Connection, expected_tag: int) -> int:
    """Read the tag and length of a BER element, and return the length."""
    actual_tag, length = await connection.read(2)
    if actual_tag != expected_tag or length > 0x84:
        raise unexpected("LDAP")
    # Active Directory uses the long form even for short elements.
    return length if length < 0x80 else int.from_bytes(await connection.read(length - 0x80))
