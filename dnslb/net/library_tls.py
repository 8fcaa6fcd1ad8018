"""Makes libraries that accept no TLS context get theirs from `new_client_context`.

Left alone, requests and botocore trust their own list of CAs and not the system's, and both urllib3
and the standard library reject many private CAs. These functions change the whole process.
"""

import os
import ssl
from functools import cache, wraps
from typing import Any

from urllib3.connection import HTTPSConnection
from urllib3.util import resolve_cert_reqs

from dnslb.net.trust import TRUST_VARIABLES, Trust, new_client_context, trusts_any_ca

_BUNDLES_OF_LIBRARIES = ("/certifi/cacert.pem", "/botocore/cacert.pem")


@cache
def configure_urllib3() -> None:
    """Wrap urllib3's connections, which requests, botocore and most SDKs use."""
    connect = HTTPSConnection.connect

    @wraps(connect)
    def connect_with_our_context(connection: HTTPSConnection) -> None:
        _set_proxy_context(connection)
        _set_server_context(connection)
        connect(connection)

    HTTPSConnection.connect = connect_with_our_context  # type: ignore[method-assign, assignment]


@cache
def configure_standard_library() -> None:
    """Replace the default context, which smtplib's callers, urllib and httpx use."""
    create_default_context = ssl.create_default_context

    def create_our_context(
        purpose: ssl.Purpose = ssl.Purpose.SERVER_AUTH, **ca_locations: Any
    ) -> ssl.SSLContext:
        if purpose is not ssl.Purpose.SERVER_AUTH:
            return create_default_context(purpose, **ca_locations)
        return _context_for(**ca_locations)

    ssl.create_default_context = create_our_context
    ssl._create_default_https_context = create_our_context  # The hook of PEP 476, for urllib.


def _set_proxy_context(connection: HTTPSConnection) -> None:
    proxy, config = connection.proxy, connection.proxy_config
    if proxy and proxy.scheme == "https" and config and config.ssl_context is None:
        connection.proxy_config = config._replace(ssl_context=_context_of(connection))


def _set_server_context(connection: HTTPSConnection) -> None:
    # A caller's own context stays, as it may hold a client certificate. That of botocore is blank.
    is_blank = type(connection).__module__.startswith("botocore.") and connection.ca_certs
    if connection.ssl_context is None or is_blank:
        connection.ssl_context = _context_of(connection)
        # As in urllib3's own: some servers ask for a client certificate only after the request.
        connection.ssl_context.post_handshake_auth = True
        # urllib3 would add these to the context.
        connection.ca_certs = connection.ca_cert_dir = connection.ca_cert_data = None


def _context_of(connection: HTTPSConnection) -> ssl.SSLContext:
    if resolve_cert_reqs(connection.cert_reqs) == ssl.CERT_NONE:
        return new_client_context(Trust.ANY_SERVER)
    return _context_for(connection.ca_certs, connection.ca_cert_dir, connection.ca_cert_data)


def _context_for(
    cafile: str | None = None, capath: str | None = None, cadata: str | bytes | None = None
) -> ssl.SSLContext:
    """Return a context with only the configured CAs, or else with the system's.

    A library's own bundle is the fallback for a host without any CA.
    """
    if not (capath or cadata or _is_configured(cafile)):
        context = new_client_context(Trust.SYSTEM)
        if not cafile or trusts_any_ca(context):
            return context
    context = new_client_context(Trust.OWN_CAS)
    context.load_verify_locations(cafile, capath, cadata)
    return context


def _is_configured(cafile: str | None) -> bool:
    """Return whether a CA file is a setting of this client, and not a library's default."""
    if not cafile or os.fspath(cafile).endswith(_BUNDLES_OF_LIBRARIES):
        return False
    # requests and httpx pass these on, but they are part of the system trust store.
    return cafile not in map(os.environ.get, TRUST_VARIABLES)
