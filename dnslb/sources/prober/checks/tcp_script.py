"""The ``tcp`` check with ``send``, ``expect-text`` or ``proxy-protocol``."""

from __future__ import annotations

from dnslb.model.monitor import Monitor
from dnslb.sources.prober.checks import proxy_header, service
from dnslb.sources.prober.checks.connection import CLOSED, TOO_LONG, Connection
from dnslb.sources.prober.checks.http import CheckServices
from dnslb.sources.prober.result import SUCCESS, CheckFailed, CheckResult, failed


async def check(monitor: Monitor, keeper: CheckServices | None) -> CheckResult:
    """Send the monitor's text and wait for the expected one, or for any response if it has none.

    A monitor with neither text only sends its PROXY header. The caller enforces the timeout.
    """
    until = service.soft_deadline(monitor)
    keeps = bool(monitor.hold) and keeper is not None and keeper.begin(monitor.port)
    try:
        connection = Connection(await proxy_header.connect(monitor))
    except CheckFailed as failure:
        return failure.result
    expected = monitor.expect_text.encode()
    is_kept = False
    try:
        if keeper is not None:
            keeper.connected()
        await connection.send(monitor.send.encode())
        while monitor.has_script and (not connection.buffer or expected not in connection.buffer):
            await connection.receive_more()
        if keeper is not None and keeps:
            keeper.keep(connection.sock)
            is_kept = True
        else:
            await connection.close_politely(b"", until)
        return SUCCESS
    except CheckFailed as failure:
        if connection.buffer and failure.result in (CLOSED, TOO_LONG):
            return failed(f"the response does not contain {monitor.expect_text[:80]!r}")
        return failure.result
    finally:
        if not is_kept:
            connection.sock.close()
