"""The ``imap`` check, which waits for the greeting (RFC 9051, 7.1), tries STARTTLS and logs out."""

import re
from functools import partial

from dnslb.sources.prober.checks.buffered_connection import unexpected
from dnslb.sources.prober.checks.service_base import Reply, Session
from dnslb.sources.prober.checks.services.optional_tls import TlsDialogue, try_starttls
from dnslb.sources.prober.result import failed

_LOGOUT = b"a LOGOUT\r\n"
_CAPABILITIES_RE = re.compile(rb"\* (?:OK \[)?CAPABILITY ([^]]*)")


async def exchange(session: Session) -> Reply:
    greeting = (await session.read_line()).upper()
    if greeting.startswith(b"* OK"):
        dialogue = TlsDialogue(partial(_offers_tls, greeting), _request_tls, _LOGOUT)
        return await try_starttls(session, dialogue)
    if greeting.startswith(b"* PREAUTH"):
        return Reply(quit_message=_LOGOUT)  # STARTTLS is not allowed after a login.
    if greeting.startswith(b"* BYE"):
        return Reply(failed("the IMAP server rejects connections (BYE)"))
    raise unexpected("IMAP")


async def _offers_tls(greeting: bytes, session: Session) -> bool:
    lines = [greeting]
    if not _CAPABILITIES_RE.match(greeting):
        lines = await _command(session, b"c CAPABILITY")
    matches = (_CAPABILITIES_RE.match(line.upper()) for line in lines)
    return any(b"STARTTLS" in match[1].split() for match in matches if match)


async def _request_tls(session: Session) -> bytes | None:
    line = (await _command(session, b"s STARTTLS"))[-1]
    return None if line.upper().startswith(b"S OK") else line.removeprefix(b"s ")


async def _command(session: Session, command: bytes) -> list[bytes]:
    """Send a tagged command, and return the lines of the response."""
    await session.send(command + b"\r\n")
    lines = [await session.read_line()]
    while lines[-1].startswith(b"* ") and not lines[-1].upper().startswith(b"* BYE"):
        lines.append(await session.read_line())
    return lines
