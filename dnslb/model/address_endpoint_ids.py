"""The endpoint id that stands for a bare address: ``none://ADDRESS:1``.

The control API shows it as the ``endpoint`` of an override on an address. An endpoint that really
has this id is overridden by its address, so that the two cannot be confused.
"""

import re

_FQDN = r"[a-z0-9_.-]+\."
_ADDRESS = re.compile(rf"[0-9a-f.:]+|{_FQDN}")
_ADDRESS_ID = re.compile(rf"none://\[?([0-9a-f.:]+?|{_FQDN})\]?:1")


def to_endpoint_id(subject: str) -> str:
    """Return the id that stands for an address or CNAME target, and an id or a site unchanged."""
    if _ADDRESS.fullmatch(subject) is None:
        return subject
    return f"none://[{subject}]:1" if ":" in subject else f"none://{subject}:1"


def to_subject(endpoint_id: str) -> str:
    """Return the address or CNAME target that an id stands for, and any other id unchanged."""
    match = _ADDRESS_ID.fullmatch(endpoint_id)
    return endpoint_id if match is None else match[1]
