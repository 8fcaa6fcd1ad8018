"""Reads the validity periods of the certificates with which a server was verified.

Any certificate of that chain can cause the warning about an expiry. Without verification, only the
server's own certificate counts.
"""

import ssl
from functools import lru_cache
from typing import Any

from dnslb.net.certificate_validity import Validity


def verified_periods(tls_stream: Any) -> list[Validity]:
    """Return the period of each certificate from the server's to the trusted root.

    Any other certificate that the server sends, such as an expired cross-signed one, is left out.
    """
    # trio does not forward this method.
    return [period_of(der) for der in tls_stream._ssl_object.get_verified_chain()]


@lru_cache(maxsize=256)
def period_of(der: bytes) -> Validity:
    """Return the period of one certificate. Raises ValueError."""
    return Validity.of_chain(ssl.DER_cert_to_PEM_cert(der).encode())
