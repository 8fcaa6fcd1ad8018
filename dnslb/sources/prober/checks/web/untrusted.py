"""Describes a rejected certificate for a check that may pass without verifying it."""

from collections.abc import Mapping
from typing import Any

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.sources.prober.checks.web.certificate_names import covers_name
from dnslb.sources.prober.result import CheckFailed, CheckResult


class CertificateRejected(CheckFailed):
    """A handshake has failed only because of the server's certificate.

    ``certificate`` has the format of `ssl.SSLSocket.getpeercert`. ``notice`` accompanies a pass of
    the same request without verification.
    """

    def __init__(self, result: CheckResult, certificate: Mapping[str, Any], host: str) -> None:
        super().__init__(result)
        self.covers_host = covers_name(certificate, host.lower())
        self.notice = Reason("untrusted-name")
        if self.covers_host:
            self.notice = Reason("untrusted", result.message)
