"""A blocking client for the control API, over a Unix socket or the network.

A response is either complete or an error, every wait has a timeout, and no request is executed
twice. HTTP/1.0 is implemented here because importing http.client would double the program's startup
time. This module is public: scripts may import it.
"""

import io
import socket
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, BinaryIO
lazy import unicodedata
lazy import urllib.parse

from dnslb.api.codec import BODY_BYTES_MAX, Malformed, decode, encode
from dnslb.api.host_port import split_host_port
from dnslb.api.version import (
    MISSING_HEADER,
    PREFIX,
    STALE_HEADER,
    TIME_HEADER,
    UNKNOWN_PATH_PREFIX,
    VERSION_HEADER,
)
from dnslbctl.errors import (
    Ambiguous as Ambiguous,
    Broken as Broken,
    Denied as Denied,
    Elsewhere as Elsewhere,
    Failed as Failed,
    NoLeader as NoLeader,
    Refused as Refused,
    Starting as Starting,
    Unfinished as Unfinished,
    Unreached as Unreached,
)
lazy from dnslbctl.tls import Credentials

HEAD_LINES_MAX = 64
LINE_BYTES_MAX = 1024 * 1024
HEARTBEAT_LOST_S = 10.0
"""Seconds without data after which `Client.lines` gives up."""
QUIET_S = 3.0
"""Seconds without data after which `Client.watch` gives up; heartbeats come every second."""
CHUNK_BYTES = 256 * 1024
TLS_ALERT = b"\x15\x03"
# A command with --wait can be idle for minutes. TCP keepalive detects a dead host within 10 s.
_KEEP_ALIVE = (
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, getattr(socket, "TCP_KEEPIDLE", 4), 4),
    (socket.IPPROTO_TCP, getattr(socket, "TCP_KEEPINTVL", 5), 2),
    (socket.IPPROTO_TCP, getattr(socket, "TCP_KEEPCNT", 6), 3),
)

MEMBERS_MAX = 64
HOPS_MAX = 3
"""The maximum number of times a request is redirected to another member."""
PROBE_S = 2.0
"""Seconds to wait for one member's response before trying the next member."""
PAUSE_S = 0.2
WITHOUT_TLS = (
    "closed the connection without a response; if it uses TLS (--raft-ca), pass --ca, --crt "
    "and --key"
)
_UNREACHABLE_MESSAGE = "cannot reach the daemon"
BY_OTHER_WAYS = (
    "Only Raft members accept dnslbctl over the network; for other instances, see "
    "docs/reference/dnslbctl.md"
)
IS_IT_RUNNING = f"is that member running? {BY_OTHER_WAYS}"
CHECK_MEMBERS = (
    "check that the members are running, and that these are their Raft addresses; without "
    "Raft, run dnslbctl on the daemon's host (kubectl exec or ssh)"
)


class Reply:
    """A successful response of the control API."""

    def __init__(self, headers: Mapping[str, str], value: Any) -> None:
        # The decoded JSON body.
        self.value = value
        # The daemon's clock at the time of the response (RFC 3339).
        self.at = headers[TIME_HEADER.lower()]
        # The daemon's version.
        self.version = headers[VERSION_HEADER.lower()]
        # Why the response may be out of date, or "".
        self.stale = headers.get(STALE_HEADER.lower(), "")
        # What may be missing from the response, or "".
        self.missing = headers.get(MISSING_HEADER.lower(), "")


class Deadline:
    """A deadline `seconds` from now on the monotonic clock; `renew` restarts it."""

    def __init__(self, seconds: float) -> None:
        self.renew(seconds)

    def renew(self, seconds: float) -> None:
        self.seconds = seconds
        self._deadline_mono = time.monotonic() + seconds

    @property
    def left_s(self) -> float:
        return self._deadline_mono - time.monotonic()


class _DeadlineReader(io.RawIOBase):
    """A raw stream that reads from a socket until a deadline, however slowly data arrives.

    If `silence_s` is set, it replaces the deadline with a timeout for each read.
    """

    def __init__(self, sock: socket.socket, deadline: Deadline) -> None:
        self.silence_s: float | None = None
        self._sock = sock
        self._deadline = deadline

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        timeout_s = self._deadline.left_s if self.silence_s is None else self.silence_s
        if timeout_s <= 0:
            raise TimeoutError
        self._sock.settimeout(timeout_s)
        return self._sock.recv_into(buffer)


class Client:
    """A client for one daemon, addressed by the path of its control socket.

    `timeout_s` limits each request as a whole, from connecting to the end of the response.
    """

    stranger = "is not dnslb, or sent incomplete response headers"
    """Completes the error message "the daemon at PATH ..." when the server that responds is not
    dnslb.
    """
    mute = "closed the connection without a response"
    """The end of the error message "the daemon at PATH ..." if the server sends no response."""
    host = ""
    """The host on which the daemon runs; "" means this machine."""

    def __init__(self, path: str, timeout_s: float) -> None:
        self.path = path
        self.timeout_s = timeout_s

    def probe(self) -> None:
        """Check that the daemon accepts connections, raising `Unreached` if it does not."""
        self._connect(self.timeout_s).close()

    def get(self, target: str) -> Reply:
        """Send `GET /v1<target>` and return the response, raising `Failed` on any error."""
        return self._exchange("GET", target, b"", self.timeout_s)

    def servers(
        self,
        *,
        lb: str | None = None,
        called: str | None = None,
        state: str | None = None,
        site: str | None = None,
        sort: str | None = None,
    ) -> Reply:
        """Return a list of `messages.Server`; the arguments are the parameters of `/servers`."""
        return self.get("/servers" + query(lb=lb, called=called, state=state, site=site, sort=sort))

    def post(self, target: str, value: object, wait_s: float = 0.0) -> Reply:
        """Send `value` as JSON in a POST request and return the response.

        `wait_s` is added to the timeout, for commands that take the daemon time to complete.
        """
        try:
            return self._exchange("POST", target, encode(value), wait_s + self.timeout_s)
        except Broken as error:
            raise Unreached(f"{error}; the command may or may not have been executed") from error

    def lines(
        self,
        target: str,
        on_missing: Callable[[str], None] = lambda sentence: None,
        on_idle: Callable[[], None] = lambda: None,
    ) -> Iterator[dict[str, Any]]:
        """Yield the objects of a JSON Lines stream as they arrive, until the daemon closes it.

        `on_missing` is called with an explanation if the daemon reports that some may be missing.
        `on_idle` is called for each second in which the daemon has nothing to send.
        """
        deadline = Deadline(self.timeout_s)
        with self._connect(deadline.left_s) as sock:
            stream = io.BufferedReader(_DeadlineReader(sock, deadline))
            self._send(sock, "GET", target, b"")
            try:
                status, headers = self._read_head(stream)
                if status != 200:
                    raise refusal(self.path, status, stream.read(LINE_BYTES_MAX))
                if missing_note := headers.get(MISSING_HEADER.lower()):
                    on_missing(missing_note)
                deadline.renew(max(self.timeout_s, HEARTBEAT_LOST_S))
                while line := stream.readline(LINE_BYTES_MAX):
                    if not line.endswith(b"\n"):
                        raise Broken(self.path, "closed the connection in the middle of a line")
                    if line.strip():  # blank lines are heartbeats
                        yield to_value(self.path, line, dict)
                    else:
                        on_idle()
                    deadline.renew(deadline.seconds)
            except OSError as error:
                raise self.broken(error, deadline.seconds) from error

    def watch(self, connect_s: float | None = None) -> Iterator[dict[str, Any]]:
        """Yield the events of `/watch`: first a snapshot (it has the key `row`), then deltas.

        The iterator always ends by raising `Failed`. `connect_s` is a separate timeout for
        connecting.
        """
        deadline = Deadline(self.timeout_s)
        with self._connect(connect_s or self.timeout_s) as sock:
            reader = _DeadlineReader(sock, deadline)
            stream = io.BufferedReader(reader, CHUNK_BYTES)
            self._send(sock, "GET", "/watch", b"")
            try:
                status, _ = self._read_head(stream)
                if status != 200:
                    raise refusal(self.path, status, stream.read(LINE_BYTES_MAX))
                reader.silence_s = QUIET_S
                prev = None
                for data in self._read_events(stream):
                    event = to_value(self.path, data, dict)
                    seq = event.get("seq")
                    if not isinstance(seq, int) or (prev is not None and seq != prev + 1):
                        raise Broken(
                            self.path, f"sent an event stream with a gap after event number {prev}"
                        )
                    prev = seq
                    yield event
            except TimeoutError as error:
                if reader.silence_s is None:
                    raise self.broken(error, self.timeout_s) from error
                message = f"has not responded for {reader.silence_s:g} s"
                raise Broken(self.path, message) from error
            except OSError as error:
                raise self.broken(error, self.timeout_s) from error
        raise Broken(self.path, "is shutting down and closed the stream")

    def _read_events(self, stream: BinaryIO) -> Iterator[bytes]:
        """Yield the data of each server-sent event, dropping an incomplete last one."""
        data = None
        while line := stream.readline(BODY_BYTES_MAX):
            if line.startswith(b"data: "):
                data = line[6:]
            elif line == b"\n":
                if data is None:
                    raise Broken(self.path, "sent an event without data")
                yield data
                data = None
            if len(line) == BODY_BYTES_MAX:
                raise Broken(self.path, "sent an event that exceeds the size limit")

    def _exchange(self, method: str, target: str, body: bytes, timeout_s: float) -> Reply:
        deadline = Deadline(timeout_s)
        with self._connect(timeout_s) as sock:
            stream = io.BufferedReader(_DeadlineReader(sock, deadline))
            self._send(sock, method, target, body)
            response = bytearray()
            try:
                status, headers = self._read_head(stream)
                while data := stream.read1(CHUNK_BYTES):
                    response += data
                    if len(response) > BODY_BYTES_MAX:
                        raise Broken(self.path, "sent a response that exceeds the size limit")
            except OSError as error:
                raise self.broken(error, timeout_s) from error
        content_length = headers.get("content-length", "")
        if content_length.isdecimal() and len(response) < int(content_length):
            raise Broken(self.path, "sent a truncated response")
        if status != 200:
            raise refusal(self.path, status, bytes(response))
        return Reply(headers, to_value(self.path, bytes(response), (dict, list)))

    def _connect(self, timeout_s: float) -> socket.socket:
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        sock.settimeout(timeout_s)
        try:
            sock.connect(self.path)
        except OSError as error:
            sock.close()
            raise Unreached(why_unreached(self.path, error)) from error
        return sock

    def _send(self, sock: socket.socket, method: str, target: str, body: bytes) -> None:
        head = (
            f"{method} {PREFIX}{target} HTTP/1.0\r\nHost: dnslb\r\n"
            f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
        )
        try:
            sock.sendall(head.encode("ascii") + body)
        except BrokenPipeError:
            # Ignore the broken pipe: the daemon may already have sent an error response that
            # explains it.
            pass
        except OSError as error:
            raise self.broken(error, self.timeout_s) from error

    def _read_head(self, stream: BinaryIO) -> tuple[int, dict[str, str]]:
        status_line = stream.readline(LINE_BYTES_MAX)
        if not status_line or status_line.startswith(TLS_ALERT):
            raise Broken(self.path, self.mute)
        fields = status_line.decode("latin-1").split(" ", 2)
        if not status_line.startswith(b"HTTP/1.") or len(fields) < 2 or not fields[1].isdecimal():
            raise Broken(self.path, "sent a response that is not HTTP")
        headers = {}
        for _ in range(HEAD_LINES_MAX):
            line = stream.readline(LINE_BYTES_MAX).decode("latin-1")
            if line in ("\r\n", "\n", ""):
                break
            name, _, value = line.partition(":")
            headers[name.strip().lower()] = value.strip()
        has_api_headers = {VERSION_HEADER.lower(), TIME_HEADER.lower()} <= {*headers}
        if fields[1] in ("200", "404") and not has_api_headers:
            raise Broken(self.path, self.stranger)
        return int(fields[1]), headers

    def broken(self, error: OSError, limit_s: float) -> Unreached:
        """Return the exception to raise when an established connection fails."""
        if isinstance(error, TimeoutError):
            return Broken(self.path, f"did not respond within {limit_s:.3g} s")
        return Broken(self.path, f"dropped the connection ({error.strerror or error})")


class RemoteClient(Client):
    """A client for one member of a Raft cluster, addressed by host and port.

    Without `credentials` it does not use TLS. It follows redirects to the leader, or to the control
    socket of a member on this machine. A redirect means that the request was not executed, so
    following it never runs a command twice.
    """

    stranger = f"is not a dnslb Raft member. {BY_OTHER_WAYS}"

    def __init__(
        self,
        address: str,
        timeout_s: float,
        credentials: Credentials | None = None,
        hops_left: int = HOPS_MAX,
    ) -> None:
        super().__init__(address, timeout_s)
        self.host, self.port = split_address(address)
        self.credentials = credentials
        if credentials is None:
            self.mute = WITHOUT_TLS
        self._hops_left = hops_left
        self._is_local = False

    def _exchange(self, method: str, target: str, body: bytes, timeout_s: float) -> Reply:
        try:
            return super()._exchange(method, target, body, timeout_s)
        except Elsewhere as error:
            return self._follow(error)._exchange(method, target, body, timeout_s)

    def _follow(self, error: Elsewhere) -> Client:
        """Return a client for the target of a redirect, raising `Failed` if it is not allowed."""
        if error.socket:
            if not (self._is_local and error.socket.startswith("/")):
                raise error
            return Client(error.socket, self.timeout_s)
        if self._hops_left <= 0:
            raise NoLeader(
                f"too many redirects: the members disagree on the leader; last response: {error}"
            )
        try:
            return RemoteClient(
                error.address, self.timeout_s, self.credentials, self._hops_left - 1
            )
        except ValueError as parse_error:
            raise Broken(
                self.path, f"returned an invalid leader address: {parse_error}"
            ) from parse_error

    def _connect(self, timeout_s: float) -> socket.socket:
        try:
            sock = socket.create_connection((self.host, self.port), timeout_s)
        except (OSError, UnicodeError) as error:
            raise self.unreached(error, timeout_s) from error
        for level, option, value in _KEEP_ALIVE:
            sock.setsockopt(level, option, value)
        peer_ip = str(sock.getpeername()[0])
        self._is_local = peer_ip.startswith("127.") or peer_ip == "::1"
        if self.credentials is None:
            return sock
        try:
            return self.credentials.secure(sock, self.host)
        except OSError as error:
            sock.close()
            raise self.unreached(error, timeout_s) from error

    def unreached(self, error: Exception, timeout_s: float) -> Unreached:
        """Return the exception to raise when connecting or the TLS handshake fails."""
        reason = ""
        if isinstance(error, OSError) and not isinstance(error, ConnectionRefusedError):
            reason = self.credentials.explain_handshake_error(error) if self.credentials else ""
        if reason:
            return Unreached(f"{_UNREACHABLE_MESSAGE} at {self.path}: {reason}")
        return Unreached(self._why_unreached(error, timeout_s))

    def _why_unreached(self, error: Exception, timeout_s: float) -> str:
        if isinstance(error, ConnectionRefusedError):
            return f"{_UNREACHABLE_MESSAGE}: connection refused at {self.path}; {IS_IT_RUNNING}"
        if isinstance(error, (socket.gaierror, UnicodeError)):
            return f"{_UNREACHABLE_MESSAGE}: cannot resolve the host of {self.path}"
        if isinstance(error, TimeoutError):
            return (
                f"{_UNREACHABLE_MESSAGE}: connecting to {self.path} timed out after {timeout_s:g} s"
            )
        return f"{_UNREACHABLE_MESSAGE} at {self.path}: {getattr(error, 'strerror', '') or error}"

    def broken(self, error: OSError, limit_s: float) -> Unreached:
        # In TLS 1.3 the server verifies the client certificate after the request was sent, so a
        # rejected certificate looks like a broken connection. The request was not executed.
        reason = self.credentials.explain_peer_alert(error) if self.credentials else ""
        if reason:
            return Unreached(f"{_UNREACHABLE_MESSAGE} at {self.path}: {reason}")
        return super().broken(error, limit_s)


def find_leader(
    members: Sequence[str], timeout_s: float, credentials: Credentials | None = None
) -> RemoteClient:
    """Return a client for the current leader, found by querying the given members.

    A leader named by another member must confirm that it leads. Raises `Unreached` if no member
    responds, and `NoLeader` if no leader appears within `timeout_s`.
    """
    deadline = Deadline(timeout_s)
    while True:
        has_responded = False
        reasons = dict[str, str]()
        for member in members:
            probe = _LeaderProbe(min(PROBE_S, max(deadline.left_s, 0.1)), credentials, reasons)
            leader = probe.ask(member)
            has_responded = has_responded or probe.responded
            if leader is not None:
                return RemoteClient(leader, timeout_s, credentials)
            if deadline.left_s <= 0:
                break
        if not has_responded:
            raise _no_member_error(reasons)
        if deadline.left_s <= PAUSE_S:
            raise NoLeader(f"no leader found within {timeout_s:g} s:{_format_reasons(reasons)}")
        time.sleep(PAUSE_S)


def find_members(
    members: Sequence[str], timeout_s: float, credentials: Credentials | None = None
) -> list[RemoteClient]:
    """Return a client for every member, starting with the first reachable one.

    That member need not be the leader. Raises `Unreached` if none is reachable.
    """
    clients = [RemoteClient(member, timeout_s, credentials) for member in members]
    errors_by_member = {}
    for index, client in enumerate(clients):
        try:
            client.probe()
        except Unreached as error:
            errors_by_member[client.path] = error
        else:
            return clients[index:] + clients[:index]
    if len(errors_by_member) == 1:
        raise errors_by_member[members[0]]
    raise _no_member_error({member: str(error) for member, error in errors_by_member.items()})


class _LeaderProbe:
    """One attempt to find the leader: query a member, then confirm with the leader it names.

    Each member that did not lead to a confirmed leader gets an explanation in `reasons`.
    """

    def __init__(
        self, timeout_s: float, credentials: Credentials | None, reasons: dict[str, str]
    ) -> None:
        self._timeout_s = timeout_s
        self._credentials = credentials
        self._reasons = reasons
        self.responded = False
        """Whether any member responded."""

    def ask(self, member: str) -> str | None:
        """Return the address of the leader that `member` names, if that leader confirms it."""
        reported_leader = self._leader_according_to(member)
        if reported_leader is None or reported_leader == member:
            return reported_leader
        if self._leader_according_to(reported_leader) == reported_leader:
            return reported_leader
        self._reasons.setdefault(
            member, f"reports {reported_leader} as the leader, but that member did not confirm it"
        )
        return None

    def _leader_according_to(self, member: str) -> str | None:
        """Return the leader's address according to `member`, or None if it cannot name one."""
        client = RemoteClient(member, self._timeout_s, self._credentials)
        try:
            status = client.get("/status").value
        except Failed as error:
            self._reasons[member] = str(error)
            return None
        self.responded = True
        status = status if isinstance(status, dict) else {}
        if status.get("role") == "leader":
            return member
        leader = status.get("leader")
        address = leader.get("address") if isinstance(leader, dict) else None
        try:
            split_address(str(address or ""))
        except ValueError:
            self._reasons[member] = (
                f"does not know which member is the leader (its role: {status.get('role')})"
            )
            return None
        return str(address)


def _no_member_error(reasons: Mapping[str, str]) -> Unreached:
    return Unreached(f"cannot reach any cluster member:{_format_reasons(reasons)}\n{CHECK_MEMBERS}")


def _format_reasons(reasons: Mapping[str, str]) -> str:
    return "".join(
        f"\n  {member}: {_strip_common_text(reason, member)}" for member, reason in reasons.items()
    )


def _strip_common_text(why: str, member: str) -> str:
    """Strip the standard prefix and advice from one member's connection error, so that a message
    that combines several errors does not repeat them.
    """
    why = why.removeprefix(f"{_UNREACHABLE_MESSAGE}: ").removesuffix(f"; {IS_IT_RUNNING}")
    return why.removeprefix(f"{_UNREACHABLE_MESSAGE} at {member}: ").removesuffix(f" at {member}")


def split_address(text: str) -> tuple[str, int]:
    """Split `host:port` or `[v6]:port` into host and port, raising ValueError if malformed."""
    host, port = split_host_port(text)
    if not (host and host.isprintable() and port and port.isascii() and port.isdecimal()):
        raise ValueError(
            f"invalid address {text[:80]!r}; expected host:port, such as fra-1:3648 or "
            "[2001:db8::1]:3648"
        )
    if not 0 < int(port[:6]) <= 65535:
        raise ValueError(f"invalid address {text[:80]!r}; the port must be from 1 to 65535")
    return host if host.isascii() else _to_ascii(host), int(port)


def _to_ascii(host: str) -> str:
    """Encode an internationalized host name as ASCII (RFC 5891).

    The name is not validated, since an invalid one simply fails to resolve. Python's own IDNA codec
    is avoided because it turns ß into ss, which is a different domain.
    """
    labels = unicodedata.normalize("NFKC", host).lower().split(".")
    return ".".join(
        label if label.isascii() else f"xn--{label.encode('punycode').decode('ascii')}"
        for label in labels
    )


def query(**fields: str | None) -> str:
    """Build the query string `?name=value&...` from the fields that are not None."""
    params = [f"{name}={quote(value)}" for name, value in fields.items() if value is not None]
    return f"?{'&'.join(params)}" if params else ""


def quote(text: str) -> str:
    """Percent-encode everything except letters, digits and `-._~`."""
    return urllib.parse.quote(text, safe="", errors="surrogateescape")


def to_value(path: str, data: bytes, kind: type | tuple[type, ...]) -> Any:
    """Decode a JSON response, raising `Broken` if it is malformed or not of type `kind`."""
    try:
        value = decode(data)
    except Malformed as error:
        raise Broken(path, f"sent a malformed response ({error})") from error
    if not isinstance(value, kind):
        raise Broken(path, "sent a response of an unexpected type")
    return value


def refusal(path: str, status: int, body: bytes) -> Failed:
    """Return the exception that corresponds to a response with an HTTP status other than 200."""
    try:
        value = decode(body)
    except Malformed:  # errors from the HTTP server itself are one line of plain text
        value = {"error": body[:1000].decode("utf-8", "replace").strip()}
    fields = value if isinstance(value, dict) else {}
    raw_messages = fields.get("sentences")
    leader = fields.get("leader")
    kind = fields.get("kind")
    sentence_list = raw_messages if isinstance(raw_messages, list) else []
    message = str(fields.get("error") or "") or "; ".join(map(str, sentence_list))
    if kind == "no-leader":
        return NoLeader(message)
    if kind == "not-leader" and isinstance(leader, dict):
        return Elsewhere(message, address=str(leader.get("address")))
    if kind == "control-socket":
        return Elsewhere(message, socket=str(fields.get("socket")))
    if kind == "not-found" and message.startswith(f"{UNKNOWN_PATH_PREFIX}{PREFIX}/"):
        return Refused(f"{message}; the daemon may be older than this dnslbctl")
    if kind == "starting":
        return Starting(message)
    if kind == "denied":
        return Denied(message)
    if sentence_list:
        return Unfinished(message)
    return Refused(message or f"the daemon at {path} returned HTTP status {status}")


def why_unreached(path: str, error: OSError) -> str:
    """Return the error message for a failed connection to the control socket at `path`."""
    if isinstance(error, FileNotFoundError):
        return f"{_UNREACHABLE_MESSAGE}: socket {path} does not exist; is dnslb running?"
    if isinstance(error, ConnectionRefusedError):
        return f"{_UNREACHABLE_MESSAGE}: connection refused at {path}; is dnslb running?"
    if isinstance(error, PermissionError):
        return (
            f"{_UNREACHABLE_MESSAGE}: permission denied for {path}; use sudo, or join the "
            "group set by --control-group"
        )
    if isinstance(error, (TimeoutError, BlockingIOError)):
        return f"{_UNREACHABLE_MESSAGE}: {path} is not accepting connections; is dnslb hung?"
    return f"{_UNREACHABLE_MESSAGE} at {path}: {error.strerror or error}"
