"""A stub resolver that looks up A, AAAA, SRV and NS records through the system's name servers.

A nonexistent name or record gives an empty result. Any other failure raises `LookupFailed`, except
if only one of the A and AAAA queries fails: see `LookupResult.failed_rtype`.
"""

import ipaddress
import random
import secrets
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from itertools import batched
from typing import NamedTuple

import dns.rcode
import trio

from dnslb.net.dns.client import query_tcp, query_udp
from dnslb.net.dns.cooperative_parsing import wait_for_parse_turn
from dnslb.net.dns.name_watcher import LookupFailed, LookupResult, SrvRecord
from dnslb.net.dns.resolv_conf import ResolvConf, read_hosts, read_resolv_conf
from dnslb.net.dns.wire import (
    CNAME,
    RTYPES,
    TRUNCATED,
    BadMessage,
    DnsRequest,
    DnsResponse,
    decode_name,
    encode_name,
    encode_query,
)

type _Address = ipaddress.IPv4Address | ipaddress.IPv6Address
_TRANSPORT_TCP = "tcp"
_EDNS = "edns"
_PLAIN_UDP = "plain"
CNAME_CHAIN_MAX = 16
"""Maximum length of a CNAME chain."""
RETRY_DELAY_S = 0.1
RETRY_DELAY_S_MAX = 2.0
"""Initial and maximum delay between rounds of queries to unresponsive servers.

It doubles each round.
"""
RECORDS_PER_SLICE = 500
"""How many addresses are formatted per event loop iteration; an IPv6 address takes 10 µs."""


class _ResolvedRecords(NamedTuple):
    """The records at the end of a CNAME chain."""

    owner: bytes
    """The name that owns the records, in lowercase wire format."""
    ttl: int
    rdatas: tuple[bytes, ...]
    aliases: tuple[bytes, ...] = ()
    """The target of each CNAME in the chain, in the format of ``owner``."""


class _LookupTimeout(LookupFailed):
    """No name server responded before the timeout."""


class SystemResolver:
    """Resolves one name repeatedly through the system's name servers.

    ``/etc/resolv.conf`` is read for every lookup, because the host may have moved to another
    network. ``conf`` and ``port`` override the system settings.
    """

    def __init__(self, conf: ResolvConf | None = None, port: int = 53) -> None:
        self._explicit_conf = conf
        self._port = port
        self._last_resolved_name = ""
        """The full name, after applying the resolv.conf search list, for which a lookup last found
        records.
        """

    async def find_addresses(self, name: str) -> LookupResult[str]:
        """Return the name's A and AAAA records, or its addresses in ``/etc/hosts`` if it has none.

        Also raises `LookupFailed` for an unroutable address, which some resolvers return for
        blocked names.
        """
        conf = self._explicit_conf or read_resolv_conf()
        # Unlike the C library, prefer DNS: hosts files often list addresses that only this host can
        # reach, and the result gets published.
        hosts_ips = read_hosts(name.removesuffix("."))
        hosts_entries = tuple(ip for ip in hosts_ips if not _is_unusable(ipaddress.ip_address(ip)))
        try:
            result = await self._try_search_list(conf, name, partial(self._find_addresses, conf))
        except LookupFailed as error:
            raise LookupFailed(str(error), hosts_entries) from error
        return result if result.records else LookupResult(hosts_entries)

    async def find_public_addresses(self, name: str) -> LookupResult[str]:
        """Return the addresses that clients get by following a CNAME to ``name``.

        Search domains and ``/etc/hosts`` do not apply. Raises `LookupFailed` like `find_addresses`.
        """
        conf = self._explicit_conf or read_resolv_conf()
        return await self._find_addresses(conf, name.removesuffix("."))

    async def find_aliases(self, name: str) -> tuple[str, ...]:
        """Return the chain of CNAME targets from ``name``, queried link by link, even in a loop.

        Raises `LookupFailed`.
        """
        conf = self._explicit_conf or read_resolv_conf()
        chain = [name.removesuffix(".")]
        while len(chain) <= CNAME_CHAIN_MAX and chain[-1] not in chain[:-1]:
            if (result := await self._query(conf, chain[-1], "CNAME", (_EDNS,))) is None:
                break
            chain.append(decode_name(result.rdatas[0]).lower())
        return tuple(chain[1:])

    async def _find_addresses(self, conf: ResolvConf, name: str) -> LookupResult[str]:
        rdatas: list[bytes] = []
        ttls: list[float] = []
        aliases: list[bytes] = []
        errors_by_rtype: dict[str, LookupFailed] = {}

        async def query_rtype(rtype: str) -> None:
            try:
                result = await self._query(conf, name, rtype, (_EDNS, _PLAIN_UDP))
            except LookupFailed as error:
                errors_by_rtype[rtype] = error
                return
            if result is not None:
                rdatas.extend(result.rdatas)
                ttls.append(result.ttl)
                aliases.extend(result.aliases)

        async with trio.open_nursery() as nursery:
            for rtype in ("A", "AAAA"):
                nursery.start_soon(query_rtype, rtype)
        if errors_by_rtype and not rdatas:
            raise errors_by_rtype[min(errors_by_rtype)]
        if not (records := tuple(sorted(await _format_addresses(rdatas)))):
            return LookupResult(())
        chain = tuple(map(decode_name, dict.fromkeys(aliases)))
        return LookupResult(records, min(ttls), "".join(errors_by_rtype), chain)

    async def find_services(self, name: str) -> LookupResult[SrvRecord]:
        conf = self._explicit_conf or read_resolv_conf()

        async def look_up_candidate(candidate: str) -> LookupResult[SrvRecord]:
            # Try TCP first: SRV responses are large, and over UDP Consul silently omits records
            # that do not fit.
            result = await self._query(conf, candidate, "SRV", (_TRANSPORT_TCP, _EDNS, _PLAIN_UDP))
            if result is None:
                return LookupResult(())
            services = [_parse_srv_record(rdata) for rdata in result.rdatas]
            # A target of "." means that the service is not available at this name (RFC 2782).
            records = tuple(sorted(srv for srv in services if srv.host not in ("", ".")))
            return LookupResult(records, result.ttl)

        return await self._try_search_list(conf, name, look_up_candidate)

    async def find_name_servers(self, zone: str) -> tuple[str, ...]:
        """Return the zone's NS host names, or nothing if it does not exist.

        Raises `LookupFailed`.
        """
        conf = self._explicit_conf or read_resolv_conf()
        result = await self._query(conf, zone, "NS", (_EDNS, _PLAIN_UDP))
        return () if result is None else tuple(map(decode_name, result.rdatas))

    async def find_zone(self, name: str) -> tuple[str, tuple[str, ...]]:
        """Return the closest zone that encloses ``name``, and that zone's NS host names.

        CNAME targets are ignored. Raises `LookupFailed`.
        """
        conf = self._explicit_conf or read_resolv_conf()
        zone = name
        while zone:
            result = await self._query(conf, zone, "NS", (_EDNS, _PLAIN_UDP))
            if result is not None and result.owner == encode_name(zone.lower()):
                return zone, tuple(decode_name(rdata).lower() for rdata in result.rdatas)
            zone = zone.partition(".")[2]
        return "", ()

    async def _try_search_list[T](
        self, conf: ResolvConf, name: str, lookup: Callable[[str], Awaitable[LookupResult[T]]]
    ) -> LookupResult[T]:
        """Return the records of the first search-list expansion of ``name`` that has any."""
        failure: LookupFailed | None = None
        last_result = LookupResult[T](())
        for candidate in conf.candidate_names(name):
            if isinstance(failure, _LookupTimeout) and candidate != name:
                continue
            try:
                result = await lookup(candidate)
            except LookupFailed as error:
                if candidate == self._last_resolved_name:
                    # Do not try the next search domain, which could yield someone else's host.
                    raise
                failure = error
                continue
            if result.records:
                self._last_resolved_name = candidate
                return result
            last_result = result
        if failure is not None:
            raise failure
        return last_result

    async def _query(
        self, conf: ResolvConf, name: str, rtype: str, transports: Iterable[str]
    ) -> _ResolvedRecords | None:
        """Query for one record type; return None if there is no such record.

        The ``transports`` are tried in order until one works, because some home routers
        drop EDNS queries and some networks block TCP.
        """
        error_prefix = f"cannot be looked up ({rtype})"
        try:
            encode_name(name)
        except ValueError as error:
            raise LookupFailed(f"{error_prefix}: {error}") from error
        failure = LookupFailed(error_prefix)
        for transport in transports:
            try:
                return await self._query_servers(conf, name, rtype, transport)
            except LookupFailed as error:
                failure = type(error)(f"{error_prefix}: {error}")
        raise failure

    async def _query_servers(
        self, conf: ResolvConf, name: str, rtype: str, transport: str
    ) -> _ResolvedRecords | None:
        """Query the servers in rounds until the timeout, dropping each one that fails."""
        servers = random.sample(conf.servers, len(conf.servers)) if conf.rotate else [*conf.servers]
        round_count = max(conf.attempts - 1, 1) if transport == _PLAIN_UDP else 1
        uses_tcp = conf.uses_tcp or transport == _TRANSPORT_TCP
        pause_s = RETRY_DELAY_S
        reason = ""
        with trio.move_on_after(conf.timeout_s * len(servers) * round_count):
            while servers:
                for server in tuple(servers):
                    # Without EDNS, some servers (such as Consul) return only a subset of the
                    # records.
                    query = encode_query(
                        name, rtype, secrets.randbits(16), recursive=True, edns=transport == _EDNS
                    )
                    with trio.move_on_after(conf.timeout_s):
                        try:
                            response = await self._query_server(server, DnsRequest(query), uses_tcp)
                            if response is not None:
                                return _follow_cnames(response, name, rtype)
                        except _UnusableResponse as error:
                            reason = f"{server} returned {error}"
                            servers.remove(server)
                        except (OSError, trio.BrokenResourceError, BadMessage) as error:
                            cause = error.strerror if isinstance(error, OSError) else ""
                            cause = cause or str(error) or "connection lost"
                            reason = f"no valid response from {server} ({cause})"
                            servers.remove(server)
                if servers:
                    await trio.sleep(pause_s)
                    pause_s = min(2 * pause_s, RETRY_DELAY_S_MAX)
            raise LookupFailed(reason)
        raise _LookupTimeout(f"timeout waiting for {', '.join(conf.servers)}")

    async def _query_server(
        self, server: str, request: DnsRequest, uses_tcp: bool
    ) -> DnsResponse | None:
        """Query one server, retrying over TCP if the response is truncated.

        Returns None if the UDP port is closed, because a local resolver may still be starting.
        """
        if not uses_tcp:
            try:
                response = await query_udp(server, self._port, request)
            except ConnectionRefusedError:
                return None
            if not response.flags & TRUNCATED:
                return response
        return await query_tcp(server, self._port, request)


class _UnusableResponse(Exception):
    """A response that does not show whether records exist. The message is usually its rcode."""


def _follow_cnames(response: DnsResponse, name: str, rtype: str) -> _ResolvedRecords | None:
    """Follow CNAMEs in a response and return the final records, or None.

    Raises `_UnusableResponse`.
    """
    if response.rcode == dns.rcode.NXDOMAIN:
        return None
    if response.rcode != dns.rcode.NOERROR:
        raise _UnusableResponse(dns.rcode.to_text(response.rcode))
    owner = encode_name(name.lower())
    ttls = list[int]()
    aliases = list[bytes]()
    for _ in range(CNAME_CHAIN_MAX):
        if (rrset := response.find_by_owner(owner, RTYPES[rtype])) is not None:
            return _ResolvedRecords(owner, min([*ttls, rrset.ttl]), rrset.rdatas, tuple(aliases))
        if (cname_rrset := response.find_by_owner(owner, CNAME)) is None:
            return None
        ttls.append(cname_rrset.ttl)
        owner = cname_rrset.rdatas[0].lower()
        aliases.append(owner)
    raise _UnusableResponse("a CNAME loop")


async def _format_addresses(rdatas: list[bytes]) -> list[str]:
    """Format A and AAAA record data as addresses. Raises `LookupFailed` for an unroutable one."""
    addresses: list[str] = []
    for batch in batched(rdatas, RECORDS_PER_SLICE, strict=False):
        await wait_for_parse_turn(len(rdatas))
        for ip in map(ipaddress.ip_address, batch):
            if _is_unusable(ip):
                raise LookupFailed(f"resolves to the unroutable address {ip}")
            addresses.append(str(ip))
    return addresses


def _parse_srv_record(rdata: bytes) -> SrvRecord:
    """Parse SRV record data: priority, weight (ignored), port and target (RFC 2782)."""
    priority, port = (int.from_bytes(rdata[offset : offset + 2], "big") for offset in (0, 4))
    return SrvRecord(decode_name(rdata[6:]).lower(), port, priority)


def _is_unusable(ip: _Address) -> bool:
    return ip.is_unspecified or ip.is_loopback or ip.is_multicast or ip.is_link_local
