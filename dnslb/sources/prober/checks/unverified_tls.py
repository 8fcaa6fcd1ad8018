"""TLS for service checks, which send no secret and so need not verify the server."""

import contextlib
import socket
import ssl
from functools import cache

from dnslb.net.tls import describe_handshake_error
from dnslb.net.trust import Trust, new_client_context
from dnslb.sources.prober.checks.buffered_connection import CLOSED, Connection
from dnslb.sources.prober.result import CheckFailed, failed

_CHUNK_BYTES = 16_384


class TlsRefused(CheckFailed):
    """The server speaks TLS, but sent an alert, for example to demand a client certificate."""


@cache
def _context() -> ssl.SSLContext:
    """Return a context that accepts any certificate, version and cipher, and offers no ALPN."""
    context = new_client_context(Trust.ANY_SERVER)
    context.minimum_version = ssl.TLSVersion.MINIMUM_SUPPORTED
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    context.options |= ssl.OP_LEGACY_SERVER_CONNECT  # Accept a server without RFC 5746.
    return context


class UpgradableConnection(Connection):
    """A `Connection` that can switch to TLS, at its start or after STARTTLS."""

    def __init__(self, sock: socket.socket) -> None:
        super().__init__(sock)
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls: ssl.SSLObject | None = None

    @property
    def is_encrypted(self) -> bool:
        return self._tls is not None

    async def start_tls(self, server_name: str | None) -> None:
        """Complete a TLS handshake. Raises `CheckFailed`."""
        self.buffer.clear()
        tls = _context().wrap_bio(self._incoming, self._outgoing, server_hostname=server_name)
        while not self.is_encrypted:
            try:
                tls.do_handshake()
                self._tls = tls
            except ssl.SSLWantReadError:
                await self._flush()
                if not await self._fill():
                    raise CheckFailed(CLOSED) from None
            except ssl.SSLError as error:
                raise _failure_of(error) from error
        await self._flush()

    async def send(self, data: bytes) -> None:
        if self._tls is None:
            return await super().send(data)
        try:
            if data:
                self._tls.write(data)
        except ssl.SSLError as error:
            raise _failure_of(error) from error
        return await self._flush()

    async def _receive(self) -> bytes:
        if self._tls is None:
            return await super()._receive()
        while True:
            try:
                return self._tls.read(_CHUNK_BYTES)
            except ssl.SSLWantReadError:
                if not await self._fill():
                    return b""
            except ssl.SSLZeroReturnError:
                return b""
            except ssl.SSLError as error:
                raise _failure_of(error) from error

    async def _say_goodbye(self, goodbye: bytes) -> None:
        await self.send(goodbye)
        if self._tls is None:
            return
        # Let the server respond and close first, or it logs that it could not write.
        try:
            while goodbye and await self._receive():
                pass
        finally:
            # This writes close_notify, and then raises because the server's has not arrived.
            with contextlib.suppress(ssl.SSLError):
                self._tls.unwrap()
            self._tls = None
            await self._flush()

    async def _flush(self) -> None:
        await super().send(self._outgoing.read())

    async def _fill(self) -> bool:
        """Pass the next data from the socket to TLS; return False if the server has closed."""
        return bool(self._incoming.write(await super()._receive()))


def _failure_of(error: ssl.SSLError) -> CheckFailed:
    is_alert = "_ALERT_" in (getattr(error, "reason", None) or "")
    return (TlsRefused if is_alert else CheckFailed)(failed(describe_handshake_error(error)))
