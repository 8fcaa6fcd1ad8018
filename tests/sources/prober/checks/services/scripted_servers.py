"""Servers that replay recorded exchanges of the service protocols."""

import trio

from dnslb.model.checks.service_protocols import HALF_CLOSE_SERVICES, Service
from tests.patience import WAIT_TIMEOUT_S
from tests.sources.prober import endpoints

HOST = "127.0.0.1"
TIMEOUT_S = min(WAIT_TIMEOUT_S, 60)
MYSQL_GREETING = (
    b"d\0\0\0\n5.5.5-10.11.19-MariaDB-0+deb12u1\0\x05\0\0\0(\\tV24Pr\0\xfe\xf7\x08\x02\0\xff\x81"
    b"\x15\0\0\0\0\0\0\x1d\0\0\0q_hlgAM@:>iu\0mysql_native_password\0"
)
MYSQL_LOGIN = (
    b"=\0\0\x01\x01\x82\x08\0\0\0\0\x01!" + bytes(23) + b"dnslb\0\0mysql_native_password\0"
)
MYSQL_ACCESS_DENIED_PACKET = (
    b"H\0\0\x02\xff\x15\x04#28000Access denied for user 'dnslb'@'localhost' (using password: NO)"
)
RECORDED_EXCHANGES: dict[Service, tuple[bytes, ...]] = {
    **dict.fromkeys(HALF_CLOSE_SERVICES, (b"",)),
    "ftp": (b"", b"220-Welcome\r\n to the archive\r\n220 ready\r\n", b"QUIT\r\n"),
    "imap": (b"", b"* OK [CAPABILITY IMAP4rev1] Dovecot (Debian) ready.\r\n", b"a LOGOUT\r\n"),
    "ldap": (
        b"0\x0c\x02\x01\x01`\x07\x02\x01\x03\x04\0\x80\0",
        b"0\x0c\x02\x01\x01a\x07\n\x01\0\x04\0\x04\0",
        b"0\x05\x02\x01\x02B\0",
    ),
    "mqtt": (b"\x10\x0c\0\x04MQTT\x04\x02\0<\0\0", b" \x02\0\0", b"\xe0\0"),
    "mysql": (
        *(b"", MYSQL_GREETING),
        *(MYSQL_LOGIN, b"\x07\0\0\x02\0\0\0\x02\0\0\0"),
        *(b"\x05\0\0\0\x03DO 1", b"\x07\0\0\x01\0\0\0\x02\0\0\0"),
        b"\x01\0\0\0\x01",
    ),
    "pop3": (
        *(b"", b"+OK Dovecot (Debian) ready.\r\n"),
        *(b"CAPA\r\n", b"+OK\r\nCAPA\r\nTOP\r\nUIDL\r\nUSER\r\n.\r\n"),
        b"QUIT\r\n",
    ),
    "postgres": (
        b"\0\0\0&\0\x03\0\0user\0dnslb\0database\0postgres\0\0",
        b"R\0\0\0\x17\0\0\0\nSCRAM-SHA-256\0\0",
        b"",
    ),
    "redis": (b"*1\r\n$4\r\nPING\r\n", b"+PONG\r\n", b""),
    "smtp": (
        *(b"", b"220 mail.example.org ESMTP Postfix\r\n"),
        *(b"EHLO [127.0.0.1]\r\n", b"250-mail.example.org\r\n250 CHUNKING\r\n"),
        *(b"MAIL FROM:<>\r\n", b"250 2.1.0 Ok\r\n"),
        b"QUIT\r\n",
    ),
    "ssh": (b"", b"SSH-2.0-OpenSSH_9.2p1 Debian-2+deb12u10\r\n", b"SSH-2.0-dnslb\r\n"),
}
"""The messages of each exchange, alternating between the check and the server."""


class ScriptedServer:
    """A server that plays its side of ``messages``, a byte at a time, and records the other."""

    def __init__(self, *messages: bytes) -> None:
        self.messages = messages
        self.connection_count = 0
        self.received_bytes = b""
        self.fin_received = trio.Event()

    async def __call__(self, stream: trio.abc.Stream) -> None:
        self.connection_count += 1
        for request, response in zip(self.messages[::2], self.messages[1::2], strict=False):
            for _ in request:
                self.received_bytes += await stream.receive_some(1)
            for byte in response:
                await stream.send_all(bytes([byte]))
        async for data in stream:
            self.received_bytes += data
        self.fin_received.set()


def make_postgres_handler(*, is_pooler: bool) -> endpoints.Serve:
    """Return a server that responds to startup messages as PgBouncer or PostgreSQL does."""
    error_fields = (
        b"C08P01\0Mno username supplied\0" if is_pooler else b"C28000\0RProcessStartupPacket\0"
    )
    error = b"SFATAL\0" + error_fields + b"\0"

    async def serve(stream: trio.abc.Stream) -> None:
        request = await stream.receive_some()
        if request == RECORDED_EXCHANGES["postgres"][0]:
            await stream.send_all(RECORDED_EXCHANGES["postgres"][1])
        elif request[4:8] == b"\0\x03\0\0":
            await stream.send_all(b"E" + (len(error) + 4).to_bytes(4) + error)

    return serve
