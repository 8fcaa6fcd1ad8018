"""Asks one server one question, by UDP, or by TCP if the answer was truncated.

Only authoritative answers count: "there is no such record" is an answer; SERVFAIL, REFUSED and
silence are not.
"""

from __future__ import annotations

import errno
import ipaddress
import os
import secrets
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple, TypeVar
from weakref import WeakValueDictionary

import dns.rcode
import trio

from dnslb.net.clock import mono_s, wall_s
from dnslb.net.dns.client import ask_by_tcp, ask_by_udp
from dnslb.net.dns.wire import (
    AAAA,
    AUTHORITATIVE,
    CNAME,
    IN,
    NS,
    SOA,
    TRUNCATED,
    A,
    BadMessage,
    NotSigned,
    PeerRefusal,
    Response,
    Signer,
    name_text,
    query,
    sign,
)

_SHOWN_MAX = 4


@dataclass(frozen=True, slots=True)
class Records:
    """Addresses in canonical form, in no order. None: the server says that there is no such record.
    ``alias``: the target of a CNAME that is there instead."""

    values: tuple[str, ...] = ()
    ttl: int = 0
    alias: str | None = None

    def __str__(self) -> str:
        """``answers 192.0.2.1, 192.0.2.2``."""
        if self.alias is not None:
            return f"answers a CNAME to {self.alias}"
        if not self.values:
            return "answers that nothing is there"
        shown = ", ".join(sorted(self.values)[:_SHOWN_MAX])
        more = len(self.values) - _SHOWN_MAX
        return f"answers {shown}{f' and {more} more' if more > 0 else ''} (TTL {self.ttl})"


@dataclass(frozen=True, slots=True)
class Silence:
    """There was no valid answer. ``sentence`` continues after the server's name. ``unreachable``:
    this machine has no route to such addresses. ``rcode``: that of a response that does not count;
    "" if there was no response."""

    sentence: str
    unreachable: bool = False
    rcode: str = field(default="", compare=False)
    not_serving: bool = field(default=False, compare=False)
    """The server responds to the query, but not with data of the zone that can be used."""

    def __str__(self) -> str:
        return self.sentence


Answer = Records | Silence


class Question(NamedTuple):
    """``dnssec``: with the signatures of the zone."""

    name: str
    rtype: str
    rclass: int = IN
    dnssec: bool = False


def counts(response: Response) -> bool:
    """Whether the server is authoritative for the zone of the question."""
    return _silence(response) is None


def to_answer(asked: Question, response: Response) -> Answer:
    """What ``response`` says of the addresses that were asked for."""
    if (silence := _silence(response)) is not None:
        return silence
    if (alias := response.find(asked.name, CNAME)) is not None:
        return Records(ttl=alias.ttl, alias=name_text(alias.rdatas[0]))
    rtype = {"A": A, "AAAA": AAAA}.get(asked.rtype)
    found = None if rtype is None else response.find(asked.name, rtype)
    if found is None:
        return Records()
    return Records(tuple(str(ipaddress.ip_address(rdata)) for rdata in found.rdatas), found.ttl)


def to_serial(asked: Question, response: Response) -> int | Silence:
    """The serial in the SOA record of the zone that was asked for."""
    if (silence := _silence(response)) is not None:
        return silence
    found = response.find(asked.name, SOA)
    if found is None:
        return Silence(
            "answers without the SOA of this zone, so it does not serve it", not_serving=True
        )
    # Five numbers stand at its end, the serial first.
    return int.from_bytes(found.rdatas[0][-20:-16], "big")


def to_targets(asked: Question, response: Response) -> tuple[str, ...]:
    """The hosts that an NS RRset names."""
    found = response.find(asked.name, NS)
    return () if found is None else tuple(map(name_text, found.rdatas))


def _silence(response: Response) -> Silence | None:
    has_answer = response.rcode in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN)
    if has_answer and response.flags & AUTHORITATIVE:
        return None
    rcode = dns.rcode.to_text(response.rcode)
    why = "without authority, so it does not serve this zone" if has_answer else rcode
    return Silence(f"answers {why}", rcode=rcode, not_serving=True)


REFUSED_S = 300.0
"""How long a server that refused the key is asked without it."""
UNANSWERED_S = 10.0
"""The same for one that did not answer: it may drop signed questions, or one packet was lost."""
_SERVERS_MAX = 4096

SocketAddress = tuple[str, int]
T = TypeVar("T")


class KeyUse:
    """Which servers are asked with the TSIG key, since the key may choose the view that answers.

    The server that the key belongs to is always asked with it. Others are, too, since a secondary
    may know the key and have the same views. If a server does not accept the key, it is asked
    without. ``key``: called for each question, so that a new key is used at once.
    """

    def __init__(self, key: Callable[[], Signer | None]) -> None:
        self._key = key
        self._accepted: dict[SocketAddress, Signer] = {}
        self._without: dict[SocketAddress, tuple[Signer, float]] = {}

    @property
    def has_key(self) -> bool:
        return self._key() is not None

    def key_for(self, place: SocketAddress, *, owner: bool) -> Signer | None:
        """``owner``: the key belongs to this server."""
        key = self._key()
        if key is None or owner:
            return key
        refused, until = self._without.get(place, (None, 0.0))
        return None if refused == key and mono_s() < until else key

    def accepted(self, place: SocketAddress, key: Signer) -> None:
        self._put(self._accepted, place, key)

    def refused(self, place: SocketAddress, key: Signer) -> None:
        self._put(self._without, place, (key, mono_s() + REFUSED_S))

    def unanswered(self, place: SocketAddress, key: Signer | None) -> None:
        """``key``: what the question was signed with."""
        if key is None:
            self._without.pop(place, None)
        elif self._accepted.get(place) != key:
            self._put(self._without, place, (key, mono_s() + UNANSWERED_S))

    @staticmethod
    def _put(places: dict[SocketAddress, T], place: SocketAddress, value: T) -> None:
        if len(places) >= _SERVERS_MAX:
            places.clear()
        places[place] = value


SOCKETS_MAX = 64
SERVER_SOCKETS_MAX = 8
_NO_WAY = frozenset(
    {errno.ENETUNREACH, errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL, errno.EPROTONOSUPPORT}
)


class Server(NamedTuple):
    """One address of a server; ``name``: of the host, where it has one. ``has_key``: the TSIG key
    belongs to it. ``guessed``: nobody said that it has to answer this machine."""

    address: str
    port: int = 53
    name: str | None = None
    has_key: bool = False
    guessed: bool = False

    def __str__(self) -> str:
        where = self.address
        if self.port != 53:
            where = f"[{where}]:{self.port}" if ":" in where else f"{where}:{self.port}"
        return f"{self.name} ({where})" if self.name else where


class Exchange:
    """Shared by all tasks that ask. Limits the number of sockets, in all and for each server.
    ``key``: questions are signed with it if servers accept that (`KeyUse`). It is called each
    time."""

    def __init__(self, key: Callable[[], Signer | None] = lambda: None) -> None:
        self._sockets = trio.CapacityLimiter(SOCKETS_MAX)
        # The limiter of a server exists only while it is used.
        self._servers = WeakValueDictionary[tuple[str, int], trio.CapacityLimiter]()
        self._keys = KeyUse(key)

    @property
    def has_key(self) -> bool:
        return self._keys.has_key

    async def ask(
        self, server: Server, asked: Question, limit_s: float, *, signed: bool = True
    ) -> Answer:
        """The server's answer within so many seconds. Every failure is `Silence`."""
        reply = await self.exchange(server, asked, limit_s, signed=signed)
        return reply if isinstance(reply, Silence) else to_answer(asked, reply)

    async def exchange(
        self, server: Server, asked: Question, limit_s: float, *, signed: bool = True
    ) -> Response | Silence:
        """The whole response. ``signed`` False: the key is left out."""
        place = server.address, server.port
        key = self._keys.key_for(place, owner=server.has_key) if signed else None
        limiter = self._servers.get(place)
        if limiter is None:
            limiter = self._servers[place] = trio.CapacityLimiter(SERVER_SOCKETS_MAX)
        # The limit of the server first, so that a slow server does not use up the limit for all.
        async with limiter, self._sockets:
            try:
                with trio.fail_after(limit_s):
                    if key is not None:
                        return await self._ask_with_key(server, asked, key, limit_s)
                    return await _exchange(server, asked, None, limit_s)
            except trio.TooSlowError:
                if signed:
                    self._keys.unanswered(place, key)
                return Silence(f"does not answer within {limit_s:g} s")
            except (OSError, trio.BrokenResourceError) as e:
                return _no_answer(e)

    async def _ask_with_key(
        self, server: Server, asked: Question, key: Signer, limit_s: float
    ) -> Response | Silence:
        """Asks again without the key, if it is not this server's and does not lead to the zone."""
        place = server.address, server.port
        try:
            reply = await _exchange(server, asked, key, limit_s)
        except (NotSigned, PeerRefusal) as e:
            if server.has_key:
                refuses = isinstance(e, PeerRefusal) and f"refuses the key ({e.code})"
                why = refuses or "answers without the signature of the key"
                return Silence(why, rcode=NO_KEY, not_serving=not refuses)
            self._keys.refused(place, key)
        else:
            self._keys.accepted(place, key)
            if server.has_key or (isinstance(reply, Response) and counts(reply)):
                return reply
        return await _exchange(server, asked, None, limit_s)


NO_TCP, NO_KEY = "TRUNCATED", "KEY REFUSED"
"""In place of an rcode, where a server answers: but not by TCP, which this answer needs, or that it
refuses our key."""


async def _exchange(
    server: Server, asked: Question, key: Signer | None, limit_s: float
) -> Response | Silence:
    """Raises `NotSigned` and `PeerRefusal`."""
    name, rtype, rclass, dnssec = asked
    message_id = secrets.randbits(16)
    wire = query(name, rtype, message_id, rclass, edns=True, dnssec=dnssec)
    request = sign(wire, key, wall_s())
    reply = await ask_by_udp(server.address, server.port, request)
    if not reply.flags & TRUNCATED:
        return reply
    why = ""
    # Before the time is over, so that it is known what took too long.
    with trio.move_on_at(trio.current_effective_deadline() - 0.3 * limit_s):
        try:
            return await ask_by_tcp(server.address, server.port, request)
        except (NotSigned, PeerRefusal):
            raise
        except BadMessage:
            return Silence("answers by TCP, but not this question", not_serving=True)
        except (OSError, trio.BrokenResourceError) as e:
            why = f" ({_no_answer(e)})"
    return Silence(f"gives no answer by TCP, which one of this length needs{why}", rcode=NO_TCP)


def _no_answer(error: BaseException) -> Silence:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    number = error.errno if isinstance(error, OSError) else None
    cause = error.__cause__
    if number is None and cause is not None:
        return _no_answer(cause)
    if number is None:
        return Silence("breaks the connection off")
    why = os.strerror(number).lower()
    if number in _NO_WAY:
        return Silence(f"cannot be reached from here: {why}", unreachable=True)
    return Silence(f"does not answer: {why}")
