"""Decides which namespace has a declared name (`votes.md` 3.19). No I/O.

If several namespaces claim a free name, dnslb first reads its records. The name goes to the
claimant with the most addresses in DNS or, in a tie, to the oldest. A table without stored names
first waits until each source responds or fails.

A file without a ``namespace`` label is added to a name whoever owns it. If it has a target of
priority 0, it also competes for a name that no namespace owns, or any team could take its clients.
"""

from collections import defaultdict
from collections.abc import Container, Mapping, Sequence
from typing import NamedTuple

from dnslb.model.balancers.discovered_names import Declaration, Declarations, declaring_namespace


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
    is_file: bool = False
    """Whether a file keeps every namespace out of the name."""

    @property
    def is_undecided(self) -> bool:
        """Whether the name's records have yet to be read."""
        return self.is_contested and not (self.namespace or self.is_file)


def choose_owner(
    name: str,
    stored: Declarations,
    claims: Sequence[Declaration],
    evidence: OwnershipEvidence,
    standby_sources: Container[str],
) -> Owner:
    """Return the owner of a name, given all ``claims`` to it, the oldest first.

    A name never passes directly to another namespace. It is undeclared first, which reserves it.
    ``standby_sources`` has the ids of the sources to which the table gives a priority above 0.
    """
    if namespace := declaring_namespace(stored) or evidence.reserved.get(name):
        return Owner(namespace)
    competitors = [claim for claim in claims if _competes(claim, standby_sources)]
    if stored and not all(claim.namespace for claim in competitors):
        return Owner("", is_file=True)
    values_by_namespace = defaultdict[str, set[str]](set)
    for claim in competitors:
        for target in claim.targets:
            # A CNAME points to the host name, with a final dot.
            values_by_namespace[claim.namespace] |= {target.dns_value, f"{target.name}."}
    if len(values_by_namespace) < 2 or evidence.published is None:
        first = next(iter(values_by_namespace), None)
        return Owner(first or "", is_file=first == "")
    if (published := evidence.published.get(name)) is None:
        return Owner("", is_contested=True)
    match_counts = {ns: len(values & published) for ns, values in values_by_namespace.items()}
    winner = max(match_counts, key=match_counts.__getitem__)
    return Owner(winner, is_contested=True, is_file=not winner)


def _competes(claim: Declaration, standby_sources: Container[str]) -> bool:
    if claim.namespace:
        return True
    return claim.source not in standby_sources and any(t.priority == 0 for t in claim.targets)
