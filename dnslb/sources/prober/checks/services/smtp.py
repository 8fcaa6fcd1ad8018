"""The ``smtp`` check, which waits for the greeting (RFC 5321, 4.2) and quits."""

from __future__ import annotations

import re

from dnslb.sources.prober.checks.buffered_connection import unexpected
from dnslb.sources.prober.checks.service_base import Reply, Session, quote_error, tolerated_error
from dnslb.sources.prober.result import failed

_REPLY_CODE_RE = re.compile(rb"([2-5][0-9]{2})([- ]|$)")
_UNAVAILABLE_CODES = (b"421", b"450", b"451", b"452", b"521", b"550", b"554")
_POLICY_REJECTION_RE = re.compile(rb"....[45]\.7\.")
"""An enhanced status code (RFC 3463, 3.8) that rejects this client, and maybe no other."""


async def exchange(session: Session) -> Reply:
    while code_match := _REPLY_CODE_RE.match(line := await session.read_line()):
        if code_match[1] in _UNAVAILABLE_CODES and not _POLICY_REJECTION_RE.match(line):
            code = code_match[1].decode()
            return Reply(failed(f"the SMTP server sent greeting code {code} instead of 220"))
        if code_match[1] != b"220":
            return Reply(tolerated_error(quote_error(line)))
        if code_match[2] != b"-":
            return Reply(quit_message=b"QUIT\r\n")
        # Postfix's postscreen delays the last line on purpose, and takes a client that sends before
        # it for a spam bot. So wait as long as possible, and then leave without QUIT.
        session.set_fallback(Reply())
    raise unexpected("SMTP")
