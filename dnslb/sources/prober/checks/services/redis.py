"""The ``redis`` check, which logs in if it can, sends PING, and may query the replication role.

A check with ``role`` has no vote until a server of the name has replied in the protocol. A server
counts as a replica only once it has synchronized since it started.
"""

import re
from collections.abc import Mapping

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.primary_claim import NOT_PROMOTED, PrimaryClaim, ReplicaIdentity
from dnslb.model.redaction import Scrubber
from dnslb.sources.prober.checks.buffered_connection import unexpected
from dnslb.sources.prober.checks.service_base import Reply, Session, quote_error, tolerated_error
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, failed, inconclusive

_ERROR = re.compile(rb"-([A-Z]{1,20})\b")
_UNAVAILABLE_RE = re.compile(
    rb"-(LOADING|MASTERDOWN|CLUSTERDOWN|BUSY|MISCONF|DENIED|ERR max number of clients)\b"
)
# A server that demands a login has processed the command, so it is not hung.
_LOGIN_ERRORS = (b"-NOAUTH", b"-NOPERM")
_ROLE_BY_REDIS_NAME = {b"master": "primary", b"slave": "replica", b"sentinel": "sentinel"}
# A replica that has never had a link to a primary reports -1, or in old versions the Unix time.
_NEVER_SYNCHRONIZED_RE = re.compile(rb"master_link_down_since_seconds:(-1|\d{10})")
_BULK_LENGTH_RE = re.compile(rb"\$(\d{1,5})")
_RUN_ID_RE = re.compile(rb"^run_id:(\w{12})", re.MULTILINE)
_REPLICATION_ID_RE = re.compile(rb"^master_replid:(\w{12})", re.MULTILINE)
_INFO_NUMBER_RE = re.compile(rb"^(\w+):(-?\d{1,19})\b", re.MULTILINE)
_LIST_LENGTH_RE = re.compile(rb"\*(\d{1,4})")


async def exchange(session: Session) -> Reply:
    result = await _ping(session)
    if result.healthy and session.monitor.role is not None:
        result = await _verify_role(session)
    return Reply(result)


async def _ping(session: Session) -> CheckResult:
    monitor = session.monitor
    if monitor.password is not None:
        credentials = filter(None, (monitor.user, monitor.password.value))
        # Never quote this reply, which may echo the password. PING shows whether the login worked.
        line = await _send_cmd(session, b"AUTH", *(argument.encode() for argument in credentials))
        if failure_result := _unavailable_result(line):
            return failure_result
    line = await _send_cmd(session, b"PING")
    if line.startswith(b"+PONG"):
        return PASS_RESULT
    if not line.startswith(_LOGIN_ERRORS):
        return _unavailable_result(line) or tolerated_error(_format_error_reply(session, line))
    if monitor.password is None:
        return PASS_RESULT
    error = _format_error_reply(session, line)
    return tolerated_error(f"{error}; check the user and password settings")


async def _verify_role(session: Session) -> CheckResult:
    if not (line := await _send_cmd(session, b"ROLE")).startswith(b"*"):
        return _unknown_role_result(session, "ROLE", line)
    if (role := _ROLE_BY_REDIS_NAME.get(await _read_string(session))) is None:
        raise unexpected("Redis")
    if role != session.monitor.role:
        if role == "replica" and (replica := await _identify_replica(session)):
            return CheckResult(False, replica.to_reason())
        return CheckResult(False, Reason("wrong-role", f"{role}, not a {session.monitor.role}"))
    if role == "primary":
        return await _identify_primary(session)
    return await _verify_synchronized(session) if role == "replica" else PASS_RESULT


async def _identify_primary(session: Session) -> CheckResult:
    """Read the rest of a primary's reply to ROLE, and pass with its `PrimaryClaim`.

    A Redis Cluster has a primary for each shard, so its nodes make no claim.
    """
    await session.read_line()  # the replication offset
    if (replica_count := _LIST_LENGTH_RE.fullmatch(await session.read_line())) is None:
        raise unexpected("Redis")
    for _ in range(int(replica_count[1])):
        await session.read_line()  # the number of fields
        for _field in ("host", "port", "offset"):
            await _read_string(session)
    line = await _send_cmd(session, b"INFO")
    if (length_match := _BULK_LENGTH_RE.fullmatch(line)) is None:
        return _unavailable_result(line) or tolerated_error(
            f"{_format_error_reply(session, line)}; allow INFO, or a second primary is "
            "published too"
        )
    info = await session.read(int(length_match[1]))
    numbers = {name.decode(): int(value) for name, value in _INFO_NUMBER_RE.findall(info)}
    if numbers.get("cluster_enabled") or not (run_id := _find_id(_RUN_ID_RE, info)):
        return PASS_RESULT
    claim = PrimaryClaim(run_id, _promotion_offset(numbers), _find_id(_REPLICATION_ID_RE, info))
    return CheckResult(True, claim.to_reason())


async def _identify_replica(session: Session) -> ReplicaIdentity | None:
    """Read the rest of a replica's reply to ROLE, and return its identity if INFO reveals it."""
    await _read_replication_state(session)
    if (length_match := _BULK_LENGTH_RE.fullmatch(await _send_cmd(session, b"INFO"))) is None:
        return None
    info = await session.read(int(length_match[1]))
    replica = ReplicaIdentity(_find_id(_RUN_ID_RE, info), _find_id(_REPLICATION_ID_RE, info))
    return replica if replica.run_id and replica.replication_id else None


def _find_id(pattern: re.Pattern[bytes], info: bytes) -> str:
    match = pattern.search(info)
    return "" if match is None else match[1].decode()


def _promotion_offset(info: Mapping[str, int]) -> int:
    """Return `PrimaryClaim.promotion_offset`, given the numbers in a primary's INFO.

    Redis 7 also sets ``second_repl_offset`` when it starts as a primary from a snapshot. The offset
    then counts only if this process, with its current ``run_id``, has received data as a replica.
    """
    if info.get("redis_version", 0) >= 7 and not info.get("total_net_repl_input_bytes"):
        return NOT_PROMOTED
    return max(info.get("second_repl_offset", NOT_PROMOTED), NOT_PROMOTED)


async def _verify_synchronized(session: Session) -> CheckResult:
    """Read the rest of a replica's reply to ROLE, and fail if it has never had a primary's data."""
    if await _read_replication_state(session) == b"connected":
        return PASS_RESULT
    line = await _send_cmd(session, b"INFO", b"replication")
    if (length_match := _BULK_LENGTH_RE.fullmatch(line)) is None:
        return _unknown_role_result(session, "INFO", line)
    if _NEVER_SYNCHRONIZED_RE.search(await session.read(int(length_match[1]))):
        return failed("the Redis replica has not synchronized with a primary since it started")
    return PASS_RESULT


async def _read_replication_state(session: Session) -> bytes:
    """Read the rest of a replica's reply to ROLE, and return the state of its link."""
    await _read_string(session)  # the primary's host
    await session.read_line()  # its port
    replication_state = await _read_string(session)
    await session.read_line()  # the replication offset
    return replication_state


def _unavailable_result(line: bytes) -> CheckResult | None:
    error = _UNAVAILABLE_RE.match(line)
    return failed(f"Redis responded with the error {error[1].decode()}") if error else None


def _unknown_role_result(session: Session, command: str, line: bytes) -> CheckResult:
    """Return the result for an error in reply to ``command``: the role is unknown, not wrong."""
    advice = "; check the user and password settings" if line.startswith(_LOGIN_ERRORS) else ""
    return _unavailable_result(line) or inconclusive(
        f"Redis responded to {command} with {_format_error_reply(session, line)}{advice}"
    )


def _format_error_reply(session: Session, line: bytes) -> str:
    if not _ERROR.match(line):
        raise unexpected("Redis")
    password = session.monitor.password
    scrub = Scrubber([password.value] if password else [])
    return quote_error(scrub(line[1:].decode(errors="replace")).encode())


async def _read_string(session: Session) -> bytes:
    await session.read_line()  # the string's length
    return await session.read_line()


async def _send_cmd(session: Session, *args: bytes) -> bytes:
    """Send a command, and return the first line of the reply."""
    bulk_strings = b"".join(b"$%d\r\n%b\r\n" % (len(arg), arg) for arg in args)
    await session.send(b"*%d\r\n" % len(args) + bulk_strings)
    return await session.read_line()
