"""Advice on HTTP checks that fail for a known cause."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import assert_never

from dnslb.model.check_failure_reason import Cause


def client_certificate_expiry(path: str, ends_wall: float) -> str:
    """Return the warning for a check's client certificate that expires soon or has expired."""
    ends = datetime.fromtimestamp(ends_wall, UTC)
    return (
        f"the client certificate {path} has the expiry date {ends:%Y-%m-%d %H:%M}Z; after that, "
        "checks of servers that require it have no result, so those servers cannot fail over"
    )


def cause_advice(cause: Cause) -> str:
    """Return how to fix a check that fails because of ``cause``."""
    match cause:
        case "client-certificate":
            return "set client-crt and client-key to a certificate that the server accepts"
        case "http2":
            return "use a port that speaks HTTP/1.1, a tcp:// or tls:// check, or an exec check"
        case "intermediate-certificate":
            return (
                "serve the full chain (fullchain.pem), or set ca to the CA that signed the "
                "certificate"
            )
        case "proxy-protocol":
            return "set proxy-protocol = true"
        case _:
            assert_never(cause)
