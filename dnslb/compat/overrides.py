"""Encoding of overrides on an address, for storage and the control API's ``endpoint`` field.

Older releases know only overrides on endpoints, so an address is encoded as the endpoint id
``none://ADDRESS:1``. An endpoint that really has this id is therefore overridden by its address.
"""

from __future__ import annotations

import re
from dataclasses import replace

from dnslb.model.operator_commands import Override

_ADDRESS = re.compile(r"[0-9a-f.:]+")
_ADDRESS_AS_ID = re.compile(r"none://\[?([0-9a-f.:]+?)\]?:1")


def encode_subject(subject: str) -> str:
    """Encode an address as an endpoint id; return an endpoint id or site unchanged."""
    if _ADDRESS.fullmatch(subject) is None:
        return subject
    return f"none://[{subject}]:1" if ":" in subject else f"none://{subject}:1"


def decode_subject(endpoint_id: str) -> str:
    """Return the address that `encode_subject` encoded, or any other endpoint id unchanged."""
    found = _ADDRESS_AS_ID.fullmatch(endpoint_id)
    return endpoint_id if found is None else found[1]


def encode_override(override: Override) -> Override:
    return _with_endpoint(override, encode_subject(override.endpoint))


def decode_override(override: Override) -> Override:
    return _with_endpoint(override, decode_subject(override.endpoint))


def _with_endpoint(override: Override, endpoint: str) -> Override:
    return override if endpoint == override.endpoint else replace(override, endpoint=endpoint)
