"""Decides which namespace has a declared name (`votes.md` 3.19). No I/O.

If several namespaces claim a free name, dnslb first reads its records. The name goes to the
claimant with the most addresses in DNS or, in a tie, to the oldest. A table without stored names
first waits until each source responds or fails.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from dnslb.model.balancers.discovered_names import Declaration


class OwnershipEvidence(NamedTuple):
    """The evidence about the names for which no namespace has a stored declaration."""

    reserved: Mapping[str, str] = {}
    """The namespace that each recently undeclared name still belongs to."""
    published: Mapping[str, frozenset[str]] | None = None
    """The addresses in DNS of the contested names that have been read; None if DNS is not read."""
    reserved_until: Mapping[str, float] = {}
    """When each of the stored reservations is due to end, in Unix time."""


NO_EVIDENCE = OwnershipEvidence()


class Owner(NamedTuple):
    """The namespace whose declarations of a name count."""

    namespace: str
    """Empty if there is none, or none yet."""
    is_contested: bool = False
    """Whether the choice depends on `OwnershipEvidence.published`."""


def choose_owner(
    name: str, stored_namespace: str, claims: Sequence[Declaration], evidence: OwnershipEvidence
) -> Owner:
    """Return the owner of a name, given all ``claims`` to it, the oldest first.

    A name never passes directly to another namespace. It is undeclared first, which reserves it.
    """
    if namespace := stored_namespace or evidence.reserved.get(name):
        return Owner(namespace)
    values_by_namespace = defaultdict[str, set[str]](set)
    for claim in (claim for claim in claims if claim.namespace):
        for target in claim.targets:
            # A CNAME points to the host name, with a final dot.
            values_by_namespace[claim.namespace] |= {target.dns_value, f"{target.name}."}
    if len(values_by_namespace) < 2 or evidence.published is None:
        return Owner(next(iter(values_by_namespace), ""))
    if (published := evidence.published.get(name)) is None:
        return Owner("", is_contested=True)
    match_counts = {ns: len(values & published) for ns, values in values_by_namespace.items()}
    return Owner(max(match_counts, key=match_counts.__getitem__), is_contested=True)
