"""Runs ``send`` and ``expect-text``, and the ``tcp`` check that has those or ``proxy-protocol``.

The check logs out after an SMTP, FTP, POP3 or IMAP greeting, and after an anonymous MQTT CONNECT.
"""

import contextlib
import socket

from dnslb.model.checks.monitor import END_OF_INPUT, Monitor
from dnslb.model.sanitize_text import safe_excerpt
from dnslb.sources.prober.checks import proxy_header, service_base
from dnslb.sources.prober.checks.buffered_connection import CLOSED, RESPONSE_TOO_LONG, Connection
from dnslb.sources.prober.checks.services import mqtt
from dnslb.sources.prober.checks.web.check_services import CheckServices
from dnslb.sources.prober.result import PASS_RESULT, CheckFailed, CheckResult, Progress, failed

_EXCERPT_BYTES = 400
_QUIT_COMMANDS = {
    b"220": b"QUIT\r\n",  # SMTP and FTP
    b"+OK": b"QUIT\r\n",  # POP3
    b"* OK": b"a LOGOUT\r\n",  # IMAP
}


def quit_message_for(request: bytes, response: bytes) -> bytes:
    """Return the message that ends a session of a well-known protocol, or empty bytes.

    Without it, servers log a lost connection, which fail2ban can count as an attack.
    """
    if request:
        is_session = request == mqtt.CONNECT_PACKET and response == mqtt.CONNACK_ACCEPTED
        return mqtt.DISCONNECT_PACKET if is_session else b""
    return next((cmd for banner, cmd in _QUIT_COMMANDS.items() if response.startswith(banner)), b"")


async def exchange(monitor: Monitor, progress: Progress | None, connection: Connection) -> bytes:
    """Send the monitor's text and wait for the expected one, or for any response if it has none.

    Returns the goodbye message. Raises `CheckFailed`.
    """
    request = monitor.send.encode()
    substring = monitor.expect_text.encode()
    try:
        if monitor.send == END_OF_INPUT:
            with contextlib.suppress(OSError):  # the read below reports a closed connection
                connection.sock.shutdown(socket.SHUT_WR)
        else:
            await connection.send(request)
        while monitor.has_script and (not connection.buffer or substring not in connection.buffer):
            if connection.buffer and progress is not None:
                # The text may still arrive, so only the timeout ends the wait.
                progress.failure = _mismatch_result(monitor, connection)
            await connection.receive_more()
    except CheckFailed as failure:
        # If the check only half-closes the connection, the server's close is a success: only a
        # running process closes its side in response to our FIN.
        if failure.result == CLOSED and monitor.send == END_OF_INPUT and not substring:
            return b""
        if connection.buffer and failure.result in (CLOSED, RESPONSE_TOO_LONG):
            raise CheckFailed(_mismatch_result(monitor, connection)) from failure
        raise
    return quit_message_for(request, bytes(connection.buffer))


def _mismatch_result(monitor: Monitor, connection: Connection) -> CheckResult:
    snippet = safe_excerpt(connection.buffer[:_EXCERPT_BYTES].decode(errors="replace"))
    received_note = f'; received "{snippet}"' if snippet else ""
    return failed(f"the response does not contain {monitor.expect_text[:80]!r}{received_note}")


async def check(
    monitor: Monitor, services: CheckServices | None, progress: Progress | None = None
) -> CheckResult:
    """Run one check. The caller enforces the timeout.

    A monitor with neither ``send`` nor ``expect-text`` only sends its PROXY header.
    """
    deadline = service_base.soft_deadline(monitor)
    may_idle = bool(monitor.hold) and monitor.send != END_OF_INPUT
    keep_open = may_idle and services is not None and services.begin(monitor.port)
    try:
        connection = Connection(await proxy_header.connect(monitor))
    except CheckFailed as failure:
        return failure.result
    is_socket_kept = False
    try:
        if services is not None:
            services.connected()
        quit_message = await exchange(monitor, progress, connection)
        if services is not None and keep_open:
            services.keep(connection.sock)
            is_socket_kept = True
        else:
            await connection.close_gracefully(quit_message, deadline)
        return PASS_RESULT
    except CheckFailed as failure:
        return failure.result
    finally:
        if not is_socket_kept:
            connection.sock.close()
