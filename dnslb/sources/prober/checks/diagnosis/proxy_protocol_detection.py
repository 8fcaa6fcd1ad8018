"""Finds out whether a web server that hangs up on checks expects the PROXY protocol."""

import contextlib
import re
import ssl

import trio

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.net.tls import offer_curls_ciphers
from dnslb.net.trust import Trust, new_client_context
from dnslb.sources.prober.checks import tcp
from dnslb.sources.prober.checks.proxy_header import V2_LOCAL_HEADER
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.codec import CheckExchange
from dnslb.sources.prober.checks.web.request_target import first_target
from dnslb.sources.prober.result import CheckFailed

EXPECTS_PROXY_REASON = Reason("other", cause="proxy-protocol")
# Matches a reply that shows that the server understood the request: a TLS handshake record, or any
# HTTP status except 400, 501 and 505.
_VALID_REPLY = re.compile(rb"\x16\x03|HTTP/1\.[01] (?!400|501|505)")


async def expects_proxy_protocol(monitor: Monitor) -> bool:
    """Return whether the server responds to a request that is preceded by a PROXY header.

    Makes one connection, within the monitor's timeout, and sends no configured headers.
    """
    if monitor.proxy_protocol:
        return False  # The check sends a header already, so a missing one is not the cause.
    target = first_target(monitor)
    if target.is_https:
        request = _build_client_hello(target.host)
    else:
        request = CheckExchange(
            target.target, target.authority, monitor, False, omits_headers=True, method="GET"
        ).request
    with trio.move_on_after(monitor.timeout_s):
        try:
            with await tcp.connect(monitor.host, monitor.port) as sock:
                stream = trio.SocketStream(trio.socket.from_stdlib_socket(sock))
                await stream.send_all(V2_LOCAL_HEADER + request)
                return _VALID_REPLY.match(await stream.receive_some(http.CHUNK_BYTES)) is not None
        except CheckFailed, OSError, trio.BrokenResourceError:
            return False
    return False


def _build_client_hello(server_name: str) -> bytes:
    output_bio = ssl.MemoryBIO()
    context = new_client_context(Trust.OWN_CAS)
    offer_curls_ciphers(context)
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), output_bio, server_hostname=server_name).do_handshake()
    return output_bio.read()
