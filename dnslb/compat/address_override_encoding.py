"""Encoding of overrides on an address, for storage and the control API's ``endpoint`` field.

Older releases know only overrides on endpoints, so an address is encoded as the endpoint id
``none://ADDRESS:1``. An endpoint that really has this id is therefore overridden by its address.

An override on a CNAME target is stored as ``http://0.0.0.0:1/cname/TARGET``, because older releases
refuse every ``clear`` command while they hold an id with a host name.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, fields, replace
from operator import attrgetter

from dnslb.model.caches import clearable_cache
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


@dataclass(frozen=True, slots=True)
class OverrideCopy(Override):
    """The stored form of an `Override`, with the fields by which older leaders extend it."""

    decided_for: tuple[str, ...] = ()
    """The providers of its DNS name that do not inherit it; "" is an unnamed provider.

    It is empty if a release before 0.4.0 stored the override.
    """
    address: str = ""
    """The address, if the command named one and had no ``--lb``."""
    covered: tuple[str, ...] = ()
    """The load balancers that the command for ``address`` has reached so far.

    Only one of the command's copies has this list, and none once later names do not inherit it.
    """
    first_checks: tuple[str, ...] = ()
    """See `Coverage.first_checks`."""
    is_stale: bool = False
    """See `Coverage.is_doubted`."""

    @classmethod
    def of(cls, override: Override) -> OverrideCopy:
        return override if isinstance(override, cls) else cls(*_get_common_fields(override))

    def simplified(self) -> Override:
        """Return a plain `Override` if the additional fields are unused, or else this copy."""
        override = Override(*_get_common_fields(self))
        return override if OverrideCopy.of(override) == self else self


_get_common_fields = attrgetter(*(field.name for field in fields(Override)))


@dataclass(frozen=True, slots=True)
class StoredOverrides:
    """The form of `SetOverrides` in a Raft command."""

    overrides: tuple[OverrideCopy, ...]


@clearable_cache(32_768)
def encode_override(override: Override) -> OverrideCopy:
    return replace(OverrideCopy.of(override), endpoint=encode_stored_subject(override.endpoint))


def decode_override(copy: OverrideCopy) -> Override:
    return replace(copy, endpoint=decode_subject(copy.endpoint)).simplified()
