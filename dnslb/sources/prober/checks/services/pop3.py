"""The ``pop3`` check, which waits for the greeting (RFC 1939, 4) and quits."""

from dnslb.sources.prober.checks.buffered_connection import Connection, unexpected
from dnslb.sources.prober.checks.service_base import Reply
from dnslb.sources.prober.result import failed


async def exchange(connection: Connection) -> Reply:
    greeting = await connection.read_line()
    if greeting.startswith(b"+OK"):
        return Reply(quit_message=b"QUIT\r\n")
    if greeting.startswith(b"-ERR"):
        return Reply(failed("the POP3 server rejects connections (-ERR)"))
    raise unexpected("POP3")
