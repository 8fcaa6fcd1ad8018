"""DNS names: lower case, absolute, without the final dot, as A-labels.

Names with escapes are refused, since no load balancer needs one.

A zone can be kept by several providers, for instance in two views. Then zones and names are called
``www.example.org@outside``, after the provider, so that each is decided, stored and shown for
itself (`dnslb.model.zone_holder`). Providers see plain names only
(`dnslb.daemon.publish.name_mapping`).
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterable, Iterator, Mapping
from typing import TypeVar

from dnslb.errors import InvalidValue

T = TypeVar("T")
_LABEL = re.compile(r"[a-z0-9_]([a-z0-9_-]*[a-z0-9_])?")
MARKER_LABEL = "_dnslb"


def to_name(text: str) -> str:
    """``text`` as a normalised owner name (RFC 1035 limits; ``_`` and a leading ``*`` allowed).

    Raises `InvalidValue` with a sentence that says what is wrong.
    """
    name = text.strip()
    if not name.isascii():
        name = _to_ascii(name)
    name = name.removesuffix(".").lower()
    if not name:
        raise InvalidValue("a DNS name was expected, this is empty")
    if len(name) > 253:
        raise InvalidValue(f"{text!r} is no DNS name: longer than 253 characters")
    labels = name.split(".")
    for i, label in enumerate(labels):
        if i == 0 and label == "*" and len(labels) > 1:
            continue
        if len(label) > 63:
            raise InvalidValue(f"{text!r} is no DNS name: {label!r} is longer than 63 characters")
        if not _LABEL.fullmatch(label):
            raise InvalidValue(f"{text!r} is no DNS name: {label!r} is no valid label")
    return name


def _to_ascii(text: str) -> str:
    """Its labels in the form that DNS has, by IDNA 2008 after the mapping of UTS 46: as registries
    and browsers write them. Raises `InvalidValue`."""
    import idna  # noqa: PLC0415  # its tables take 13 MB, which few installations need

    try:
        mapped = idna.uts46_remap(text, std3_rules=False, transitional=False)
        labels = mapped.split(".")
        return ".".join(label if label.isascii() else _to_a_label(label) for label in labels)
    except (idna.IDNAError, UnicodeError) as e:
        raise InvalidValue(
            f"{text!r} is no DNS name: {e}; if the domain exists, write it as DNS has it (xn--...)"
        ) from e


def _to_a_label(label: str) -> str:
    import idna  # noqa: PLC0415  # as above

    try:
        return idna.alabel(label).decode("ascii")
    except idna.InvalidCodepoint:
        # IDNA 2008 refuses symbols, which some registries have sold all the same, and underscores.
        # They are taken where IDNA 2003 has the same A-label, so that there is no doubt about it.
        encoded = f"xn--{label.encode('punycode').decode('ascii')}"
        if encoded != label.encode("idna").decode("ascii"):
            raise
        return encoded


def is_within(name: str, zone: str) -> bool:
    """Whether ``name`` is ``zone`` or below it, label by label."""
    return name == zone or name.endswith("." + zone)


def ancestors(name: str, zone: str) -> Iterator[str]:
    """``name`` and the names between it and the apex, without the apex."""
    while name != zone and is_within(name, zone):
        yield name
        _, _, name = name.partition(".")


def longest_zone(name: str, zones: Iterable[str]) -> str | None:
    """The zone with the most labels that ``name`` lies in, or None."""
    return max((z for z in zones if is_within(name, z)), key=len, default=None)


def of_closest_zone(name: str, values: Mapping[str, T]) -> T | None:
    """The value of the closest zone that ``name`` lies in; "" stands for all other zones."""
    while name and name not in values:
        name = name.partition(".")[2]
    return values.get(name)


def marker_name(zone: str) -> str:
    """The owner name of the marker TXT record of ``zone`` (`safety.md` 2)."""
    return f"{MARKER_LABEL}.{zone}"


def at_provider(name: str, provider: str) -> str:
    """What a zone or name is called at a provider that does not have the plain names."""
    return f"{name}@{provider}"


def plain_name(name: str) -> str:
    """As DNS has it, whatever provider is meant."""
    return name.partition("@")[0]


def provider_in(name: str) -> str:
    """The provider that the name itself says; "" if it is a plain one."""
    return name.partition("@")[2]


def to_shown_name(text: str) -> str:
    """As `to_name`, for a name as people read it in the status."""
    name, at, provider = text.strip().partition("@")
    return at_provider(to_name(name), provider) if at else to_name(name)


def ways_to_say(name: str, provider: str = "") -> tuple[str, ...]:
    """What people may call this zone or name of ``provider``. First the plain name, which stands
    for all providers that have it."""
    plain = plain_name(name)
    if plain != name:
        return plain, name
    return (plain, at_provider(plain, provider)) if provider else (plain,)


def known_as(name: str, provider: str, known: Container[str]) -> str:
    """What a plain zone or name of this provider is called among all that are ``known``."""
    other = at_provider(name, provider)
    return other if provider and other in known else name
