"""The ``mqtt`` check, which sends an anonymous CONNECT (MQTT 3.1.1) and disconnects."""

from __future__ import annotations

from dnslb.sources.prober.checks.buffered_connection import Connection, unexpected
from dnslb.sources.prober.result import CheckFailed, failed

# With a clean session and an empty client id, the check cannot displace another client.
CONNECT = b"\x10\x0c\x00\x04MQTT\x04\x02\x00\x3c\x00\x00"
_CONNACK = b"\x20\x02"
ACCEPTED = _CONNACK + b"\0\0"
"""The response of a broker that has opened a session."""
DISCONNECT = b"\xe0\x00"
_ACCEPTED, _UNAVAILABLE = 0, 3


async def exchange(connection: Connection) -> bytes:
    await connection.send(CONNECT)
    if await connection.read(2) != _CONNACK:
        raise unexpected("MQTT")
    _, code = await connection.read(2)
    if code == _UNAVAILABLE:
        raise CheckFailed(failed("the MQTT broker is unavailable, return code 3"))
    # A broker that refuses anonymous clients is working, and closes the connection itself.
    return DISCONNECT if code == _ACCEPTED else b""
