"""Sends DNS queries to individual name servers over UDP, retrying over TCP if truncated.

Only authoritative responses count. "No such record" is a valid answer; SERVFAIL, REFUSED and
timeouts are not.
"""

import errno
import ipaddress
import os
import secrets
from collections.abc import Callable, Collection
from dataclasses import dataclass, field, replace
from typing import NamedTuple
from weakref import WeakValueDictionary

import dns.rcode
import trio

from dnslb.api.text import join_limited
from dnslb.net.clock import mono_s, wall_s
from dnslb.net.dns.client import query_tcp, query_udp
from dnslb.net.dns.wire import (
    AAAA,
    AUTHORITATIVE,
    CLASS_IN,
    CNAME,
    NS,
    SOA,
    TRUNCATED,
    A,
    BadMessage,
    DnsResponse,
    NotSigned,
    TsigRejected,
    TsigSigner,
    decode_name,
    encode_query,
    sign_request,
)
from dnslb.net.error_causes import causes_of
from dnslb.net.listeners import join_address

_VALUES_SHOWN_MAX = 4


@dataclass(frozen=True, slots=True)
class Records:
    """An authoritative answer to an A, AAAA or CNAME query."""

    values: tuple[str, ...] = ()
    """The addresses or the CNAME target, canonical and unordered; empty if there is no record."""
    ttl: int = 0
    cname: str | None = None
    """The CNAME target, if addresses were queried but the name is an alias."""

    def __str__(self) -> str:
        """Describe the answer, worded to follow the server's name in a message."""
        if self.cname is not None:
            return f"returns a CNAME to {self.cname}"
        if not self.values:
            return "returns no records"
        value_list = join_limited(sorted(self.values), _VALUES_SHOWN_MAX, keep_dots=True)
        return f"returns {value_list} (TTL {self.ttl})"


@dataclass(frozen=True, slots=True)
class QueryFailure:
    """The result of a query that got no usable response."""

    sentence: str
    """The reason, worded to follow the server's name in a message."""
    is_unreachable: bool = False
    """Whether this machine has no route to the server's address, and is not expected to have one.
    """
    rcode: str = field(default="", compare=False)
    """The response code of an unusable response; "" if there was no response."""
    not_serving: bool = field(default=False, compare=False)
    """Whether the server responded, but without usable data for the zone."""

    def __str__(self) -> str:
        return self.sentence


type Answer = Records | QueryFailure


class Question(NamedTuple):
    """A DNS question. ``dnssec_ok`` requests the DNSSEC signatures as well."""

    name: str
    rtype: str
    rclass: int = CLASS_IN
    dnssec_ok: bool = False


def is_authoritative(response: DnsResponse) -> bool:
    """Return whether the response is an authoritative NOERROR or NXDOMAIN."""
    return _failure_in(response) is None


def to_answer(question: Question, response: DnsResponse) -> Answer:
    """Extract the queried records from a response, or the reason why it is unusable."""
    if (failure := _failure_in(response)) is not None:
        return failure
    if (cname_rrset := response.find_rrset(question.name, CNAME)) is not None:
        target = decode_name(cname_rrset.rdatas[0])
        if question.rtype == "CNAME":
            return Records((f"{target.lower()}.",), cname_rrset.ttl)
        return Records(ttl=cname_rrset.ttl, cname=target)
    rtype = {"A": A, "AAAA": AAAA}.get(question.rtype)
    rrset = None if rtype is None else response.find_rrset(question.name, rtype)
    if rrset is None:
        return Records()
    return Records(tuple(str(ipaddress.ip_address(rdata)) for rdata in rrset.rdatas), rrset.ttl)


def to_serial(question: Question, response: DnsResponse) -> int | QueryFailure:
    """Extract the zone's serial from an SOA response, or the reason why it is unusable."""
    if (failure := _failure_in(response)) is not None:
        return failure
    soa_rrset = response.find_rrset(question.name, SOA)
    if soa_rrset is None:
        return QueryFailure("does not serve this zone (it returns no SOA record)", not_serving=True)
    # An SOA record ends with five 32-bit numbers, the first of which is the serial.
    return int.from_bytes(soa_rrset.rdatas[0][-20:-16], "big")


def parse_ns_hosts(question: Question, response: DnsResponse) -> tuple[str, ...]:
    """Return the host names in a response to an NS query."""
    ns_rrset = response.find_rrset(question.name, NS)
    return () if ns_rrset is None else tuple(map(decode_name, ns_rrset.rdatas))


def _failure_in(response: DnsResponse) -> QueryFailure | None:
    has_answer = response.rcode in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN)
    if has_answer and response.flags & AUTHORITATIVE:
        return None
    rcode = dns.rcode.to_text(response.rcode)
    reason = "a non-authoritative response, so it does not serve this zone" if has_answer else rcode
    return QueryFailure(f"returns {reason}", rcode=rcode, not_serving=True)


KEY_REFUSED_S = 300.0
"""How long a server that rejected the TSIG key is queried without it."""
UNSIGNED_PERIOD_S = 10.0
"""How long a server that ignored a signed query is queried without the key.

It may drop signed queries, or a packet may simply have been lost.
"""
_SERVERS_MAX = 4096

type SocketAddress = tuple[str, int]


class TsigKeyPolicy:
    """Decides which name servers are queried with the TSIG key, which may select the view that
    responds.

    Queries to the primary, which owns the key, are always signed. Queries to other servers are too,
    because a secondary may have the same key and views; a server that does not accept the key is
    temporarily queried without it. ``key`` is called for every query, so that a rotated key is used
    immediately.
    """

    def __init__(self, key: Callable[[], TsigSigner | None]) -> None:
        self._get_key = key
        self._accepted_key_by_address: dict[SocketAddress, TsigSigner] = {}
        self._key_refused_until: dict[SocketAddress, tuple[TsigSigner, float]] = {}

    @property
    def has_key(self) -> bool:
        return self._get_key() is not None

    def key_for(self, socket_address: SocketAddress, *, owns_key: bool) -> TsigSigner | None:
        """Return the TSIG key with which to sign a query to the server at ``socket_address``, or
        None to send it unsigned.

        ``owns_key`` is true for the primary server, which the key belongs to and which always gets
        signed queries.
        """
        key = self._get_key()
        if key is None or owns_key:
            return key
        refused_key, refused_until = self._key_refused_until.get(socket_address, (None, 0.0))
        return None if refused_key == key and mono_s() < refused_until else key

    def record_accepted(self, socket_address: SocketAddress, key: TsigSigner) -> None:
        self._put(self._accepted_key_by_address, socket_address, key)

    def record_refused(self, socket_address: SocketAddress, key: TsigSigner) -> None:
        self._put(self._key_refused_until, socket_address, (key, mono_s() + KEY_REFUSED_S))

    def record_timeout(self, socket_address: SocketAddress, key: TsigSigner | None) -> None:
        """Record a query timeout. ``key`` is the key that the query was signed with, if any."""
        if key is None:
            self._key_refused_until.pop(socket_address, None)
        elif self._accepted_key_by_address.get(socket_address) != key:
            self._put(self._key_refused_until, socket_address, (key, mono_s() + UNSIGNED_PERIOD_S))

    @staticmethod
    def _put[T](
        by_address: dict[SocketAddress, T], socket_address: SocketAddress, value: T
    ) -> None:
        if len(by_address) >= _SERVERS_MAX:
            by_address.clear()
        by_address[socket_address] = value


SOCKETS_MAX = 64
SOCKETS_PER_SERVER_MAX = 8
_UNREACHABLE_ERRNOS = frozenset(
    {errno.ENETUNREACH, errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL, errno.EPROTONOSUPPORT}
)


class NameServer(NamedTuple):
    """One address of a name server."""

    address: str
    port: int = 53
    name: str | None = None
    """The server's host name, if known."""
    owns_key: bool = False
    """Whether this is the primary, which owns the TSIG key."""
    detected: bool = False
    """Whether the server was auto-detected, so that it is not required to respond to this machine.
    """

    def __str__(self) -> str:
        location = self.address if self.port == 53 else join_address(self.address, self.port)
        return f"{self.name} ({location})" if self.name else location


type AnswerListener = Callable[[NameServer, Question, Answer], None]
"""Receives the result of each ordinary `DnsQueryClient.query`."""


class DnsQueryClient:
    """The DNS client shared by all verification tasks. It limits open sockets, in total and per
    server.

    ``key`` is called for every query, and returns the TSIG key to sign with where the server
    accepts it (see `TsigKeyPolicy`).

    A missing route is no fault in itself: a host without IPv6 has none to any IPv6 address. But an
    address that has responded before, or is one of the ``required_addresses``, then counts as not
    responding.
    """

    def __init__(
        self,
        key: Callable[[], TsigSigner | None] = lambda: None,
        required_addresses: Collection[SocketAddress] = (),
        on_answer: AnswerListener = lambda server, question, answer: None,
    ) -> None:
        self._on_answer = on_answer
        self._required_addresses = required_addresses
        # The addresses that have responded, the most recent last.
        self._responders: dict[SocketAddress, None] = {}
        self._socket_limiter = trio.CapacityLimiter(SOCKETS_MAX)
        # Weak references, so that a server's limiter only exists while it is in use.
        self._limiters = WeakValueDictionary[tuple[str, int], trio.CapacityLimiter]()
        self._key_policy = TsigKeyPolicy(key)

    @property
    def has_key(self) -> bool:
        return self._key_policy.has_key

    async def query(
        self, server: NameServer, question: Question, limit_s: float, *, signed: bool = True
    ) -> Answer:
        """Query a server for addresses within ``limit_s`` seconds.

        Any failure is returned as `QueryFailure`.
        """
        reply = await self.exchange(server, question, limit_s, signed=signed)
        answer = reply if isinstance(reply, QueryFailure) else to_answer(question, reply)
        if signed:
            self._on_answer(server, question, answer)
        return answer

    async def exchange(
        self, server: NameServer, question: Question, limit_s: float, *, signed: bool = True
    ) -> DnsResponse | QueryFailure:
        """Send a query and return the full response or the failure.

        ``signed=False`` omits the TSIG key.
        """
        reply = await self._send(server, question, limit_s, signed=signed)
        socket_address = server.address, server.port
        if isinstance(reply, DnsResponse) or reply.rcode:
            self._record_response(socket_address)
        elif socket_address in self._responders or socket_address in self._required_addresses:
            return replace(reply, is_unreachable=False)
        return reply

    def _record_response(self, socket_address: SocketAddress) -> None:
        self._responders.pop(socket_address, None)
        self._responders[socket_address] = None
        if len(self._responders) > _SERVERS_MAX:
            del self._responders[next(iter(self._responders))]

    async def _send(
        self, server: NameServer, question: Question, limit_s: float, *, signed: bool
    ) -> DnsResponse | QueryFailure:
        socket_address = server.address, server.port
        key = self._key_policy.key_for(socket_address, owns_key=server.owns_key) if signed else None
        limiter = self._limiters.get(socket_address)
        if limiter is None:
            limiter = self._limiters[socket_address] = trio.CapacityLimiter(SOCKETS_PER_SERVER_MAX)
        # Acquire the per-server socket limit before the global one, so that queries waiting for a
        # slow server do not hold global slots.
        async with limiter, self._socket_limiter:
            try:
                with trio.fail_after(limit_s):
                    if key is not None:
                        return await self._query_with_key(server, question, key, limit_s)
                    return await _exchange(server, question, None, limit_s)
            except trio.TooSlowError:
                if signed:
                    self._key_policy.record_timeout(socket_address, key)
                return QueryFailure(f"does not respond within {limit_s:g} s")
            except (OSError, trio.BrokenResourceError) as error:
                return _to_query_failure(error)

    async def _query_with_key(
        self, server: NameServer, question: Question, key: TsigSigner, timeout_s: float
    ) -> DnsResponse | QueryFailure:
        """Send a signed query, and retry unsigned if a server other than the primary gives no
        usable response.
        """
        socket_address = server.address, server.port
        try:
            reply = await _exchange(server, question, key, timeout_s)
        except (NotSigned, TsigRejected) as err:
            if server.owns_key:
                rejection = isinstance(err, TsigRejected) and f"rejects the TSIG key ({err.code})"
                reason = rejection or "returns a response that is not signed with the TSIG key"
                return QueryFailure(reason, rcode=KEY_REFUSED_RCODE, not_serving=not rejection)
            self._key_policy.record_refused(socket_address, key)
        else:
            self._key_policy.record_accepted(socket_address, key)
            if server.owns_key or (isinstance(reply, DnsResponse) and is_authoritative(reply)):
                return reply
        return await _exchange(server, question, None, timeout_s)


TCP_FAILED = "TRUNCATED"
KEY_REFUSED_RCODE = "KEY REFUSED"
"""Pseudo response codes: the response was truncated and TCP failed, or the server rejected our TSIG
key.
"""


async def _exchange(
    server: NameServer, question: Question, key: TsigSigner | None, timeout_s: float
) -> DnsResponse | QueryFailure:
    """Send a query over UDP, and over TCP if truncated. Raises `NotSigned` or `TsigRejected`."""
    name, rtype, rclass, dnssec_ok = question
    message_id = secrets.randbits(16)
    query_bytes = encode_query(name, rtype, message_id, rclass, edns=True, dnssec_ok=dnssec_ok)
    request = sign_request(query_bytes, key, wall_s())
    reply = await query_udp(server.address, server.port, request)
    if not reply.flags & TRUNCATED:
        return reply
    detail = ""
    # Give up before the caller's deadline, so that the failure can be attributed to TCP.
    with trio.move_on_at(trio.current_effective_deadline() - 0.3 * timeout_s):
        try:
            return await query_tcp(server.address, server.port, request)
        except NotSigned, TsigRejected:
            raise
        except BadMessage:
            return QueryFailure("returns an invalid response over TCP", not_serving=True)
        except (OSError, trio.BrokenResourceError) as error:
            detail = f" ({_to_query_failure(error)})"
    return QueryFailure(
        f"sends a truncated UDP response and does not respond over TCP{detail}", rcode=TCP_FAILED
    )


def _to_query_failure(error: BaseException) -> QueryFailure:
    error_code = next((cause.errno for cause in causes_of(error, OSError) if cause.errno), None)
    if error_code is None:
        return QueryFailure("closes the connection")
    reason = os.strerror(error_code).lower()
    if error_code in _UNREACHABLE_ERRNOS:
        return QueryFailure(f"cannot be reached from here ({reason})", is_unreachable=True)
    return QueryFailure(f"does not respond ({reason})")
