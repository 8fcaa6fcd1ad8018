"""Recognizes a reference to a server or a group in a load balancer's lists.

Where a host name is valid too, in a URL and in ``fallback``, the name needs braces. Without them,
deleting a server's line would turn its name into a DNS lookup, which may well find the machine.
"""

import re
from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from dnslb.config.syntax.errors import KeyPath
from dnslb.config.tables.endpoint_entries import split_endpoints
from dnslb.config.tables.server_groups import NAME_RE

FAMILIES = ("ipv4", "ipv6")
_BRACED_RE = re.compile(r"\{([\w-][\w.-]{0,79})\}")
_URL_RE = re.compile(rf"\w+://{_BRACED_RE.pattern}(?:[:/].*)?")


class Reference(NamedTuple):
    """A use of a name from ``[servers]``. Neither the name nor the rest has been validated."""

    text: str
    """The name with any suffix, without braces, such as ``web.ipv4``."""
    url: str = ""
    """The URL that has the name as its host, if any."""
    keys: Mapping[str, object] = {}
    """The other keys of the endpoint's table."""

    @property
    def name(self) -> str:
        return self.text.partition(".")[0]

    @property
    def family(self) -> str | None:
        """The suffix that selects an address family, if there is one."""
        _, dot, suffix = self.text.partition(".")
        return suffix if dot else None

    def url_for(self, address: str) -> str:
        """Return the URL with an IP address as its host."""
        host = f"[{address}]" if ":" in address else address
        return self.url.replace(f"{{{self.text}}}", host, 1)


def endpoint_reference(entry: object, known_names: Collection[str]) -> Reference | None:
    """Return the reference that an entry of ``endpoints`` makes, if any."""
    keys = dict(entry) if isinstance(entry, dict) else {}
    url = keys.get("monitor", entry)
    if isinstance(url, str) and (match := _URL_RE.fullmatch(url.strip())):
        keys.pop("monitor", None)
        return Reference(match[1], url, keys)
    text = keys.pop("address", entry)
    if not isinstance(text, str):
        return None
    if match := _BRACED_RE.fullmatch(text):
        return Reference(match[1], keys=keys)
    if not known_names:
        return None  # Without [servers], a word is more likely a host name that lacks a protocol.
    reference = Reference(text, keys=keys)
    if NAME_RE.fullmatch(reference.name):
        is_reference = reference.name in known_names or reference.family in (None, *FAMILIES)
    else:
        # An invalid name in [servers] has its own error, which its users share.
        is_reference = text in known_names and reference.family is None
    return reference if is_reference else None


def fallback_reference(item: object) -> Reference | None:
    """Return the reference that an item of ``fallback`` makes, if any."""
    match = _BRACED_RE.fullmatch(item.strip()) if isinstance(item, str) else None
    return Reference(match[1]) if match else None


def listed_endpoints(lb_value: object) -> Iterator[tuple[KeyPath, object]]:
    """Yield the unparsed endpoints of an entry of ``[lb]``, each with its path in that entry."""
    path: KeyPath = ()
    if isinstance(lb_value, str):
        lb_value = split_endpoints(lb_value)
    elif isinstance(lb_value, dict):
        path = ("endpoints",)
        lb_value = lb_value.get("endpoints")
    if isinstance(lb_value, list):
        for position, entry in enumerate(lb_value):
            yield (*path, position), entry


def fallback_items(fallback: object) -> list[object]:
    """Return the items of one provider's ``fallback``, which may be a string with commas."""
    if isinstance(fallback, str):
        return [item.strip() for item in fallback.split(",")]
    return fallback if isinstance(fallback, list) else []


def references_in(
    lb_value: object, known_names: Collection[str]
) -> Iterator[tuple[KeyPath, Reference]]:
    """Yield all references of an entry of ``[lb]`` or ``[discover]``, with their paths in it."""
    for path, entry in listed_endpoints(lb_value):
        if reference := endpoint_reference(entry, known_names):
            yield path, reference
    fallback = lb_value.get("fallback") if isinstance(lb_value, dict) else None
    for value in fallback.values() if isinstance(fallback, dict) else [fallback]:
        for item in fallback_items(value):
            if reference := fallback_reference(item):
                yield ("fallback",), reference
