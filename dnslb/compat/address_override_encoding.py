"""Encoding of overrides on an address, for storage and the control API's ``endpoint`` field.

Older releases know only overrides on endpoints, so an address is encoded as the endpoint id
``none://ADDRESS:1``. An endpoint that really has this id is therefore overridden by its address.

An override on a CNAME target is stored as ``http://0.0.0.0:1/cname/TARGET``, because older releases
refuse every ``clear`` command while they hold an id with a host name.
"""

from __future__ import annotations

import re
from dataclasses import replace

from dnslb.model.operator_commands import Override

_FQDN = r"[a-z0-9_.-]+\."
_ADDRESS = re.compile(rf"[0-9a-f.:]+|{_FQDN}")
_CNAME_ID_PREFIX = "http://0.0.0.0:1/cname/"
_ADDRESS_ID_PATTERN = re.compile(
    rf"none://\[?([0-9a-f.:]+?|{_FQDN})\]?:1|{re.escape(_CNAME_ID_PREFIX)}({_FQDN})"
)


def encode_subject(subject: str) -> str:
    """Return an override's target in a form that older releases can read.

    A bare address is disguised as an endpoint id (``none://ADDRESS:1``). An endpoint id or a site
    is returned unchanged.
    """
    if _ADDRESS.fullmatch(subject) is None:
        return subject
    return f"none://[{subject}]:1" if ":" in subject else f"none://{subject}:1"


def encode_stored_subject(subject: str) -> str:
    """Encode an override's subject as an endpoint id that every release can parse."""
    return _CNAME_ID_PREFIX + subject if re.fullmatch(_FQDN, subject) else encode_subject(subject)


def decode_subject(endpoint_id: str) -> str:
    """Return the address or target that was encoded as this id, or any other id unchanged."""
    match = _ADDRESS_ID_PATTERN.fullmatch(endpoint_id)
    return endpoint_id if match is None else match[1] or match[2]


def encode_override(override: Override) -> Override:
    return _with_endpoint(override, encode_stored_subject(override.endpoint))


def decode_override(override: Override) -> Override:
    return _with_endpoint(override, decode_subject(override.endpoint))


def _with_endpoint(override: Override, endpoint: str) -> Override:
    return override if endpoint == override.endpoint else replace(override, endpoint=endpoint)
