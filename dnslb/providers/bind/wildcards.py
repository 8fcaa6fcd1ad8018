"""Finds the wildcards that answer for names without records, by querying the primary server.

A zone transfer may not be allowed, and a query response does not show whether it came from a
wildcard. So dnslb also sends an update that changes nothing, whose prerequisites test whether the
records exist in the zone. Records that a query returns but that do not exist must come from a
wildcard. This leaves the rules for empty non-terminals to the server. If the server refuses the
update, as for a frozen zone, `PrimaryZoneReader.find_wildcard_matches` decides by queries instead.
"""

from collections.abc import Collection, Sequence
from functools import partial
from itertools import batched

import dns.rcode
import dns.rdatatype

from dnslb.model.dns.wildcards import DNSSEC_RTYPES, Wildcard, wildcards_above
from dnslb.net.dns.wire import RTYPES, encode_name, encode_query
from dnslb.providers.bind.connections import PIPELINE_MAX, DnsServerClient
from dnslb.providers.bind.primary_server import query_error
from dnslb.providers.bind.reader import NAMES_PER_BATCH, PrimaryZoneReader
from dnslb.providers.bind.update_messages import Prerequisite

_QUERY_TYPES = ("ANY", "A", "AAAA", "MX", "TXT", "SRV", "HTTPS", "CAA")
"""The types to query at a wildcard. ANY is not enough: some servers return one RRset (RFC 8482)."""


class WildcardFinder:
    """Finds the wildcard records in one zone that cover a given set of names.

    If the zone has no wildcards, the search takes one DNS message per 150 parent domains of those
    names.
    """

    def __init__(self, client: DnsServerClient, reader: PrimaryZoneReader, zone: str) -> None:
        self._client = client
        self._reader = reader
        self._zone = zone

    async def find(self, names: Collection[str]) -> dict[str, Wildcard]:
        """Return the wildcard that answers for each of ``names``. Raises `ProviderError`."""
        wildcards_by_name = {name: wildcards_above(name, self._zone) for name in names}
        possible_owners = {w for candidates in wildcards_by_name.values() for w in candidates}
        owners = await self._existing_names(sorted(possible_owners))
        names_by_owner: dict[str, list[str]] = {}
        for name, candidates in wildcards_by_name.items():
            if owner := next((candidate for candidate in candidates if candidate in owners), None):
                names_by_owner.setdefault(owner, []).append(name)
        wildcards: dict[str, Wildcard] = {}
        for owner, subdomains in names_by_owner.items():
            rtype_sets = await self._query_types([(owner, rtype) for rtype in _QUERY_TYPES])
            wildcard = Wildcard(owner, tuple(sorted(set().union(*rtype_sets))))
            rtype = next((candidate for candidate in wildcard.rtypes if candidate in RTYPES), "ANY")
            rtype_sets = await self._query_types([(name, rtype) for name in subdomains])
            matches = [name for name, rtypes in zip(subdomains, rtype_sets, strict=True) if rtypes]
            if wildcard.rtypes:
                covered_names = set(matches) - await self._existing_names(matches)
                wildcards |= dict.fromkeys(covered_names, wildcard)
        return wildcards

    async def _existing_names(self, names: Sequence[str]) -> set[str]:
        """Return those of ``names`` that have records of any type, found by bisection."""
        if len(names) <= NAMES_PER_BATCH:
            prereqs = [Prerequisite(name, "ANY") for name in names]
            are_unused = not names or await self._reader.prerequisites_hold(self._zone, prereqs)
            if are_unused is None:
                # This includes empty non-terminals, which `find` ignores: they have no records.
                live_names = await self._reader.find_resolvable_names(self._zone, names)
                return live_names - await self._reader.find_wildcard_matches(self._zone, live_names)
            if are_unused:
                return set()
            if len(names) == 1:
                return set(names)
        half = len(names) // 2
        return await self._existing_names(names[:half]) | await self._existing_names(names[half:])

    async def _query_types(self, questions: Sequence[tuple[str, str]]) -> list[set[str]]:
        """Query each (name, type), and return the types that each response has at the name."""
        rtype_sets: list[set[str]] = []
        for batch in batched(questions, PIPELINE_MAX, strict=False):
            queries = [partial(encode_query, *pair) for pair in batch]
            responses = await self._client.query_all(queries)
            for (name, queried_rtype), response in zip(batch, responses, strict=True):
                rtype_codes = (rr.rtype for rr in response.answer if rr.owner == encode_name(name))
                rtypes = {dns.rdatatype.RdataType.to_text(code) for code in rtype_codes}
                # Tolerate an error response to an ANY query, which servers may refuse, or at a
                # CNAME, where a loop causes SERVFAIL. Failing the read would block the zone's other
                # names.
                is_usable = response.rcode in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN)
                if not (is_usable or queried_rtype == "ANY" or "CNAME" in rtypes):
                    raise query_error(self._client.server, self._zone, response.rcode)
                rtype_sets.append(rtypes - DNSSEC_RTYPES)
        return rtype_sets
