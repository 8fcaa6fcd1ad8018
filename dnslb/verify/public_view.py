"""Queries a zone as a resolver reaches it: through its parent and its delegated name servers."""

from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from typing import NamedTuple

import dns.rcode

from dnslb.api.codec import to_time
from dnslb.errors import NameServersUnknown
from dnslb.model.dns.records import RRsetKey
from dnslb.net.dns.wire import (
    AUTHORITATIVE,
    DS,
    NS,
    RRSIG,
    SOA,
    DnsResponse,
    ParsedRRset,
    decode_name,
    encode_name,
)
from dnslb.verify.dns_query import (
    Answer,
    DnsQueryClient,
    NameServer,
    QueryFailure,
    Question,
    is_authoritative,
    to_answer,
)
from dnslb.verify.servers import QUERY_S_MAX, NameResolver, resolve_addresses, resolve_name_servers

NAME_SERVERS_TRIED_MAX = 3
"""The maximum number of name servers to try, in the parent zone or in the delegation."""
EXPIRY_GRACE_S = 300.0
"""The grace period after a signature's expiry, to allow for clock skew."""

type SendQueryFn = Callable[[str, Question], Awaitable[DnsResponse | None]]
"""Sends a query to an address; returns the response, or None if there is none."""


async def query_name_server(address: str, question: Question) -> DnsResponse | None:
    response = await DnsQueryClient().exchange(NameServer(address), question, QUERY_S_MAX)
    return None if isinstance(response, QueryFailure) else response


class Referral(NamedTuple):
    """The closest parent zone's response for a zone."""

    parent: str
    hosts: frozenset[str] = frozenset()
    """The name servers to which the parent delegates the zone, if it does."""
    is_signed: bool = False
    """Whether the parent has a DS record, so that validating resolvers require signatures."""
    is_nxdomain: bool = False

    def names_any(self, servers: Iterable[NameServer]) -> bool:
        """Return whether the delegation lists one of ``servers`` by its host name."""
        return any((server.name or "").lower() in self.hosts for server in servers)


class PublicView:
    """Sends the delegation check's queries. A failed lookup raises `NameServersUnknown`."""

    def __init__(
        self,
        query: SendQueryFn = query_name_server,
        name_servers: NameResolver = resolve_name_servers,
        look_up_addresses: NameResolver = resolve_addresses,
    ) -> None:
        self._send_query = query
        self._look_up_name_servers = name_servers
        self._resolve_ips = look_up_addresses

    async def fetch_referral(self, zone: str) -> Referral:
        """Return the zone's delegation from the closest parent zone that has name servers."""
        parent = zone
        hosts = tuple[str, ...]()
        while not hosts and (parent := parent.partition(".")[2]):
            hosts = await self._look_up_name_servers(parent)
        if not hosts:
            return Referral(parent)
        responses = await self._query_hosts(hosts, Question(zone, "NS", dnssec_ok=True))
        for response in responses.values():
            rrsets_by_type = {rrset.rtype: rrset for rrset in _records_at(zone, response)}
            if NS in rrsets_by_type:
                targets = (decode_name(rdata).lower() for rdata in rrsets_by_type[NS].rdatas)
                return Referral(parent, frozenset(targets), is_signed=DS in rrsets_by_type)
        rcodes = {response.rcode for response in responses.values() if is_authoritative(response)}
        if not rcodes:
            raise NameServersUnknown(f"no name server of {parent} gives a usable response")
        return Referral(parent, is_nxdomain=rcodes == {dns.rcode.NXDOMAIN})

    async def resolver_knows(self, zone: str, names: Iterable[str]) -> bool:
        """Return whether this machine's resolver finds the zone, or one of these names in it."""
        if await self._look_up_name_servers(zone):
            return True
        for name in names:
            if await self._resolve_ips(name):
                return True
        return False

    async def resolver_returns(self, key: RRsetKey, values: Iterable[str]) -> bool:
        """Return whether this machine's resolver returns one of ``values`` for a name."""
        ips = set(values)
        # The resolver follows a CNAME, and returns the target's addresses.
        if key.rtype == "CNAME":
            ips = {address for target in ips for address in await self._resolve_ips(target[:-1])}
        return not ips.isdisjoint(await self._resolve_ips(key.name))

    async def shares_address(self, referral: Referral, servers: Iterable[NameServer]) -> bool:
        """Return whether a delegated name server has the address of one of ``servers``."""
        addresses = {server.address for server in servers}
        for host in sorted(referral.hosts):
            if not addresses.isdisjoint(await self._resolve_ips(host)):
                return True
        return False

    async def delegated_answers(self, referral: Referral, key: RRsetKey) -> dict[str, Answer]:
        """Return the answers of the delegated name servers by host; there is at least one."""
        question = Question(*key)
        responses = await self._query_hosts(referral.hosts, question)
        return {host: to_answer(question, response) for host, response in responses.items()}

    async def has_current_secondaries(
        self, zone: str, referral: Referral, servers: Iterable[NameServer]
    ) -> bool:
        """Return whether the delegated name servers have the SOA record of one of ``servers``."""
        question = Question(zone, "SOA")
        responses = await self._query_hosts(referral.hosts, question)
        delegated = {_soa_of(zone, response) for response in responses.values()}
        for server in servers:
            own_soa = _soa_of(zone, await self._send_query(server.address, question))
            if own_soa is not None and delegated == {own_soa}:
                return True
        return False

    async def _query_hosts(
        self, hosts: Collection[str], question: Question
    ) -> dict[str, DnsResponse]:
        """Query the first few hosts, and return their responses. Raises if there is none."""
        responses = {}
        failure = NameServersUnknown(f"no name server responds for {question.name}")
        for host in sorted(hosts)[:NAME_SERVERS_TRIED_MAX]:
            try:
                addresses = await self._resolve_ips(host)
            except NameServersUnknown as error:
                failure = error
                continue
            if addresses and (response := await self._send_query(addresses[0], question)):
                responses[host] = response
        if not responses:
            raise failure
        return responses

    async def find_expired_signatures(
        self, zone: str, servers: Iterable[NameServer], now_wall: float
    ) -> str | None:
        """Describe the first server whose DNSSEC signatures have expired, or return "".

        A server without signatures is ignored, because it may just be showing this machine a
        different view. Returns None if no server gives an authoritative response.
        """
        has_response = False
        for server in servers:
            response = await self._send_query(server.address, Question(zone, "SOA", dnssec_ok=True))
            if response is None or not response.flags & AUTHORITATIVE:
                continue
            has_response = True
            expiry_times = [
                # Bytes 8 to 11 of an RRSIG record are the signature's expiry time (RFC 4034 3.1).
                float(int.from_bytes(rdata[8:12], "big"))
                for rrset in _records_at(zone, response)
                if rrset.rtype == RRSIG
                for rdata in rrset.rdatas
            ]
            if expiry_times and max(expiry_times) < now_wall - EXPIRY_GRACE_S:
                return f"the DNSSEC signatures on {server} expired at {to_time(max(expiry_times))}"
        return "" if has_response else None


def _records_at(name: str, response: DnsResponse) -> Iterator[ParsedRRset]:
    """Return the response's records for ``name`` from both the answer and authority sections."""
    owner = encode_name(name)
    return (rrset for rrset in (*response.answer, *response.authority) if rrset.owner == owner)


def _soa_of(zone: str, response: DnsResponse | None) -> bytes | None:
    if response is None or (rrset := response.find_rrset(zone, SOA)) is None:
        return None
    return rrset.rdatas[0]
