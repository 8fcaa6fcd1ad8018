"""The ``smtp`` check, which waits for the greeting (RFC 5321, 4.2) and quits."""

from __future__ import annotations

import re

from dnslb.sources.prober.checks.buffered_connection import Connection, unexpected
from dnslb.sources.prober.result import CheckFailed, failed

_REPLY = re.compile(rb"([2-5][0-9]{2})([- ]|$)")


async def exchange(connection: Connection) -> bytes:
    # Sending before the last line of the greeting would make the check look like a spam bot.
    while reply := _REPLY.match(await connection.read_line()):
        if reply[1] != b"220":
            raise CheckFailed(
                failed(f"the SMTP server sent greeting code {reply[1].decode()} instead of 220")
            )
        if reply[2] != b"-":
            return b"QUIT\r\n"
    raise unexpected("SMTP")
