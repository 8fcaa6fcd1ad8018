"""The ``ping`` check, which sends ICMP echo requests from an unprivileged socket (icmp(7)).

The kernel fills in the identifier and the checksum, and delivers only the replies to this socket.
"""

import secrets
import socket

import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.result import (
    PASS_RESULT,
    CheckResult,
    delayed_error_result,
    immediate_error_result,
    inconclusive,
)

ECHO_ATTEMPTS = 3
"""How often a request is sent within the timeout, so that one lost packet fails no check."""
PING_NOT_ALLOWED_RESULT = inconclusive(
    "ping is not allowed for this process; add its group to the sysctl net.ipv4.ping_group_range"
)
_HEADER_BYTES = 8
_PAYLOAD_BYTES = 16
# The address family, the protocol, and the type of an echo request (RFC 792 and 4443).
_ICMPV4_PARAMS = socket.AF_INET, socket.IPPROTO_ICMP, 8
_ICMPV6_PARAMS = socket.AF_INET6, socket.IPPROTO_ICMPV6, 128


async def check(monitor: Monitor) -> CheckResult:
    """Run one check. The caller enforces the timeout."""
    family, protocol, echo_type = _ICMPV6_PARAMS if ":" in monitor.host else _ICMPV4_PARAMS
    try:
        sock = trio.socket.socket(family, socket.SOCK_DGRAM, protocol)
    except PermissionError:
        return PING_NOT_ALLOWED_RESULT
    except OSError as error:
        return immediate_error_result(error.errno or 0)
    with sock:
        try:
            await sock.connect((monitor.host, 0))
            return await _exchange(sock, echo_type, monitor.timeout_s / ECHO_ATTEMPTS)
        except OSError as error:
            return immediate_error_result(error.errno or 0)


async def _exchange(sock: trio.socket.SocketType, echo_type: int, wait_s: float) -> CheckResult:
    """Send requests until any of them is answered. Raises `OSError` if one cannot be sent."""
    # The kernel reuses identifiers, and does not filter replies by sender. Without this payload, a
    # late reply to another host's check could pass this one.
    payload = secrets.token_bytes(_PAYLOAD_BYTES)
    sequence = 0
    while True:
        sequence += 1
        await sock.send(bytes([echo_type, 0, 0, 0, 0, 0]) + sequence.to_bytes(2) + payload)
        try:
            with trio.move_on_after(wait_s):
                while (await sock.recv(_HEADER_BYTES + _PAYLOAD_BYTES))[_HEADER_BYTES:] != payload:
                    pass
                return PASS_RESULT
        except OSError as error:  # an ICMP error, such as "administratively prohibited"
            return delayed_error_result(error.errno or 0)
