"""Reads a zone from its primary server by queries or a transfer, and confirms the result.

Query responses can differ from the zone's contents: a wildcard answers for names that do not exist,
and an inline-signed zone answers from a copy that lags behind the one being updated. A response
that cannot be interpreted is an error, never an empty result.
"""

from collections.abc import AsyncIterator, Collection, Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

import dns.rcode
import trio

from dnslb.api.text import join_limited
from dnslb.errors import ProviderError, ProviderRefusal, ProviderTemporary
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import RRsetKey
from dnslb.model.names import is_within
from dnslb.net.dns import wire
from dnslb.providers.bind.connections import (
    PARALLEL_QUERIES_MAX,
    PIPELINE_MAX,
    RESPONSE_S_MAX,
    ConnectionLost,
    DnsConnection,
    DnsServerClient,
)
from dnslb.providers.bind.primary_server import (
    UNMET,
    PrimaryServer,
    delegation_error,
    query_error,
    transfer_error,
    tsig_error,
    update_error,
)
from dnslb.providers.bind.update_messages import DynamicUpdate, MessageTooLarge, Prerequisite

ADDRESS_TYPES = ("A", "AAAA")
_ROOT_NAME = b"\0"


@dataclass(frozen=True, slots=True)
class WireRRset:
    """An RRset in wire format. Without ``rdatas``, the RRset is known not to exist."""

    ttl: int = 0
    rdatas: tuple[bytes, ...] = ()


@dataclass(frozen=True, slots=True)
class QueryResult:
    """The result of querying one name and record type."""

    records: WireRRset = WireRRset()
    alias: WireRRset = WireRRset()
    """The CNAME record at the name, if there is one."""
    target: str = ""
    """The CNAME's target, as text."""
    is_from_dname: bool = False
    """Whether the CNAME was synthesized from a DNAME, and so is not stored in the zone."""
    zone_error: str = ""
    """If the name belongs to another zone, the message that explains it; otherwise empty."""


@dataclass(frozen=True, slots=True)
class AuthoritativeZone:
    """An SOA lookup result: the server is authoritative for the name, in the zone ``name``."""

    name: str


@dataclass(frozen=True, slots=True)
class NotAuthoritative:
    """An SOA lookup result: the server is not authoritative for the name."""

    zone_cut: str | None
    """The delegation point at or above the queried name, if the server knows of one."""


class AliasedName:
    """An SOA lookup result: the name has a CNAME or is below a DNAME, so it is not an apex."""


def interpret_response(
    server: PrimaryServer, zone: str, name: str, rtype: str, response: wire.DnsResponse
) -> QueryResult:
    """Interpret the response to a query for ``name``; raise `ProviderError` if it is unusable.

    Records are accepted only with the AA bit, and an empty response only with the zone's SOA (RFC
    2308 2). A problem that affects only this name is returned rather than raised, so that other
    names can still be read.
    """
    if response.rcode not in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN):
        raise query_error(server, zone, response.rcode)
    owner = wire.encode_name(name)
    rtype_code = wire.RTYPES[rtype]
    if not response.flags & wire.AUTHORITATIVE:
        zone_cut = _delegation_point(response, owner)
        if zone_cut is not None and is_within(zone_cut, zone) and zone_cut != zone:
            return QueryResult(zone_error=str(delegation_error(server, name, zone_cut, zone)))
        raise ProviderRefusal(
            f"the server {server} is not authoritative for {name} in {zone}; check that it is "
            "the zone's primary, and that the TSIG key selects the right view"
        )
    is_dname = _is_below_dname(response, owner)
    for rrset in response.answer:
        if rrset.owner == owner and rrset.rtype == rtype_code:
            return QueryResult(records=WireRRset(rrset.ttl, rrset.rdatas))
        if rrset.owner == owner and rrset.rtype == wire.CNAME:
            alias = WireRRset(rrset.ttl, rrset.rdatas)
            return QueryResult(alias=alias, target=_target(rrset.rdatas[0]), is_from_dname=is_dname)
    soa_owner = _soa_owner(response.authority)
    if soa_owner is None:
        raise ProviderTemporary(
            f"the server {server} returned an invalid response for {name} {rtype}: it has "
            "neither records nor an SOA"
        )
    if soa_owner != wire.encode_name(zone):
        return QueryResult(zone_error=moved_name_message(name, zone, wire.decode_name(soa_owner)))
    return QueryResult()


def zone_from_soa_response(
    server: PrimaryServer, name: str, response: wire.DnsResponse
) -> AuthoritativeZone | NotAuthoritative | AliasedName:
    """Determine the zone of ``name`` from the response to an SOA query.

    The caller must handle REFUSED itself.
    """
    if response.rcode not in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN):
        raise query_error(server, name, response.rcode)
    owner = wire.encode_name(name)
    if not response.flags & wire.AUTHORITATIVE:
        return NotAuthoritative(_delegation_point(response, owner))
    if _is_below_dname(response, owner) or response.find_by_owner(owner, wire.CNAME) is not None:
        return AliasedName()
    apex = _soa_owner(response.answer) or _soa_owner(response.authority)
    if apex is None or not _is_subdomain(owner, apex):
        raise ProviderTemporary(
            f"the server {server} returned no SOA record in its response for {name} SOA"
        )
    return (
        NotAuthoritative(None) if apex == _ROOT_NAME else AuthoritativeZone(wire.decode_name(apex))
    )


def moved_name_message(name: str, zone: str, actual_zone: str | None) -> str:
    """Return the message for a name that has moved from ``zone`` to its subzone ``actual_zone``.

    Raises `ProviderRefusal` if ``actual_zone`` is not a subzone, which means that ``zone`` is gone.
    """
    location = f"in the zone {actual_zone}" if actual_zone else "elsewhere"
    message = (
        f"{name} is no longer in {zone} (it is now {location}), so nothing was written; dnslb "
        "will look up which zone to update"
    )
    if actual_zone is None or not is_within(actual_zone, zone):
        raise ProviderRefusal(message)
    return message


def unconfirmed_blocker(server: PrimaryServer, zone: str) -> Blocker:
    """Return the possible causes of `ObservedRecords.unconfirmed`."""
    return Blocker(
        f"the server {server} returns records that do not match its stored copy of {zone}, so it "
        "would reject an update of them",
        "PowerDNS compares records as text, so store each IPv6 address there in its shortest form "
        "(2001:db8::1, not 2001:db8:0:0::1). If named logs 'no active private keys', restore the "
        "zone's DNSSEC keys and restart named. Otherwise, find what keeps changing the records",
    )


def _delegation_point(response: wire.DnsResponse, owner: bytes) -> str | None:
    """Return the delegation point at or above ``owner`` in a referral, or None."""
    for rrset in response.authority:
        if rrset.rtype == wire.NS and _is_subdomain(owner, rrset.owner):
            return None if rrset.owner == _ROOT_NAME else wire.decode_name(rrset.owner)
    return None


def _is_below_dname(response: wire.DnsResponse, owner: bytes) -> bool:
    return any(
        rrset.rtype == wire.DNAME and rrset.owner != owner and _is_subdomain(owner, rrset.owner)
        for rrset in response.answer
    )


def _soa_owner(section: tuple[wire.ParsedRRset, ...]) -> bytes | None:
    return next((r.owner for r in section if r.rtype == wire.SOA), None)


def _target(rdata: bytes) -> str:
    return wire.decode_name(rdata).lower()


def _is_subdomain(name: bytes, ancestor: bytes) -> bool:
    """Return whether the wire-format ``name`` equals ``ancestor`` or is a subdomain of it."""
    while len(name) > len(ancestor):
        name = name[name[0] + 1 :]
    return name == ancestor


NAMES_PER_BATCH = 150
"""The number of names confirmed per message; more would block the event loop and `named` too long.
"""
ITEMS_PER_CHECKPOINT = 500
"""The number of cheap items (microseconds each) to process before yielding to the event loop."""
RETRY_DELAYS_S = (0.0, 0.02, 0.1, 0.5, 1.0)
"""The delay before each retry for unconfirmed records.

An inline-signed zone lags by milliseconds.
"""
_INCONCLUSIVE_RCODES = (dns.rcode.REFUSED, dns.rcode.NOTIMP, dns.rcode.NOTAUTH)
_PROBE_PREFIX = "x.*."
"""Makes a name that no wildcard matches if the name after this prefix exists (RFC 4592 3.3.1).

Even that name's own wildcard does not match, because a wildcard does not cover its subdomains.
"""


type RtypesByName = Mapping[str, tuple[str, ...]]
"""The record types to query, by name."""


@dataclass(slots=True)
class ObservedRecords:
    """The results of querying a set of names in one zone, by name and record type."""

    rtypes: RtypesByName
    found: dict[tuple[str, str], QueryResult] = field(default_factory=dict)
    is_transferred: bool = False
    """Whether all results come from a zone transfer, so that none can come from a wildcard."""
    unconfirmed: frozenset[RRsetKey] = frozenset()
    """The RRsets that the server returns like this, but that fail as prerequisites of an update."""

    def other_zone_message(self, name: str) -> str:
        """Return the message if ``name`` belongs to another zone, or "" if it is in this one."""
        for rtype in self.rtypes[name]:
            if reason := self.found[name, rtype].zone_error:
                return reason
        return ""

    def records(self, name: str, rtype: str) -> WireRRset:
        is_hidden = self.alias_result(name) or self.other_zone_message(name)
        return WireRRset() if is_hidden else self.found[name, rtype].records

    def alias_result(self, name: str) -> QueryResult | None:
        """Return the query result with the CNAME at ``name``, or None if it has no CNAME."""
        if self.other_zone_message(name):
            return None
        for rtype in self.rtypes[name]:
            if (result := self.found[name, rtype]).alias.rdatas:
                return result
        return None

    def prerequisites(self, names: Iterable[str]) -> list[Prerequisite]:
        """Return update prerequisites that hold only if the zone matches these results."""
        own_names = (name for name in names if not self.other_zone_message(name))
        return [prerequisite for name in own_names for prerequisite in self._prerequisites_of(name)]

    def _prerequisites_of(self, name: str) -> Iterator[Prerequisite]:
        alias_result = self.alias_result(name)
        if alias_result is None:
            all_rdatas = {rtype: self.records(name, rtype).rdatas for rtype in self.rtypes[name]}
            for rtype, rdatas in all_rdatas.items():
                yield Prerequisite(name, rtype, rdatas)
            if not any(all_rdatas.values()):  # Only a name without addresses can have a CNAME.
                yield Prerequisite(name, "CNAME")
        elif not alias_result.is_from_dname:
            yield Prerequisite(name, "CNAME", alias_result.alias.rdatas)

    def replace_result(self, name: str, rtype: str, result: QueryResult) -> None:
        """Replace the result for one record type of ``name``, or for all types if it is CNAME."""
        for key in [(name, t) for t in self.rtypes[name] if rtype in (t, "CNAME")]:
            self.found[key] = result


class PrimaryZoneReader:
    """Reads records from the primary server with non-recursive queries.

    All results are sent back to the primary as the prerequisites of a no-op update, and names whose
    prerequisites fail are read again. This confirms absent records too. If the server refuses such
    updates, as for a frozen zone, further queries show which results came from a wildcard.
    """

    def __init__(self, client: DnsServerClient) -> None:
        self._client = client

    async def find_zone(self, name: str) -> str | None:
        """Return the zone that contains ``name`` by querying its SOA; None if it is not served."""
        server = self._client.server
        candidate = name
        while candidate:
            response = await self._client.query(partial(wire.encode_query, candidate, "SOA"))
            if response.rcode == dns.rcode.REFUSED:
                await self._raise_if_queries_denied(candidate)
                return None
            match zone_from_soa_response(server, candidate, response):
                case AliasedName():
                    candidate = _parent_name(candidate)
                case NotAuthoritative(zone_cut):
                    await self._raise_if_delegated(name, zone_cut)
                    return None
                case AuthoritativeZone(zone):
                    return zone
        return None

    async def read_records(self, zone: str, rtypes_by_name: RtypesByName) -> ObservedRecords:
        """Query and confirm the given record types, and any CNAME, at each name.

        Raises `ProviderTemporary` unless all of them are confirmed.
        """
        records = await self.query_records(zone, rtypes_by_name)
        await self.confirm_records(zone, records)
        if records.unconfirmed:
            names_text = join_limited(sorted({key.name for key in records.unconfirmed}), 3)
            blocker = unconfirmed_blocker(self._client.server, zone)
            raise ProviderTemporary(f"cannot read {names_text} reliably: {blocker}")
        return records

    async def query_records(self, zone: str, rtypes_by_name: RtypesByName) -> ObservedRecords:
        """Query the given record types at each name. The result needs `confirm_records`."""
        records = ObservedRecords(rtypes_by_name)
        await self._query_names(zone, records, rtypes_by_name)
        return records

    async def confirm_records(
        self, zone: str, records: ObservedRecords, known_unconfirmed: Container[RRsetKey] = ()
    ) -> None:
        """Verify the query results in ``records`` with a no-op update, and correct them in place.

        An update's prerequisites are checked against the zone that updates modify, which may differ
        from what queries return. The RRsets for which the two still differ after several attempts
        become ``records.unconfirmed``. Those in ``known_unconfirmed`` get only one retry, so that
        they do not delay every read of the zone.
        """
        suspect_names: Collection[str] = records.rtypes
        for pause_s in RETRY_DELAYS_S:
            failures = await self._all_failed_prerequisites(zone, records, suspect_names)
            if failures is None:
                await self._drop_wildcard_answers(zone, records)
            records.unconfirmed = frozenset(RRsetKey(c.name, c.rtype) for c in failures or ())
            if not failures:
                return
            if pause_s and all(key in known_unconfirmed for key in records.unconfirmed):
                return
            names_to_requery = [
                c.name for c in failures if not await self._drop_if_synthesized(zone, c, records)
            ]
            if names_to_requery:
                await trio.sleep(pause_s)
                await self._query_names(zone, records, names_to_requery)
            suspect_names = dict.fromkeys(prerequisite.name for prerequisite in failures)

    async def prerequisites_hold(self, zone: str, prerequisites: list[Prerequisite]) -> bool | None:
        """Return whether all ``prerequisites`` hold, by sending them in a no-op update.

        Returns None if the server refuses to evaluate them. May raise `MessageTooLarge`.
        """
        update = DynamicUpdate(zone)
        update.require(*prerequisites)
        response = await self._client.query(update.to_dry_run_wire)
        rcode = response.rcode
        if rcode in UNMET:
            return False
        if rcode in _INCONCLUSIVE_RCODES:
            return None
        if rcode != dns.rcode.NOERROR:
            raise update_error(self._client.server, zone, rcode, uses_marker=False)
        return True

    async def find_wildcard_matches(self, zone: str, names: Collection[str]) -> set[str]:
        """Return those of ``names`` that a wildcard answers for, using only queries.

        This is the fallback for a server that refuses to evaluate prerequisites. Raises
        `ProviderError` if the result cannot be determined.
        """
        wildcard_of = {name: f"*.{_parent_name(name)}" for name in names if name != zone}
        wildcards = await self.find_resolvable_names(zone, set(wildcard_of.values()))
        probes = {_PROBE_PREFIX + name: name for name, w in wildcard_of.items() if w in wildcards}
        for name in probes.values():
            if len(wire.encode_name(name)) + len(_PROBE_PREFIX) > wire.NAME_BYTES_MAX:
                raise ProviderTemporary(
                    f"cannot tell whether {name} exists or a wildcard answers for it, because the "
                    f"server {self._client.server} refuses updates of {zone}; if the zone is "
                    f"frozen, run 'rndc thaw {zone}'"
                )
        return {probes[probe] for probe in await self.find_resolvable_names(zone, probes)}

    async def find_resolvable_names(self, zone: str, names: Iterable[str]) -> set[str]:
        """Return those of ``names`` that exist in ``zone`` or match one of its wildcards."""
        remaining_names = iter(names)
        answered_names = set[str]()
        while batch := list(islice(remaining_names, PIPELINE_MAX)):
            # The server does not follow an alias for a CNAME query, so NXDOMAIN is about the name.
            queries = [partial(wire.encode_query, name, "CNAME") for name in batch]
            replies = await self._client.query_all(queries)
            for name, response in zip(batch, replies, strict=True):
                result = interpret_response(self._client.server, zone, name, "CNAME", response)
                is_outside = result.zone_error or _is_below_dname(response, wire.encode_name(name))
                if response.rcode == dns.rcode.NOERROR and not is_outside:
                    answered_names.add(name)
        return answered_names

    async def _drop_wildcard_answers(self, zone: str, observed_records: ObservedRecords) -> None:
        """Discard the query results that came from a wildcard, without using an update."""
        if observed_records.is_transferred:
            return
        answered_names = {
            name
            async for (name, _), result in with_checkpoints(observed_records.found.items())
            if result.records.rdatas or result.alias.rdatas
        }
        for name in await self.find_wildcard_matches(zone, answered_names):
            observed_records.replace_result(name, "CNAME", QueryResult())

    async def _query_names(
        self, zone: str, observed_records: ObservedRecords, names: Iterable[str]
    ) -> None:
        observed_records.is_transferred = False
        keys = [(name, rtype) for name in names for rtype in observed_records.rtypes[name]]
        if len(keys) <= PIPELINE_MAX:
            await self._query_batch(zone, observed_records, keys)
            return
        remaining_keys = iter(keys)
        errors = list[ProviderError]()

        async def query_worker(nursery: trio.Nursery) -> None:
            while batch := list(islice(remaining_keys, PIPELINE_MAX)):
                try:
                    await self._query_batch(zone, observed_records, batch)
                except ProviderError as error:
                    errors.append(error)
                    nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for _ in range(min(PARALLEL_QUERIES_MAX, len(keys))):
                nursery.start_soon(query_worker, nursery)
        if errors:
            raise errors[0]

    async def _query_batch(
        self, zone: str, observed_records: ObservedRecords, keys: list[tuple[str, str]]
    ) -> None:
        if keys:
            responses = await self._client.query_all(
                [partial(wire.encode_query, *key) for key in keys]
            )
            for (name, rtype), response in zip(keys, responses, strict=True):
                result = interpret_response(self._client.server, zone, name, rtype, response)
                observed_records.found[name, rtype] = result

    async def _all_failed_prerequisites(
        self, zone: str, records: ObservedRecords, names: Iterable[str]
    ) -> list[Prerequisite] | None:
        remaining_names = iter(names)
        failures = list[Prerequisite]()
        while batch := list(islice(remaining_names, NAMES_PER_BATCH)):
            batch_failures = await self.failed_prerequisites(zone, records.prerequisites(batch))
            if batch_failures is None:
                return None
            failures += batch_failures
        return failures

    async def failed_prerequisites(
        self, zone: str, prerequisites: list[Prerequisite]
    ) -> list[Prerequisite] | None:
        """Return the prerequisites that fail, found by bisection.

        Returns None if the server refuses to evaluate them.
        """
        try:
            all_hold = not prerequisites or await self.prerequisites_hold(zone, prerequisites)
            if all_hold is not False:
                return [] if all_hold else None
        except MessageTooLarge:
            pass
        if len(prerequisites) == 1:
            return prerequisites
        midpoint = len(prerequisites) // 2
        first_failures = await self.failed_prerequisites(zone, prerequisites[:midpoint])
        remainder = await self.failed_prerequisites(zone, prerequisites[midpoint:])
        return None if first_failures is None or remainder is None else first_failures + remainder

    async def _drop_if_synthesized(
        self, zone: str, prerequisite: Prerequisite, observed_records: ObservedRecords
    ) -> bool:
        """Discard a query result whose records are not in the zone, because they came from a
        wildcard or from another zone. Return whether the result was discarded.
        """
        name = prerequisite.name
        rtype = prerequisite.rtype
        absence = Prerequisite(name, rtype)
        if not prerequisite.rdatas or not await self.prerequisites_hold(zone, [absence]):
            return False
        actual_zone = await self.find_zone(name)
        zone_error = "" if actual_zone == zone else moved_name_message(name, zone, actual_zone)
        observed_records.replace_result(name, rtype, QueryResult(zone_error=zone_error))
        return True

    async def _raise_if_queries_denied(self, name: str) -> None:
        """Raise `ProviderRefusal` if the server has a zone for ``name`` but refuses our queries.

        A query gets REFUSED both for an unknown zone and for a denied client. An update tells them
        apart, because only an unknown zone gets NOTAUTH.
        """
        zone = name
        while zone:
            response = await self._client.query(DynamicUpdate(zone).to_dry_run_wire)
            if response.rcode != dns.rcode.NOTAUTH:
                raise query_error(self._client.server, zone, dns.rcode.REFUSED)
            zone = _parent_name(zone)

    async def _raise_if_delegated(self, name: str, zone_cut: str | None) -> None:
        """Raise `ProviderRefusal` if one of this server's zones delegates ``name`` elsewhere."""
        parent_name = _parent_name(zone_cut) if zone_cut else ""
        if zone_cut and parent_name and (zone := await self.find_zone(parent_name)) is not None:
            raise delegation_error(self._client.server, name, zone_cut, zone)


async def with_checkpoints[T](items: Iterable[T]) -> AsyncIterator[T]:
    """Iterate over ``items``, yielding to the event loop periodically."""
    for count, item in enumerate(items):
        if count % ITEMS_PER_CHECKPOINT == 0:
            await trio.lowlevel.checkpoint()
        yield item


def _parent_name(name: str) -> str:
    return name.partition(".")[2]


TRANSFER_BYTES_MAX = 1 << 30
TRANSFER_TIMEOUT_S = 20.0
"""The timeout for a whole zone transfer.

It is shorter than the timeout for reading a zone, which leaves time to fall back to queries.
"""
RECORDS_PER_CHECKPOINT = 500
"""The number of records to parse before yielding to the event loop (one or two milliseconds)."""
_ADDRESSES = {wire.A: "A", wire.AAAA: "AAAA"}


@dataclass(slots=True)
class _TransferredRecords:
    """The records of interest that were collected from a zone transfer."""

    addresses: dict[tuple[str, str], tuple[int, list[bytes]]] = field(default_factory=dict)
    """The TTL and rdatas of the requested addresses, by name and type."""
    alias_results_by_name: dict[str, QueryResult] = field(default_factory=dict)
    zone_cuts: dict[bytes, int] = field(default_factory=dict)
    """The wire-format names below the apex that have an NS or DNAME record, with that type."""


class TransferReader:
    """Parses the messages of one zone transfer. No I/O.

    A transfer is valid only if it begins and ends with the same SOA, is properly signed if there is
    a key, and has no trailing data. Anything else is an error, never a partial result.

    ``names_by_wire`` maps the wire format of each requested name to its text. ``request`` is the
    AXFR query.
    """

    def __init__(
        self, zone: str, names_by_wire: Mapping[bytes, str], request: wire.DnsRequest
    ) -> None:
        self.zone = zone
        self._apex = wire.encode_name(zone)
        self._names_by_wire = names_by_wire
        self._request = request
        self._verifier = wire.TsigVerifier(request)
        self._first_soa: bytes | None = None
        self.records = _TransferredRecords()
        self.rcode = dns.rcode.NOERROR
        self.is_done = False

    def feed(self, wire_message: bytes) -> Iterator[None]:
        """Parse one message, as a generator that yields periodically and must be exhausted.

        Sets `rcode`, and sets `is_done` after the final SOA. Raises `BadMessage` if the message is
        invalid.
        """
        if self.is_done:
            raise wire.BadMessage("the server sent more data after the final SOA")
        message = wire.DnsMessageReader(wire_message)
        message.check_is_response_to(self._request, is_transfer=True)
        for record_no, (section, owner, rtype, ttl, start, end) in enumerate(message.records(), 1):
            if record_no % RECORDS_PER_CHECKPOINT == 0:
                yield
            if section == wire.ANSWER_SECTION:
                self._add_record(message, owner, rtype, ttl, start, end)
        self.rcode = wire.to_rcode(message.rcode)
        self._verifier.verify_message(message, is_last=self.is_done)

    def _add_record(
        self,
        message: wire.DnsMessageReader,
        owner: bytes,
        rtype: int,
        ttl: int,
        start: int,
        end: int,
    ) -> None:
        if self.is_done:
            raise wire.BadMessage("the server sent more data after the final SOA")
        if rtype == wire.SOA and owner == self._apex:
            self._add_soa(message.read_rdata(rtype, start, end))
            return
        if self._first_soa is None:
            raise wire.BadMessage("it did not begin with the SOA")
        if rtype in (wire.NS, wire.DNAME) and owner != self._apex:
            self.records.zone_cuts[owner] = min(rtype, self.records.zone_cuts.get(owner, rtype))
        name = self._names_by_wire.get(owner)
        if name is None:
            return
        if rtype in _ADDRESSES:
            ttl_and_rdatas = self.records.addresses.setdefault((name, _ADDRESSES[rtype]), (ttl, []))
            ttl_and_rdatas[1].append(message.read_rdata(rtype, start, end))
        elif rtype == wire.CNAME:
            rdata = message.read_rdata(rtype, start, end)
            alias_result = QueryResult(alias=WireRRset(ttl, (rdata,)), target=_target(rdata))
            self.records.alias_results_by_name[name] = alias_result

    def _add_soa(self, soa: bytes) -> None:
        if self._first_soa is None:
            self._first_soa = soa
        elif soa == self._first_soa:
            self.is_done = True
        else:
            raise wire.BadMessage("the zone changed during the transfer")

    def delegation_above(self, name: str) -> str | None:
        """Return the name of the NS or DNAME record that hides ``name``, or None."""
        ancestor = wire_name = wire.encode_name(name)
        while len(ancestor) > len(self._apex):
            rtype = self.records.zone_cuts.get(ancestor)
            # A DNAME redirects the names below it, not its own name (RFC 6672 2.3).
            if rtype == wire.NS or (rtype == wire.DNAME and ancestor != wire_name):
                return wire.decode_name(ancestor)
            ancestor = ancestor[ancestor[0] + 1 :]
        return None


class TransferTooLarge(Exception):
    """A zone transfer was abandoned because it exceeded its size limit."""


async def read_by_axfr(
    client: DnsServerClient, zone: str, rtypes: RtypesByName, bytes_max: int = TRANSFER_BYTES_MAX
) -> ObservedRecords:
    """Read the A and AAAA records of many names with one zone transfer (AXFR, RFC 5936).

    The result still has to be confirmed by `PrimaryZoneReader.confirm_records`. Raises
    `TransferTooLarge` as soon as more than ``bytes_max`` have arrived, and `ProviderError` on other
    failures.
    """
    names_by_wire = {wire.encode_name(name): name async for name in with_checkpoints(rtypes)}
    request = client.sign(partial(wire.encode_query, zone, "AXFR"))
    reader = TransferReader(zone, names_by_wire, request)
    connection = await client.connect()
    try:
        with trio.fail_after(TRANSFER_TIMEOUT_S):
            await connection.send(request.wire, limit_s=RESPONSE_S_MAX)
            await _receive_transfer(client, connection, reader, bytes_max)
    except (ConnectionLost, wire.BadMessage, trio.TooSlowError) as e:
        if (refusal := tsig_error(client.server, e)) is not None:
            raise refusal from e
        reason = str(e) or type(e).__name__
        if isinstance(e, trio.TooSlowError):
            reason = f"it took more than {TRANSFER_TIMEOUT_S:g} s"
        raise ProviderTemporary(
            f"the zone transfer of {zone} from the server {client.server} failed: {reason}"
        ) from e
    finally:
        await connection.aclose()
    return await _to_observed_records(client, reader, rtypes)


async def _receive_transfer(
    client: DnsServerClient, connection: DnsConnection, reader: TransferReader, bytes_max: int
) -> None:
    received_bytes = 0
    while not reader.is_done:
        message = await connection.receive(RESPONSE_S_MAX)
        received_bytes += len(message)
        if received_bytes > bytes_max:
            raise TransferTooLarge
        for _ in reader.feed(message):
            await trio.lowlevel.checkpoint()
        if reader.rcode != dns.rcode.NOERROR:
            raise transfer_error(client.server, reader.zone, reader.rcode)
        await trio.lowlevel.checkpoint()


async def _to_observed_records(
    client: DnsServerClient, reader: TransferReader, rtypes_by_name: RtypesByName
) -> ObservedRecords:
    transfer = reader.records
    zone_records = ObservedRecords(rtypes_by_name, is_transferred=True)
    empty_result = QueryResult()
    async for name in with_checkpoints(rtypes_by_name):
        name_result = transfer.alias_results_by_name.get(name, empty_result)
        if transfer.zone_cuts and (zone_cut := reader.delegation_above(name)):
            error = delegation_error(client.server, name, zone_cut, reader.zone)
            name_result = QueryResult(zone_error=str(error))
        for rtype in rtypes_by_name[name]:
            records = transfer.addresses.get((name, rtype)) if name_result is empty_result else None
            zone_records.found[name, rtype] = (
                QueryResult(WireRRset(records[0], tuple(records[1]))) if records else name_result
            )
    return zone_records
