"""Checks each zone from a resolver's point of view: its delegation and its DNSSEC signature expiry.

No query leaves this machine unless the zone has a name server that is not on loopback.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from typing import NamedTuple

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.api.codec import to_time
from dnslb.errors import NameServersUnknown
from dnslb.model.dns.records import RRsetKey
from dnslb.net.clock import Clock
from dnslb.net.dns.wire import (
    AUTHORITATIVE,
    DS,
    NS,
    RRSIG,
    DnsResponse,
    ParsedRRset,
    decode_name,
    encode_name,
)
from dnslb.net.local_address import is_loopback
from dnslb.ports import Alerts, PublishedRecords
from dnslb.verify.dns_query import (
    DnsQueryClient,
    NameServer,
    QueryFailure,
    Question,
    Records,
    to_answer,
)
from dnslb.verify.servers import QUERY_S_MAX, NameResolver, resolve_addresses, resolve_name_servers

TICK_S = 60.0
INTERVAL_S = 3600.0
PAUSE_BETWEEN_ZONES_S = 5.0
"""The pause between the checks of two zones."""
NAME_SERVERS_TRIED_MAX = 3
"""The maximum number of name servers to try, in the parent zone or in the delegation."""
EXPIRY_GRACE_S = 300.0
"""The grace period after a signature's expiry, to allow for clock skew."""
DELEGATED_ELSEWHERE = Kind.DELEGATED_ELSEWHERE
SIGNATURES_EXPIRED = Kind.SIGNATURES_ENDED

SendQueryFn = Callable[[str, Question], Awaitable[DnsResponse | None]]
"""Sends a query to an address; returns the response, or None if there is none."""
FindServersFn = Callable[[str], Awaitable[tuple[NameServer, ...]]]


async def query_name_server(address: str, question: Question) -> DnsResponse | None:
    response = await DnsQueryClient().exchange(NameServer(address), question, QUERY_S_MAX)
    return None if isinstance(response, QueryFailure) else response


class Referral(NamedTuple):
    """A zone's delegation, as published in its parent zone."""

    hosts: frozenset[str]
    """The name servers to which the parent delegates the zone."""
    is_signed: bool
    """Whether the parent has a DS record, so that validating resolvers require signatures."""


class DelegationChecker:
    """Periodically alerts on zones that are delegated elsewhere or have expired DNSSEC signatures.

    ``find_servers`` returns the name servers that dnslb verifies for a zone, or raises
    `NameServersUnknown`.
    """

    def __init__(
        self,
        find_servers: FindServersFn,
        published_records: PublishedRecords,
        alerts: Alerts,
        clock: Clock,
        *,
        query: SendQueryFn = query_name_server,
        name_servers: NameResolver = resolve_name_servers,
        look_up_addresses: NameResolver = resolve_addresses,
    ) -> None:
        self._find_servers = find_servers
        self._published = published_records
        self._alerts = alerts
        self._clock = clock
        self._send_query = query
        self._look_up_name_servers = name_servers
        self._resolve_ips = look_up_addresses
        self._firing_alerts: set[tuple[Kind, str]] = set()

    async def run(self) -> None:
        """Check every zone periodically until cancelled."""
        due_by_zone: dict[str, float] = {}
        while True:
            await trio.sleep(TICK_S)
            zones = self._zones_to_check()
            for kind, zone in [alert for alert in self._firing_alerts if alert[1] not in zones]:
                self._set_alert(kind, zone, "", "")
            for zone, values_by_key in zones.items():
                if self._clock.now().mono < due_by_zone.get(zone, 0.0):
                    continue
                await self._check_zone(zone, values_by_key)
                # Recheck a zone with an alert sooner, so that the alert resolves soon after the
                # fix.
                is_alerting = any(zone == alert_zone for _, alert_zone in self._firing_alerts)
                due_by_zone[zone] = self._clock.now().mono + (TICK_S if is_alerting else INTERVAL_S)
                await trio.sleep(PAUSE_BETWEEN_ZONES_S)

    def _zones_to_check(self) -> dict[str, Mapping[RRsetKey, tuple[str, ...]]]:
        """Return the zones, each with the records of one of its names.

        A zone whose records are unknown for now is included, without them, if it has an alert.
        """
        alerting_zones = {zone for _, zone in self._firing_alerts}
        records_by_zone: dict[str, Mapping[RRsetKey, tuple[str, ...]]] = {}
        for name in self._published.names():
            if (zone_records := self._published.records(name)) is not None:
                if zone_records[1] and not records_by_zone.get(zone_records[0]):
                    records_by_zone[zone_records[0]] = zone_records[1]
            elif (zone := self._published.zone_of(name)) is not None and zone in alerting_zones:
                records_by_zone.setdefault(zone, {})
        return records_by_zone

    async def _check_zone(self, zone: str, records: Mapping[RRsetKey, tuple[str, ...]]) -> None:
        try:
            servers = [s for s in await self._find_servers(zone) if not is_loopback(s.address)]
            referral = await self._fetch_referral(zone) if servers else None
            if referral is None:
                return
            foreign_server = await self._find_foreign_server(referral, servers, records)
        except NameServersUnknown:
            return
        if foreign_server is not None:
            self._set_alert(
                DELEGATED_ELSEWHERE,
                zone,
                foreign_server
                and f"{zone} is delegated to {foreign_server}. Clients do not get the records that "
                "dnslb writes, so failover has no effect",
                f"fix the delegation of {zone} at the registrar, or point dnslb at the provider "
                "that serves it",
            )
        problem = await self._find_expired_signatures(zone, servers) if referral.is_signed else ""
        self._set_alert(
            SIGNATURES_EXPIRED,
            zone,
            problem
            and f"{problem}, so resolvers that validate DNSSEC cannot resolve any name in {zone}",
            f"re-sign {zone} on that server, or remove the DS record at the registrar",
        )

    def _set_alert(self, kind: Kind, zone: str, message: str, next_step: str) -> None:
        if message:
            self._firing_alerts.add((kind, zone))
            self._alerts.put("warning", kind, zone, message, next_step)
        elif (kind, zone) in self._firing_alerts:
            self._firing_alerts.remove((kind, zone))
            self._alerts.clear(kind, zone)

    async def _fetch_referral(self, zone: str) -> Referral | None:
        """Return the zone's delegation from the closest parent zone that has name servers.

        Return None if that parent does not delegate the zone or does not respond. Raises
        `NameServersUnknown`.
        """
        parent = zone
        hosts = tuple[str, ...]()
        while not hosts and (parent := parent.partition(".")[2]):
            hosts = await self._look_up_name_servers(parent)
        _, response = await self._query_until_response(hosts, Question(zone, "NS", dnssec_ok=True))
        if response is None:
            return None
        rrsets_by_type = {rrset.rtype: rrset for rrset in _records_at(zone, response)}
        if NS not in rrsets_by_type:
            return None
        targets = (decode_name(rdata).lower() for rdata in rrsets_by_type[NS].rdatas)
        return Referral(frozenset(targets), DS in rrsets_by_type)

    async def _query_until_response(
        self, hosts: Iterable[str], question: Question
    ) -> tuple[str, DnsResponse | None]:
        """Query the hosts in turn, and return the first one that responds together with its
        response.
        """
        for host in sorted(hosts)[:NAME_SERVERS_TRIED_MAX]:
            for address in (await self._resolve_ips(host))[:1]:
                if (response := await self._send_query(address, question)) is not None:
                    return host, response
        return "", None

    async def _find_foreign_server(
        self,
        referral: Referral,
        servers: Iterable[NameServer],
        records: Mapping[RRsetKey, tuple[str, ...]],
    ) -> str | None:
        """Describe a delegated name server that serves other records than ours, or return "".

        There is no problem if the delegation includes one of ``servers``, or if this machine's
        resolver returns our records. Returns None if that cannot be decided without ``records``.
        """
        if any((server.name or "").lower() in referral.hosts for server in servers):
            return ""
        if not records:
            return None
        key = min(key for key, values in records.items() if values)
        ips = set(records[key])
        # The resolver follows a CNAME, and returns the target's addresses.
        if key.rtype == "CNAME":
            ips = {address for target in ips for address in await self._resolve_ips(target[:-1])}
        if not ips.isdisjoint(await self._resolve_ips(key.name)):
            return ""
        question = Question(*key)
        host, response = await self._query_until_response(referral.hosts, question)
        answer = None if response is None else to_answer(question, response)
        has_our_records = isinstance(answer, Records) and set(answer.values) == set(records[key])
        return "" if answer is None or has_our_records else f"{host}, which {answer} for {key}"

    async def _find_expired_signatures(self, zone: str, servers: Iterable[NameServer]) -> str:
        """Describe the first server whose DNSSEC signatures have expired, or return "".

        A server without signatures is ignored, because it may just be showing this machine a
        different view.
        """
        for server in servers:
            response = await self._send_query(server.address, Question(zone, "SOA", dnssec_ok=True))
            if response is None or not response.flags & AUTHORITATIVE:
                continue
            expiry_times = [
                # Bytes 8 to 11 of an RRSIG record are the signature's expiry time (RFC 4034 3.1).
                float(int.from_bytes(rdata[8:12], "big"))
                for rrset in _records_at(zone, response)
                if rrset.rtype == RRSIG
                for rdata in rrset.rdatas
            ]
            if expiry_times and max(expiry_times) < self._clock.now().wall - EXPIRY_GRACE_S:
                return f"the DNSSEC signatures on {server} expired at {to_time(max(expiry_times))}"
        return ""


def _records_at(name: str, response: DnsResponse) -> Iterator[ParsedRRset]:
    """Return the response's records for ``name`` from both the answer and authority sections."""
    owner = encode_name(name)
    return (rrset for rrset in (*response.answer, *response.authority) if rrset.owner == owner)
