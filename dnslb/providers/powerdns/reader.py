"""Reads a PowerDNS zone, as a whole or name by name.

PowerDNS fails a request if any record in the response is malformed. Requesting single names
(``rrset_name``, since PowerDNS 4.7) keeps one bad record from blocking the other names.

Before PowerDNS 5.0, such requests omit disabled records, which a later write to the RRset would
then delete. So older servers are read name by name only if the whole zone cannot be read, and the
search API then supplies the disabled records.

The backend must support that search. Any malformed record at a managed name then blocks that name.
From 5.0, a zone is read as a whole only for more than 16 names, or for a possible wildcard.
"""

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field

import msgspec
import trio

from dnslb.errors import ProviderError, ProviderTemporary
from dnslb.model.cname import CNAME
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.wildcards import Wildcard, find_wildcards, wildcards_above
from dnslb.model.names import marker_name
from dnslb.providers.common import http_api
from dnslb.providers.powerdns.api import (
    ApiRecordContent,
    ApiRRset,
    ApiZone,
    PowerDnsApi,
    normalize_name,
)

NAMES_MAX = 16
"""With more names than this, one request for the whole zone is tried first."""
PARALLEL_CALLS_MAX = 4
VERSION_AGE_S_MAX = 300.0
MALFORMED_RECORD_STATUSES = (422, 500)
"""The HTTP statuses that PowerDNS 5 and 4, respectively, return for an unparsable stored record."""
UNREADABLE_VALUE = "(unreadable)"
"""A placeholder for records that PowerDNS cannot return, so that they never count as absent."""
_ZONE_WIDE_RTYPES = ("SOA", "NS", "DNAME")
_PER_NAME_RTYPES = ("A", "AAAA", "CNAME", "ALIAS", "LUA")


@dataclass(frozen=True, slots=True)
class PowerDnsReading:
    """The result of reading a PowerDNS zone."""

    zone: ApiZone
    """The zone, with at least the RRsets at the requested names and at the apex."""
    wildcards: Mapping[str, Wildcard]
    name_blockers: Mapping[str, Blocker] = field(default_factory=dict)
    """Names that could not be read completely, and so must not be written."""
    cname_blockers: Mapping[str, Blocker] = field(default_factory=dict)
    """Names at which a malformed or disabled record would make PowerDNS reject a CNAME."""


async def gather_by_name[T](
    names: Iterable[str], func: Callable[[str], Awaitable[T]]
) -> dict[str, T]:
    """Run ``func`` for each name with limited concurrency, and return the results by name.

    The first error cancels the other calls and is raised.
    """
    remaining_names = iter(sorted(names))
    results_by_name: dict[str, T] = {}
    errors: list[ProviderError] = []

    async def worker(cancel_scope: trio.CancelScope) -> None:
        try:
            for name in remaining_names:
                results_by_name[name] = await func(name)
        except ProviderError as error:
            errors.append(error)
            cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for _ in range(PARALLEL_CALLS_MAX):
            nursery.start_soon(worker, nursery.cancel_scope)
    if errors:
        raise errors[0]
    return results_by_name


async def none_if_malformed[T](awaitable: Awaitable[T]) -> T | None:
    """Await a call, or return None if its HTTP status indicates a malformed stored record."""
    try:
        return await awaitable
    except ProviderError as error:
        if http_api.http_status_of(error) not in MALFORMED_RECORD_STATUSES:
            raise
        return None


class PowerDnsZoneReader:
    """Performs one read of a PowerDNS zone, either as a whole or name by name."""

    def __init__(self, api: PowerDnsApi, zone_id: str, zone: str) -> None:
        self._api = api
        self._id = zone_id
        self._zone = zone
        self._name_blockers: dict[str, Blocker] = {}
        self._cname_blockers: dict[str, Blocker] = {}

    async def read(self, names: Collection[str]) -> PowerDnsReading:
        """Read ``names``, the apex and the ownership marker. Raises `ProviderError`."""
        shows_disabled = (await self._api.major_version_cache.get(VERSION_AGE_S_MAX) or 0) >= 5
        if shows_disabled and len(names) <= NAMES_MAX:
            reading = await self._read_by_name(names, shows_disabled=True)
            if not reading.wildcards:
                return reading
            # Read the whole zone to see where the wildcard applies: it does not cover a name that
            # has other names below it, and a read by name would not show them.
            return await none_if_malformed(self._read_whole_zone(names)) or reading
        full_reading = await none_if_malformed(self._read_whole_zone(names))
        return full_reading or await self._read_by_name(names, shows_disabled=shows_disabled)

    async def _read_whole_zone(self, names: Collection[str]) -> PowerDnsReading:
        return self._build_reading(await self._api.zone(self._id, self._zone), names)

    async def _read_by_name(
        self, names: Collection[str], *, shows_disabled: bool
    ) -> PowerDnsReading:
        marker = marker_name(self._zone)
        query_names = {*names, self._zone} - {marker}
        by_name = await gather_by_name(query_names, self._read_name)
        absent = (name for name in query_names if not any(rrset.values for rrset in by_name[name]))
        wildcards = {wildcard for name in absent for wildcard in wildcards_above(name, self._zone)}
        by_name |= await gather_by_name(wildcards - query_names, self._read_name)
        if not shows_disabled:
            by_name |= await gather_by_name(
                query_names & {*names}, lambda name: self._add_disabled_records(name, by_name[name])
            )
        # Read the ownership marker last, so that it is as fresh as possible when a write follows.
        zone = await self._api.zone(self._id, self._zone, marker)
        by_name[marker] = zone.rrsets
        if not shows_disabled:
            by_name[marker] = await self._add_disabled_records(marker, zone.rrsets)
            if (blocker := self._name_blockers.get(marker)) is not None:
                # Fail the whole read if the ownership marker's disabled records cannot be listed.
                # The PowerDNS backend may not support searching at all, and any name with only
                # disabled records would then look empty.
                raise ProviderTemporary(f"PowerDNS cannot return {self._zone}: {blocker}")
        rrsets = tuple(rrset for name_rrsets in by_name.values() for rrset in name_rrsets)
        return self._build_reading(msgspec.structs.replace(zone, rrsets=rrsets), names)

    async def _read_name(self, name: str) -> tuple[ApiRRset, ...]:
        """Return the RRsets at ``name``.

        If any RRset is malformed, return only the RRsets that affect the name's addresses.
        """
        if resp := await none_if_malformed(self._api.zone(self._id, self._zone, name)):
            return resp.rrsets
        self._cname_blockers[name] = Blocker(
            f"{name} has a malformed record at PowerDNS, and a CNAME cannot coexist with other "
            "records",
            f"run 'pdnsutil check-zone {self._zone}' and delete that record",
        )
        rrsets: list[ApiRRset] = []
        for rtype in _ZONE_WIDE_RTYPES:
            rrsets += (await self._api.zone(self._id, self._zone, name, rtype)).rrsets
        for rtype in _PER_NAME_RTYPES:
            if resp := await none_if_malformed(self._api.zone(self._id, self._zone, name, rtype)):
                rrsets += resp.rrsets
            else:
                rrsets.append(ApiRRset(f"{name}.", rtype, 0, (ApiRecordContent(UNREADABLE_VALUE),)))
                self._block_name(name, f"PowerDNS cannot return the {rtype} records of {name}")
        return tuple(rrsets)

    async def _add_disabled_records(
        self, name: str, rrsets: tuple[ApiRRset, ...]
    ) -> tuple[ApiRRset, ...]:
        """Return ``rrsets`` with the disabled records at ``name`` added.

        If PowerDNS cannot list those records, mark the name as not writable and return ``rrsets``
        unchanged.
        """
        hits = await none_if_malformed(self._api.search_records(self._id, name))
        enabled = {(hit.type, hit.content) for hit in hits or () if not hit.disabled}
        if hits is None or enabled != {(rrset.type, c) for rrset in rrsets for c in rrset.values}:
            self._block_name(name, f"PowerDNS cannot list the disabled records of {name}")
            return rrsets
        by_type = {rrset.type: rrset for rrset in rrsets}
        for hit in hits:
            rrset = by_type.get(hit.type) or ApiRRset(hit.name, hit.type, hit.ttl)
            if (
                hit.disabled
                and (record := ApiRecordContent(hit.content, True)) not in rrset.records
            ):
                by_type[hit.type] = msgspec.structs.replace(rrset, records=(*rrset.records, record))
        return tuple(by_type.values())

    def _block_name(self, name: str, cause: str) -> None:
        advice = f"run 'pdnsutil check-zone {self._zone}' and correct the malformed records"
        self._name_blockers.setdefault(name, Blocker(cause, advice))

    def _build_reading(self, zone: ApiZone, names: Collection[str]) -> PowerDnsReading:
        if not zone.rrsets:
            raise ProviderTemporary(f"PowerDNS returned an invalid response for {self._zone}")
        served_keys = ((normalize_name(r.name), r.type) for r in zone.rrsets if r.values)
        record_names = {*names} - {marker_name(self._zone)}
        for rrset in zone.rrsets:
            if rrset.type == CNAME and any(record.disabled for record in rrset.records):
                name = normalize_name(rrset.name)
                self._cname_blockers[name] = Blocker(
                    f"{name} has a disabled CNAME record, and PowerDNS does not allow a second "
                    "CNAME",
                    "delete or enable that record",
                )
        wildcards_by_name = find_wildcards(self._zone, record_names, served_keys)
        return PowerDnsReading(zone, wildcards_by_name, self._name_blockers, self._cname_blockers)
