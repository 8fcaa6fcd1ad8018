"""The checks ``http`` and ``https``: one request over a new connection. The status code decides,
and the body where the monitor expects something of it.

Every connection goes to the monitor's own address, those of redirects included, so no check asks
DNS. Over TLS the certificate must be for the host that is asked: the monitor's address, its host
header, or where a redirect leads.
"""

from __future__ import annotations

import errno
import re
import socket
import ssl
from collections.abc import Collection, Container, Iterable, Mapping
from functools import cache
from typing import Any, NamedTuple, Protocol
from urllib.parse import SplitResult, quote, urljoin, urlsplit

import trio

from dnslb.errors import ConfigError, InvalidValue
from dnslb.model.auto_checks import HAS_SITE, NO_SITE
from dnslb.model.bounded_text import bounded_message
from dnslb.model.http_options import Method
from dnslb.model.loadbalancer import DEFAULT_PATH, Monitor, to_address
from dnslb.model.names import to_name
from dnslb.model.reason import Reason
from dnslb.net.clock import OLDEST_WALL, wall_s
from dnslb.net.tls import (
    TlsFiles,
    client_context,
    handshake_sentence,
    is_hang_up,
    knows_anybody,
    verify_sentence,
)
from dnslb.sources.prober.checks import tcp
from dnslb.sources.prober.checks.http_codec import (
    HUNG_UP,
    NOT_HTTP,
    SWITCHING_PROTOCOLS,
    Answer,
    Exchange,
)
from dnslb.sources.prober.result import (
    SUCCESS,
    CheckFailed,
    CheckResult,
    failed,
    failed_later,
    not_checked,
)

_PORTS = {"http": 80, "https": 443}
_HAS_SITE = re.compile(HAS_SITE)
_SHOWN_MAX = 100
# What a request's target may hold besides letters and digits (RFC 3986 2.2), and the percent sign
# of what is encoded already.
_TARGET_SAFE = "!$%&'()*+,/:;=?@[]~"


class RedirectRefused(Exception):
    """A redirect that is not followed; ``reason`` lacks only the status code."""

    def __init__(self, reason: Reason) -> None:
        super().__init__(reason)
        self.reason = reason


class RequestTarget(NamedTuple):
    """What one request asks for: the monitor's own target, or where a redirect leads.

    ``port``: of the monitor's address, to which every connection goes. ``host``: for whom the
    certificate must be. ``authority``: the Host header. ``method``: None for the monitor's own.
    """

    secure: bool
    host: str
    port: int
    authority: str
    target: str
    redirected: bool = False
    method: Method | None = None

    def __str__(self) -> str:
        """Its URL for people. Without the query, which may be another each time."""
        url = f"{_scheme(self.secure)}://{self.authority}{re.split('[?;]', self.target)[0]}"
        return url if len(url) <= _SHOWN_MAX else url[: _SHOWN_MAX - 1] + "…"


def first_target(monitor: Monitor) -> RequestTarget:
    """What the monitor itself names."""
    return RequestTarget(
        secure=monitor.protocol == "https",
        host=server_name(monitor),
        port=monitor.port,
        authority=monitor.host_header or _authority(monitor.protocol, monitor.host, monitor.port),
        target=monitor.path or DEFAULT_PATH,
    )


def server_name(monitor: Monitor) -> str:
    """Whom the certificate must be for. Python sends it as SNI unless it is an address. Names have
    no final dot there (RFC 6066, 3)."""
    if monitor.http is not None and monitor.http.server_name is not None:
        return monitor.http.server_name.removesuffix(".")
    if monitor.host_header is None:
        return monitor.host
    return _split(monitor.host_header)[0].removesuffix(".")


def redirect_target(
    monitor: Monitor, place: RequestTarget, location: bytes, names: Collection[str]
) -> RequestTarget:
    """The target of ``location``, found at ``place``. Only a redirect to the endpoint itself is
    followed: to its address, its host header, or a name or address that it is published under.
    Raises `RedirectRefused`.
    """
    text = location.decode("utf-8", "surrogateescape")
    try:
        parts = urlsplit(text)
        if not parts.scheme and not parts.netloc:
            return place._replace(target=_target(urljoin(place.target, text)), redirected=True)
        scheme = parts.scheme or _scheme(place.secure)
        host, port = _host(parts), parts.port
    except ValueError as error:
        raise RedirectRefused(Reason("status", ": its Location cannot be read")) from error
    port = port or _PORTS.get(scheme, 0)
    authority = _authority(scheme, host, port)
    if scheme not in _PORTS or not _is_own(host, monitor, names):
        advice = ", which is not this endpoint; to take it for healthy, set expect = [200, 399]"
        leads_to = bounded_message(f"{scheme}://{authority}")
        raise RedirectRefused(Reason("external-redirect", advice, leads_to=leads_to))
    if (scheme, host, port) == _origin(monitor):
        port = monitor.port
    target = _target(f"{parts.path}?{parts.query}" if parts.query else parts.path)
    return RequestTarget(scheme == "https", host, port, authority, target, redirected=True)


def _authority(scheme: str, host: str, port: int) -> str:
    """As browsers and curl send it: without the port that the scheme implies. Servers repeat it in
    redirects to https."""
    host = f"[{host}]" if ":" in host else host
    return host if port == _PORTS.get(scheme, 0) else f"{host}:{port}"


def _scheme(secure: bool) -> str:
    return "https" if secure else "http"


def _origin(monitor: Monitor) -> tuple[str, str, int]:
    """Scheme, host and port by which the endpoint is asked. With a host header these say nothing of
    the port that is connected to: a redirect to the same origin has to come back to that."""
    if monitor.host_header is None:
        return monitor.protocol, monitor.host, monitor.port
    host, port = _split(monitor.host_header)
    return monitor.protocol, _canonical(host), port or _PORTS[monitor.protocol]


def _split(authority: str) -> tuple[str, int | None]:
    """Host and port of a Host header."""
    if authority.startswith("["):
        host, _, rest = authority[1:].partition("]")
        port = rest.removeprefix(":")
    else:
        host, _, port = authority.rpartition(":")
        if not host or ":" in host or not port.isdecimal():
            return authority, None
    return host, int(port) if port.isdecimal() else None


def _host(parts: SplitResult) -> str:
    """Raises ValueError for a URL without a host, or with one that is no name."""
    if not parts.hostname:
        raise ValueError("a URL without a host")
    return _canonical(parts.hostname)


def _canonical(host: str) -> str:
    try:
        return to_address(host)
    except InvalidValue:
        pass
    try:
        return to_name(host)
    except InvalidValue:
        return host.lower()


def _is_own(host: str, monitor: Monitor, names: Iterable[str]) -> bool:
    if host in (monitor.host, _canonical(server_name(monitor))):
        return True
    # A wildcard publishes all that is below it.
    return any(host == name or (name[:2] == "*." and host.endswith(name[1:])) for name in names)


def _target(text: str) -> str:
    """``text`` as the target of a request: absolute, encoded, without a fragment."""
    target = text.partition("#")[0]
    target = target if target.startswith("/") else f"/{target}"
    return quote(target, safe=_TARGET_SAFE, errors="surrogateescape")


DAY_S = 86_400.0
SOON_S = 14 * DAY_S
SOON_SHARE = 1 / 6
"""Of its whole time, for a certificate that is made for days."""


class Trust:
    """The TLS contexts of https checks: one for all, and one for each CA that monitors name. A
    machine that trusts no CA can judge no server: its https checks prove nothing.

    ``expiring``: when certificates of endpoints end, in seconds since 1970, if that is soon.

    ``files``: the CA file to use instead of the machine's, and a client certificate to show.
    """

    def __init__(self, files: TlsFiles | None = None) -> None:
        self._files = files or TlsFiles()
        self._context: ssl.SSLContext | CheckResult | None = None
        self._by_ca: dict[str, ssl.SSLContext | CheckResult] = {}
        self.expiring: dict[Monitor, float] = {}

    async def prepare(self) -> None:
        """Reads the certificates, again if they were read before: some 20 ms, in a thread."""
        self._by_ca.clear()
        self._context = await trio.to_thread.run_sync(self._build)

    def context(self, ca_pem: str | None = None) -> ssl.SSLContext:
        """What was read last, or the context for another CA. Raises `CheckFailed` when that is of
        no use."""
        if ca_pem is not None:
            context = self._by_ca.get(ca_pem)
            if context is None:
                context = self._by_ca[ca_pem] = self._build(ca_pem)
        elif (context := self._context) is None:
            context = self._context = self._build()
        if isinstance(context, CheckResult):
            raise CheckFailed(context)
        return context

    def retain(self, monitors: Container[Monitor]) -> None:
        """Forgets what is known of others."""
        self.expiring = {one: ends for one, ends in self.expiring.items() if one in monitors}

    def note_certificate(self, monitor: Monitor, certificate: Mapping[str, Any]) -> None:
        """``certificate``: what ``getpeercert()`` gives of one that was verified."""
        begins, ends = (
            ssl.cert_time_to_seconds(certificate[key]) for key in ("notBefore", "notAfter")
        )
        if ends - wall_s() < min(SOON_S, SOON_SHARE * (ends - begins)):
            self.expiring[monitor] = ends
        else:
            self.expiring.pop(monitor, None)

    def _build(self, ca_pem: str | None = None) -> ssl.SSLContext | CheckResult:
        try:
            context = client_context(self._files, ca_pem)
        except ConfigError as error:
            return not_checked(str(error))
        if ca_pem is None and self._files.ca is None and not knows_anybody(context):
            return not_checked("this machine has no CA certificates")
        return context


REQUESTS_MAX = 10
"""Of one check; where Go's http.Client stops, too (net/http, defaultCheckRedirect)."""
CHUNK = 4096
_HUNG_UP_CODES = frozenset({errno.ECONNRESET, errno.EPIPE})
_TOO_MANY = failed(f"stopped after {REQUESTS_MAX} redirects")
_NOT_YET_VALID = 9  # x509_vfy.h
_CERTIFICATE_REASONS = {10: Reason("certificate-expired"), 62: Reason("certificate-name")}
"""By X509_V_ERR_* code."""

_Stream = trio.abc.Stream


class Keeper(Protocol):
    """Takes the connections of good answers, to keep them open."""

    def begin(self, port: int) -> bool:
        """A request to this port of the endpoint begins; whether its connection is wanted."""

    def connected(self) -> None:
        """The endpoint has taken the connection of the request that has begun."""

    def keep(self, sock: socket.socket) -> None:
        """Takes the connection of the last request."""

    def dismiss(self, sock: socket.socket) -> None:
        """Takes the connection of an answer that has decided, to close it behind the rest."""

    async def wait_for_server(self, port: int) -> None:
        """Returns when a handshake may begin, since servers have time for it."""

    async def wait_turn(self) -> None:
        """Returns when there is time for what takes some milliseconds of CPU."""

    async def search(self, expression: str, body: bytes) -> bool | None:
        """Whether a regular expression matches anywhere; None if that takes too long."""


async def check(
    monitor: Monitor,
    trust: Trust | None = None,
    names: Collection[str] = (),
    keeper: Keeper | None = None,
    *,
    redirected_to: RequestTarget | None = None,
) -> CheckResult:
    """Whether the answer's status code is one of those expected; without a time-out.

    ``names``: the names and addresses that the endpoint is published under, which redirects may
    lead to. ``redirected_to``: by an answer to a first request, which somebody else has made.
    """
    trust = trust or Trust()
    place = redirected_to or first_target(monitor)
    try:
        for _ in range(0 if redirected_to is None else 1, REQUESTS_MAX):
            answer = await ask(monitor, place, trust, keeper)
            result = judge(monitor, place, answer, names)
            if not isinstance(result, CheckResult):
                place = result
            elif result.healthy and (expression := expression_of(monitor)) is not None:
                if expression == HAS_SITE:  # it takes no time, so it needs no process
                    has_site = _HAS_SITE.search(answer.body.decode(errors="replace"))
                    return result if has_site else _told(place, CheckResult(False, NO_SITE))
                assert keeper is not None, "a regular expression needs a process"
                return _searched(await keeper.search(expression, answer.body))
            else:
                return result
        return _TOO_MANY
    except CheckFailed as failure:
        return _told(place, failure.result)


class GoodAnswer(CheckResult):
    """`SUCCESS` by an answer with this status code."""

    status: int


@cache
def _good(status: int) -> GoodAnswer:
    answer = GoodAnswer(*SUCCESS)
    answer.status = status
    return answer


@cache
def _bad(status: int) -> CheckResult:
    return CheckResult(False, Reason("status", status=status))


def judge(
    monitor: Monitor, place: RequestTarget, answer: Answer, names: Collection[str]
) -> CheckResult | RequestTarget:
    """What an answer proves, or where it redirects to. An expression is still to be searched."""
    if answer.is_expected:
        text = "" if monitor.http is None else monitor.http.text
        if text.encode() in answer.body:
            return _good(answer.status)
        return _told(place, failed(f"the answer lacks {text!r}"))
    if answer.status == SWITCHING_PROTOCOLS:
        return NOT_HTTP  # nobody asked for another protocol
    if not answer.location:
        return _told(place, _bad(answer.status))
    try:
        target = redirect_target(monitor, place, answer.location, names)
        return target._replace(method=_method_after(monitor, place, answer.status))
    except RedirectRefused as elsewhere:
        return _told(place, CheckResult(False, elsewhere.reason._replace(status=answer.status)))


def _method_after(monitor: Monitor, place: RequestTarget, status: int) -> Method | None:
    """RFC 9110, 15.4: behind a 303 a GET or HEAD follows, and behind a 301 or 302 a POST becomes a
    GET, as in every browser."""
    method = place.method or ("GET" if monitor.http is None else monitor.http.method)
    becomes_get = method == "POST" if status in (301, 302) else status == 303 and method != "HEAD"
    return "GET" if becomes_get else place.method


def expression_of(monitor: Monitor) -> str | None:
    """The regular expression that the answer must match."""
    return None if monitor.http is None else monitor.http.expression


def _searched(found: bool | None) -> CheckResult:
    if found is None:
        return not_checked("the regular expression takes too long; write a simpler one")
    return SUCCESS if found else CheckResult(False, Reason("no-match"))


def _told(place: RequestTarget, result: CheckResult) -> CheckResult:
    """The result of a request that a redirect led to says so."""
    if result.healthy is None or not place.redirected:
        return result
    return result._replace(reason=result.reason._replace(redirected_to=str(place)))


async def ask(
    monitor: Monitor, place: RequestTarget, trust: Trust, keeper: Keeper | None
) -> Answer:
    """One request. Raises `CheckFailed`."""
    # Before anything is sent: without certificates to believe, nothing can be proved.
    ca = None if monitor.http is None or monitor.http.ca is None else monitor.http.ca.value
    context = trust.context(ca) if place.secure else None
    is_wanted = keeper is not None and keeper.begin(place.port)
    sock = await tcp.connect(monitor.host, place.port)
    if keeper is not None:
        keeper.connected()
    is_taken = False
    try:
        plain = trio.SocketStream(trio.socket.from_stdlib_socket(sock))
        stream: _Stream = plain
        if context is not None:
            encrypted = stream = await _handshake(place, plain, context, keeper)
            trust.note_certificate(monitor, encrypted.getpeercert())
        exchange = Exchange(
            place.target,
            place.authority,
            monitor,
            is_wanted,
            is_open=monitor.protocol == "https" and not place.secure,
            method=place.method,
        )
        await stream.send_all(exchange.request)
        while (answer := exchange.receive(await _receive(stream, exchange))) is None:
            pass
        if keeper and is_wanted and answer.is_expected and exchange.stays_open(answer):
            # The TLS state is not needed any more: nothing is sent, and what arrives is dropped.
            keeper.keep(sock)
            is_taken = True
        elif keeper and (not is_wanted or exchange.is_last(answer)):
            keeper.dismiss(sock)
            is_taken = True
        return answer
    except OSError as error:
        raise CheckFailed(broken_off(error)) from error
    except trio.BrokenResourceError as error:
        raise CheckFailed(_broken(error)) from error
    finally:
        if not is_taken:
            sock.close()


async def _receive(stream: _Stream, exchange: Exchange) -> bytes | bytearray:
    try:
        return await stream.receive_some(CHUNK)
    except trio.BrokenResourceError:
        if not exchange.has_begun:
            raise
        return b""  # a server that closes with our request half read resets the connection


# ------------------------------------------------------------------------------------- the stream


class _TakingTurns(trio.abc.HalfCloseableStream):
    """What a server sends in the handshake is handed on when it is this check's turn: to verify it
    takes milliseconds, and hundreds of that in one turn of the event loop would hold up all else,
    until every check has timed out."""

    def __init__(self, plain: trio.SocketStream, keeper: Keeper) -> None:
        self._plain = plain
        self._keeper: Keeper | None = keeper

    def be_free(self) -> None:
        """The handshake is over: the rest costs little."""
        self._keeper = None

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        data = await self._plain.receive_some(max_bytes)
        if self._keeper is not None:
            await self._keeper.wait_turn()
        return data

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await self._plain.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self._plain.wait_send_all_might_not_block()

    async def send_eof(self) -> None:
        await self._plain.send_eof()

    async def aclose(self) -> None:
        await self._plain.aclose()


async def _handshake(
    place: RequestTarget, plain: trio.SocketStream, context: ssl.SSLContext, keeper: Keeper | None
) -> trio.SSLStream[Any]:
    if keeper is not None:
        await keeper.wait_for_server(place.port)
    stream = plain if keeper is None else _TakingTurns(plain, keeper)
    try:
        encrypted = trio.SSLStream(
            stream, context, server_hostname=place.host, https_compatible=True
        )
    except (ValueError, UnicodeError) as error:
        text = f"{place.host!r} cannot be a TLS server name"
        raise CheckFailed(not_checked(text)) from error
    await encrypted.do_handshake()
    if isinstance(stream, _TakingTurns):
        stream.be_free()
    return encrypted


def _broken(error: trio.BrokenResourceError) -> CheckResult:
    """A connection that failed under a stream, whose own words say nothing."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, ssl.SSLError) and is_hang_up(cause):
            return HUNG_UP
        if isinstance(cause, ssl.SSLCertVerificationError):
            if cause.verify_code == _NOT_YET_VALID and wall_s() < OLDEST_WALL:
                return not_checked("the clock of this machine is years behind")
            known = _CERTIFICATE_REASONS.get(cause.verify_code)
            return CheckResult(False, known or Reason("certificate", verify_sentence(cause)))
        if isinstance(cause, ssl.SSLError):
            return failed(handshake_sentence(cause))
        if isinstance(cause, OSError):
            return broken_off(cause)
        cause = cause.__cause__ or cause.__context__
    return HUNG_UP


def broken_off(error: OSError) -> CheckResult:
    """For a connection that failed once it was made."""
    # Whether a close arrives as an end or as a reset hangs on what was still unread over there.
    return HUNG_UP if error.errno in _HUNG_UP_CODES else failed_later(error.errno or 0)
