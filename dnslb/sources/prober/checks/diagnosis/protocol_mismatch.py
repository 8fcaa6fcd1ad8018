"""Finds out whether an HTTP check fails because the server expects HTTP/2 or a PROXY header."""

import contextlib
import ssl

import trio

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.net.http2_preface import HTTP2_PREFACE
from dnslb.sources.prober.checks import proxy_header
from dnslb.sources.prober.checks.buffered_connection import Connection
from dnslb.sources.prober.checks.diagnosis.proxy_protocol_detection import (
    EXPECTS_PROXY_REASON,
    expects_proxy_protocol,
)
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.check_services import Pace, unpaced
from dnslb.sources.prober.checks.web.codec import CLOSED
from dnslb.sources.prober.checks.web.request_target import first_target
from dnslb.sources.prober.checks.web.tls_handshake import handshake
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import CheckFailed

# Each side begins with a SETTINGS frame: a length, then this type, flags and stream (RFC 9113 3.4).
_SETTINGS = b"\x04" + bytes(5)
_CLIENT_PREFACE = HTTP2_PREFACE + b"\r\nSM\r\n\r\n" + bytes(3) + _SETTINGS


async def find_mismatch(
    monitor: Monitor, trust_store: TrustStore, reason: Reason, pace: Pace = unpaced
) -> Reason | None:
    """Return a reason that names the protocol the server expects, if that explains ``reason``."""
    if reason.kind not in ("not-http", "other") or reason.cause or reason.redirected_to:
        return None
    if http.is_body_mismatch(monitor, reason):
        return None
    with contextlib.suppress(CheckFailed), trio.move_on_after(monitor.timeout_s):
        if await _is_http2_only(monitor, trust_store, reason, pace):
            # Keep the kind "not-http", by which auto-detection falls back to a TCP check.
            return Reason(reason.kind, cause="http2")
    if reason != CLOSED.reason:
        return None
    await pace()
    return EXPECTS_PROXY_REASON if await expects_proxy_protocol(monitor) else None


async def _is_http2_only(
    monitor: Monitor, trust_store: TrustStore, reason: Reason, pace: Pace
) -> bool:
    if monitor.protocol == "http" and reason.kind != "not-http":
        return False
    await pace()
    if monitor.protocol == "http":
        return await _responds_to_preface(monitor)
    if await _negotiate_alpn(monitor, trust_store.context_for(monitor)) == "http/1.1":
        return False
    await pace()
    return await _negotiate_alpn(monitor, await trust_store.build_http2_context(monitor)) == "h2"


async def _responds_to_preface(monitor: Monitor) -> bool:
    with await proxy_header.connect(monitor) as sock:
        connection = Connection(sock)
        await connection.send(_CLIENT_PREFACE)
        return (await connection.read(3 + len(_SETTINGS))).endswith(_SETTINGS)


async def _negotiate_alpn(monitor: Monitor, context: ssl.SSLContext) -> str | None:
    """Return the protocol that the server selects with ALPN; None if the handshake fails."""
    with await proxy_header.connect(monitor) as sock:
        try:
            conn = trio.SocketStream(trio.socket.from_stdlib_socket(sock))
            stream = await handshake(first_target(monitor), conn, context, None, monitor)
        except CheckFailed, OSError, trio.BrokenResourceError:
            return None
        alpn_protocol: str | None = stream.selected_alpn_protocol()
        return alpn_protocol
