"""Describes a rejected certificate for a check that may pass without verifying it."""

import ssl
from collections.abc import Mapping
from typing import Any

from dnslb.model.checks.check_failure_reason import (
    EXPIRED_NOTICE,
    SELF_SIGNED_NOTICE,
    SELF_SIGNED_REASON,
    Reason,
)
from dnslb.net.certificate_validity import Validity
from dnslb.net.clock import wall_s
from dnslb.sources.prober.checks.web.certificate_names import covers_name
from dnslb.sources.prober.result import CheckFailed, CheckResult

_DATE_KEYS = ("notBefore", "notAfter")


class CertificateRejected(CheckFailed):
    """A handshake has failed only because of the server's certificate.

    ``certificate`` has the format of `ssl.SSLSocket.getpeercert`. ``notice`` accompanies a pass of
    the same request without verification.
    """

    def __init__(self, result: CheckResult, certificate: Mapping[str, Any], host: str) -> None:
        super().__init__(result)
        self.covers_host = covers_name(certificate, host.lower())
        self.period = _period_of(certificate)
        if not self.covers_host:
            self.notice = Reason("untrusted-name")
        elif self.period.expires_wall <= wall_s():
            self.notice = EXPIRED_NOTICE
        elif result.reason == SELF_SIGNED_REASON:
            self.notice = SELF_SIGNED_NOTICE
        else:
            self.notice = Reason("untrusted", result.message)


def _period_of(certificate: Mapping[str, Any]) -> Validity:
    try:
        return Validity(*(ssl.cert_time_to_seconds(certificate[key]) for key in _DATE_KEYS))
    except KeyError, ValueError:  # Nothing has verified that the dates are real ones.
        return Validity()
