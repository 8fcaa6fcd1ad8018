"""Reads the certificate of an IMAP or POP3 server that offers STARTTLS.

The greeting has already passed the check, and nothing here fails it, because the server's clients
may not need TLS. `PeerComparison` judges the certificate's dates.
"""

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from dnslb.sources.prober.checks.service_base import Reply, Session, quote_error, tolerated_error
from dnslb.sources.prober.result import CheckFailed, CheckResult


class TlsDialogue(NamedTuple):
    """A protocol's part in the switch to TLS."""

    is_offered: Callable[[Session], Awaitable[bool]]
    request: Callable[[Session], Awaitable[bytes | None]]
    """Sends the command, and returns the server's error, or None if the handshake may start."""
    quit_message: bytes


async def try_starttls(session: Session, dialogue: TlsDialogue) -> Reply:
    """Switch to TLS if the server offers it, and return a pass. Raises for a local error."""
    passed = Reply(quit_message=dialogue.quit_message)
    if session.is_encrypted:
        return passed
    session.set_fallback(passed)
    is_offered = False
    try:
        if is_offered := await dialogue.is_offered(session):
            session.set_fallback(Reply(_notice(b"no handshake in time")))
            if (error := await dialogue.request(session)) is not None:
                return Reply(_notice(error), dialogue.quit_message)
            await session.start_tls(session.server_name)
    except CheckFailed as failure:
        if failure.result.healthy is None:
            raise
        return Reply(_notice(failure.result.message.encode())) if is_offered else Reply()
    return passed


def _notice(error: bytes) -> CheckResult:
    return tolerated_error(f"{quote_error(error)} at STARTTLS")
