"""The ``mqtt`` check, which sends an anonymous CONNECT (MQTT 3.1.1) and disconnects."""

from dnslb.sources.prober.checks.buffered_connection import Connection, unexpected
from dnslb.sources.prober.checks.service_base import Reply, tolerated_error
from dnslb.sources.prober.result import failed

# With a clean session and an empty client id, the check cannot displace another client.
CONNECT_PACKET = b"\x10\x0c\x00\x04MQTT\x04\x02\x00\x3c\x00\x00"
_CONNACK_HEADER = b"\x20\x02"
CONNACK_ACCEPTED = _CONNACK_HEADER + b"\0\0"
"""The response of a broker that has opened a session."""
DISCONNECT_PACKET = b"\xe0\x00"
_ACCEPTED_CODE = 0
_UNAVAILABLE_CODE = 3
_REFUSAL_CODES = (2, 4, 5)


async def exchange(connection: Connection) -> Reply:
    await connection.send(CONNECT_PACKET)
    if await connection.read(2) != _CONNACK_HEADER:
        raise unexpected("MQTT")
    _, code = await connection.read(2)
    if code == _UNAVAILABLE_CODE:
        return Reply(failed("the MQTT broker is unavailable, return code 3"))
    if code == _ACCEPTED_CODE:
        return Reply(quit_message=DISCONNECT_PACKET)
    # A broker that refuses a client closes the connection itself.
    return Reply() if code in _REFUSAL_CODES else Reply(tolerated_error(f"MQTT return code {code}"))
