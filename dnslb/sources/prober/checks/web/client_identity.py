"""Decides whether a TLS server that hangs up may be rejecting the check's own certificate.

Many servers send no TLS alert when they reject a client certificate, so that looks the same as a
TLS proxy without a backend. A fault of our own certificate must not withdraw a server.
"""

from __future__ import annotations

import base64
import math
import re
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from dnslb.net.clock import wall_s
from dnslb.net.tls import TlsError
from dnslb.sources.prober.result import CheckFailed, CheckResult, inconclusive

_PEM_CERT_RE = re.compile(rb"-----BEGIN CERTIFICATE-----([A-Za-z0-9+/=\s]+)-----END")
# The DER form of a certificate's validity (RFC 5280, 4.1.2.5): a sequence of two times. The
# standard library reveals it only for a peer's certificate.
_VALIDITY_RE = re.compile(rb"\x30[\x1e\x20\x22]" + rb"(?:\x17\x0d|\x18\x0f)(\d{12}|\d{14})Z" * 2)
_REJECTION_PREFIX = "the server rejects the check's client certificate, which "
_EXPIRED_RESULT = inconclusive(f"{_REJECTION_PREFIX}has expired; renew client-crt")
_NOT_YET_VALID_RESULT = inconclusive(f"{_REJECTION_PREFIX}is not valid yet; check the clocks")
_POSSIBLY_REJECTED_RESULT = inconclusive(
    "the server closes the connection, and may be rejecting the check's client certificate, which "
    "no server has accepted yet"
)


class FailedBeforeCertificate(CheckFailed):
    """A handshake failed before the client certificate was sent, so that cannot be the cause."""


@dataclass(slots=True)
class ClientIdentity:
    """One version of a client certificate file."""

    path: Path
    valid_from_wall: float
    expires_wall: float
    """The end of the period in which all certificates of the chain are valid."""
    is_accepted: bool = False
    """Whether any server has responded to a check that presented this certificate."""

    @classmethod
    def read(cls, path: Path) -> ClientIdentity:
        """Read the validity of the certificates in a PEM file. Blocks; raises `TlsError`."""
        try:
            chain = (base64.b64decode(block) for block in _PEM_CERT_RE.findall(path.read_bytes()))
            matches = list(filter(None, map(_VALIDITY_RE.search, chain)))
            start = max((_parse_time(match[1]) for match in matches), default=-math.inf)
            return cls(path, start, min((_parse_time(m[2]) for m in matches), default=math.inf))
        except OSError as error:
            raise TlsError(f"{path} cannot be read: {error.strerror}") from error
        except ValueError as error:
            raise TlsError(f"{path}: the certificate is corrupt") from error

    @property
    def validity_error(self) -> CheckResult | None:
        """The inconclusive result for a rejection, if the certificate is not valid now."""
        now = wall_s()
        if now > self.expires_wall:
            return _EXPIRED_RESULT
        return _NOT_YET_VALID_RESULT if now < self.valid_from_wall else None

    def classify_hang_up(self, result: CheckResult) -> CheckResult:
        """Return ``result`` if the certificate is known to be good, or an inconclusive one."""
        return self.validity_error or (result if self.is_accepted else _POSSIBLY_REJECTED_RESULT)


def _parse_time(digits: bytes) -> float:
    century = "" if len(digits) == len("YYYYMMDDHHMMSS") else "19" if digits >= b"50" else "20"
    time = datetime.strptime(century + digits.decode(), "%Y%m%d%H%M%S").replace(tzinfo=UTC)
    return time.timestamp()
