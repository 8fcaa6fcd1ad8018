"""The ``redis`` check, which sends PING, or queries the replication role."""

from __future__ import annotations

import re
from functools import partial

from dnslb.model.monitor import Monitor
from dnslb.sources.prober.checks import service_base
from dnslb.sources.prober.checks.buffered_connection import Connection, unexpected
from dnslb.sources.prober.checks.http import CheckServices
from dnslb.sources.prober.result import CheckFailed, CheckResult, failed, not_checked

# The replies that count as healthy. A server that demands a login has processed the command, so it
# is not hung.
_HEALTHY = (b"+PONG", b"-NOAUTH", b"-NOPERM")
_ERROR = re.compile(rb"-([A-Z]{1,20})\b")
_ROLES = {b"master": "primary", b"slave": "replica", b"sentinel": "sentinel"}
_LOGIN_ERRORS = (b"NOAUTH", b"NOPERM", b"WRONGPASS")


async def exchange(connection: Connection) -> bytes:
    await connection.send(_command(b"PING"))
    line = await connection.read_line()
    if line.startswith(_HEALTHY):
        return b""
    if error := _ERROR.match(line):
        raise CheckFailed(failed(f"Redis responded to PING with the error {error[1].decode()}"))
    raise unexpected("Redis")


async def check_role(monitor: Monitor, keeper: CheckServices | None) -> CheckResult:
    """Run one check of the server's replication role. The caller enforces the timeout."""
    states = service_base.ServerStates()
    # A role check must never pass on the TCP connection alone.
    states.of(monitor).has_completed = True
    query = partial(_query_role, monitor)
    return await service_base.check(query, monitor, states, keeper, may_idle=True)


async def _query_role(monitor: Monitor, connection: Connection) -> bytes:
    if monitor.password is not None:
        await connection.send(_command(b"AUTH", monitor.password.value.encode()))
        # Tolerate -ERR, which Redis also sends if it needs no password. If the login really failed,
        # the ROLE command below fails too.
        if not (line := await connection.read_line()).startswith((b"+OK", b"-ERR")):
            raise _failure(line)
    await connection.send(_command(b"ROLE"))
    if not (line := await connection.read_line()).startswith(b"*"):
        raise _failure(line)
    await connection.read_line()  # skip the line with the length of the role's name
    if (role := _ROLES.get(await connection.read_line())) is None:
        raise unexpected("Redis")
    if role != monitor.role:
        raise CheckFailed(failed(f"the Redis server is a {role}, not a {monitor.role}"))
    return b""


def _failure(line: bytes) -> CheckFailed:
    if (error := _ERROR.match(line)) is None:
        return unexpected("Redis")
    code = error[1].decode()
    if error[1] in _LOGIN_ERRORS:  # without a login the role is unknown, not wrong
        return CheckFailed(
            not_checked(f"Redis returned {code} instead of its role; check the password setting")
        )
    return CheckFailed(failed(f"Redis responded with the error {code}"))


def _command(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(one), one) for one in words)
