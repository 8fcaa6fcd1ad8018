"""The ``pop3`` check, which waits for the greeting (RFC 1939, 4), tries STLS and quits."""

from dnslb.sources.prober.checks.buffered_connection import unexpected
from dnslb.sources.prober.checks.service_base import Reply, Session
from dnslb.sources.prober.checks.services.optional_tls import TlsDialogue, try_starttls
from dnslb.sources.prober.result import failed


async def exchange(session: Session) -> Reply:
    greeting = await session.read_line()
    if greeting.startswith(b"+OK"):
        return await try_starttls(session, TlsDialogue(_offers_tls, _request_tls, b"QUIT\r\n"))
    if greeting.startswith(b"-ERR"):
        return Reply(failed("the POP3 server rejects connections (-ERR)"))
    raise unexpected("POP3")


async def _offers_tls(session: Session) -> bool:
    """Return whether the server's capabilities (RFC 2449, 5) include STLS (RFC 2595, 4)."""
    await session.send(b"CAPA\r\n")
    if not (await session.read_line()).startswith(b"+OK"):
        return False
    capabilities = set()
    while (line := await session.read_line()) != b".":
        capabilities.add(line.strip().upper())
    return b"STLS" in capabilities


async def _request_tls(session: Session) -> bytes | None:
    await session.send(b"STLS\r\n")
    line = await session.read_line()
    return None if line.startswith(b"+OK") else line
