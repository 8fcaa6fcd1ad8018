"""Zone data returned by a DNS service, and its interpretation for the managed names. No I/O.

A managed name with unparsable records, or with more than plain records (a vendor's alias or a
delegation), is marked as blocked. It is never treated as having no records.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from dnslb.advice.proxied_names import last_record_blocker
from dnslb.errors import OutcomeUnknown, ProviderConflict
from dnslb.model.balancers.loadbalancer import address_of
from dnslb.model.cname import ADDRESS_RTYPES, CNAME
from dnslb.model.dns.readiness import Blocker, WriteBlocked
from dnslb.model.dns.records import RecordAttributes, RRset, RRsetChange, RRsetKey, WriteReceipt
from dnslb.model.dns.wildcards import Wildcard
from dnslb.model.election.lease import FencingToken
from dnslb.model.names import ancestors, is_within, marker_name
from dnslb.providers.common import marker
from dnslb.providers.common.cname import (
    cname_conflict,
    conflict_error,
    normalize_target,
    other_records_conflict,
)
from dnslb.providers.common.readiness_trial import block_names, find_blockers, trial_withdrawal
from dnslb.providers.common.steering import UNDO_ADVICE

VALUE_EXCERPT_MAX = 60
_ALIASES = frozenset({"ALIAS", "LUA", "PROCEED", "PROCEED_MUC", "URLFWD"})
"""Vendor-specific record types that take a name's addresses from elsewhere."""


@dataclass(frozen=True, slots=True)
class ServiceRecord:
    """One DNS record, as read from a service."""

    name: str
    """The absolute name, normalized by `to_name`."""
    rtype: str
    ttl: int
    value: str
    raw: object = field(default=None, compare=False, repr=False)
    """The service's original representation, for APIs that need it back to delete the record."""
    attributes: str | None = None
    """What else the service stores for the record (see `RecordAttributes`); None if nothing can be.
    """


@dataclass(frozen=True, slots=True)
class ZoneContents:
    """The raw result of reading a zone from a service."""

    records: Sequence[ServiceRecord]
    """All records at the requested names."""
    record_count: int
    """The number of records in the whole zone, or a lower bound of at least 1."""
    refused: Mapping[str, Blocker] = field(default_factory=dict)
    """Names that cannot be written for a service-specific reason."""
    service_data: object = field(default=None, compare=False, repr=False)
    """Opaque service-specific data from this read, passed back to the service with a change."""
    blocker: Blocker | None = None
    """A reason why failover would not work anywhere in this zone, or None.

    Writes are still attempted, because they do no harm.
    """
    wildcards: Mapping[str, Wildcard] = field(default_factory=dict)
    """The wildcards that cover the requested names, as returned by `find_wildcards`."""
    proxied: frozenset[str] = frozenset()
    """The names whose traffic the service proxies; see `ZoneReading.proxied`."""
    no_cname: Mapping[str, Blocker] = field(default_factory=dict)
    """Names at which no CNAME may be written, for a reason that ``records`` do not show."""
    allows_proxied_apex: bool = False
    """Whether the apex may have a proxied CNAME, for which the service returns addresses."""
    ttl_min: int = 0
    """See `ZoneReading.ttl_min`."""
    is_proxy_paused: bool = False
    """See `ZoneReading.is_proxy_paused`."""
    replica_cache_s: int = 0
    """See `ZoneReading.replica_cache_s`."""
    unserved_attributes: Mapping[RRsetKey, RecordAttributes] = field(default_factory=dict)
    """The attributes of records that the service stores, but that are not in ``records``."""


@dataclass(frozen=True, slots=True)
class RRsetEdit:
    """A change to one RRset: replace its ``old_rrs`` records with ``values``.

    If ``values`` is empty, the RRset is deleted.
    """

    key: RRsetKey
    old_rrs: tuple[ServiceRecord, ...]
    ttl: int
    values: tuple[str, ...]
    proxied: bool | None = None
    """Whether new records must be proxied; None if the name's setting is unknown."""
    attributes: RecordAttributes = ()
    """See `RRsetChange.attributes`."""


def names_to_read(zone: str, names: Iterable[str]) -> frozenset[str]:
    """Return ``names``, the marker's name, and the ancestors at which a delegation could be."""
    ancestor_names = {ancestor for name in names for ancestor in ancestors(name, zone)}
    return frozenset({*names, *ancestor_names, marker_name(zone)})


class ZoneSnapshot:
    """A parsed snapshot of the relevant part of a zone: the records at ``names`` and the marker.

    ``service_name`` is the service's name, for messages.
    """

    def __init__(
        self, service_name: str, zone: str, names: frozenset[str], contents: ZoneContents
    ) -> None:
        self.zone = zone
        self.names = names
        self.contents = contents
        self.marker = RRsetKey(marker_name(zone), "TXT")
        # The names that cannot be written, with the reason.
        self.refused: dict[str, Blocker] = {}
        # The target of each name that has a CNAME or a vendor-specific alias record.
        self.cnames: dict[str, str] = {}
        # The record types that exist at each of ``names`` that has any.
        self.rtypes_by_name: dict[str, set[str]] = {}
        self._service = service_name
        self._records: dict[RRsetKey, list[ServiceRecord]] = {}
        for record in contents.records:
            self._add_record(record)
        self.refused |= {name: reason for name, reason in contents.refused.items() if name in names}
        self.rrsets = {key: _build_rrset(key, self._records[key]) for key in sorted(self._records)}
        marker_rrset = self.rrsets.pop(self.marker, None)
        self.marker_texts = () if marker_rrset is None else marker_rrset.values

    def _add_record(self, record: ServiceRecord) -> None:
        name, rtype = key = RRsetKey(record.name, record.rtype)
        if key == self.marker:
            self._store_record(record, _strip_quotes(record.value))
        elif rtype == "NS" and name != self.zone:
            self._block_names_below(name, f"is at or below the NS records of {name}")
        elif rtype == "DNAME":
            self._block_names_below(name, f"is below the DNAME record of {name}", except_name=name)
        if name not in self.names:
            return
        self.rtypes_by_name.setdefault(name, set()).add(rtype)
        if rtype in ADDRESS_RTYPES:
            self._add_address(key, record)
        elif rtype == CNAME:
            self.cnames[name] = record.value.removesuffix(".")
            self._store_record(record, normalize_target(record.value))
        elif rtype in _ALIASES or "/" in rtype:  # A slash marks a vendor type, as in Route53/ALIAS.
            self.cnames[name] = record.value.removesuffix(".")
            fix = "delete that record, or remove the name from dnslb"
            self.refused[name] = Blocker(
                f"{name} has a record of type {rtype} at {self._service}, which cannot coexist "
                "with dnslb's address records",
                f"{UNDO_ADVICE}; otherwise {fix}" if rtype == "LUA" else fix,
            )

    def _block_names_below(self, zone_cut: str, reason: str, except_name: str = "") -> None:
        """Block all managed names at or below ``zone_cut``, except for ``except_name``."""
        for name in self.names - {except_name}:
            if is_within(name, zone_cut):
                self.refused[name] = Blocker(
                    f"{name} {reason}, so the zone {self.zone} does not serve it",
                    f"delete that record at {zone_cut}, or remove the name from dnslb",
                )

    def _add_address(self, key: RRsetKey, record: ServiceRecord) -> None:
        address = address_of(record.value, key.rtype)
        if address is None:
            excerpt = record.value[:VALUE_EXCERPT_MAX]
            cause = f"{key} has the invalid address {excerpt!r} at {self._service}"
            self.refused[key.name] = Blocker(cause, "correct the record manually")
            address = record.value
        self._store_record(record, address)

    def _store_record(self, record: ServiceRecord, value: str) -> None:
        """Store ``record``, using ``value``, the normalized form of its value."""
        normalized_record = record if value == record.value else replace(record, value=value)
        self._records.setdefault(RRsetKey(record.name, record.rtype), []).append(normalized_record)

    def attributes(self, keys: Iterable[RRsetKey]) -> dict[RRsetKey, RecordAttributes]:
        """Return the record attributes of those RRsets in ``keys`` that have any."""
        attributes_by_key = {}
        for key in keys:
            records = self._records.get(key, ())
            by_value = dict(self.contents.unserved_attributes.get(key, ()))
            by_value |= {r.value: r.attributes for r in records if r.attributes is not None}
            if by_value:
                attributes_by_key[key] = tuple(sorted(by_value.items()))
        return attributes_by_key

    @property
    def token(self) -> FencingToken | None:
        """The token of the newest ownership marker, or None if the zone has no marker.

        Raises `ProviderRefusal` if the markers are invalid or conflict with each other.
        """
        return marker.newest_token(self.zone, self.marker_texts)

    def cname_conflict(self, name: str) -> Blocker | None:
        """Return why ``name`` cannot hold a CNAME, or None if it can."""
        rtypes = self.rtypes_by_name.get(name, set())
        may_be_proxied = name in self.contents.proxied or CNAME not in rtypes
        if name == self.zone and self.contents.allows_proxied_apex and may_be_proxied:
            # Clients never see this CNAME, so only address records are in its way.
            conflict = other_records_conflict(name, rtypes.intersection(ADDRESS_RTYPES))
        else:
            conflict = cname_conflict(name, self.zone, rtypes)
        if conflict is not None and name != self.zone:
            # Prefer the service's own reason, because its fix may have to come first.
            conflict = self.contents.refused.get(name, conflict)
        conflict = conflict or self.contents.no_cname.get(name)
        return conflict and replace(conflict, is_conflict=True)

    # ---------------------------------------------------------------------- before and after

    def make_edit(self, key: RRsetKey, ttl: int, values: Iterable[str]) -> RRsetEdit:
        return RRsetEdit(key, tuple(self._records.get(key, ())), ttl, tuple(values))

    def edits(self, changes: Iterable[RRsetChange]) -> list[RRsetEdit]:
        """Convert the ``changes`` of a plan into edits of this zone's records.

        Raises `ProviderRefusal` if a name is blocked, and `ProviderConflict` if the records differ
        from what the plan expects.
        """
        edits = []
        changes = list(changes)
        self._check_proxied_removals(changes)
        for change in changes:
            name = change.key.name
            rrset = change.after
            is_cname = change.key.rtype == CNAME
            if is_cname and rrset is not None and (conflict := self.cname_conflict(name)):
                raise conflict_error(conflict, self.zone)
            if (blocker := self.refused.get(name)) is not None:
                raise WriteBlocked(blocker, f"nothing was written to {self.zone}: {blocker}")
            if self.rrsets.get(change.key) != change.before:
                raise ProviderConflict(
                    f"{change.key} in {self.zone} has changed since it was read, so nothing "
                    "was written"
                )
            if rrset is not None and not is_cname and name in self.cnames:
                raise ProviderConflict(
                    f"{name} in {self.zone} has become a CNAME since it was read, so nothing was "
                    "written"
                )
            edit = self.make_edit(change.key, *((rrset.ttl, rrset.values) if rrset else (0, ())))
            is_proxied = name in self.contents.proxied or change.proxied
            edits.append(replace(edit, proxied=is_proxied, attributes=change.attributes))
        return edits

    def _check_proxied_removals(self, changes: Sequence[RRsetChange]) -> None:
        """Raise `WriteBlocked` if ``changes`` remove the last address of a name whose traffic the
        service proxies (such as Cloudflare), unless the operator released that name.
        """
        removed_names = {c.key.name for c in changes if c.after is None and c.cause != "release"}
        for name in sorted(removed_names & self.contents.proxied):
            new_rrsets_by_key = self.rrsets | {change.key: change.after for change in changes}
            if not any(new_rrsets_by_key.get(RRsetKey(name, rtype)) for rtype in ADDRESS_RTYPES):
                blocker = last_record_blocker(name)
                raise WriteBlocked(blocker, f"nothing was written to {self.zone}: {blocker}")

    def trial_withdrawals(self, names: Collection[str]) -> list[RRsetChange]:
        """Return a simulated address withdrawal for each RRset at ``names``, to test that failover
        works.

        RRsets that cannot coexist with the other records at their name are skipped.
        """
        keys = (key for key in self.rrsets if key.name in names and not self._has_conflict(key))
        return [trial_withdrawal(self.rrsets[key]) for key in keys]

    def _has_conflict(self, key: RRsetKey) -> bool:
        if key.rtype == CNAME:
            return self.cname_conflict(key.name) is not None
        return key.name in self.cnames

    def blockers(self, names: Collection[str]) -> dict[RRsetKey, Blocker]:
        """Return the RRsets at ``names`` that could not fail over, each with the reason."""
        zone_blocker = self.contents.blocker
        zone_blockers_by_key = {} if zone_blocker is None else block_names(names, zone_blocker)
        for name, blocker in self.refused.items():
            if name in names:  # Report a blocked name even if it has no addresses yet.
                zone_blockers_by_key |= block_names([name], blocker)
        trials = self.trial_withdrawals(names)
        return zone_blockers_by_key | find_blockers(trials, lambda change: self.edits([change]))

    def confirm_changes(self, changes: Sequence[RRsetChange], *, keeps_ttls: bool) -> WriteReceipt:
        """Return the receipt for ``changes`` if this snapshot, read after the write, shows them.

        If the service stored a different TTL, the receipt carries a notice. With ``keeps_ttls``, an
        RRset that still has its old TTL counts as not yet written. Raises `OutcomeUnknown` if no
        change is visible yet, and `ProviderConflict` for any other mismatch.
        """
        stored_rrsets = [self.rrsets.get(change.key) for change in changes]
        for change, rrset in zip(changes, stored_rrsets, strict=True):
            is_pending = keeps_ttls and rrset == change.before != change.after
            if _rrset_values(rrset) != _rrset_values(change.after) or is_pending:
                raise self._mismatch_error(changes, stored_rrsets, change.key)
        present_rrsets = tuple(rrset for rrset in stored_rrsets if rrset is not None)
        notices = _ttl_notices(changes, stored_rrsets, self.contents.proxied)
        proxied_names = self.contents.proxied.intersection(change.key.name for change in changes)
        return WriteReceipt(rrsets=present_rrsets, notices=tuple(notices), proxied=proxied_names)

    def _mismatch_error(
        self, changes: Sequence[RRsetChange], stored_rrsets: Sequence[RRset | None], key: RRsetKey
    ) -> OutcomeUnknown | ProviderConflict:
        if stored_rrsets == [change.before for change in changes]:
            return OutcomeUnknown(
                f"{self._service} accepted the update of {self.zone} but still returns the old "
                "records; the zone will be read again"
            )
        return ProviderConflict(
            f"{key} in {self.zone} differs from what dnslb just wrote: another writer is "
            "changing it too"
        )


def _strip_quotes(value: str) -> str:
    """Strip the surrounding quotes that only some services put on TXT values."""
    if len(value) >= 2 and value[0] == value[-1] == '"':
        return value[1:-1]
    return value


def _build_rrset(key: RRsetKey, records: Iterable[ServiceRecord]) -> RRset:
    ttl = min(record.ttl for record in records)
    return RRset(key, ttl, tuple(sorted({record.value for record in records})))


def _rrset_values(rrset: RRset | None) -> tuple[str, ...]:
    return () if rrset is None else rrset.values


def _ttl_notices(
    changes: Iterable[RRsetChange],
    stored_rrsets: Iterable[RRset | None],
    proxied_names: Collection[str],
) -> Iterator[str]:
    for change, rrset in zip(changes, stored_rrsets, strict=True):
        if change.key.name in proxied_names:
            continue  # The TTL of a proxied name is fixed, and does not delay a failover.
        if rrset is not None and change.after is not None and rrset.ttl != change.after.ttl:
            yield (
                f"the provider stored {change.key} with TTL {rrset.ttl} instead of "
                f"{change.after.ttl}; set ttl = {rrset.ttl} for this name"
            )
