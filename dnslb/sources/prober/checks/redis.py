"""The ``redis`` check, which sends PING."""

from __future__ import annotations

import re

from dnslb.sources.prober.checks.connection import Connection, unexpected
from dnslb.sources.prober.result import CheckFailed, failed

# A server that demands a login has processed the command, so it is not hung.
_HEALTHY = (b"+PONG", b"-NOAUTH", b"-NOPERM")
_ERROR = re.compile(rb"-([A-Z]{1,20})\b")


async def exchange(connection: Connection) -> bytes:
    await connection.send(b"*1\r\n$4\r\nPING\r\n")
    line = await connection.read_line()
    if line.startswith(_HEALTHY):
        return b""
    if error := _ERROR.match(line):
        raise CheckFailed(failed(f"Redis responded to PING with the error {error[1].decode()}"))
    raise unexpected("Redis")
