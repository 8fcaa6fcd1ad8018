"""Divides an outage into the groups of names that share a failed server or site.

Failures join an outage by their time alone, so they may be unrelated, and end up in different
incidents. Each incident then describes only its own part.
"""

from collections.abc import Container, Mapping

from dnslb.api.server_names import server_of
from dnslb.decide.status.alerts.outage import Outage

PARTS_MAX = 5
"""With more groups than this, the urgent ones form one part, and the others a second."""


def split_names(
    outage: Outage, server_by_address: Mapping[str, str], urgent_names: Container[str]
) -> list[list[str]]:
    """Return the names of each part of an outage. Parts with ``urgent_names`` come first."""
    urgent: list[list[str]] = []
    others: list[list[str]] = []
    for group in _related_names(outage, server_by_address):
        is_urgent = any(name in urgent_names for name in group)
        (urgent if is_urgent else others).append(group)
    if len(urgent) + len(others) <= PARTS_MAX:
        return urgent + others
    return [[name for group in groups for name in group] for groups in (urgent, others) if groups]


def _related_names(outage: Outage, server_by_address: Mapping[str, str]) -> list[list[str]]:
    """Group the names that are connected by a failed server or site, also through other names."""
    origins_by_name: dict[str, list[str]] = {}
    names_by_origin: dict[str, list[str]] = {}
    for name, failures in outage.by_lb.items():
        origins = [server_of(failure.address, server_by_address) for failure in failures]
        origins += (f"site {failure.site}" for failure in failures if failure.site)
        origins_by_name[name] = origins
        for origin in origins:
            names_by_origin.setdefault(origin, []).append(name)
    groups = []
    for first_name in sorted(origins_by_name):
        group = []
        pending = [first_name]
        while pending:
            name = pending.pop()
            if name in origins_by_name:
                group.append(name)
                for origin in origins_by_name.pop(name):
                    pending += names_by_origin.pop(origin, ())
        if group:
            groups.append(group)
    return groups
