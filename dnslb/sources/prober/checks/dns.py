"""The ``dns`` check, which sends one query over UDP.

With a name, the server must resolve it. An empty answer fails once any server of the load balancer
has returned a record; until then, the name may just have no A record.

Without a name, any response counts, even REFUSED, except for SERVFAIL, which is what a proxy
without a backend returns. That query is for a new name each time, so that no cache can respond. The
name is below ``localhost`` (RFC 6761 6.3) and recursion is not requested, so resolvers neither look
it up nor log it. (The class CHAOS would not do: BIND limits its rate.)
"""

import secrets
import socket

import dns.rcode
import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.net.dns import wire
from dnslb.sources.prober.checks.service_base import ServiceContext, soft_deadline
from dnslb.sources.prober.result import (
    PASS_RESULT,
    CheckResult,
    delayed_error_result,
    failed,
    immediate_error_result,
)

QUERY_ATTEMPTS = 3
"""How often the query is sent within the timeout, so that one lost packet fails no check."""
_DATAGRAM_BYTES_MAX = 4096
_RECURSION_AVAILABLE = 0x0080
SERVFAIL_RESULT = failed("the server returned SERVFAIL; if it is a DNS proxy, check its backends")


async def check(monitor: Monitor, context: ServiceContext) -> CheckResult:
    """Run one check. The caller enforces the timeout."""
    deadline = soft_deadline(monitor)
    response = await _query(monitor)
    if isinstance(response, CheckResult):
        return response
    if not (name := monitor.path[1:]):
        return SERVFAIL_RESULT if response.rcode == dns.rcode.SERVFAIL else PASS_RESULT
    if response.rcode != dns.rcode.NOERROR:
        return failed(f"the query for {name} returned {dns.rcode.to_text(response.rcode)}")
    history = context.history_of(monitor)
    if response.answer:
        history.record_reply()
    if response.answer or response.flags & wire.TRUNCATED:
        return PASS_RESULT
    if not response.flags & (wire.AUTHORITATIVE | _RECURSION_AVAILABLE):
        return failed(f"the query for {name} returned only a referral to other name servers")
    await history.wait_for_peers(deadline)
    return failed(f"the query for {name} returned no records") if history.has_reply else PASS_RESULT


async def _query(monitor: Monitor) -> wire.DnsResponse | CheckResult:
    """Return the server's response, or the result of a check that gets no valid one."""
    name = monitor.path[1:]
    message_id = secrets.randbits(16)
    if name:
        request = wire.DnsRequest(wire.encode_query(name, "A", message_id, recursive=True))
    else:
        # Ask for TXT, because caches keep an empty response for less time than an address.
        random_name = f"dnslb-{secrets.token_hex(6)}.localhost"
        request = wire.DnsRequest(wire.encode_query(random_name, "TXT", message_id))
    family = socket.AF_INET6 if ":" in monitor.host else socket.AF_INET
    try:
        sock = trio.socket.socket(family, socket.SOCK_DGRAM)
    except OSError as error:
        return immediate_error_result(error.errno or 0)
    with sock:
        try:
            await sock.connect((monitor.host, monitor.port))
        except OSError as error:
            return immediate_error_result(error.errno or 0)
        while True:
            try:
                await sock.send(request.wire)
            except OSError as error:
                return immediate_error_result(error.errno or 0)
            try:
                with trio.move_on_after(monitor.timeout_s / QUERY_ATTEMPTS):
                    datagram = await _receive_response(sock, request)
                    return wire.parse_response(datagram, request, ignore_trailing=True)
            except wire.BadMessage:
                return failed("the response is not valid DNS")
            except OSError as error:  # an ICMP error, such as "port unreachable"
                return delayed_error_result(error.errno or 0)


async def _receive_response(sock: trio.socket.SocketType, request: wire.DnsRequest) -> bytes:
    """Return the next datagram that has the id of ``request``."""
    while (datagram := await sock.recv(_DATAGRAM_BYTES_MAX))[:2] != request.wire[:2]:
        pass
    return datagram
