"""The check results for errors on an established connection, with or without TLS."""

import errno
import ssl
from collections.abc import Mapping

import trio

from dnslb.model.checks.check_failure_reason import SELF_SIGNED_REASON, Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.net.clock import PLAUSIBLE_WALL_MIN, wall_s
from dnslb.net.error_causes import causes_of
from dnslb.net.tls import (
    describe_handshake_error,
    describe_verify_error,
    is_certificate_rejection,
)
from dnslb.sources.prober.checks.web.codec import CLOSED
from dnslb.sources.prober.result import CheckResult, delayed_error_result, failed, inconclusive

_DISCONNECT_ERRNOS = frozenset({errno.ECONNRESET, errno.EPIPE})
_CERT_REQUIRED_RESULT = CheckResult(False, Reason("other", cause="client-certificate"))
# A rejected client certificate makes the check inconclusive, because it says nothing about the
# server's health.
CERT_REJECTED_RESULT = inconclusive(
    "the server rejects the check's client certificate; renew or replace client-crt"
)
_HANDSHAKE_REFUSED_RESULT = failed("the peer accepted none of our TLS settings")
DISCONNECT_RESULTS = (CLOSED, _HANDSHAKE_REFUSED_RESULT)
"""The failures by which a server may reject a client certificate without saying so."""
_RESULTS_BY_TLS_ALERT: Mapping[str | None, CheckResult] = {
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": _CERT_REQUIRED_RESULT,
    "SSLV3_ALERT_HANDSHAKE_FAILURE": _HANDSHAKE_REFUSED_RESULT,
}
# OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID, from x509_vfy.h.
_VERIFY_CODE_NOT_YET_VALID = 9
CERT_IP_MISMATCH_REASON = Reason("certificate", "it is not valid for the server's IP address")
_REASONS_BY_VERIFY_CODE = {
    10: Reason("certificate-expired"),
    18: SELF_SIGNED_REASON,
    62: Reason("certificate-name"),
    64: CERT_IP_MISMATCH_REASON,
}
"""Failure reasons by OpenSSL's X509_V_ERR_* code."""


def result_of_broken_stream(error: trio.BrokenResourceError, monitor: Monitor) -> CheckResult:
    """Return the check result for a broken stream, derived from the underlying exception."""
    for cause in causes_of(error, BaseException):
        if isinstance(cause, ssl.SSLEOFError):
            return CLOSED
        if isinstance(cause, ssl.SSLCertVerificationError):
            if cause.verify_code == _VERIFY_CODE_NOT_YET_VALID and wall_s() < PLAUSIBLE_WALL_MIN:
                return inconclusive(
                    "this machine's clock is years behind, so certificates cannot be verified"
                )
            reason = _REASONS_BY_VERIFY_CODE.get(cause.verify_code)
            return CheckResult(False, reason or Reason("certificate", describe_verify_error(cause)))
        if isinstance(cause, ssl.SSLError):
            if monitor.client_certificate is not None and is_certificate_rejection(cause):
                return CERT_REJECTED_RESULT
            alert_result = _RESULTS_BY_TLS_ALERT.get(getattr(cause, "reason", None))
            return alert_result or failed(describe_handshake_error(cause))
        if isinstance(cause, OSError):
            return result_of_connection_error(cause)
    return CLOSED


def result_of_connection_error(error: OSError) -> CheckResult:
    """Return the check result for an error on an established connection."""
    # Treat a reset like EOF: which one we get depends only on whether the server had unread data.
    return CLOSED if error.errno in _DISCONNECT_ERRNOS else delayed_error_result(error.errno or 0)
