"""Makes the TLS context of every client, and decides which CAs it trusts by default.

Python's own defaults depend on its build: conda-forge's has its own list of CAs. dnslb follows curl
instead, so that an operator can reproduce a result.
"""

import contextlib
import os
import ssl
from enum import Enum, auto
from typing import NamedTuple

TRUST_VARIABLES = ("SSL_CERT_FILE", "SSL_CERT_DIR", "CURL_CA_BUNDLE")
"""The environment variables that change `Trust.SYSTEM`."""
_SYSTEM_BUNDLES = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  # Fedora
    "/etc/ssl/ca-bundle.pem",  # openSUSE
    "/etc/ssl/cert.pem",  # Alpine
)
_SYSTEM_DIRECTORY = "/etc/ssl/certs"


class Trust(Enum):
    """The servers that a client accepts."""

    SYSTEM = auto()
    """Those with a certificate from the system trust store."""
    OWN_CAS = auto()
    """Those with a certificate from the CAs that the caller loads, and until then none."""
    ANY_SERVER = auto()
    """All of them, without verification."""


class _TrustStorePaths(NamedTuple):
    bundle: str
    directory: str
    """One or more directories, separated by colons, with certificates named after their hash."""


def new_client_context(trust: Trust) -> ssl.SSLContext:
    """Return a new client context. With `Trust.SYSTEM`, this blocks for about 20 ms.

    As in curl and Go, an intermediate CA can be trusted without its root. Unlike
    `ssl.create_default_context`, it does not enforce RFC 5280 strictly: a CA from a plain
    ``openssl req -x509`` lacks the key usage, and some of Amazon EKS lack key identifiers.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_flags |= ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN
    if trust is Trust.SYSTEM:
        _load_system_cas(context)
    elif trust is Trust.ANY_SERVER:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context


def trusts_any_ca(context: ssl.SSLContext) -> bool:
    """Return whether a context that uses the system trust store trusts any CA at all."""
    if context.cert_store_stats()["x509"]:
        return True
    # OpenSSL loads a directory's certificates on demand, so the statistics do not count them.
    for directory in _trust_store_paths().directory.split(os.pathsep):
        with contextlib.suppress(OSError):
            if os.listdir(directory):
                return True
    return False


def _trust_store_paths() -> _TrustStorePaths:
    """Return the system's paths, or Python's own on a host that has no bundle."""
    if (bundle := next(filter(os.path.exists, _SYSTEM_BUNDLES), None)) is not None:
        directory = _SYSTEM_DIRECTORY
    else:
        python_paths = ssl.get_default_verify_paths()
        bundle, directory = python_paths.openssl_cafile, python_paths.openssl_capath
    return _TrustStorePaths(
        os.environ.get("SSL_CERT_FILE") or bundle, os.environ.get("SSL_CERT_DIR") or directory
    )


def _load_system_cas(context: ssl.SSLContext) -> None:
    paths = _trust_store_paths()
    context.load_verify_locations(capath=paths.directory)
    for bundle in filter(None, (paths.bundle, os.environ.get("CURL_CA_BUNDLE"))):
        # The directory may be enough. If it is empty too, `trusts_any_ca` reports that.
        with contextlib.suppress(OSError):
            context.load_verify_locations(bundle)
