"""Advice on HTTP checks that fail for a known cause."""

from __future__ import annotations

from typing import assert_never

from dnslb.model.reason import Cause


def cause_advice(cause: Cause, host_port: str) -> str:
    """Return how to fix a check of ``host_port`` that fails because of ``cause``."""
    match cause:
        case "client-certificate":
            return (
                "allow the checked path without a client certificate, or check only the port: "
                f"tcp://{host_port}"
            )
        case "intermediate-certificate":
            return (
                "serve the full chain (fullchain.pem), or set ca to the CA that signed the "
                "certificate"
            )
        case "proxy-protocol":
            return (
                "check a port that does not use the PROXY protocol, or use a TCP check: "
                f"tcp://{host_port}"
            )
        case _:
            assert_never(cause)
