"""Advice on HTTP checks that fail for a known cause."""

from __future__ import annotations

from typing import assert_never

from dnslb.model.check_failure_reason import Cause


def cause_advice(cause: Cause) -> str:
    """Return how to fix a check that fails because of ``cause``."""
    match cause:
        case "client-certificate":
            return "set client-crt and client-key to a certificate that the server accepts"
        case "intermediate-certificate":
            return (
                "serve the full chain (fullchain.pem), or set ca to the CA that signed the "
                "certificate"
            )
        case "proxy-protocol":
            return "set proxy-protocol = true"
        case _:
            assert_never(cause)
