"""The checks that ``dnslb init`` writes for services, and the responses that select them."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import NamedTuple

from dnslb.advice.service_checks import MYSQL_LOGIN_ADVICE, POSTGRES_POOLER_ADVICE
from dnslb.cli.init.probes.application_check import ApplicationCheck
from dnslb.model.checks.monitor import END_OF_INPUT
from dnslb.sources.prober.checks.diagnosis.service_detection import ResponseSample
from dnslb.sources.prober.checks.services import mqtt, mysql, postgres

SLOW_CHECK_INTERVAL_S = 10
SLOW_CHECK_TIMEOUT_S = 3
"""The timeout of checks that run every `SLOW_CHECK_INTERVAL_S`.

It allows for servers that look up the client's host name before they send their greeting.
"""
DNS_PORT = 53
EXEC_ADVICE = 'use an exec check, such as "exec://ADDRESS/PATH/TO/PLUGIN {host}"'
UDP_ADVICE = f"For a UDP service other than DNS, {EXEC_ADVICE}"
LOGGED_NOTE = "the server logs each check"
MAY_LOG_NOTE = "the server may log each check"
_PROXY_GREETING_PATTERN = re.compile(rb"(220 \S+ ESMTP|\* OK IMAP4|\+OK POP3) ready( <\S+>)?\r\n")
_MAIL_PROXY_WARNING = (
    "The greeting matches that of nginx's mail proxy, which also sends it while the mail server "
    "behind it is down; to detect that, use an exec check that logs in"
)
_SEND_EXPECT_ADVICE = "to detect that, set send and expect-text, or use an exec check"


@dataclass(frozen=True, slots=True)
class ServiceCheck:
    """The check that ``dnslb init`` writes for a service."""

    scheme: str
    summary: str
    """What the check does, as a phrase that follows "checking port 25"."""
    slow_reason: str = ""
    """The reason for a longer interval, as a clause; "" keeps the default interval."""
    send: str = ""
    expect_text: str = ""
    server_name: str = ""
    path: str = ""
    host_header: str = ""
    expect: tuple[int, ...] = ()
    """The status ranges that an HTTP check accepts; empty for any 2xx."""
    app_check: ApplicationCheck | None = None
    """The one request of an HTTP check, and what the search for it has shown."""
    warning: str = ""
    """A warning about failures that the check misses, then after "; " what to do about it."""
    limitation: str = "The check does not detect login or storage failures"
    """A limit that is usually acceptable."""
    is_usable: bool = True
    """False if dnslb has no way to check the service. ``warning`` then says why."""
    is_generic: bool = False
    """Whether the check is a fallback for servers whose protocol was not detected."""

    @property
    def settings(self) -> dict[str, object]:
        """The keys that the load balancer needs besides its endpoints."""
        app_check = self.app_check or ApplicationCheck()
        settings = {
            "interval": self.slow_reason and SLOW_CHECK_INTERVAL_S,
            # An SMTP check waits even longer for the greeting by itself.
            "timeout": self.slow_reason and self.scheme != "smtp" and SLOW_CHECK_TIMEOUT_S,
            "send": self.send,
            "expect-text": self.expect_text,
            "server-name": self.server_name,
            "host-header": self.host_header,
            "expect": list(self.expect),
        }
        return {key: value for key, value in settings.items() if value} | app_check.rate_limit_keys

    def url(self, address: str, port: int) -> str:
        return f"{self.scheme}://{f'[{address}]' if ':' in address else address}:{port}{self.path}"

    def describe(self, port: int, port_reason: str) -> str:
        """Return what is checked, or why nothing is. ``port_reason`` explains the port choice."""
        if not self.is_usable:
            return self.warning
        interval_note = f" every {SLOW_CHECK_INTERVAL_S} s" if self.slow_reason else ""
        generic_note = ", because its protocol was not detected" if self.is_generic else ""
        summary = f"checking port {port}{interval_note} {self.summary}{generic_note}"
        return ". ".join(filter(None, (summary, port_reason)))


TCP_CHECK = ServiceCheck(
    "tcp",
    "by connecting",
    warning="Only the port is checked, so a hung server, or a failed one behind a proxy, would "
    f"stay in DNS; {_SEND_EXPECT_ADVICE}",
)
UNRESPONSIVE_CHECK = ServiceCheck(
    "tcp",
    "by connecting",
    warning="the servers accept connections but never respond, so they may be hung: restart the "
    "service and run dnslb init again. If this is normal for the service, and it is not MySQL or "
    "MariaDB, add tcp://ADDRESS:PORT endpoints by hand",
    is_usable=False,
)
"""The result for silent servers. A hung MySQL server looks the same, and after its recovery it
would block this host for a check that only connects.
"""
HALF_CLOSE_CHECK = ServiceCheck(
    "tcp",
    "by half-closing a connection and waiting for the server to close its side",
    MAY_LOG_NOTE,
    send=END_OF_INPUT,
    warning="dnslb recognized no response from the service, so a failed server behind a proxy "
    f"would stay in DNS; {_SEND_EXPECT_ADVICE}",
)
TLS_CHECK = ServiceCheck(
    "tls",
    "with a TLS handshake",
    MAY_LOG_NOTE,
    warning="dnslb recognized no response inside TLS. If this is a TLS proxy, a failed service "
    f"behind it would stay in DNS; {_SEND_EXPECT_ADVICE}",
)
DNS_CHECK = ServiceCheck(
    "dns",
    "with a DNS query for a random name",
    "each query can add an entry to a cache",
    limitation="To also detect a missing zone or failing recursion, write each endpoint as "
    "dns://ADDRESS/NAME",
)
DNS_BY_NAME = ServiceCheck(
    "dns",
    "with a DNS query for this name, since the servers return SERVFAIL for unknown names",
    warning="A failed server behind a cache stays in DNS until the cached response expires",
)
POSTGRES_CHECK = ServiceCheck("postgres", "with a PostgreSQL startup message")
POOLED_POSTGRES_CHECK = replace(
    POSTGRES_CHECK,
    slow_reason="the pooler logs each check",
    warning=POSTGRES_POOLER_ADVICE[0].upper() + POSTGRES_POOLER_ADVICE[1:],
)
_MYSQL_CHECK = ServiceCheck("mysql", "with a MySQL login")
_REFUSED_MYSQL_CHECK = replace(
    _MYSQL_CHECK,
    warning="If the login is rejected, a hung server (or a failed one behind a proxy) stays in "
    f"DNS for up to 5 minutes; {MYSQL_LOGIN_ADVICE}",
)
_MYSQL_LOGIN_ERROR_CHECK = replace(
    _MYSQL_CHECK,
    warning="The login ends with an error that an account does not resolve, such as a demand for "
    "TLS, so a hung server stays in DNS for up to 5 minutes; an exec check can log in fully",
)
_POOLED_MYSQL_CHECK = replace(
    _MYSQL_CHECK,
    warning="Only the pooler (ProxySQL or MaxScale) is checked, and a hang takes up to 5 minutes "
    "to detect; to check the database, use an exec check that runs a query",
)
_TUNNELED_MYSQL_CHECK = replace(
    TCP_CHECK,
    warning="this is MySQL behind a TLS tunnel. dnslb cannot log in through the tunnel, and "
    "checks without a login would make MySQL block the tunnel's host. Instead, "
    f"{EXEC_ADVICE}",
    is_usable=False,
)
_IMAP_CHECK = ServiceCheck("imap", "by its IMAP greeting", LOGGED_NOTE)
_SMTP = ServiceCheck(
    "smtp",
    "by its SMTP greeting",
    LOGGED_NOTE,
    limitation="The check does not detect login or delivery failures",
)
_SSH_CHECK = ServiceCheck(
    "ssh",
    "by connecting, and at longer intervals by its SSH greeting",
    "a firewall may limit the rate of SSH connections",
    limitation="To avoid a ban, dnslb reads the greeting only every 11 minutes, so a hung server "
    "can stay in DNS that long",
)
BANNER_PORTS: Mapping[int, ServiceCheck] = {
    22: _SSH_CHECK,
    25: _SMTP,
    143: _IMAP_CHECK,
    587: _SMTP,
    3306: _REFUSED_MYSQL_CHECK,
}
"""The checks for well-known ports whose servers send a greeting."""


class ProbeRequest(NamedTuple):
    """A harmless request that identifies a server which waits for its client to speak first."""

    text: str
    response_re: re.Pattern[bytes]
    """Matches a response from the kind of server that this request identifies.

    The text of the capture group, if there is one, becomes the check's ``expect-text``.
    """
    check: ServiceCheck
    """The check for that kind of server without TLS."""
    ports: tuple[int, ...] = ()
    """The well-known ports on which the service runs without TLS."""
    tls_ports: tuple[int, ...] = ()

    def check_for_response(self, response: bytes, *, is_tls: bool) -> ServiceCheck | None:
        """Return the check for a server that sent ``response``; None for another kind of server."""
        if (match := self.response_re.match(response)) is None:
            return None
        if not is_tls and self.check.scheme != "tcp":
            return self.check
        expected_text = match[1].decode() if match.lastindex else ""
        return replace(self.check, scheme="tcp", send=self.text, expect_text=expected_text)


PING_REQUEST = ProbeRequest(
    "PING\r\n",
    re.compile(rb"(\+PONG)|-(?:NOAUTH|NOPERM|LOADING|DENIED|MASTERDOWN|BUSY)"),
    ServiceCheck(
        "redis",
        "with a Redis PING",
        limitation="The check does not detect a wrong replication role, unless you set role",
    ),
    (6379, 26379),  # 26379 is Redis Sentinel
    (6380,),
)
VERSION_REQUEST = ProbeRequest(
    "version\r\n",
    re.compile(rb"(VERSION) "),
    ServiceCheck(
        "tcp", "with a memcached version request", send="version\r\n", expect_text="VERSION"
    ),
    (11211,),
)
# A query for the root's NS records, with the id "lb" and EDNS version 1. The response is
# BADVERS (RFC 6891 6.1.3), which has no TTL, so caches do not store it.
DNS_OVER_TCP_REQUEST = ProbeRequest(
    "\0\x1clb\0\0\0\x01\0\0\0\0\0\x01\0\0\x02\0\x01\0\0)\x04\0\0\x01\0\0\0\0",
    re.compile(rb"..(lb)[\x80-\xff]", re.DOTALL),
    ServiceCheck("tcp", "with a DNS query"),
    tls_ports=(853,),
)
REQUESTS = (
    PING_REQUEST,  # first, so that Redis never receives another request
    ProbeRequest(
        postgres.STARTUP_MESSAGE.decode(),
        re.compile(rb"[RE]\0\0"),
        POSTGRES_CHECK,
        (5432, 6432),  # 6432 is PgBouncer
    ),
    ProbeRequest(
        mqtt.CONNECT_PACKET.decode(),
        re.compile(rb"( \x02)[\0\x01]"),
        ServiceCheck("mqtt", "with an MQTT CONNECT", LOGGED_NOTE),
        (1883,),
        (8883,),
    ),
    # A compare of the root entry's objectClass (RFC 4511 4.10). Unlike a bind, it is valid text.
    ProbeRequest(
        "0\x1b\x02\x01\x01n\x16\x04\x000\x12\x04\x0bobjectClass\x04\x03top",
        re.compile(rb"0.{1,5}(\x02\x01\x01o)", re.DOTALL),
        ServiceCheck("ldap", "with an anonymous LDAP request"),
        (389,),
        (636,),
    ),
    DNS_OVER_TCP_REQUEST,
    VERSION_REQUEST,
)
"""The requests in the order in which they are tried."""
ANY_RESPONSE_CHECK = ServiceCheck(
    "tcp",
    "with a generic request",
    MAY_LOG_NOTE,
    VERSION_REQUEST.text,
    warning="Any response counts as healthy; for a web server, use http:// or https:// endpoints",
    is_generic=True,
)
HTTP_CHECK = ServiceCheck("http", "over HTTP", MAY_LOG_NOTE, path="/", limitation="")
TLS_PORTS = frozenset({443, 465, 993, 995, 5061, 5671}.union(*(r.tls_ports for r in REQUESTS)))
_FIRST_WORD_PATTERN = re.compile(rb'2\d\d\b|\* OK|\+OK|["<@?]{0,2}[A-Za-z]{2,20}')


def check_for_port(port: int) -> ServiceCheck:
    """Return the check for a port that has not been probed."""
    if port == DNS_PORT:
        return DNS_CHECK
    for request in REQUESTS:
        if port in request.ports:
            return request.check
    return BANNER_PORTS.get(port, TCP_CHECK)


def check_for_greeting(sample: ResponseSample, port: int, *, is_tls: bool) -> ServiceCheck | None:
    """Return the check for a server that speaks first; None if its greeting has no fixed text."""
    greeting = sample.data
    if mysql.is_greeting(greeting):
        return _TUNNELED_MYSQL_CHECK if is_tls else _choose_mysql_check(sample)
    warning = _MAIL_PROXY_WARNING if _PROXY_GREETING_PATTERN.match(greeting) else ""
    if not is_tls:
        if greeting.startswith(b"SSH-"):
            return _SSH_CHECK
        if greeting.startswith(b"* OK"):
            return replace(_IMAP_CHECK, warning=warning)
        if greeting.startswith(b"220") and (b"SMTP" in greeting or BANNER_PORTS.get(port) is _SMTP):
            return replace(_SMTP, warning=warning)
    if match := _FIRST_WORD_PATTERN.match(greeting):
        check = ServiceCheck("tcp", "by its greeting", MAY_LOG_NOTE, expect_text=match[0].decode())
        return replace(check, warning=warning)
    return None


def _choose_mysql_check(sample: ResponseSample) -> ServiceCheck:
    if re.search(rb"(?i)proxysql|maxscale", sample.data + sample.login_error):
        return _POOLED_MYSQL_CHECK
    if sample.login_result is None or sample.login_result == mysql.LOGIN_REFUSED_RESULT:
        return _REFUSED_MYSQL_CHECK
    if sample.login_result.reason.kind == "service-error":
        return _MYSQL_LOGIN_ERROR_CHECK
    # If no account may connect from this host, MySQL sends an error instead of its greeting.
    return replace(_MYSQL_CHECK, slow_reason=LOGGED_NOTE) if sample.login_error else _MYSQL_CHECK
