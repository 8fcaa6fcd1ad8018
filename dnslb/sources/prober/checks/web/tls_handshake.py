"""The TLS handshake of a check, and the verification of the server's certificate."""

import contextlib
import ssl
from typing import Any

import trio

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import HTTP_PROTOCOLS, Monitor
from dnslb.sources.prober.checks.web.certificate_names import covers_name_or_address
from dnslb.sources.prober.checks.web.check_services import CheckServices
from dnslb.sources.prober.checks.web.client_identity import FailedBeforeCertificate
from dnslb.sources.prober.checks.web.connection_errors import result_of_broken_stream
from dnslb.sources.prober.checks.web.request_target import RequestTarget
from dnslb.sources.prober.checks.web.trust_store import accepts_address
from dnslb.sources.prober.checks.web.untrusted import CertificateRejected
from dnslb.sources.prober.result import CheckFailed, CheckResult, inconclusive

_MISSING_INTERMEDIATE = CheckResult(False, Reason("certificate", cause="intermediate-certificate"))
# OpenSSL's X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY, from x509_vfy.h.
_NO_LOCAL_ISSUER = 20


class _TlsTransport(trio.abc.HalfCloseableStream):
    """The stream below TLS, which lets only one check at a time process handshake data.

    Verifying a certificate takes milliseconds of CPU. Hundreds of handshakes in one event loop
    iteration would block everything else until all checks had timed out.
    """

    def __init__(self, tcp_stream: trio.SocketStream, services: CheckServices | None) -> None:
        self._tcp_stream = tcp_stream
        self._services = services

    def stop_throttling(self) -> None:
        """Stop throttling reads, because the handshake is complete."""
        self._services = None

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        data = await self._tcp_stream.receive_some(max_bytes)
        if self._services is not None:
            await self._services.wait_turn()
        return data

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        # The server may have sent an alert before it reset the connection. The next read returns
        # that alert, or reports the close.
        with contextlib.suppress(trio.BrokenResourceError):
            await self._tcp_stream.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self._tcp_stream.wait_send_all_might_not_block()

    async def send_eof(self) -> None:
        await self._tcp_stream.send_eof()

    async def aclose(self) -> None:
        await self._tcp_stream.aclose()


async def handshake(
    hop: RequestTarget,
    tcp_stream: trio.SocketStream,
    context: ssl.SSLContext,
    services: CheckServices | None,
    monitor: Monitor,
) -> trio.SSLStream[Any]:
    """Complete the TLS handshake for ``hop``. Raises `CheckFailed` or `BrokenResourceError`."""
    if services is not None:
        await services.wait_for_server(hop.port)
    stream = _TlsTransport(tcp_stream, services)
    # HTTP delimits its own messages, so neither side needs close_notify. Other protocols do.
    is_http = monitor.protocol in HTTP_PROTOCOLS
    try:
        tls_conn = trio.SSLStream(
            stream, context, server_hostname=hop.host, https_compatible=is_http
        )
    except (ValueError, UnicodeError) as error:
        text = f"{hop.host!r} is not a valid TLS server name"
        raise CheckFailed(inconclusive(text)) from error
    try:
        await tls_conn.do_handshake()
    except trio.BrokenResourceError as error:
        has_no_issuer = getattr(error.__cause__, "verify_code", None) == _NO_LOCAL_ISSUER
        has_ca = monitor.http is not None and monitor.http.ca is not None
        chain = _unverified_chain(tls_conn)
        result = result_of_broken_stream(error, monitor)
        if not chain:  # A server sends its own certificate before it asks for the client's.
            raise FailedBeforeCertificate(result) from error
        if has_no_issuer and _lacks_intermediate(chain, has_ca=has_ca):
            result = _MISSING_INTERMEDIATE
        if monitor.unverified and isinstance(error.__cause__, ssl.SSLCertVerificationError):
            raise CertificateRejected(result, chain[0].get_info(), hop.host) from error
        if result is _MISSING_INTERMEDIATE:
            raise CheckFailed(result) from error
        raise
    stream.stop_throttling()
    if accepts_address(monitor) and not any(
        covers_name_or_address(tls_conn.getpeercert() or {}, name, monitor.host)
        for name in (hop.host, monitor.other_host or hop.host)
    ):
        raise CheckFailed(CheckResult(False, Reason("certificate-name")))
    return tls_conn


def _unverified_chain(stream: trio.SSLStream[Any]) -> list[Any]:
    try:
        # The public method returns only DER, which the standard library cannot parse.
        untyped_stream: Any = stream
        return untyped_stream._ssl_object._sslobj.get_unverified_chain() or []
    except AttributeError:
        return []


def _lacks_intermediate(chain: list[Any], *, has_ca: bool) -> bool:
    """Return whether a certificate was probably rejected because the server omits an intermediate
    certificate.

    That is likely if the server sent only its own certificate, and either the check has a
    configured CA or the certificate has a URL for its issuer, as those of public CAs do. Browsers
    download the issuer from that URL, so they do not show the error.
    """
    return len(chain) == 1 and (has_ca or "caIssuers" in chain[0].get_info())
