"""The ``mysql`` check, which logs in to MySQL or MariaDB as ``dnslb``, without a password.

It then runs a statement, because a Galera node without quorum accepts logins.

The server blocks a host after ``max_connect_errors`` (100) connections that end during the
handshake, and only a successful login resets that count. So this check never abandons a handshake:

- It always answers the greeting. A refused login does not count, and shows that the server works.
- fail2ban counts refused logins, so after one the check waits `REFUSED_RETRY_S` before the next.
  Meanwhile it tests the port with a half-open connection, which the server never sees.
- A check that times out leaves its connection to the next one. New connections would pile up in the
  backlog of a hung server, and all be counted when it resumes.

The check is tested with MariaDB 10.11, also with Galera 4.
"""

import contextlib
import math
import select
import socket
import struct
from functools import partial

import trio

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks import proxy_header, service_base, tcp
from dnslb.sources.prober.checks.buffered_connection import Connection, unexpected
from dnslb.sources.prober.checks.service_base import (
    Reply,
    ServerState,
    ServiceContext,
    Session,
    quote_error,
    tolerated_error,
)
from dnslb.sources.prober.result import PASS_RESULT, CheckFailed, CheckResult, failed

PORT = 3306
REFUSED_RETRY_S = 300.0
"""How long to wait before logging in again after the server refused a login.

By default, fail2ban bans a host after five failures in ten minutes. This stays below that, with
room for `dnslb check`.
"""
LOGIN_REFUSED_RESULT = CheckResult(True, Reason("login-refused"))

# CLIENT_LONG_PASSWORD, CLIENT_PROTOCOL_41, CLIENT_SECURE_CONNECTION and CLIENT_PLUGIN_AUTH
_CAPABILITIES = 0x1 | 0x200 | 0x8000 | 0x80000
_LOGIN = struct.pack("<IIB23x", _CAPABILITIES, 1 << 24, 33) + b"dnslb\0\0mysql_native_password\0"
_QUERY_COMMAND = b"\x03DO 1"
"""A statement that needs no privilege. A Galera node without quorum still allows ``SELECT 1``."""
_QUIT_COMMAND = b"\x01"
_GREETING_PACKET_TYPE = b"\x0a"
_OK_PACKET_TYPE = b"\x00"
_AUTH_SWITCH = b"\xfe"
_ERROR = b"\xff"
_PACKET_BYTES_MAX = 1024
_OFFLINE_MODE_CODE = 3032
_UNAVAILABLE_CODES = {
    1040: "too many connections",
    1041: "out of memory",
    1047: "not ready for queries",  # a Galera node that is not part of the primary component
    1053: "shutting down",
    1135: "cannot create a thread",
    2003: "the router cannot reach a server",
    _OFFLINE_MODE_CODE: "offline mode",
    3168: "not available",
}
_LOGIN_REFUSED_CODES = (1044, 1045, 1698)
"""The errors that an account for the check can resolve."""
_HOST_REJECTED_CODES = (1129, 1130)
"""The errors by which a working server rejects this host, instead of sending a greeting."""


def is_greeting(data: bytes) -> bool:
    """Return whether the first bytes from a server are those of MySQL or MariaDB."""
    return data[2:4] == b"\0\0" and data[4:5] in (_GREETING_PACKET_TYPE, _ERROR)


async def check(monitor: Monitor, context: ServiceContext) -> CheckResult:
    """Run one check. The caller enforces the timeout."""
    deadline = service_base.soft_deadline(monitor)
    state = context.states.state_for(monitor)
    async with state.lock:
        if (session := state.unfinished_session) is None:
            is_backing_off = mono_s() < state.login_refused_mono + REFUSED_RETRY_S
            try:
                sock = await tcp.connect(monitor.host, monitor.port, is_half_open=is_backing_off)
            except CheckFailed as failure:
                return failure.result
            # The server refused a login recently, so only test the port: close the half-open
            # connection before MySQL sees it. If the greeting has already arrived because this
            # process was slow, MySQL has seen the connection, so finish the login instead.
            if is_backing_off and not _has_data(sock):
                sock.close()
                return state.refusal_result
            tcp.enable_keepalive(sock)
            proxy_header.send_header(sock, monitor)
            session = state.unfinished_session = Session(sock, monitor, context)
        if context.services is not None:
            context.services.connected()
        exchange = partial(_log_in_and_close, state)
        return (await service_base.run_exchange(exchange, session, context, deadline)).result


async def check_port(monitor: Monitor) -> CheckResult:
    """Run a ``tcp`` check of `PORT` with a half-open connection, which the server never sees."""
    deadline = service_base.soft_deadline(monitor)
    try:
        sock = await tcp.connect(monitor.host, monitor.port, is_half_open=True)
    except CheckFailed as failure:
        return failure.result
    with sock:
        # As in `check`, the server has seen the connection if this process was slow. Whatever it
        # then replies, the port is open.
        if _has_data(sock):
            connection = Connection(sock)
            with contextlib.suppress(CheckFailed), trio.move_on_at(deadline):
                await log_in_once(connection)
            await connection.close_gracefully(b"", deadline)
    return PASS_RESULT


async def log_in_once(connection: Connection) -> tuple[CheckResult, bytes]:
    """Finish a MySQL handshake, so that the server does not count it as an error of this host.

    Returns the result, and the server's error packet if it sent one. Raises `CheckFailed`.
    """
    state = ServerState()
    return await _log_in(connection, state), state.last_error_packet


def _has_data(sock: socket.socket) -> bool:
    poller = select.poll()
    poller.register(sock, select.POLLIN)
    return bool(poller.poll(0))


async def _log_in_and_close(state: ServerState, session: Session) -> Reply:
    """Finish the handshake and close the connection; if cancelled, leave it for the next check."""
    try:
        reply = Reply(await _log_in(session, state))
    except CheckFailed:
        _close(state, session)
        raise
    _close(state, session)
    return reply


def _close(state: ServerState, session: Session) -> None:
    # The server sends nothing more, so there is no need to wait for it to close.
    tcp.close_gracefully(session.sock)
    state.close()


async def _log_in(connection: Connection, state: ServerState) -> CheckResult:
    state.login_refused_mono = -math.inf
    while True:
        sequence_id, payload = await _read_packet(connection)
        packet_type = payload[:1]
        if state.has_sent_query:
            await connection.send(_encode_packet(0, _QUIT_COMMAND))
            return _handle_error_packet(payload, state) if packet_type == _ERROR else PASS_RESULT
        if packet_type == _ERROR:
            state.last_error_packet = payload
            return _handle_error_packet(payload, state)
        if packet_type == _GREETING_PACKET_TYPE and not state.has_sent_login:
            state.has_sent_login = True
            await connection.send(_encode_packet(sequence_id + 1, _LOGIN))
        elif packet_type == _AUTH_SWITCH and state.has_sent_login:
            await connection.send(_encode_packet(sequence_id + 1, b""))  # send an empty password
        elif packet_type == _OK_PACKET_TYPE and state.has_sent_login:
            state.has_sent_query = True
            await connection.send(_encode_packet(0, _QUERY_COMMAND))
        else:
            raise unexpected("MySQL")


def _handle_error_packet(packet: bytes, state: ServerState) -> CheckResult:
    code = int.from_bytes(packet[1:3], "little")
    message = packet[9:] if packet[3:4] == b"#" else packet[3:]  # "#" precedes an SQLSTATE
    if b"in offline mode" in message:  # newer versions have several codes for it
        code = _OFFLINE_MODE_CODE
    if code in _UNAVAILABLE_CODES:
        return failed(f"MySQL responded with error {code}, {_UNAVAILABLE_CODES[code]}")
    error = f"{code} {quote_error(message)}"
    if not state.has_sent_login or state.has_sent_query:
        return PASS_RESULT if code in _HOST_REJECTED_CODES else tolerated_error(error)
    state.login_refused_mono = mono_s()
    fallback_result = tolerated_error(f"{error}; next login in 5 minutes")
    state.refusal_result = LOGIN_REFUSED_RESULT if code in _LOGIN_REFUSED_CODES else fallback_result
    return state.refusal_result


def _encode_packet(sequence_id: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3, "little") + bytes([sequence_id % 256]) + payload


async def _read_packet(connection: Connection) -> tuple[int, bytes]:
    """Return the sequence number and payload of the next packet."""
    length = int.from_bytes(await connection.peek(3), "little")
    if length > _PACKET_BYTES_MAX:
        raise unexpected("MySQL")
    packet = await connection.read(4 + length)
    return packet[3], packet[4:]
