"""The ``imap`` check, which waits for the greeting (RFC 9051, 7.1) and logs out."""

from dnslb.sources.prober.checks.buffered_connection import Connection, unexpected
from dnslb.sources.prober.checks.service_base import Reply
from dnslb.sources.prober.result import failed


async def exchange(connection: Connection) -> Reply:
    greeting = (await connection.read_line()).upper()
    if greeting.startswith((b"* OK", b"* PREAUTH")):
        return Reply(quit_message=b"a LOGOUT\r\n")
    if greeting.startswith(b"* BYE"):
        return Reply(failed("the IMAP server rejects connections (BYE)"))
    raise unexpected("IMAP")
