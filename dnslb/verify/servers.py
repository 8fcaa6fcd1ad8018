"""Finds the servers to ask about a zone: the configured ones, or those that the zone names.

Every address of every host counts as a server. If a host cannot be looked up, that does not mean
that it has no address: then it is unknown who has to answer, and nothing is called published.
"""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass

import trio

from dnslb.errors import ProviderError
from dnslb.model.records import Expected, ServerSerial
from dnslb.net.dns.lookup import LookupFailed
from dnslb.net.dns.wire import CHAOS
from dnslb.net.own_address import is_own
from dnslb.verify.dns_query import (
    Exchange,
    Question,
    Records,
    Server,
    Silence,
    counts,
    to_serial,
    to_targets,
)

SERVERS_MAX = 32
LOOKUP_S_MAX = 10.0
ASK_S_MAX = 2.0
HERE = Server("127.0.0.1", name="this machine", guessed=True)
_EXAMPLES = tuple(
    map(
        ipaddress.ip_network,
        ("192.0.2.0/24", "198.51.100.0/24", "203.0.113.0/24", "2001:db8::/32", "3fff::/20"),
    )
)
"""For documentation (RFC 5737, 3849 and 9637): nobody answers there, and nothing is sent there."""
_FOR_EXAMPLES = "an address for documentation, where nobody answers"
_NOTHING_THERE = frozenset({socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME)})

LookUp = Callable[[str], Awaitable[tuple[str, ...]]]


class NotKnown(Exception):
    """The servers cannot be found; ``str()`` is the reason."""


@dataclass(frozen=True, slots=True)
class Found:
    """``left_out``: servers that have to be asked and cannot be, and why."""

    servers: tuple[Server, ...]
    left_out: tuple[str, ...] = ()


class ServerFinder:
    """Gets the NS RRset from the primary or the provider if possible, since they know a zone that
    is not delegated yet; else from the system's resolver.

    ``named``: hosts and ports that replace those of the zone. ``primary``: it is asked first, and
    knows the key of the `Exchange`; None if there is none. ``provider``: zone → its name servers,
    as the provider has them; raises `ProviderError`. ``name_servers``, ``addresses``: the system's
    resolver, which raises `NotKnown` if it fails. ``port``: the port of the zone's own servers.
    ``guesses``: nobody knows who reads what is written, as with zone files. Then one on this
    machine is asked, too.
    """

    def __init__(
        self,
        exchange: Exchange,
        *,
        named: tuple[tuple[str, int], ...] = (),
        primary: Callable[[], tuple[str, int] | None] = lambda: None,
        provider: LookUp | None = None,
        name_servers: LookUp | None = None,
        addresses: LookUp | None = None,
        port: int = 53,
        guesses: bool = False,
    ) -> None:
        self._exchange = exchange
        self._named = named
        self._primary = primary
        self._provider = provider
        self._name_servers = name_servers or resolve_name_servers
        self._addresses = addresses or resolve_addresses
        self._port = port
        self._guesses = guesses

    async def find(self, zone: str) -> Found:
        """Raises `NotKnown`."""
        if self._named:
            try:
                primary = await self.find_primary()
            except NotKnown:
                primary = ()  # then those that were named are asked as if they were others
            return await self._look_up(self._named, primary, asked=None)
        if self._guesses:
            return await self._guess(zone)
        primary = await self.find_primary()
        hosts: tuple[str, ...] = ()
        asked = None
        for server in primary:
            if hosts := await self._ask_primary(server, zone):
                asked = server
                break
        hosts = hosts or await self._ask_provider(zone) or await self._name_servers(zone)
        if not hosts:
            raise NotKnown(f"no name servers are known for {zone}")
        return await self._look_up([(host, self._port) for host in sorted(hosts)], primary, asked)

    async def _guess(self, zone: str) -> Found:
        """Whoever cannot be found or asked does not matter, as long as somebody can be."""
        servers: dict[str, Server] = {}
        left_out: list[str] = []
        for host in sorted(await self._ask_provider(zone)):
            try:
                addresses = await self._addresses(host)
            except NotKnown as e:
                left_out.append(str(e))
                continue
            if not addresses:
                left_out.append(f"{host} has no address")
            for address in addresses:
                if _is_example(address):
                    left_out.append(f"{host} has {address}, {_FOR_EXAMPLES}")
                else:
                    server = Server(address, self._port, host, guessed=True)
                    servers.setdefault(address, server)
        found = tuple(servers.values())[:SERVERS_MAX]
        if any(is_own(server.address) for server in found):
            return Found(found, tuple(left_out))
        if await self._is_dnsmasq(HERE):
            left_out.append(f"{HERE} is a resolver")
            return Found(found, tuple(left_out))
        return Found((*found, HERE), tuple(left_out))

    async def _is_dnsmasq(self, server: Server) -> bool:
        """It forwards all questions, also those without recursion, and answers copies as if it had
        authority. Others say that they do not serve the zone."""
        asked = Question("version.bind", "TXT", CHAOS)
        response = await self._exchange.exchange(server, asked, ASK_S_MAX)
        if isinstance(response, Silence):
            return False
        return any(b"dnsmasq" in rdata for found in response.answer for rdata in found.rdatas)

    async def find_primary(self) -> tuple[Server, ...]:
        """All addresses of the server that has the key, if there is one. Raises `NotKnown`."""
        place = self._primary()
        if place is None:
            return ()
        host, port = place
        if _is_address(host):
            return (Server(host, port, has_key=True),)
        addresses = await self._addresses(host)
        return tuple(Server(address, port, host, has_key=True) for address in addresses)

    async def _look_up(
        self, hosts: Iterable[tuple[str, int]], primary: tuple[Server, ...], asked: Server | None
    ) -> Found:
        """``asked``: the primary, if it may know the addresses of the hosts."""
        has_key = {(server.address, server.port) for server in primary}
        servers: dict[tuple[str, int], Server] = {}
        left_out: list[str] = []
        for host, port in hosts:
            name = None if _is_address(host) else host
            addresses = (host,) if name is None else await self._addresses_of(host, asked)
            if not addresses:
                left_out.append(f"{host} has no address")
            for address in addresses:
                if not self._named and _is_example(address):
                    left_out.append(f"{host} has {address}, {_FOR_EXAMPLES}")
                    continue
                place = address, port
                servers.setdefault(place, Server(address, port, name, place in has_key))
        some = tuple(servers.values())[:SERVERS_MAX]
        left_out += [f"{s} is one too many" for s in list(servers.values())[SERVERS_MAX:]]
        if not some:
            raise NotKnown("; ".join(left_out))
        return Found(some, tuple(left_out))

    async def _addresses_of(self, host: str, primary: Server | None) -> tuple[str, ...]:
        if primary is not None:
            found = [await self._ask(primary, host, rtype) for rtype in ("A", "AAAA")]
            values = tuple(v for f in found if isinstance(f, Records) for v in f.values)
            if values:
                return values
        return await self._addresses(host)

    async def _ask_primary(self, primary: Server, zone: str) -> tuple[str, ...]:
        asked = Question(zone, "NS")
        response = await self._exchange.exchange(primary, asked, ASK_S_MAX)
        if isinstance(response, Silence) or not counts(response):
            return ()
        return to_targets(asked, response)

    async def _ask_provider(self, zone: str) -> tuple[str, ...]:
        if self._provider is None:
            return ()
        try:
            return await self._provider(zone)
        except ProviderError:
            return ()  # it is said elsewhere that it fails; the resolver knows them, too

    async def _ask(self, server: Server, name: str, rtype: str) -> Records | Silence:
        return await self._exchange.ask(server, Question(name, rtype), ASK_S_MAX)


def _is_example(address: str) -> bool:
    """Whether it is for documentation, and not used on this machine all the same."""
    ip = ipaddress.ip_address(address)
    return any(ip in network for network in _EXAMPLES) and not is_own(address)


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


async def resolve_name_servers(zone: str) -> tuple[str, ...]:
    """The hosts of the NS RRset, by the system's resolver; none when there is no such zone."""
    # Its import takes a twentieth of the time of all, and it is rarely needed.
    from dnslb.net.dns.resolver import SystemResolver  # noqa: PLC0415

    try:
        with trio.fail_after(LOOKUP_S_MAX):
            return await SystemResolver().find_name_servers(zone)
    except trio.TooSlowError as e:
        raise NotKnown(f"the name servers of {zone} cannot be looked up: no answer in time") from e
    except LookupFailed as e:
        raise NotKnown(f"the name servers of {zone} {e}") from e


async def resolve_addresses(host: str) -> tuple[str, ...]:
    """All addresses, by the system's resolver; none when it says that there are none."""
    try:
        with trio.fail_after(LOOKUP_S_MAX):
            found = await trio.socket.getaddrinfo(host, None, type=socket.SOCK_DGRAM)
    except trio.TooSlowError as e:
        raise NotKnown(
            f"the address of {host} could not be looked up within {LOOKUP_S_MAX:g} s"
        ) from e
    except socket.gaierror as e:
        if e.errno in _NOTHING_THERE:
            return ()
        raise NotKnown(f"the address of {host} could not be looked up: {e.strerror}") from e
    except UnicodeError:
        return ()  # no name that an address could be found for
    return tuple(dict.fromkeys(str(place[0]) for *_, place in found))


class ServedSerials:
    """Which serial of a zone its servers answer: whether they have loaded a new version. ``finder``
    says who the servers of a zone are."""

    def __init__(self, finder: ServerFinder, exchange: Exchange) -> None:
        self._finder = finder
        self._exchange = exchange

    async def ask(self, zone: str) -> tuple[ServerSerial, ...]:
        """What each server answers, all asked at once; at most two seconds after their names
        are known. Raises `NotKnown` when nobody can be asked."""
        found = await self._finder.find(zone)
        answers: dict[Server, ServerSerial] = {}

        async def ask(server: Server) -> None:
            answers[server] = await self._ask(server, zone)

        async with trio.open_nursery() as nursery:
            for server in found.servers:
                nursery.start_soon(ask, server)
        return tuple(answers[server] for server in found.servers)

    async def _ask(self, server: Server, zone: str) -> ServerSerial:
        asked = Question(zone, "SOA")
        response = await self._exchange.exchange(server, asked, ASK_S_MAX)
        speaks = not isinstance(response, Silence)
        serial = response if isinstance(response, Silence) else to_serial(asked, response)
        if isinstance(serial, Silence):
            return ServerSerial(str(server), server.address, None, serial.sentence, speaks)
        return ServerSerial(str(server), server.address, serial, f"answers serial {serial}")


class Views:
    """Finds out whether a server that answers something else only shows this machine another view.

    Views (`match-clients` in named.conf) give different answers to different clients. The key
    chooses the view that is written. A server that does not accept the key chooses by our address.
    """

    def __init__(self, finder: ServerFinder, exchange: Exchange) -> None:
        self._finder = finder
        self._exchange = exchange

    async def explain(self, server: Server, expected: Expected, answer: Records) -> bool:
        """Whether the server that has the key gives the same ``answer`` as ``server`` when it is
        asked without the key, and the expected one when it is asked with it. Then both may have the
        same views; or ``server`` lags, and its old records are the same as those of the other
        view."""
        if server.has_key or not self._exchange.has_key:
            return False
        try:
            primary = await self._finder.find_primary()
        except NotKnown:
            return False
        for one in primary:
            right = await self._exchange.ask(one, Question(*expected.key), ASK_S_MAX)
            if isinstance(right, Records):
                return expected.is_met_by(right.values, right.ttl) and await self._is_answered(
                    one, expected, answer
                )
        return False

    async def _is_answered(self, server: Server, expected: Expected, answer: Records) -> bool:
        """Whether ``server`` gives ``answer`` when it is asked without the key."""
        asked = Question(*expected.key)
        other = await self._exchange.ask(server, asked, ASK_S_MAX, signed=False)
        if isinstance(other, Silence):
            return False
        return (other.alias, frozenset(other.values)) == (answer.alias, frozenset(answer.values))
