"""Finds the name servers to verify for a zone: the configured ones, or those in its NS records.

Each address of each host counts as a separate server. A failed host lookup is not treated as "no
address": the set of servers is then unknown, and no change is reported as published.
"""

import ipaddress
import socket
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass

import trio

from dnslb.errors import NameServersUnknown, ProviderError
from dnslb.model.dns.records import ExpectedRRset, ServerSerial
from dnslb.model.names import is_ip_address
from dnslb.net.concurrency import gather
from dnslb.net.dns.name_watcher import LookupFailed
from dnslb.net.dns.wire import CLASS_CHAOS
from dnslb.net.local_address import is_local_address
from dnslb.verify.dns_query import (
    DnsQueryClient,
    NameServer,
    QueryFailure,
    Question,
    Records,
    is_authoritative,
    parse_ns_hosts,
    to_serial,
)
lazy from dnslb.net.dns.resolver import SystemResolver

SERVERS_MAX = 32
LOOKUP_TIMEOUT_S = 10.0
QUERY_S_MAX = 2.0
LOCAL_SERVER = NameServer("127.0.0.1", name="this machine", detected=True)
_DOCUMENTATION_NETWORKS = tuple(
    ipaddress.ip_network(cidr)
    for cidr in ("192.0.2.0/24", "198.51.100.0/24", "203.0.113.0/24", "2001:db8::/32", "3fff::/20")
)
"""The address ranges reserved for documentation (RFC 5737, 3849 and 9637), which are never queried.
"""
_NOT_FOUND_ERRNOS = frozenset({socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME)})

type NameResolver = Callable[[str], Awaitable[tuple[str, ...]]]


@dataclass(frozen=True, slots=True)
class ZoneServers:
    """The name servers found for a zone."""

    servers: tuple[NameServer, ...]
    skip_reasons: tuple[str, ...] = ()
    """A description of each server that should be queried but cannot be, with the reason."""


type SelectServers = Callable[[str, ZoneServers], Awaitable[ZoneServers]]


class ServerFinder:
    """Determines which name servers to query for a zone.

    It gets the NS records from the primary or the provider where possible, because they also know
    zones that are not delegated yet, and otherwise from the system resolver.

    - ``configured_servers``: configured hosts and ports, which replace the zone's own servers.
    - ``get_primary``: returns the server that is queried first and owns the TSIG key, if any.
    - ``provider``: returns a zone's name servers from the provider; raises `ProviderError`.
    - ``name_servers``, ``look_up_addresses``: system resolver lookups; they raise
      `NameServersUnknown`.
    - ``port``: the port of the servers in the NS records.
    - ``auto_detects``: it is unknown which servers load the zone, as with zone files, so a server
      on this machine is tried as well.
    - ``guesses``: the servers in the NS records may not serve what dnslb writes, as with a script.
    - ``select_own``: removes the servers of other providers from those that were found; see
      `dnslb.verify.zone_copies`.
    """

    def __init__(
        self,
        client: DnsQueryClient,
        *,
        configured_servers: tuple[tuple[str, int], ...] = (),
        get_primary: Callable[[], tuple[str, int] | None] = lambda: None,
        provider: NameResolver | None = None,
        name_servers: NameResolver | None = None,
        look_up_addresses: NameResolver | None = None,
        port: int = 53,
        auto_detects: bool = False,
        guesses: bool = False,
        select_own: SelectServers | None = None,
    ) -> None:
        self._client = client
        self._configured_servers = configured_servers
        self._get_primary = get_primary
        self._get_provider_servers = provider
        self._name_servers = name_servers or resolve_name_servers
        self._look_up_addresses = look_up_addresses or resolve_addresses
        self._port = port
        self._auto_detects = auto_detects
        self._guesses = guesses
        self._select_own = select_own

    async def find(self, zone: str) -> ZoneServers:
        """Return the zone's name servers.

        Raises `NameServersUnknown` if they cannot be determined.
        """
        if self._configured_servers:
            return _require_servers(await self._resolve_configured())
        zone_servers = await self._find_listed(zone)
        if self._select_own is None:
            return zone_servers
        return await self._select_own(zone, zone_servers)

    async def find_configured(self) -> tuple[NameServer, ...]:
        """Return the configured servers, if any. Raises `NameServersUnknown`."""
        return (await self._resolve_configured()).servers

    async def find_in_own_records(self, zone: str) -> tuple[NameServer, ...]:
        """Return the servers in the NS records at this provider. Raises `NameServersUnknown`.

        The system resolver may see another provider's copy of the zone, so unlike in `find`, it
        does not stand in for a provider that fails.
        """
        if self._auto_detects:
            return (await self._auto_detect_servers(zone)).servers
        primary = await self.find_primary()
        try:
            hosts, source = await self._fetch_own_hosts(zone, primary)
        except NameServersUnknown:
            return ()  # The provider has no servers for this zone, such as a private hosted zone.
        if not primary and self._get_provider_servers is None:
            hosts = await self._name_servers(zone)
        elif not hosts:
            raise NameServersUnknown(f"the provider returns no name servers for {zone}")
        return (await self._resolve([(h, self._port) for h in hosts], primary, source)).servers

    async def _resolve_configured(self) -> ZoneServers:
        try:
            primary = await self.find_primary()
        except NameServersUnknown:
            # The primary server could not be looked up. Continue with the configured name servers,
            # and treat none of them as the primary.
            primary = ()
        return await self._resolve(self._configured_servers, primary, queried_server=None)

    async def _find_listed(self, zone: str) -> ZoneServers:
        if self._auto_detects:
            return await self._auto_detect_servers(zone)
        primary = await self.find_primary()
        hosts, source = await self._fetch_own_hosts(zone, primary)
        hosts = hosts or await self._name_servers(zone)
        if not hosts:
            raise NameServersUnknown(f"no name servers are known for {zone}")
        addresses = [(host, self._port) for host in sorted(hosts)]
        listed = _require_servers(await self._resolve(addresses, primary, source))
        servers = tuple(server._replace(detected=self._guesses) for server in listed.servers)
        return ZoneServers(servers, listed.skip_reasons)

    async def _fetch_own_hosts(
        self, zone: str, primary: Iterable[NameServer]
    ) -> tuple[tuple[str, ...], NameServer | None]:
        """Return the NS hosts at the primary or the provider, and the primary that responded."""
        for server in primary:
            if hosts := await self._query_ns_hosts(server, zone):
                return hosts, server
        return await self._fetch_provider_servers(zone), None

    async def _auto_detect_servers(self, zone: str) -> ZoneServers:
        """Auto-detect the servers of a zone file: its NS hosts and this machine.

        Failed lookups are skipped.
        """
        servers_by_address: dict[str, NameServer] = {}
        skip_reasons: list[str] = []
        for host in sorted(await self._fetch_provider_servers(zone)):
            try:
                addresses = await self._look_up_addresses(host)
            except NameServersUnknown as error:
                skip_reasons.append(str(error))
                continue
            if not addresses:
                skip_reasons.append(f"{host} has no address")
            for address in addresses:
                if _is_documentation_address(address):
                    skip_reasons.append(_documentation_skip_reason(host, address))
                else:
                    server = NameServer(address, self._port, host, detected=True)
                    servers_by_address.setdefault(address, server)
        candidates = tuple(servers_by_address.values())[:SERVERS_MAX]
        if any(is_local_address(server.address) for server in candidates):
            return ZoneServers(candidates, tuple(skip_reasons))
        if await self._is_dnsmasq(LOCAL_SERVER):
            skip_reasons.append(f"{LOCAL_SERVER} is a resolver, not an authoritative server")
            return ZoneServers(candidates, tuple(skip_reasons))
        return ZoneServers((*candidates, LOCAL_SERVER), tuple(skip_reasons))

    async def _is_dnsmasq(self, server: NameServer) -> bool:
        """Return whether the server is dnsmasq.

        dnsmasq forwards even non-recursive queries and returns the responses as authoritative.
        Other resolvers reveal that they do not serve the zone.
        """
        question = Question("version.bind", "TXT", CLASS_CHAOS)
        response = await self._client.exchange(server, question, QUERY_S_MAX)
        if isinstance(response, QueryFailure):
            return False
        return any(b"dnsmasq" in rdata for rrset in response.answer for rdata in rrset.rdatas)

    async def find_primary(self) -> tuple[NameServer, ...]:
        """Return all addresses of the primary name server, if there is one.

        Raises `NameServersUnknown`.
        """
        sockaddr = self._get_primary()
        if sockaddr is None:
            return ()
        host, port = sockaddr
        if is_ip_address(host):
            return (NameServer(host, port, owns_key=True),)
        addresses = await self._look_up_addresses(host)
        return tuple(NameServer(address, port, host, owns_key=True) for address in addresses)

    async def _resolve(
        self,
        hosts: Iterable[tuple[str, int]],
        primary_servers: tuple[NameServer, ...],
        queried_server: NameServer | None,
    ) -> ZoneServers:
        """Resolve name server hosts to their addresses.

        If ``queried_server`` is given, that primary server is queried for the addresses first.
        """
        has_key = {(server.address, server.port) for server in primary_servers}
        servers: dict[tuple[str, int], NameServer] = {}
        skip_reasons: list[str] = []
        for host, port in hosts:
            name = None if is_ip_address(host) else host
            addresses = (host,) if name is None else await self._resolve_host(host, queried_server)
            if not addresses:
                skip_reasons.append(f"{host} has no address")
            for address in addresses:
                if not self._configured_servers and _is_documentation_address(address):
                    skip_reasons.append(_documentation_skip_reason(host, address))
                    continue
                sockaddr = address, port
                servers.setdefault(sockaddr, NameServer(address, port, name, sockaddr in has_key))
        selected_servers = tuple(servers.values())[:SERVERS_MAX]
        skip_reasons += [
            f"{server} is skipped because at most {SERVERS_MAX} servers are queried"
            for server in list(servers.values())[SERVERS_MAX:]
        ]
        return ZoneServers(selected_servers, tuple(skip_reasons))

    async def _resolve_host(self, host: str, primary: NameServer | None) -> tuple[str, ...]:
        if primary is not None:
            answers = [await self._query(primary, host, rtype) for rtype in ("A", "AAAA")]
            addresses = tuple(v for f in answers if isinstance(f, Records) for v in f.values)
            if addresses:
                return addresses
        return await self._look_up_addresses(host)

    async def _query_ns_hosts(self, primary: NameServer, zone: str) -> tuple[str, ...]:
        question = Question(zone, "NS")
        response = await self._client.exchange(primary, question, QUERY_S_MAX)
        if isinstance(response, QueryFailure) or not is_authoritative(response):
            return ()
        return parse_ns_hosts(question, response)

    async def _fetch_provider_servers(self, zone: str) -> tuple[str, ...]:
        if self._get_provider_servers is None:
            return ()
        try:
            return await self._get_provider_servers(zone)
        except ProviderError:
            # The caller falls back on the system resolver, and the provider's error is reported
            # elsewhere.
            return ()

    async def _query(self, server: NameServer, name: str, rtype: str) -> Records | QueryFailure:
        return await self._client.query(server, Question(name, rtype), QUERY_S_MAX)


def _require_servers(zone_servers: ZoneServers) -> ZoneServers:
    if not zone_servers.servers:
        raise NameServersUnknown("; ".join(zone_servers.skip_reasons))
    return zone_servers


def _is_documentation_address(address: str) -> bool:
    """Return whether the address is reserved for documentation and not assigned to this machine."""
    ip = ipaddress.ip_address(address)
    is_reserved = any(ip in network for network in _DOCUMENTATION_NETWORKS)
    return is_reserved and not is_local_address(address)


def _documentation_skip_reason(host: str, ip: str) -> str:
    return f"{host} is skipped because it resolves to {ip}, an address reserved for documentation"


async def resolve_name_servers(zone: str) -> tuple[str, ...]:
    """Look up a zone's NS hosts with the system resolver; the result is empty if there is no such
    zone.
    """
    try:
        with trio.fail_after(LOOKUP_TIMEOUT_S):
            return await SystemResolver().find_name_servers(zone)
    except trio.TooSlowError as error:
        raise NameServersUnknown(
            f"the name servers of {zone} cannot be looked up: the query timed out"
        ) from error
    except LookupFailed as error:
        raise NameServersUnknown(f"the name servers of {zone} {error}") from error


async def resolve_addresses(host: str) -> tuple[str, ...]:
    """Look up a host's addresses with the system resolver; the result is empty if it has none."""
    try:
        with trio.fail_after(LOOKUP_TIMEOUT_S):
            address_infos = await trio.socket.getaddrinfo(host, None, type=socket.SOCK_DGRAM)
    except trio.TooSlowError as error:
        raise NameServersUnknown(
            f"the address of {host} could not be looked up within {LOOKUP_TIMEOUT_S:g} s"
        ) from error
    except socket.gaierror as error:
        if error.errno in _NOT_FOUND_ERRNOS:
            return ()
        raise NameServersUnknown(
            f"the address of {host} could not be looked up: {error.strerror}"
        ) from error
    except UnicodeError:
        return ()  # An invalid host name has no addresses.
    return tuple(dict.fromkeys(str(sockaddr[0]) for *_, sockaddr in address_infos))


class ZoneSerialQuerier:
    """Queries a zone's serial on each of its name servers, to see whether they loaded a new
    version.
    """

    def __init__(self, finder: ServerFinder, client: DnsQueryClient) -> None:
        self._finder = finder
        self._client = client

    async def query(self, zone: str) -> tuple[ServerSerial, ...]:
        """Query all of the zone's name servers concurrently for its serial, with a two-second
        timeout.

        Raises `NameServersUnknown` if the servers cannot be determined.
        """
        zone_servers = await self._finder.find(zone)
        return tuple(await gather(zone_servers.servers, lambda server: self._query(server, zone)))

    async def _query(self, server: NameServer, zone: str) -> ServerSerial:
        question = Question(zone, "SOA")
        response = await self._client.exchange(server, question, QUERY_S_MAX)
        has_responded = not isinstance(response, QueryFailure)
        serial = response if isinstance(response, QueryFailure) else to_serial(question, response)
        if isinstance(serial, QueryFailure):
            return ServerSerial(str(server), server.address, None, serial.sentence, has_responded)
        return ServerSerial(str(server), server.address, serial, f"returns serial {serial}")


class SplitViewDetector:
    """Detects whether a server's unexpected response is explained by split-horizon views.

    Views (`match-clients` in named.conf) give different responses to different clients. The TSIG
    key selects the view that dnslb writes; a server that does not accept the key selects one by our
    source address.
    """

    def __init__(self, finder: ServerFinder, client: DnsQueryClient) -> None:
        self._finder = finder
        self._client = client

    async def is_explained_by_view(
        self, server: NameServer, expected_rrset: ExpectedRRset, answer: Records
    ) -> bool:
        """Return whether a different view can explain the unexpected ``answer`` from ``server``.

        It can if the primary returns the expected records to a signed query, and ``answer`` to an
        unsigned one. This is not proof: ``server`` may also be lagging, with old records that equal
        those of the other view.
        """
        if server.owns_key or not self._client.has_key:
            return False
        try:
            primary_servers = await self._finder.find_primary()
        except NameServersUnknown:
            return False
        question = Question(*expected_rrset.key)
        for primary in primary_servers:
            primary_answer = await self._client.query(primary, question, QUERY_S_MAX)
            if isinstance(primary_answer, Records):
                is_current = expected_rrset.is_met_by(primary_answer.values, primary_answer.ttl)
                return is_current and await self._returns_answer_unsigned(primary, question, answer)
        return False

    async def _returns_answer_unsigned(
        self, server: NameServer, question: Question, answer: Records
    ) -> bool:
        """Return whether ``server`` returns ``answer`` to an unsigned query."""
        reply = await self._client.query(server, question, QUERY_S_MAX, signed=False)
        if isinstance(reply, QueryFailure):
            return False
        return (reply.cname, frozenset(reply.values)) == (answer.cname, frozenset(answer.values))
