"""Chooses the health check for a service that is not a website, from its port and greeting."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from typing import TypeVar

import trio

from dnslb.model.http_options import HttpOptions
from dnslb.model.monitor import Monitor
from dnslb.model.normalize import read_url
from dnslb.model.services import service_named
from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks import mysql, postgres, tcp
from dnslb.sources.prober.checks.connection import Connection
from dnslb.sources.prober.checks.greeting import read_greeting
from dnslb.sources.prober.checks.http import TrustStore
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.result import SUCCESS, CheckFailed, CheckResult

GREETING_S = 2.0
TIMEOUT_S = 2.0
SERVERS_MAX = 5
"""The number of a name's servers that are probed."""
QUIET_INTERVAL_S = 10
DNS_PORT = 53
EXEC_ADVICE = 'use an exec check, such as "exec://ADDRESS/PATH/TO/PLUGIN {host}"'
UDP_ADVICE = (
    f"dnslb cannot check UDP services other than DNS, such as a VPN: for those, {EXEC_ADVICE}"
)

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class ServiceCheck:
    """The check that ``dnslb init`` writes for a service."""

    scheme: str
    method: str
    """What the check does, as a phrase that follows "is checked"."""
    is_logged: bool = False
    """Whether the server logs every check, which calls for a longer interval."""
    send: str = ""
    expect_text: str = ""
    server_name: str = ""
    limitation: str = ""
    """A note for the operator on which failures this check misses, and what to do about it; "" if
    the check detects even a hung server.
    """
    is_usable: bool = True
    """False if dnslb has no way to check the service."""

    @property
    def keys(self) -> dict[str, object]:
        """The keys that the load balancer needs besides its endpoints."""
        keys = {
            "interval": QUIET_INTERVAL_S if self.is_logged else 0,
            "send": self.send,
            "expect-text": self.expect_text,
            "server-name": self.server_name,
        }
        return {key: value for key, value in keys.items() if value}

    def url(self, address: str, port: int) -> str:
        return f"{self.scheme}://{f'[{address}]' if ':' in address else address}:{port}"

    def describe(self, port: int, why_port: str) -> str:
        """Return the note for the operator. ``why_port`` says how the port was chosen."""
        if not self.is_usable:
            return self.limitation
        parts = [f"port {port} is checked{self.method}{why_port}", self.limitation]
        if self.is_logged:
            parts.append(f"the interval is {QUIET_INTERVAL_S} s because the server logs each check")
        return "; ".join(filter(None, parts))


CONNECT = ServiceCheck(
    "tcp",
    "",
    limitation="the check only connects, so a hung server would stay in DNS. To detect that, set "
    f"send and expect-text, or {EXEC_ADVICE}",
)
DNS = ServiceCheck("dns", " with a DNS query")
_IMAP = ServiceCheck("imap", " by its IMAP greeting", is_logged=True)
_MYSQL = ServiceCheck(
    "mysql",
    " with a MySQL login",
    limitation="detecting a hung server can take 5 minutes. To detect it sooner, create an account "
    "without password or privileges: CREATE USER dnslb@'AGENT_ADDRESS'",
)
_POSTGRES = ServiceCheck("postgres", " with a PostgreSQL startup message")
_REDIS = ServiceCheck("redis", " with a Redis PING")
_SMTP = ServiceCheck("smtp", " by its SMTP greeting", is_logged=True)
_SSH = ServiceCheck("ssh", " by its SSH greeting", is_logged=True)
_TLS = ServiceCheck("tls", " with a TLS handshake", is_logged=True)
_SERVER_FIRST = {22: _SSH, 25: _SMTP, 143: _IMAP, 587: _SMTP, 3306: _MYSQL}
_CLIENT_FIRST = {
    DNS_PORT: DNS,
    389: ServiceCheck("ldap", " with an anonymous LDAP bind"),
    1883: ServiceCheck("mqtt", " with an MQTT CONNECT", is_logged=True),
    5432: _POSTGRES,
    6379: _REDIS,
    6432: _POSTGRES,  # PgBouncer, a proxy for PostgreSQL
    11211: ServiceCheck(
        "tcp", " with a version request", send="version\r\n", expect_text="VERSION"
    ),
    26379: _REDIS,  # Redis Sentinel
    **dict.fromkeys((443, 465, 636, 853, 993, 995, 5061, 5671, 8883), _TLS),
}


def check_for_port(port: int) -> ServiceCheck:
    """Return the check for a port that has not been probed."""
    known = _SERVER_FIRST.get(port) or _CLIENT_FIRST.get(port, CONNECT)
    return CONNECT if known is _TLS else known


def check_for_greeting(greeting: bytes, port: int) -> ServiceCheck | None:
    """Return the check for a server that sends ``greeting`` first; None if it is not recognized."""
    if mysql.is_greeting(greeting):
        # MySQL sends an error packet (0xFF) instead of its greeting if no account may connect from
        # this host.
        return replace(_MYSQL, is_logged=True, limitation="") if greeting[4] == 0xFF else _MYSQL
    if greeting.startswith(b"SSH-"):
        return _SSH
    if greeting.startswith(b"* OK"):
        return _IMAP
    if greeting.startswith(b"220") and (b"SMTP" in greeting or _SERVER_FIRST.get(port) is _SMTP):
        return _SMTP
    for text in ("220", "+OK"):  # the greetings of FTP and POP3
        if greeting.startswith(text.encode()):
            return ServiceCheck("tcp", " by its greeting", is_logged=True, expect_text=text)
    return None


async def choose_check(name: str, addresses: Sequence[str], port: int) -> ServiceCheck:
    """Probe the servers of ``name`` on ``port``, and return the best check that works."""
    addresses = addresses[:SERVERS_MAX]
    if port == DNS_PORT and await responds_to_dns(addresses):
        return DNS
    wait_s = 0.0 if port in _CLIENT_FIRST else GREETING_S
    greetings = await _for_each(addresses, lambda one: read_greeting(one, port, wait_s))
    reachable = [one for one, said in zip(addresses, greetings, strict=True) if said is not None]
    for greeting in filter(None, greetings):
        if found := check_for_greeting(greeting, port):
            return found
    if not reachable:
        if port in _SERVER_FIRST or port in _CLIENT_FIRST:
            # Guess from the port: the servers may only be down for now.
            return check_for_port(port)
        limitation = (
            f"no server accepts TCP connections on port {port}: start the service and run "
            f"dnslb init again. {UDP_ADVICE}"
        )
        return replace(CONNECT, limitation=limitation, is_usable=False)
    if port in _SERVER_FIRST:
        return _SERVER_FIRST[port]  # Trust the well-known port: the greeting may just be slow.
    if any(greetings):
        return CONNECT
    return await _confirmed(_CLIENT_FIRST.get(port, _TLS), name, reachable, port)


async def responds_to_dns(addresses: Sequence[str]) -> bool:
    """Return whether any of the addresses is that of a name server."""
    return SUCCESS in await _run(DNS, addresses[:SERVERS_MAX], DNS_PORT)


async def _confirmed(
    check: ServiceCheck, name: str, addresses: Sequence[str], port: int
) -> ServiceCheck:
    """Return ``check`` if it works on the servers, otherwise one that only connects."""
    if check is _TLS:
        check = replace(check, server_name=name)
    results = await _run(check, addresses, port)
    # Fall back to a plain TCP check if a certificate was rejected. A TLS check would withdraw every
    # server whose certificate this machine does not trust.
    if check.scheme == "tls" and (rejected := list(filter(_is_certificate_error, results))):
        limitation = (
            f"a TLS handshake failed ({rejected[0].message}), so the check only connects. "
            "To detect a hung server, use tls:// and set ca and server-name"
        )
        return replace(CONNECT, limitation=limitation, is_logged=True)
    if SUCCESS not in results:
        return CONNECT
    if check is _POSTGRES:
        quiet = await _for_each(addresses, lambda one: _asks_for_password(one, port))
        return replace(check, is_logged=not all(quiet))
    return check


def _is_certificate_error(result: CheckResult) -> bool:
    return result.reason.kind in ("certificate", "certificate-name", "certificate-expired")


async def _run(check: ServiceCheck, addresses: Sequence[str], port: int) -> list[CheckResult]:
    context = CheckContext(TrustStore())

    def run(address: str) -> Awaitable[CheckResult]:
        monitor = Monitor.from_url(
            read_url(check.url(address, port)),
            timeout_s=TIMEOUT_S,
            service=service_named(check.scheme),
            send=check.send,
            expect_text=check.expect_text,
            http=HttpOptions(server_name=check.server_name) if check.server_name else None,
        )
        return check_once(monitor, context)

    return await _for_each(addresses, run)


async def _asks_for_password(address: str, port: int) -> bool:
    try:
        with trio.fail_after(TIMEOUT_S), await tcp.connect(address, port) as sock:
            connection = Connection(sock)
            asks = await postgres.asks_for_password(connection)
            await connection.close_politely(b"", mono_s() + TIMEOUT_S)
            return asks
    except (CheckFailed, trio.TooSlowError):
        return False


async def _for_each(addresses: Sequence[str], probe: Callable[[str], Awaitable[T]]) -> list[T]:
    """Probe all addresses concurrently, and return the results in their order."""
    results: dict[str, T] = {}

    async def run(address: str) -> None:
        results[address] = await probe(address)

    async with trio.open_nursery() as nursery:
        for address in addresses:
            nursery.start_soon(run, address)
    return [results[address] for address in addresses]
