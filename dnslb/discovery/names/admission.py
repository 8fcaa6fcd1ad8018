"""Decides which declarations of a ``[discover]`` table are stored. No I/O.

One team must not harm another. So a name stays with the namespace that first had it stored, a limit
refuses only what would grow, and whatever is invalid or cannot be read keeps what it last declared.

Only the limits connect one name with another. So a name is admitted again when one of its objects
or its stored form has changed, and when it is next in line for room below a limit.
"""

from collections import Counter
from collections.abc import Callable, Container, Generator, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import NamedTuple

from dnslb.api.codec import to_time
from dnslb.discovery.declaring_object import DeclaringObject
from dnslb.discovery.names.object_index import ObjectIndex, Readings
from dnslb.discovery.names.ownership import NO_EVIDENCE, Owner, OwnershipEvidence, choose_owner
from dnslb.discovery.refusal import Refusal, RefusalKind
from dnslb.model.balancers.allowed_addresses import target_problem
from dnslb.model.balancers.discovered_names import Declaration, Declarations, NameTable, source_id
from dnslb.model.balancers.source_scope import sources_for
from dnslb.model.changed_keys import changed_keys

type ReserveCapacity = Callable[[str, Declarations, Declarations], str]
"""Reserves the room that a name needs to change from its stored to its new declarations.

It returns "", or else the limit that this would exceed, as a clause.
"""
type _Queue = tuple[str, RefusalKind]
"""The names of one namespace that one kind of limit has refused."""
_FAILED_RETRIES_MAX: dict[RefusalKind, int] = {"table-limit": 1, "capacity": 5}
"""How many names of a queue may fail in one round. Capacity may suffice for a smaller name."""
type _Rank = tuple[bool, tuple[str, ...], str]
"""The order in which names get room: stored names first, then by the age of their objects."""


class _Offer(NamedTuple):
    """A declaration that a source currently makes."""

    created: str
    source: str
    declaration: Declaration
    uid: str


@dataclass(slots=True)
class _Claims:
    """The declarations that compete for one name."""

    name: str
    evidence: OwnershipEvidence
    stored: Declarations
    """Its stored declarations."""
    from_unread_sources: Declarations
    """Those of them whose source has not been read."""
    offers: list[_Offer]
    """The oldest first."""
    are_all_sources_read: bool
    """Whether every source that could declare the name for its namespace has been read."""
    standby_sources: Container[str] = ()
    """See `choose_owner`."""
    owner: Owner = field(default=Owner(""), init=False)
    """What `owner_claims` has chosen."""
    is_contested: bool = field(default=False, init=False)

    def owner_claims(self) -> Declarations:
        """Return the declarations of the namespace that keeps or gets the name."""
        claims = (*self.from_unread_sources, *(offer.declaration for offer in self.offers))
        namespaces = [claim.namespace for claim in claims if claim.namespace]
        owner = _namespace(self.stored)
        self.owner = choose_owner(
            self.name, self.stored, claims, self.evidence, self.standby_sources
        )
        self.is_contested |= self.owner.is_contested
        if self.owner.is_undecided and not self.stored:
            return ()  # A file that was admitted meanwhile would keep the name.
        if not self.are_all_sources_read and (owner not in namespaces if owner else not claims):
            # It may have moved to a source that cannot be read.
            claims = (*(claim for claim in self.stored if claim.namespace == owner), *claims)
        own_claims = {claim for claim in claims if _belongs_to(claim, self.owner.namespace)}
        return tuple(sorted(own_claims, key=lambda claim: claim[:4]))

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


class TableAdmission:
    """Admits the names of ``table``, one of all ``tables``, for as long as those stay the same.

    ``configured_names`` has the names in ``[lb]``.
    """

    def __init__(
        self, table: NameTable, tables: Sequence[NameTable], configured_names: Container[str]
    ) -> None:
        self._table = table
        self._configured_names = configured_names
        self._index = ObjectIndex(table, tables)
        self._stored: Mapping[str, Declarations] = {}
        self._namespace_counts = Counter[str]()
        # The stored names of each object, by its source's id and its identity.
        self._stored_by_object: dict[tuple[str, str], set[str]] = {}
        self._source_ids = {place: source_id(place) for place in table.sources}
        self._standby_sources = {
            source_id(source.place)
            for lb in table.templates
            for source in lb.sources
            if source.patterns[0].priority
        }
        # For each source that has been read, the ids under which its declarations are stored.
        self._stored_ids_by_place: dict[str, set[str]] | None = None
        self._changed_names: list[str] = []
        self._waiting: dict[str, tuple[_Rank, set[_Queue]]] = {}
        self._refusals_by_name: dict[str, list[Refusal]] = {}
        self._evidence = OwnershipEvidence()
        self.contested_names: set[str] = set()
        """The names whose owner depends on their addresses in DNS."""
        self.waiting_claims: dict[str, Declarations] = {}
        """For each undeclared but reserved name, the declarations of the namespace next in line."""

    def admit(
        self,
        stored: Mapping[str, Declarations],
        readings: Readings,
        reserve_capacity: ReserveCapacity,
        evidence: OwnershipEvidence = NO_EVIDENCE,
    ) -> Generator[None, None, dict[str, Declarations]]:
        """Return the changes to the table's ``stored`` names; () for an undeclared name.

        The generator yields after each small step, so that other tasks can run.
        """
        names = {*self._changed_names, *self._use_stored(stored)}
        names |= yield from self._use_readings(readings)
        names |= self._use_evidence(evidence)
        quota = _Quota(self._table, self._namespace_counts.copy(), reserve_capacity)
        claims_by_name: dict[str, _Claims] = {}
        for name in sorted(names):
            self._waiting.pop(name, None)
            claims_by_name[name] = self._collect_claims(name)
            if name in stored and not claims_by_name[name].owner_claims():
                quota.counts[_namespace(stored[name])] -= 1
            yield
        ranks = [_rank(name, claims) for name, claims in claims_by_name.items()]
        ranks += (rank for rank, _ in self._waiting.values())
        changes: dict[str, Declarations] = {}
        retries = _Retries()
        for *_, name in sorted(ranks):
            if name in self._waiting and not retries.is_open(self._waiting[name][1]):
                continue
            claims = claims_by_name.get(name) or self._collect_claims(name)
            declarations = self._admit_name(name, claims, quota)
            if declarations != claims.stored:
                changes[name] = declarations
            if name in self._waiting:
                retries.count_failure(self._waiting[name][1])
            yield
        self._changed_names = list(changes)
        return changes

    @property
    def refusals(self) -> list[Refusal]:
        """The refused declarations of the sources that have been read."""
        refusals = [*chain.from_iterable(self._index.host_refusals.values())]
        for (place, identity), obj in self._index.invalid_objects.items():
            name = "" if obj.label else identity
            is_kept = bool(self._stored_names_of(place, identity))
            refusals.append(Refusal(place, obj.label, name, obj.error, is_kept, uid=obj.uid))
        refusals += chain.from_iterable(self._refusals_by_name.values())
        return refusals

    def _use_stored(self, stored: Mapping[str, Declarations]) -> list[str]:
        """Take note of the stored names, and return those that have changed."""
        names = changed_keys(self._stored, stored)
        for name in names:
            old_claims = self._stored.get(name, ())
            new_claims = stored.get(name, ())
            self._namespace_counts[_namespace(old_claims)] -= bool(old_claims)
            self._namespace_counts[_namespace(new_claims)] += bool(new_claims)
            for key in {(claim.source, claim.label or name) for claim in old_claims}:
                self._stored_by_object[key].remove(name)
                if not self._stored_by_object[key]:
                    del self._stored_by_object[key]
            for key in {(claim.source, claim.label or name) for claim in new_claims}:
                self._stored_by_object.setdefault(key, set()).add(name)
        self._namespace_counts = +self._namespace_counts
        self._stored = dict(stored)
        return names

    def _use_readings(self, readings: Readings) -> Generator[None, None, set[str]]:
        """Take note of the objects, and return the names that their changes affect."""
        old_invalid_objects = dict(self._index.invalid_objects)
        names = yield from self._index.update(readings)
        places = [place for place in self._table.sources if place in readings]
        if self._stored_ids_by_place is None or places != list(self._stored_ids_by_place):
            names.update(self._stored, self.waiting_claims)
        stored_ids = {id_ for id_, _ in self._stored_by_object}
        # A source whose URL was edited succeeds those that the table no longer has.
        orphans = stored_ids.difference(self._source_ids.values())
        self._stored_ids_by_place = {
            place: stored_ids.intersection([self._source_ids[place]]) or orphans for place in places
        }
        for place, identity in changed_keys(old_invalid_objects, self._index.invalid_objects):
            names |= self._stored_names_of(place, identity)
        return names

    def _use_evidence(self, evidence: OwnershipEvidence) -> set[str]:
        """Take note of the evidence, and return the listed names for which it has changed."""
        old = self._evidence
        self._evidence = evidence
        names = {*changed_keys(old.reserved, evidence.reserved)}
        names.update(changed_keys(old.reserved_until, evidence.reserved_until))
        names.update(changed_keys(old.published or {}, evidence.published or {}))
        return {name for name in names if name in self._index.listings_by_name}

    def _stored_names_of(self, place: str, identity: str) -> set[str]:
        ids = (self._stored_ids_by_place or {}).get(place, ())
        return {name for id_ in ids for name in self._stored_by_object.get((id_, identity), ())}

    def _collect_claims(self, name: str) -> _Claims:
        """Return what competes for a name, and record what is refused before that."""
        stored = self._stored.get(name, ())
        places = self._stored_ids_by_place or {}
        read_ids = {self._source_ids[place] for place in places}
        namespace = _namespace(stored) if stored else self._evidence.reserved.get(name, "")
        unread_places = self._source_ids.keys() - places.keys()
        unread = tuple(c for c in stored if unread_places and c.source not in read_ids)
        is_complete = not (unread or sources_for(namespace, unread_places))
        offers = sorted(self._offers(name), key=lambda o: (o.created, o.declaration[:3]))
        offers = _with_targets(offers, stored, unread)
        self._refusals_by_name.pop(name, None)
        self._add_refusals(name, self._listing_refusals(name, offers))
        if name in self._configured_names:
            reason = "that name is configured in [lb]"
            self._add_refusals(name, (_refusal(o, name, reason, "configured") for o in offers))
            return _Claims(name, self._evidence, stored, (), [], are_all_sources_read=True)
        return _Claims(
            name, self._evidence, stored, unread, offers, is_complete, self._standby_sources
        )

    def _offers(self, name: str) -> Iterator[_Offer]:
        """Yield the declarations of a name. Those of an invalid object are its previous ones."""
        stored = self._stored.get(name, ())
        old_claims = {
            (place, claim.label or name): claim._replace(source=self._source_ids[place])
            for place, ids in (self._stored_ids_by_place or {}).items()
            for claim in stored
            if claim.source in ids
        }
        for (place, identity), claim in old_claims.items():
            if invalid_object := self._index.invalid_objects.get((place, identity)):
                yield _Offer(invalid_object.created, place, claim, invalid_object.uid)
        for place, obj, is_declared, _ in self._index.listings_by_name.get(name, {}).values():
            source = self._source_ids[place]
            old_claim = old_claims.get((place, obj.identity))
            if obj.error and stored and not old_claim:
                yield _Offer(obj.created, place, _placeholder(obj, source, stored), obj.uid)
            elif is_declared and not obj.error:
                targets = obj.targets or (old_claim.targets if old_claim else ())
                declaration = Declaration(source, obj.namespace, obj.label, obj.path, targets)
                yield _Offer(obj.created, place, declaration, obj.uid)

    def _listing_refusals(self, name: str, offers: Sequence[_Offer]) -> Iterator[Refusal]:
        """Yield the problems that the sources report for a name, given its usable ``offers``."""
        offering_objects = {
            (offer.source, offer.declaration.label)
            for offer in offers
            if not all(target_problem(t, self._table.networks) for t in offer.declaration.targets)
        }
        for place, obj, _, problems in self._index.listings_by_name.get(name, {}).values():
            is_kept = (place, obj.label) in offering_objects
            if obj.error:
                continue
            for _, kind, reason in problems:
                yield Refusal(
                    place, obj.label, name, reason, is_kept=is_kept, kind=kind, uid=obj.uid
                )
            if not (is_kept or problems):
                reason = "it has no address yet"
                yield Refusal(
                    place, obj.label, name, reason, is_kept=False, kind="no-address", uid=obj.uid
                )

    def _admit_name(self, name: str, claims: _Claims, quota: _Quota) -> Declarations:
        """Return the declarations of a name that fit, and record what is refused."""
        rank = _rank(name, claims)
        queues: set[_Queue] = set()
        proposal = claims.owner_claims()
        needs_room = bool(proposal)
        while needs_room and proposal != claims.stored:
            if (violation := quota.try_reserve(name, claims.stored, proposal)) is None:
                break
            queues.add((_namespace(proposal), violation[1]))
            offers, proposal = claims.refuse(proposal)
            self._add_refusals(name, (_refusal(o, name, *violation, claims.stored) for o in offers))
        self._waiting.pop(name, None)
        if queues:
            self._waiting[name] = (rank, queues)
        self.contested_names.discard(name)
        if claims.is_contested:
            self.contested_names.add(name)
        self._refuse_rivals(claims, proposal)
        return proposal

    def _refuse_rivals(self, claims: _Claims, admitted: Declarations) -> None:
        """Record the refusals of the namespaces that do not own a name."""
        name = claims.name
        owner = claims.owner.namespace
        self.waiting_claims.pop(name, None)
        if claims.owner.is_file:
            reason = "that name belongs to a targets file"
            offers = (offer for offer in claims.offers if offer.declaration.namespace)
            self._add_refusals(name, (_refusal(o, name, reason, "taken-by-file") for o in offers))
            return
        rivals = [o for o in claims.offers if owner and not _belongs_to(o.declaration, owner)]
        if not rivals:
            return
        if _namespace(admitted):
            reason = f"that name belongs to the namespace {owner}"
            self._add_refusals(name, (_refusal(offer, name, reason, "taken") for offer in rivals))
            return
        until_wall = self._evidence.reserved_until.get(name)
        ending = f"until {to_time(until_wall)}, " if until_wall else "until "
        ending += "ten minutes after it was last declared there"
        if not claims.are_all_sources_read:
            ending += ", and for as long as dnslb cannot read one of its sources"
        reason = f"that name is reserved for the namespace {owner} {ending}"
        refusals = (_refusal(offer, name, reason, "recently-taken") for offer in rivals)
        self._add_refusals(name, (refusal._replace(ending=ending) for refusal in refusals))
        if not admitted:
            declarations = [offer.declaration for offer in rivals]
            successor = declarations[0].namespace
            self.waiting_claims[name] = tuple(d for d in declarations if d.namespace == successor)

    def _add_refusals(self, name: str, refusals: Iterator[Refusal]) -> None:
        for refusal in refusals:
            self._refusals_by_name.setdefault(name, []).append(refusal)


class _Retries:
    """Ends the retries of a queue of refused names, once there is evidently no room for them."""

    def __init__(self) -> None:
        self._failure_counts = Counter[_Queue]()
        self._closed_queues: set[_Queue] = set()

    def is_open(self, queues: set[_Queue]) -> bool:
        return not queues <= self._closed_queues

    def count_failure(self, queues: set[_Queue]) -> None:
        for queue in queues:
            self._failure_counts[queue] += 1
            if self._failure_counts[queue] >= _FAILED_RETRIES_MAX[queue[1]]:
                self._closed_queues.add(queue)


def _rank(name: str, claims: _Claims) -> _Rank:
    return not claims.stored, tuple(offer.created for offer in claims.offers), name


def _placeholder(obj: DeclaringObject, source: str, stored: Declarations) -> Declaration:
    """Return a declaration without targets, for a stored name that an invalid object lists."""
    match = max(stored, key=lambda claim: (claim.source == source, bool(claim.path)))
    return Declaration(source, obj.namespace, obj.label, match.path, ())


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


class _Quota(NamedTuple):
    """The limits on a table's names."""

    table: NameTable
    counts: Counter[str]
    """The number of names of each namespace."""
    reserve_capacity: ReserveCapacity

    def try_reserve(
        self, name: str, old_claims: Declarations, new_claims: Declarations
    ) -> tuple[str, RefusalKind] | None:
        """Count a name's new declarations, or else return the limit that they exceed."""
        namespace = _namespace(new_claims)
        limit = self.table.namespace_names_max
        if not old_claims and self.counts.total() >= self.table.names_max:
            return f"the table has reached max-names ({self.table.names_max})", "table-limit"
        if namespace not in ("", _namespace(old_claims)) and self.counts[namespace] >= limit:
            return f"the namespace has reached max-names-per-namespace ({limit})", "table-limit"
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
    offer: _Offer, name: str, reason: str, kind: RefusalKind, stored: Declarations = ()
) -> Refusal:
    is_kept = any(claim[:3] == offer.declaration[:3] for claim in stored)
    return Refusal(
        offer.source,
        offer.declaration.label,
        name,
        reason,
        is_kept=is_kept,
        kind=kind,
        uid=offer.uid,
    )
