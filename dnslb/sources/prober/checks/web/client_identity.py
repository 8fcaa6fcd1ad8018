"""Decides whether a TLS server that hangs up may be rejecting the check's own certificate.

Many servers send no TLS alert when they reject a client certificate, so that looks the same as a
TLS proxy without a backend. A fault of our own certificate must not withdraw a server.

With TLS 1.2, servers other than nginx report a missing client certificate only as a failed
handshake. The agent votes as follows:

- A TLS alert, or nginx's error page, that rejects the certificate gives no vote.
- A hang-up after the server's own certificate gives no vote if ours has expired, is not valid yet,
  or has not been accepted by any server since it was loaded. Otherwise it is a failure.
- An unexpected 400, 401, 403, 495 or 496 gives no vote if ours has expired or is not valid yet.
  Otherwise it is a failure.
- A refused connection, an earlier hang-up or a timeout is always a failure.
"""

from dataclasses import dataclass
from pathlib import Path

from dnslb.net.clock import wall_s
from dnslb.net.tls import read_validity
from dnslb.sources.prober.result import CheckFailed, CheckResult, inconclusive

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
        return cls(path, *read_validity(path))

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
