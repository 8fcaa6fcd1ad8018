"""TLS for service checks, which send no secret and so need not verify the server."""

import socket
import ssl
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache

import trio

from dnslb.net.certificate_validity import Validity
from dnslb.net.tls import describe_handshake_error, tls_cause
from dnslb.net.trust import Trust, new_client_context
from dnslb.sources.prober.checks.buffered_connection import CLOSE_TIMEOUT_S, CLOSED, Connection
from dnslb.sources.prober.checks.web.verified_chain import period_of
from dnslb.sources.prober.result import CheckFailed, failed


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


class _Transport(Connection, trio.abc.Stream):
    """The stream below TLS. Unlike trio's own, it raises `CheckFailed`, and never closes."""

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await self.send(bytes(data))

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        return await self._receive()

    async def wait_send_all_might_not_block(self) -> None:
        await trio.lowlevel.wait_writable(self.sock)

    async def aclose(self) -> None:
        """Leave the socket open for `close_gracefully`."""


class UpgradableConnection(Connection):
    """A `Connection` that can switch to TLS, at its start or after STARTTLS."""

    def __init__(self, sock: socket.socket) -> None:
        super().__init__(sock)
        self._tls: trio.SSLStream[_Transport] | None = None
        self.certificate: Validity | None = None
        """The dates of the server's own certificate, once a handshake has shown them."""

    @property
    def is_encrypted(self) -> bool:
        return self._tls is not None

    async def start_tls(self, server_name: str | None) -> None:
        """Complete a TLS handshake. Raises `CheckFailed`."""
        self.buffer.clear()
        tls = trio.SSLStream(_Transport(self.sock), _context(), server_hostname=server_name)
        with _translate_errors():
            await tls.do_handshake()
        self._tls = tls
        if der := tls.getpeercert(binary_form=True):
            with suppress(ValueError):  # Nothing has verified that the dates are real ones.
                self.certificate = period_of(der)

    async def send(self, data: bytes) -> None:
        if self._tls is None:
            return await super().send(data)
        with _translate_errors():
            return await self._tls.send_all(data)

    async def _receive(self) -> bytes:
        if self._tls is None:
            return await super()._receive()
        with _translate_errors():
            return bytes(await self._tls.receive_some())

    async def _say_goodbye(self, goodbye: bytes) -> None:
        if self._tls is None:
            await self.send(goodbye)
            return
        try:
            # The shields let both messages leave even if the deadline has passed.
            with trio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
                await self.send(goodbye)
            # Let the server respond and close first, or it logs that it could not write.
            while goodbye and await self._receive():
                pass
        finally:
            with trio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
                await self._tls.aclose()  # sends close_notify
            self._tls = None


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except trio.BrokenResourceError as error:
        cause = tls_cause(error)
        if cause is None or isinstance(cause, ssl.SSLEOFError):
            raise CheckFailed(CLOSED) from error
        is_alert = "_ALERT_" in (getattr(cause, "reason", None) or "")
        result = failed(describe_handshake_error(cause))
        raise (TlsRefused if is_alert else CheckFailed)(result) from error
