"""Reads the validity periods of the certificates with which a server was verified."""

from __future__ import annotations

from functools import lru_cache
from typing import Any

from dnslb.net.certificate_validity import Validity


def verified_periods(tls_stream: Any) -> list[Validity]:
    """Return the period of each certificate from the server's to the trusted root.

    Any other certificate that the server sends, such as an expired cross-signed one, is left out.
    """
    # Neither trio nor Python before 3.13 has a public way to get the chain.
    chain = tls_stream._ssl_object._sslobj.get_verified_chain() or ()
    return [_period_of(certificate.public_bytes()) for certificate in chain]


@lru_cache(maxsize=256)
def _period_of(pem: str) -> Validity:
    return Validity.of_chain(pem.encode())
