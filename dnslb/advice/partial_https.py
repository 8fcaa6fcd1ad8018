"""Describes a name that is checked over HTTP although some of its servers have HTTPS."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from dnslb.api.server_names import server_labels
from dnslb.api.text import join_limited
from dnslb.model.balancers.auto_checks import DetectionResult
from dnslb.model.names import plain_name


def describe_https_failures(
    name: str, failures: Sequence[DetectionResult], server_by_address: Mapping[str, str]
) -> str:
    """Return a sentence that says on which servers HTTPS fails, and why."""
    servers = join_limited(server_labels([failure.host for failure in failures], server_by_address))
    reasons = "; ".join(dict.fromkeys(str(failure.problem) for failure in failures))
    return f"HTTPS for {plain_name(name)} fails on {servers}: {reasons}"


def partial_https_advice(name: str) -> str:
    """Return how to get an HTTPS check, or to state that HTTP is enough."""
    return (
        f"serve HTTPS with a valid certificate on every server, then run dnslbctl learn {name}; "
        "if clients use only HTTP, write the endpoints as http:// URLs, and set host-header"
    )
