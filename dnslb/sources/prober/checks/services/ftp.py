"""The ``ftp`` check, which waits for the greeting (RFC 959, 4.2 and 5.4) and quits."""

import re

from dnslb.sources.prober.checks.buffered_connection import Connection, unexpected
from dnslb.sources.prober.checks.service_base import Reply, quote_error, tolerated_error
from dnslb.sources.prober.result import failed

_REPLY_CODE_RE = re.compile(rb"([1-5][0-9]{2})([- ]|$)")
_UNAVAILABLE_CODES = (b"120", b"421")


async def exchange(connection: Connection) -> Reply:
    line = await connection.read_line()
    if (code_match := _REPLY_CODE_RE.match(line)) is None:
        raise unexpected("FTP")
    code = code_match[1]
    if code in _UNAVAILABLE_CODES:
        return Reply(failed(f"the FTP server sent greeting code {code.decode()} instead of 220"))
    if code != b"220":
        return Reply(tolerated_error(quote_error(line)))
    # Unlike in SMTP, the lines between the first and the last need no code.
    while line[:4].rstrip() != code:
        line = await connection.read_line()
    return Reply(quit_message=b"QUIT\r\n")
