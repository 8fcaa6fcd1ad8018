"""What a source of names reports about one object. No I/O."""

from __future__ import annotations

from typing import NamedTuple

from dnslb.model.balancers.merge_discovered_endpoints import ListedTarget, Target


class DeclaringObject(NamedTuple):
    """A Kubernetes object, or the groups of a targets file that have one name, as last read."""

    namespace: str
    label: str
    """See `Declaration.label`."""
    hosts: tuple[str, ...]
    """The host names as written, including those outside the table's domain; () if unknown."""
    targets: tuple[Target, ...]
    """Its addresses, with host names resolved; empty while its status has none."""
    path: str = ""
    created: str = ""
    """Its creation time in RFC 3339, which sorts by age."""
    error: str = ""
    """Why it is invalid, as a clause."""


def with_name_to_resolve(entry: ListedTarget) -> Target:
    """Return the target of a `DeclaringObject` whose host names are not resolved yet."""
    return entry.target._replace(name=entry.name) if entry.name else entry.target
