"""Mutual TLS between Raft members, and the alerts about this member's certificate."""

import logging
import ssl
from collections.abc import Awaitable, Callable
from functools import partial

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.api.codec import to_time
from dnslb.config.config import RaftConfig
from dnslb.daemon.alerters.own_certificates import alert_not_in_use
from dnslb.model.views.status import Severity
from dnslb.net.clock import wall_s
from dnslb.net.listeners import split_address
from dnslb.net.tls import (
    CertificateNames,
    OwnCertificate,
    OwnCertificateRejected,
    ReloadingContext,
    TlsError,
    TlsFiles,
    client_context,
    read_own_certificate,
    server_context,
)
from dnslb.ports import Alerts

log = logging.getLogger("dnslb.daemon.listeners")

type DialFn = Callable[[str], Awaitable[trio.abc.Stream]]
"""Opens a stream to ``host:port``; raises OSError or trio.BrokenResourceError."""

CERT_CHECK_INTERVAL_S = 60.0
RECHECK_INTERVAL_S = 1.0
EXPIRY_ALERT_KIND = Kind.CERTIFICATE_ENDS
NOT_LOADED_ALERT_KIND = Kind.CERTIFICATE_NOT_IN_FORCE


class RaftTls:
    """This member's certificates, which are reread when their files change.

    If TLS is not configured, connections stay unencrypted and every peer is accepted.
    """

    def __init__(self, config: RaftConfig, instance_id: str) -> None:
        self._config = config
        self._instance_id = instance_id
        self._own_certificate: OwnCertificate | None = None
        # The contexts for accepted and for dialed connections; None until certificates are loaded.
        self.server_ctx: ReloadingContext | None = None
        self._client_ctx: ReloadingContext | None = None

    def load_certificates(self) -> None:
        """Read the certificates, if TLS is configured. Raises `TlsError`."""
        config = self._config
        if config.tls is not None:
            files = TlsFiles(config.tls.ca, config.tls.crt, config.tls.key)
            # Log unusable certificate files only at debug level, because `check_certificate` raises
            # an alert for them.
            log_debug = partial(log.debug, "%s")
            self.server_ctx = ReloadingContext(files, self._server_context, on_problem=log_debug)
            self._client_ctx = ReloadingContext(files, self._client_context, on_problem=log_debug)

    def _server_context(self, files: TlsFiles) -> ssl.SSLContext:
        self._own_certificate = self._validate_own_certificate(files)
        return server_context(files)

    def _client_context(self, files: TlsFiles) -> ssl.SSLContext:
        self._validate_own_certificate(files)
        return client_context(files)

    def _validate_own_certificate(self, files: TlsFiles) -> OwnCertificate:
        """Validate this member's certificate now, rather than letting its peers reject it later.

        Raises `TlsError` if they would.
        """
        host = self._config.address.host
        advice = (
            f"issue a valid certificate with: dnslb pki issue {self._instance_id} --role member "
            f"--host {host}"
        )
        try:
            cert = read_own_certificate(files, host)
        except OwnCertificateRejected as error:
            raise TlsError(f"{error}; {advice}", file=error.file) from error
        reason = cert.names.rejection_reason(self._instance_id)
        if reason is not None:
            raise TlsError(f"{files.cert}: {reason}; {advice}", file=files.cert)
        return cert

    async def watch(self, alerts: Alerts) -> None:
        """Periodically alert if this member's certificate expires soon or its replacement files are
        unusable.
        """
        while True:
            self.check_certificate(alerts, wall_s())
            is_reloading = self.server_ctx is not None and self.server_ctx.is_reloading
            await trio.sleep(RECHECK_INTERVAL_S if is_reloading else CERT_CHECK_INTERVAL_S)

    def check_certificate(self, alerts: Alerts, now_wall: float) -> None:
        """Check this member's certificate files once, and raise or clear their alerts."""
        if self.server_ctx is None or self._own_certificate is None:
            return
        # Requesting the TLS context rereads the certificate files if they have changed.
        self.server_ctx.context()
        tls_error = self.server_ctx.problem
        cert = self._own_certificate
        subject = self._instance_id
        if tls_error is None:
            alerts.clear(NOT_LOADED_ALERT_KIND, subject)
        else:
            alert_not_in_use(alerts, subject, tls_error)
        if (alert := _validity_alert(cert, now_wall)) is None:
            alerts.clear(EXPIRY_ALERT_KIND, subject)
        else:
            next_step = (
                f"create a new certificate and key with dnslb cluster renew {subject}, then "
                "install them"
            )
            severity, message = alert
            alerts.put(severity, EXPIRY_ALERT_KIND, subject, message, next_step)

    def with_tls(self, dial: DialFn) -> DialFn:
        """Wrap ``dial`` so that it also performs a TLS handshake when TLS is configured."""

        async def dial_tls(address: str) -> trio.abc.Stream:
            stream = await dial(address)
            if self._client_ctx is None:
                return stream
            host, _ = split_address(address)
            tls_stream = trio.SSLStream(stream, self._client_ctx.context(), server_hostname=host)
            try:
                await tls_stream.do_handshake()
            except BaseException:
                await trio.aclose_forcefully(tls_stream)
                raise
            return tls_stream

        return dial_tls

    def verify_peer(self, stream: trio.abc.Stream, instance_id: str) -> str | None:
        """Return why the peer's certificate does not identify it as member ``instance_id``.

        Return None if it does, or if TLS is not configured. Call this after the handshake.
        """
        if self.server_ctx is None:
            return None
        if not isinstance(stream, trio.SSLStream):
            return "the connection does not use TLS"
        cert_names = CertificateNames.from_peercert(stream.getpeercert())
        return cert_names.rejection_reason(instance_id)


def _validity_alert(cert: OwnCertificate, now_wall: float) -> tuple[Severity, str] | None:
    """Return the severity and text of an alert if the certificate is expired, not yet valid or
    expiring soon.
    """
    end = to_time(cert.expires_wall)
    start = to_time(cert.start_wall)
    if cert.expires_wall <= now_wall:
        return "critical", f"this member's certificate expired at {end}: other members reject it"
    if cert.start_wall > now_wall:
        text = f"this member's certificate is not valid before {start}, so other members reject it"
        return "critical", text
    if cert.names.validity.expires_soon(now_wall):
        text = f"this member's certificate expires at {end}"
        return "warning", f"{text}; after that, other members will reject it"
    return None
