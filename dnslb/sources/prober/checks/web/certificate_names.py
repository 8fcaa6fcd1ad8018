"""Compares a verified certificate with a host name and an address, of which either may match.

Python can have OpenSSL compare only the name that it also sends as SNI.
"""

from collections.abc import Mapping
from typing import Any

from dnslb.model.balancers.loadbalancer import address_of, rtype_of
from dnslb.net.tls import CertificateNames


def covers_name(certificate: Mapping[str, Any], name: str) -> bool:
    """Return whether a ``getpeercert()`` result is valid for a lower-case name."""
    names = CertificateNames.from_peercert(certificate)
    # As in OpenSSL, the common name counts only if there is no DNS name.
    patterns = {pattern.lower() for pattern in names.dns_names or (names.common_name or "",)}
    domain = name.partition(".")[2]
    return name in patterns or ("." in domain and f"*.{domain}" in patterns)


def covers_name_or_address(certificate: Mapping[str, Any], name: str, address: str) -> bool:
    """Return whether a ``getpeercert()`` result is valid for a lower-case name, or an address."""
    if covers_name(certificate, name):
        return True
    alt_names = certificate.get("subjectAltName", ())
    addresses = (value.strip() for kind, value in alt_names if kind == "IP Address")
    return any(address_of(text, rtype_of(address)) == address for text in addresses)
