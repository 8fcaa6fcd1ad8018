"""Decides which declarations of a ``[discover]`` table are stored. No I/O.

One team must not harm another. So a name stays with the namespace that first had it stored, a limit
refuses only what would grow, and whatever is invalid or cannot be read keeps what it last declared.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from dnslb.discovery.declaring_object import DeclaringObject
from dnslb.errors import InvalidValue
from dnslb.model.balancers.discovered_names import Declaration, NameTable, source_id, table_of
from dnslb.model.names import MARKER_LABEL, is_within, to_name

Declarations = tuple[Declaration, ...]
ReserveCapacity = Callable[[str, Declarations, Declarations], str]
"""Reserves the room that a name needs to change from its stored to its new declarations.

It returns "", or else the limit that this would exceed, as a clause.
"""
LimitKind = Literal["", "table", "capacity"]
"""Whether a limit is a setting of the table, or one of `ReserveCapacity`; "" if there is none."""


class Refusal(NamedTuple):
    """A declaration that is not in effect."""

    place: str
    label: str
    name: str
    """The refused name; "" if a Kubernetes object is invalid as a whole."""
    reason: str
    is_kept: bool
    """Whether what it declared earlier stays in effect."""
    limit_kind: LimitKind = ""


class AdmissionResult(NamedTuple):
    """The declarations to store for each of a table's names, and what was refused."""

    declarations_by_name: dict[str, Declarations]
    refusals: list[Refusal]


class _Offer(NamedTuple):
    """A declaration that a source currently makes."""

    created: str
    source: str
    declaration: Declaration


@dataclass(slots=True)
class _Claims:
    """The declarations that compete for one name."""

    stored: Declarations
    """Its stored declarations."""
    from_unread_sources: Declarations
    """Those of them whose source has not been read."""
    offers: list[_Offer]
    """The oldest first."""
    are_all_sources_read: bool
    """Whether every source has been read."""

    def owner_claims(self) -> Declarations:
        """Return the declarations of the namespace that keeps or gets the name."""
        claims = (*self.from_unread_sources, *(offer.declaration for offer in self.offers))
        namespaces = [claim.namespace for claim in claims if claim.namespace]
        owner = _namespace(self.stored)
        if not self.are_all_sources_read and (owner not in namespaces if owner else not claims):
            # It may have moved to a source that cannot be read.
            claims = (*(claim for claim in self.stored if claim.namespace == owner), *claims)
        elif owner not in namespaces:
            owner = namespaces[0] if namespaces else ""
        return tuple(sorted({d for d in claims if _belongs_to(d, owner)}, key=lambda d: d[:4]))

    def refuse(self, proposed_claims: Declarations) -> tuple[list[_Offer], Declarations]:
        """Return the offers refused with ``proposed_claims``, and the declarations to try instead.

        A namespace that cannot get the name stops competing, so that it blocks no other namespace.
        """
        if (namespace := _namespace(proposed_claims)) in ("", _namespace(self.stored)):
            additions = set(proposed_claims) - set(self.stored)
            return [offer for offer in self.offers if offer.declaration in additions], self.stored
        lost_offers = [offer for offer in self.offers if offer.declaration.namespace == namespace]
        self.offers = [offer for offer in self.offers if offer.declaration.namespace != namespace]
        return lost_offers, self.owner_claims()


def admit(
    table: NameTable,
    tables: Sequence[NameTable],
    old_by_name: Mapping[str, Declarations],
    readings: Mapping[str, Sequence[DeclaringObject]],
    configured_names: Container[str],
    reserve_capacity: ReserveCapacity,
) -> AdmissionResult:
    """Return what to store for ``table``, one of all ``tables``.

    ``old_by_name`` has its stored names, and ``readings`` the objects of each source that has been
    read completely. ``configured_names`` has the names in ``[lb]``.
    """
    refusals: list[Refusal] = []
    offers_by_name: dict[str, list[_Offer]] = {name: [] for name in old_by_name}
    for source in (source for source in table.sources if source in readings):
        for name, offer in _offers(table, tables, source, readings[source], old_by_name, refusals):
            offers_by_name.setdefault(name, []).append(offer)
    ids = {source_id(source) for source in table.sources if source in readings}
    is_complete = len(ids) == len(table.sources)
    claims: dict[str, _Claims] = {}
    for name, name_offers in offers_by_name.items():
        old_claims = old_by_name.get(name, ())
        unread = (
            () if is_complete else tuple(claim for claim in old_claims if claim.source not in ids)
        )
        name_offers.sort(key=lambda offer: (offer.created, offer.declaration[:3]))
        name_offers[:] = _with_targets(name_offers, old_claims, unread)
        if name in configured_names:
            refusals += (_refusal(o, name, "that name is configured in [lb]") for o in name_offers)
        else:
            claims[name] = _Claims(old_claims, unread, name_offers, is_complete)
    winners = {name: entries for name, claim in claims.items() if (entries := claim.owner_claims())}
    admissions = _within_limits(table, old_by_name, winners, claims, reserve_capacity, refusals)
    return AdmissionResult(admissions, [*refusals, *_refuse_other_namespaces(admissions, claims)])


def _refuse_other_namespaces(
    declarations_by_name: Mapping[str, Declarations], claims_by_name: Mapping[str, _Claims]
) -> Iterator[Refusal]:
    for name, declarations in declarations_by_name.items():
        owner = _namespace(declarations)
        for offer in claims_by_name[name].offers:
            if not _belongs_to(offer.declaration, owner):
                yield _refusal(offer, name, f"that name belongs to the namespace {owner}")


def _offers(
    table: NameTable,
    tables: Sequence[NameTable],
    place: str,
    objects: Sequence[DeclaringObject],
    old_by_name: Mapping[str, Declarations],
    refusals: list[Refusal],
) -> Iterator[tuple[str, _Offer]]:
    """Yield what the objects of one source declare, and add the invalid ones to ``refusals``."""
    source, index = source_id(place), dict[str, dict[str, Declaration]]()
    source_ids = {claim.source for declarations in old_by_name.values() for claim in declarations}
    # A source whose URL was edited succeeds those that the table no longer has.
    ids = {source} if source in source_ids else source_ids.difference(map(source_id, table.sources))
    for name, declarations in old_by_name.items():
        for old_claim in (claim for claim in declarations if claim.source in ids):
            index.setdefault(old_claim.label or name, {})[name] = old_claim._replace(source=source)
    for obj in objects:
        old_claims = index.get(obj.label or obj.hosts[0], {})
        try:
            names = _declared_names(obj, table, tables)
        except InvalidValue as error:
            name = "" if obj.label else obj.hosts[0]
            refusals.append(Refusal(place, obj.label, name, str(error), is_kept=bool(old_claims)))
            claims = _placeholder_declarations(obj, source, old_by_name) | old_claims
            yield from ((name, _Offer(obj.created, place, claim)) for name, claim in claims.items())
            continue
        for name in names:
            targets = obj.targets or (old_claims[name].targets if name in old_claims else ())
            declaration = Declaration(source, obj.namespace, obj.label, obj.path, targets)
            yield name, _Offer(obj.created, place, declaration)


def _placeholder_declarations(
    obj: DeclaringObject, source: str, old_by_name: Mapping[str, Declarations]
) -> dict[str, Declaration]:
    """Return a declaration without targets for each stored name that an invalid object lists."""
    placeholders_by_name = {}
    for name in filter(old_by_name.get, _hosts(obj)):
        match = max(old_by_name[name], key=lambda claim: (claim.source == source, bool(claim.path)))
        placeholders_by_name[name] = Declaration(source, obj.namespace, obj.label, match.path, ())
    return placeholders_by_name


def _with_targets(
    offers: Sequence[_Offer], old_claims: Declarations, unread_claims: Declarations
) -> list[_Offer]:
    """Return the offers that have addresses.

    If a namespace has replaced a name's objects by one that is invalid or has no status yet, that
    one keeps their addresses, so that the name is not failed over, released or taken meanwhile. The
    addresses stay with their source, which sets their priority, unless the name has left it.
    """
    result = [offer for offer in offers if offer.declaration.targets]
    if len(result) == len(offers) or not old_claims:
        return result
    for offer in offers:
        origin = offer.declaration[:2]  # The source and the namespace.
        predecessors = [claim for claim in old_claims if claim[:2] == origin]
        if predecessors and all(candidate.declaration[:2] != origin for candidate in result):
            result.append(_inherit(offer, predecessors))
    owner = _namespace(old_claims)
    own = [offer for offer in offers if offer.declaration.namespace == owner]
    declarations = (*unread_claims, *(offer.declaration for offer in result))
    if own and all(declaration.namespace != owner for declaration in declarations):
        result.append(_inherit(own[0], [claim for claim in old_claims if claim.namespace == owner]))
    return result


def _inherit(offer: _Offer, predecessors: Sequence[Declaration]) -> _Offer:
    targets = dict.fromkeys(target for claim in predecessors for target in claim.targets)
    return offer._replace(declaration=offer.declaration._replace(targets=tuple(targets)))


def _hosts(resource: DeclaringObject) -> Iterator[str]:
    return (host.strip().lower().removesuffix(".") for host in resource.hosts)


def _declared_names(
    resource: DeclaringObject, table: NameTable, tables: Sequence[NameTable]
) -> list[str]:
    """Return an object's names that belong to ``table``. Raises `InvalidValue`."""
    names_in_domain = (to_name(host) for host in _hosts(resource) if is_within(host, table.domain))
    names = [name for name in dict.fromkeys(names_in_domain) if table_of(name, tables) is table]
    for name in names:
        if name.startswith("*"):
            raise InvalidValue(f"{name} is a wildcard")
        if MARKER_LABEL in name.split("."):
            raise InvalidValue(f"{name} has the label {MARKER_LABEL}, which is reserved")
    if resource.error and (names or not resource.hosts):
        raise InvalidValue(resource.error)
    return names


def _within_limits(
    table: NameTable,
    stored: Mapping[str, Declarations],
    desired_by_name: Mapping[str, Declarations],
    claims: Mapping[str, _Claims],
    reserve_capacity: ReserveCapacity,
    refusals: list[Refusal],
) -> dict[str, Declarations]:
    """Return the declarations that fit, taking stored names and older objects first."""
    entries_by_name = {name: stored[name] for name in desired_by_name if name in stored}
    quota = _Quota(table, Counter(map(_namespace, entries_by_name.values())), reserve_capacity)
    updates = [name for name in desired_by_name if desired_by_name[name] != stored.get(name)]
    updates.sort(key=lambda n: (n not in stored, [offer.created for offer in claims[n].offers], n))
    for name in updates:
        old_claims, claim = stored.get(name, ()), desired_by_name[name]
        while claim != old_claims and (violation := quota.try_reserve(name, old_claims, claim)):
            offers, claim = claims[name].refuse(claim)
            refusals += (_refusal(offer, name, *violation, entries=old_claims) for offer in offers)
        entries_by_name[name] = claim
    return {name: declarations for name, declarations in entries_by_name.items() if declarations}


class _Quota(NamedTuple):
    """The limits on a table's names."""

    table: NameTable
    counts: Counter[str]
    """The number of names of each namespace."""
    reserve_capacity: ReserveCapacity

    def try_reserve(
        self, name: str, old_claims: Declarations, new_claims: Declarations
    ) -> tuple[str, LimitKind] | None:
        """Count a name's new declarations, or else return the limit that they exceed."""
        namespace, limit = _namespace(new_claims), self.table.namespace_names_max
        if not old_claims and self.counts.total() >= self.table.names_max:
            return f"the table has reached max-names ({self.table.names_max})", "table"
        if namespace not in ("", _namespace(old_claims)) and self.counts[namespace] >= limit:
            return f"the namespace has reached max-names-per-namespace ({limit})", "table"
        if reason := self.reserve_capacity(name, old_claims, new_claims):
            return reason, "capacity"
        self.counts[namespace] += bool(new_claims)
        self.counts[_namespace(old_claims)] -= bool(old_claims)
        return None


def _namespace(declarations: Declarations) -> str:
    return next((claim.namespace for claim in declarations if claim.namespace), "")


def _belongs_to(declaration: Declaration, namespace: str) -> bool:
    return declaration.namespace in ("", namespace)


def _refusal(
    offer: _Offer, name: str, reason: str, limit_kind: LimitKind = "", *, entries: Declarations = ()
) -> Refusal:
    is_kept = any(claim[:3] == offer.declaration[:3] for claim in entries)
    return Refusal(offer.source, offer.declaration.label, name, reason, is_kept, limit_kind)
