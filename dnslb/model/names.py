"""Parsing and comparison of DNS names.

A normalized name is absolute, lower case and ASCII (A-labels), without the trailing dot. Names with
escapes are rejected, because no load balancer needs them.

Several providers can host the same zone, for example as two views. Names are then qualified with
the provider, as in ``www.example.org@outside``, so that each copy is decided, stored and shown
separately (`dnslb.model.balancers.provider_suffix_rules`). Providers only see unqualified ("plain")
names (`dnslb.daemon.publish.provider_name_mapping`).
"""

import ipaddress
import re
from collections.abc import Container, Iterable, Iterator, Mapping

lazy import idna

from dnslb.errors import InvalidValue
from dnslb.model.sanitize_text import without_arguments

_LABEL_PATTERN = re.compile(r"[a-z0-9_]([a-z0-9_-]*[a-z0-9_])?")
MARKER_LABEL = "_dnslb"


def to_name(text: str) -> str:
    """Return ``text`` as a normalized DNS name, or raise `InvalidValue`.

    The length limits of RFC 1035 apply. Underscores and a leading ``*`` label are allowed.
    """
    name = text.strip()
    if not name.isascii():
        name = _to_ascii(name)
    name = name.removesuffix(".").lower()
    if not name:
        raise InvalidValue("expected a DNS name, got an empty string")
    if len(name) > 253:
        raise _invalid_name_error(text, "longer than 253 characters")
    labels = name.split(".")
    for i, label in enumerate(labels):
        if i == 0 and label == "*" and len(labels) > 1:
            continue
        if len(label) > 63:
            raise _invalid_name_error(text, f"label {label!r} is longer than 63 characters")
        if not label:
            problem = "contains two consecutive dots" if i else "starts with a dot"
            raise _invalid_name_error(text, f"it {problem}")
        if not _LABEL_PATTERN.fullmatch(label):
            raise _invalid_name_error(text, f"invalid label {label!r}")
    return name


def _invalid_name_error(text: str, problem: str) -> InvalidValue:
    if (shown := without_arguments(text)) != text:
        return InvalidValue(f"{shown!r} is not a valid DNS name")  # ``problem`` may quote the rest.
    return InvalidValue(f"{text!r} is not a valid DNS name: {problem}")


def _to_ascii(text: str) -> str:
    """Convert an internationalized name to ASCII, or raise `InvalidValue`.

    Like registries and browsers, this applies the UTS 46 mapping and then IDNA 2008.
    """
    try:
        mapped_text = idna.uts46_remap(text, std3_rules=False, transitional=False)
        labels = mapped_text.split(".")
        return ".".join(label if label.isascii() else _to_a_label(label) for label in labels)
    except (idna.IDNAError, UnicodeError) as e:
        problem = f"{e}; if the domain exists, use its Punycode form (xn--...)"
        raise _invalid_name_error(text, problem) from e


def _to_a_label(label: str) -> str:
    try:
        return idna.alabel(label).decode("ascii")
    except idna.InvalidCodepoint:
        # IDNA 2008 rejects underscores and symbols, although some registries have sold such names.
        # Accept them if IDNA 2003 yields the same A-label, which makes the encoding unambiguous.
        a_label = f"xn--{label.encode('punycode').decode('ascii')}"
        if a_label != label.encode("idna").decode("ascii"):
            raise
        return a_label


def is_within(name: str, zone: str) -> bool:
    """Return whether ``name`` is ``zone`` itself or a subdomain of it."""
    return name == zone or name.endswith("." + zone)


def ancestors(name: str, zone: str) -> Iterator[str]:
    """Yield ``name`` and each of its parent names up to, but excluding, the apex of ``zone``."""
    while name != zone and is_within(name, zone):
        yield name
        _, _, name = name.partition(".")


def most_specific_zone(name: str, zones: Iterable[str]) -> str | None:
    """Return the most specific of ``zones`` that contains ``name``, or None."""
    return max((z for z in zones if is_within(name, z)), key=len, default=None)


def lookup_by_zone[T](name: str, values_by_zone: Mapping[str, T]) -> T | None:
    """Return the value for the most specific zone of ``name``; the key "" is the default."""
    while name and name not in values_by_zone:
        name = name.partition(".")[2]
    return values_by_zone.get(name)


def marker_name(zone: str) -> str:
    """Return the name of the zone's ownership marker, a TXT record (`leadership.md` 2.1 to 2.4)."""
    return f"{MARKER_LABEL}.{zone}"


def qualify_name(name: str, provider: str) -> str:
    """Return ``name`` qualified with a provider: ``name@provider``."""
    return f"{name}@{provider}"


def plain_name(name: str) -> str:
    """Return ``name`` without its ``@provider`` suffix, as it appears in DNS."""
    return name.partition("@")[0]


def provider_of(name: str) -> str:
    """Return the provider in ``name@provider``, or "" for an unqualified name."""
    return name.partition("@")[2]


def parse_qualified_name(text: str) -> str:
    """Normalize a name like `to_name`, but allow an ``@provider`` suffix."""
    name, separator, provider = text.strip().partition("@")
    return qualify_name(to_name(name), provider) if separator else to_name(name)


def name_spellings(name: str, provider: str = "") -> tuple[str, ...]:
    """Return the spellings by which an operator can refer to a zone or name at ``provider``.

    The unqualified name comes first; it selects all providers that host the name.
    """
    base_name = plain_name(name)
    if base_name != name:
        return base_name, name
    return (base_name, qualify_name(base_name, provider)) if provider else (base_name,)


def qualify_if_known(name: str, provider: str, known_names: Container[str]) -> str:
    """Return ``name@provider`` if that is in ``known_names``, else the unqualified ``name``."""
    qualified_name = qualify_name(name, provider)
    return qualified_name if provider and qualified_name in known_names else name


def is_ip_address(text: str) -> bool:
    """Return whether ``text`` is an IPv4 or IPv6 address, as opposed to a host name."""
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True


def is_www_twin(first: str, second: str) -> bool:
    """Return whether two host names differ only in a leading ``www``."""
    return first == f"www.{second}" or second == f"www.{first}"
