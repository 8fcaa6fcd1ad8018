"""The validity period of a certificate that dnslb presents, and when to warn about it."""

import base64
import math
import re
from datetime import UTC, datetime
from typing import NamedTuple

from dnslb.api.codec import to_time

EXPIRY_WARNING_S = 30 * 86_400.0
EXPIRY_WARNING_RATIO = 0.2
"""The expiry warning is raised only when less than this fraction of a certificate's lifetime is
left. Short-lived certificates that are renewed daily therefore cause no warnings.
"""
_PEM_CERT_RE = re.compile(rb"-----BEGIN CERTIFICATE-----([A-Za-z0-9+/=\s]+)-----END")
# The DER form of a certificate's validity (RFC 5280, 4.1.2.5): a sequence of two times. The
# standard library reveals it only for a peer's certificate. Every HTTPS check needs these dates,
# and reading them with cryptography 51 instead adds 8 MB to the 50 MB of the daemon's imports
# (peak RSS with Python 3.11 on x86-64).
_VALIDITY_RE = re.compile(rb"\x30[\x1e\x20\x22]" + rb"(?:\x17\x0d|\x18\x0f)(\d{12}|\d{14})Z" * 2)


class Validity(NamedTuple):
    """The period in which a certificate is valid, in Unix time."""

    start_wall: float = -math.inf
    expires_wall: float = math.inf

    @classmethod
    def of_chain(cls, pem: bytes) -> Validity:
        """Return the period in which all certificates in ``pem`` are valid. Raises ValueError."""
        chain = (base64.b64decode(block) for block in _PEM_CERT_RE.findall(pem))
        matches = list(filter(None, map(_VALIDITY_RE.search, chain)))
        if not matches:
            return cls()
        start_wall = max(_parse_time(match[1]) for match in matches)
        return cls(start_wall, min(_parse_time(match[2]) for match in matches))

    def expires_soon(self, now_wall: float) -> bool:
        """Return whether the certificate is due for renewal, or has expired."""
        lifetime_s = self.expires_wall - self.start_wall
        warning_s = min(EXPIRY_WARNING_S, EXPIRY_WARNING_RATIO * lifetime_s)
        return self.expires_wall <= now_wall + warning_s

    def needs_attention(self, now_wall: float) -> bool:
        return self.expires_soon(now_wall) or now_wall < self.start_wall

    def describe(self, now_wall: float) -> str:
        """Say when the period starts or ends, worded to follow "the certificate"."""
        if now_wall < self.start_wall:
            return f"is not valid before {to_time(self.start_wall)}"
        verb = "expired" if self.expires_wall <= now_wall else "expires"
        return f"{verb} at {to_time(self.expires_wall)}"


def _parse_time(digits: bytes) -> float:
    century = "" if len(digits) == len("YYYYMMDDHHMMSS") else "19" if digits >= b"50" else "20"
    time = datetime.strptime(century + digits.decode(), "%Y%m%d%H%M%S").replace(tzinfo=UTC)
    return time.timestamp()
