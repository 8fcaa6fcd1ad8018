"""The ``smtp`` check, which waits for the greeting (RFC 5321, 4.2) and starts a transaction.

A server with a full disk still greets, and refuses only ``MAIL FROM``. The check names no
recipient, and so sends no mail. After the greeting, 421, 452 and a failure of required STARTTLS
fail it. A server may defer or drop an unknown client on purpose, so other temporary errors and a
hang-up fail only a server that has accepted this agent's ``MAIL FROM`` before. A known limit for
one client never fails it.

On the submission port, the check also tries STARTTLS that is only offered, because mail programs
insist on it. A failure passes as `BrokenTlsPass`, which `PeerComparison` compares.

The check waits at least 10 s for the greeting. Postfix defers ``MAIL FROM`` while its mail filter
or login service is down; `_CLIENT_LIMIT_RE` lists the deferrals that pass. ``dnslb check`` shows
such an error, but passes a server that is not known to have accepted the sender before.
"""

import re

from dnslb.sources.prober.checks.buffered_connection import CLOSED, unexpected
from dnslb.sources.prober.checks.service_base import Reply, Session, quote_error, tolerated_error
from dnslb.sources.prober.checks.spoken_protocols import ServerKey
from dnslb.sources.prober.checks.unverified_tls import TlsRefused
from dnslb.sources.prober.result import PASS_RESULT, CheckFailed, CheckResult, failed

_REPLY_CODE_RE = re.compile(rb"([2-5][0-9]{2})([- ]|$)")
_UNAVAILABLE_CODES = (b"421", b"450", b"451", b"452", b"521", b"550", b"554")
_NO_MAIL_CODES = (b"421", b"452")
_POLICY_REJECTION_RE = re.compile(rb"....[45]\.7\.")
"""An enhanced status code (RFC 3463, 3.8) for a policy, or in Postfix for a failed filter."""
_CLIENT_LIMIT_RE = re.compile(
    rb"""
    # Postfix's access rules, greylisting and message rate limit.
    450
    # Exim's ACLs, whose default text is the same for a rate limit as for a local error.
    | 451[ ](?!4\.\d)
    # Postfix's other limits and its demand for a client certificate; the limits of filters.
    | 4\d\d[ ]4\.7\..*(too[ ]m(any|uch)|\brate|limit|gr[ae]ylist|client[ ]certificate)
    """,
    re.IGNORECASE | re.VERBOSE,
)
"""A temporary error that may concern only this client."""
_HOST_LIMIT_RE = re.compile(rb"421 .*\bfrom this IP\b")
"""Exim's ``smtp_accept_max_per_host``, which has no enhanced status code."""
_TLS_DEMAND_RE = re.compile(rb"TLS|encrypt", re.IGNORECASE)
"""The text that distinguishes a demand for TLS from one for a login; both have the code 530."""
_QUIT = b"QUIT\r\n"
_TARPIT_REPLY = Reply(tolerated_error('"no response in time" after the greeting'), _QUIT)
UNFINISHED_GREETING_RESULT = failed("the SMTP server did not finish its greeting")
_SUBMISSION_PORT = 587
_REPLY_LINES_MAX = 50
_STARTTLS_OFFER_RE = re.compile(rb"250[- ]STARTTLS\b", re.IGNORECASE)


class BrokenTlsPass(CheckResult):
    """A successful `CheckResult` of a server whose optional STARTTLS has failed."""


async def exchange(session: Session) -> Reply:
    while code_match := _REPLY_CODE_RE.match(line := await session.read_line()):
        if code_match[1] in _UNAVAILABLE_CODES and not _is_policy(line):
            code = code_match[1].decode()
            return Reply(failed(f"the SMTP server sent greeting code {code} instead of 220"))
        if code_match[1] != b"220":
            return Reply(tolerated_error(quote_error(line)))
        if code_match[2] != b"-":
            return await _try_sender(session)
        # Postfix's postscreen sends the first line, and takes a client that does not wait for the
        # last for a spam bot. That line comes from the real server, which may be broken.
        session.require_more(UNFINISHED_GREETING_RESULT)
    raise unexpected("SMTP")


async def _try_sender(session: Session) -> Reply:
    session.set_fallback(_TARPIT_REPLY)
    try:
        ehlo_lines = await _say_hello(session)
        line = await _name_sender(session, ehlo_lines[-1])
        if _has_optional_tls(session, ehlo_lines, line):
            if (reply := await _start_optional_tls(session, line)) is not None:
                return reply
            if line.startswith(b"530"):
                line = await _start_transaction(session)
            else:
                await _say_hello(session)  # Postfix may need its login service only from here on.
        elif line.startswith(b"530") and not session.is_encrypted:
            # A submission port usually demands TLS before it looks at its disk (RFC 3207, 4).
            if _TLS_DEMAND_RE.search(line):
                if (reply := await _start_required_tls(session)) is not None:
                    return reply
                line = await _start_transaction(session)
            # This server may only want a login, so its clients may not need TLS.
            elif (line := await _command(session, b"STARTTLS")).startswith(b"220"):
                await session.start_tls(session.server_name)
                line = await _start_transaction(session)
    except CheckFailed as failure:
        error = f'"{failure.result.message}" after the greeting'
        is_hang_up = failure.result == CLOSED
        return Reply(_result_of_refusal(session, error) if is_hang_up else tolerated_error(error))
    return Reply(_result_of_reply(session, line), _QUIT)


async def _start_required_tls(session: Session) -> Reply | None:
    """Switch to TLS and return None, or else return the outcome of the check.

    Raises `CheckFailed` for a local error, and for a TLS alert, which may only demand a client
    certificate.
    """
    try:
        line = await _command(session, b"STARTTLS")
        if not line.startswith(b"220"):
            result = PASS_RESULT if _refuses_only_us(line) else _tls_failure(quote_error(line))
            return Reply(result, _QUIT)
        session.require_more(_tls_failure("no handshake in time"))
        await session.start_tls(session.server_name)
    except CheckFailed as failure:
        if isinstance(failure, TlsRefused) or failure.result.healthy is None:
            raise
        return Reply(_tls_failure(failure.result.message))
    session.set_fallback(_TARPIT_REPLY)
    return None


def _has_optional_tls(session: Session, ehlo_lines: list[bytes], line: bytes) -> bool:
    """Return whether to try STARTTLS although ``line``, the last reply, does not demand it."""
    if session.monitor.port != _SUBMISSION_PORT or session.is_encrypted or line.startswith(b"4"):
        return False
    is_required = line.startswith(b"530") and _TLS_DEMAND_RE.search(line)
    return not is_required and any(map(_STARTTLS_OFFER_RE.match, ehlo_lines))


async def _start_optional_tls(session: Session, last_line: bytes) -> Reply | None:
    """Switch to TLS and return None, or else return the outcome. Raises for a local error."""
    if last_line.startswith(b"250"):
        await _command(session, b"RSET")
    try:
        line = await _command(session, b"STARTTLS")
        if not line.startswith(b"220"):
            return Reply(PASS_RESULT if _refuses_only_us(line) else _broken_tls(line), _QUIT)
        session.set_fallback(Reply(_broken_tls(b"no handshake in time")))
        await session.start_tls(session.server_name)
    except CheckFailed as failure:
        if failure.result.healthy is None:
            raise
        return Reply(_broken_tls(failure.result.message.encode()))
    session.set_fallback(_TARPIT_REPLY)
    return None


def _broken_tls(error: bytes) -> BrokenTlsPass:
    return BrokenTlsPass(*tolerated_error(f"{quote_error(error)} at STARTTLS"))


def _refuses_only_us(line: bytes) -> bool:
    """Return whether an error in reply to STARTTLS concerns only this client."""
    # Postfix sends "454 4.7.0" both for an unusable key and for its limit of sessions per client.
    if line.startswith(b"454"):
        return b"too many" in line.lower()
    return bool(_POLICY_REJECTION_RE.match(line))


def _tls_failure(error: str) -> CheckResult:
    return failed(f"the SMTP server requires STARTTLS, which failed: {error}")


async def _start_transaction(session: Session) -> bytes:
    """Send EHLO and MAIL FROM; return the last line of the first error, or of the last reply."""
    return await _name_sender(session, (await _say_hello(session))[-1])


async def _say_hello(session: Session) -> list[bytes]:
    # An address literal (RFC 5321, 4.1.3) passes the servers' tests of the client's name.
    address = session.sock.getsockname()[0].partition("%")[0]
    literal = f"[IPv6:{address}]" if ":" in address else f"[{address}]"
    return await _reply_lines(session, f"EHLO {literal}".encode())


async def _name_sender(session: Session, ehlo_line: bytes) -> bytes:
    """Send MAIL FROM if EHLO has succeeded, and remember a server that accepts it."""
    if not ehlo_line.startswith(b"250"):
        return ehlo_line
    line = await _command(session, b"MAIL FROM:<>")
    if line.startswith(b"250"):
        session.context.states.seen_protocols.add(_sender_key(session))
    return line


async def _command(session: Session, command: bytes) -> bytes:
    """Send a command, and return the last line of the reply."""
    return (await _reply_lines(session, command))[-1]


async def _reply_lines(session: Session, command: bytes) -> list[bytes]:
    """Send a command, and return the reply's last lines, up to `_REPLY_LINES_MAX`."""
    await session.send(command + b"\r\n")
    lines = [await session.read_line()]
    while lines[-1][3:4] == b"-":
        lines.append(await session.read_line())
        del lines[:-_REPLY_LINES_MAX]
    return lines


def _is_policy(line: bytes) -> bool:
    """Return whether a 421, a 452 or an error in the greeting may concern only this client."""
    return bool(_POLICY_REJECTION_RE.match(line) or _HOST_LIMIT_RE.match(line))


def _result_of_reply(session: Session, line: bytes) -> CheckResult:
    """Return the result for the last reply of the transaction."""
    if not line.startswith(b"4"):
        return PASS_RESULT
    if line.startswith(_NO_MAIL_CODES) and not _is_policy(line):
        return _no_mail(quote_error(line))
    if _CLIENT_LIMIT_RE.match(line):
        return PASS_RESULT if _is_policy(line) else tolerated_error(quote_error(line))
    return _result_of_refusal(session, quote_error(line))


def _result_of_refusal(session: Session, error: str) -> CheckResult:
    """Return a failure, unless the server may always have treated this client so."""
    has_worked = _sender_key(session) in session.context.states.seen_protocols
    return _no_mail(error) if has_worked else tolerated_error(error)


def _sender_key(session: Session) -> ServerKey:
    """Return the stored key that shows that this server has accepted MAIL FROM."""
    return session.monitor.host, session.monitor.port, "smtp-sender"


def _no_mail(error: str) -> CheckResult:
    return failed(f"the SMTP server accepts no mail: {error}")
