"""The check of a service whose own protocol dnslb does not speak, such as ``amqp``.

The kernel accepts connections for a hung process, but only a running one reacts to the end of its
input. The check sends no data, so the server logs no more than for a test of its port.
"""

import contextlib
import socket

from dnslb.sources.prober.checks.buffered_connection import CLOSED
from dnslb.sources.prober.checks.service_base import Reply, Session
from dnslb.sources.prober.result import CheckFailed


async def exchange(session: Session) -> Reply:
    """Close the sending side, and wait until the server sends data or closes its own."""
    with contextlib.suppress(OSError):  # The read below reports a broken connection.
        session.sock.shutdown(socket.SHUT_WR)
    try:
        await session.receive_more()
    except CheckFailed as failure:
        if failure.result != CLOSED:
            raise
    return Reply()
