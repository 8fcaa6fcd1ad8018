"""The ``ssh`` check, which exchanges identification strings (RFC 4253, 4.2)."""

from dnslb.sources.prober.checks.buffered_connection import Connection, unexpected
from dnslb.sources.prober.checks.service_base import Reply

_BANNER_LINES_MAX = 50
# OpenSSH sends these lines when it throttles a client, such as a check that never logs in
# (PerSourcePenalties, since 9.8). sshd is then running, and may well serve other clients.
_THROTTLE_MESSAGES = (b"Not allowed at this time", b"Exceeded MaxStartups")


async def exchange(connection: Connection) -> Reply:
    for _ in range(_BANNER_LINES_MAX):  # other lines may precede the server's version string
        line = await connection.read_line()
        if line.startswith((b"SSH-2.0-", b"SSH-1.99-")):
            return Reply(quit_message=b"SSH-2.0-dnslb\r\n")
        if line in _THROTTLE_MESSAGES:
            return Reply()
    raise unexpected("SSH")
