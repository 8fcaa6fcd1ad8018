"""Chooses the health check for a service on a given port, by probing its servers.

The port only decides what is tried first. In order of preference, the check waits for a greeting,
sends a request of a known protocol, sends any line that gets a response, sends FIN, or only
connects. The first three also work inside TLS, and pass through a proxy to the service behind it.

A server that sends no greeting gets about ten short requests. A name without a website is probed on
port 25 if an MX record points to it, and otherwise on an open well-known port.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from dnslb.cli.init.probes import service_check_presets as catalog
from dnslb.cli.init.probes.service_check_presets import (
    DNS_CHECK,
    DNS_PORT,
    TCP_CHECK,
    ProbeRequest,
    ServiceCheck,
)
from dnslb.cli.init.probes.web_probe import WebProber
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.endpoint_input_parsing import normalize_url
from dnslb.model.checks.http_options import HttpOptions
from dnslb.model.checks.monitor import HTTP_PORTS, Monitor
from dnslb.model.checks.service_protocols import service_for_scheme
from dnslb.net.concurrency import gather
from dnslb.sources.prober.checks import dns
from dnslb.sources.prober.checks.diagnosis.service_detection import (
    ResponseSample,
    query_server,
    sample_response,
)
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.services import postgres
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import PASS_RESULT, CheckResult

GREETING_WAIT_S = 2.0
LATE_GREETING_WAIT_S = 7.0
"""The last wait for a greeting. It outlasts a server's reverse lookup that times out after 5 s."""
RESPONSE_S = 1.5
TIMEOUT_S = 2.0
PROBED_SERVERS_MAX = 5
"""The number of a name's servers that are probed."""
_HTTP_STATUS_PATTERN = re.compile(rb"HTTP/1\.[01] ([1-5]\d\d)")
_HTML = re.compile(rb"\s*<(?:!doctype html|html|head|body|title|h1)", re.IGNORECASE)
_HTTP_PROBE = "HEAD / HTTP/1.0\r\n\r\n"
"""A request that is safe for any server: it has no Host header, which Redis logs as an attack."""


async def choose_check(
    name: str, addresses: Sequence[str], port: int, path: str, prober: WebProber
) -> ServiceCheck:
    """Probe the servers of ``name`` on ``port``, and return the best check that works.

    ``path`` is the URL path that the operator chose, if any.
    """
    servers = _ServerGroup(
        name, addresses[:PROBED_SERVERS_MAX], port, trust_store=prober.trust_store
    )
    check = await _detect_protocol(servers)
    if check.scheme in HTTP_PORTS:
        return await servers.refine_http_check(check, path, prober)
    if path and check.is_usable:
        reason = f"{path} cannot be checked, because dnslb got no HTTP response on port {port}"
        warning = ". ".join(filter(None, (reason, check.warning)))
        return replace(check, warning=warning, is_usable=False)
    return check


async def guess_service_path(
    name: str, addresses: Sequence[str], port: int, check: ServiceCheck, prober: WebProber
) -> ServiceCheck:
    """Return the HTTP check ``check`` with a guessed health path, if one works."""
    servers = _ServerGroup(
        name, addresses[:PROBED_SERVERS_MAX], port, trust_store=prober.trust_store
    )
    http_check = replace(servers, is_tls=check.scheme == "https").http_check()
    return await servers.refine_http_check(http_check, "", prober, may_guess=True)


async def _detect_protocol(servers: _ServerGroup) -> ServiceCheck:
    port = servers.port
    if port == DNS_PORT and (check := await servers.detect_dns()):
        return check
    port_check = catalog.check_for_port(port)
    is_client_first = port_check is not TCP_CHECK and port not in catalog.BANNER_PORTS
    wait_s = 0.0 if is_client_first or port in catalog.TLS_PORTS else GREETING_WAIT_S
    greetings = await servers.sample("", wait_s)
    if not greetings:
        if port_check is not TCP_CHECK or port in catalog.TLS_PORTS:
            # Guess from the port: the servers may only be down for now.
            note = "guessed from the port number, because no server accepts connections"
            return replace(port_check, summary=f"{port_check.summary} ({note})")
        warning = (
            f"no server accepts TCP connections on port {port}; start the service and run "
            f"dnslb init again. {catalog.UDP_ADVICE}"
        )
        return await servers.detect_dns() or replace(TCP_CHECK, warning=warning, is_usable=False)
    if check := await servers.find_by_greeting(greetings):
        return check
    if port in catalog.BANNER_PORTS:
        return port_check  # Trust the well-known port: the greeting may just be slow.
    if any(greeting.data for greeting in greetings):
        return await servers.confirm_check(catalog.HALF_CLOSE_CHECK) or TCP_CHECK
    return await _check_for_silent_servers(servers)


async def responds_to_dns(addresses: Sequence[str]) -> bool:
    """Return whether any of the addresses is that of a name server."""
    results = await _ServerGroup("", addresses[:PROBED_SERVERS_MAX], DNS_PORT).run(DNS_CHECK)
    return PASS_RESULT in results or dns.SERVFAIL_RESULT in results


async def _check_for_silent_servers(servers: _ServerGroup) -> ServiceCheck:
    """Return the check for servers that accept connections but have sent no greeting."""
    port_requests = [request for request in catalog.REQUESTS if servers.port in request.ports]
    if check := await servers.find_check_by_request(port_requests):
        return check
    tls_servers = replace(servers, is_tls=True)
    handshakes = await tls_servers.run(tls_servers.adapt_to_tls(catalog.TLS_CHECK))
    # A TLS check would withdraw every server whose certificate this machine does not trust.
    if cert_errors := list(filter(_is_certificate_error, handshakes)):
        tcp_check = await servers.confirm_check(catalog.HALF_CLOSE_CHECK) or TCP_CHECK
        warning = (
            f"{tcp_check.warning.partition('; ')[0]}. The TLS handshake failed "
            f"({cert_errors[0].message}); to check the service inside TLS, use tls:// and set ca, "
            "server-name, and send or expect-text"
        )
        return replace(tcp_check, warning=warning, slow_reason=catalog.MAY_LOG_NOTE)
    if PASS_RESULT in handshakes:
        port_requests = [r for r in catalog.REQUESTS if servers.port in r.ports + r.tls_ports]
        return (
            await tls_servers.find_check_by_request(port_requests)
            or await tls_servers.find_by_greeting(await tls_servers.sample("", GREETING_WAIT_S))
            or await tls_servers.find_exchange_check()
            or tls_servers.adapt_to_tls(catalog.TLS_CHECK)
        )
    return (
        await servers.find_exchange_check()
        # Rule out a slow MySQL server, which would block this host for either check below.
        or await servers.find_by_greeting(await servers.sample("", LATE_GREETING_WAIT_S))
        or await servers.confirm_check(catalog.HALF_CLOSE_CHECK)
        or catalog.UNRESPONSIVE_CHECK
    )


def _is_certificate_error(result: CheckResult) -> bool:
    return result.reason.kind in ("certificate", "certificate-name", "certificate-expired")


@dataclass(frozen=True)
class _ServerGroup:
    """The servers of one name on one port. Each probe goes to all of them concurrently."""

    name: str
    addresses: Sequence[str]
    port: int
    is_tls: bool = False
    """Whether the probes run inside TLS."""
    trust_store: TrustStore = field(default_factory=TrustStore)

    async def detect_dns(self) -> ServiceCheck | None:
        results = await self.run(DNS_CHECK)
        if dns.SERVFAIL_RESULT in results and PASS_RESULT not in results:
            return await self.confirm_check(replace(catalog.DNS_BY_NAME, path=f"/{self.name}"))
        return DNS_CHECK if PASS_RESULT in results else None

    async def find_by_greeting(self, samples: Sequence[ResponseSample]) -> ServiceCheck | None:
        """Return the check for the servers' greetings; None if they have no text in common."""
        candidates = (catalog.check_for_greeting(s, self.port, is_tls=self.is_tls) for s in samples)
        checks = list(filter(None, candidates))
        if len({check.expect_text for check in checks}) != 1:
            return None
        return await self.confirm_check(checks[0]) if checks[0].expect_text else checks[0]

    async def find_check_by_request(self, requests: Sequence[ProbeRequest]) -> ServiceCheck | None:
        """Return the check for the first of ``requests`` that gets its protocol's response."""
        for request in requests:
            samples = await self.sample(request.text, RESPONSE_S)
            for sample in samples:
                if check := request.check_for_response(sample.data, is_tls=self.is_tls):
                    return await self._refine_check(check, request)
                # Send Host only to a server that has responded in HTTP: Redis logs it as an attack.
                if _HTTP_STATUS_PATTERN.match(sample.data):
                    return self.http_check()
            # Python's http.server takes junk for HTTP/0.9, and sends a page without a status line.
            if any(_HTML.match(reply.data) for reply in samples) and await self._responds_to_http():
                return self.http_check()
            mysql_samples = [sample for sample in samples if sample.login_result]
            if fallback := await self.find_by_greeting(mysql_samples):
                return fallback
        return None

    async def find_exchange_check(self) -> ServiceCheck | None:
        """Try all known protocols, and then whether the servers respond to text at all."""
        if check := await self.find_check_by_request(catalog.REQUESTS):
            return check
        # A web server may ignore a malformed request, or reject it without a status line.
        if await self._responds_to_http():
            return self.http_check()
        return await self.confirm_check(catalog.ANY_RESPONSE_CHECK)

    async def _responds_to_http(self) -> bool:
        samples = await self.sample(_HTTP_PROBE, RESPONSE_S)
        return any(_HTTP_STATUS_PATTERN.match(sample.data) for sample in samples)

    async def _refine_check(self, check: ServiceCheck, request: ProbeRequest) -> ServiceCheck:
        """Return the check for a recognized protocol, given what else the servers reveal."""
        if check is catalog.POSTGRES_CHECK:
            monitors = self._monitors(TCP_CHECK)
            pooler_probe = postgres.is_pooler
            if any(await gather(monitors, lambda m: query_server(m, pooler_probe, TIMEOUT_S))):
                return catalog.POOLED_POSTGRES_CHECK
            password_probe = postgres.requires_password
            results = await gather(monitors, lambda m: query_server(m, password_probe, TIMEOUT_S))
            if False in results:
                return replace(check, slow_reason=catalog.LOGGED_NOTE)
        elif request.check is catalog.POSTGRES_CHECK:
            warning = (
                "The port expects TLS, inside which dnslb does not detect a pooler such as "
                "PgBouncer. If there is one, only the pooler is checked"
            )
            check = replace(check, warning=warning)
        elif request is catalog.DNS_OVER_TCP_REQUEST and not self.is_tls:
            return await self.detect_dns() or check  # DNS over TCP: clients mostly use UDP
        return self.adapt_to_tls(check)

    def http_check(self) -> ServiceCheck:
        scheme = "https" if self.is_tls else "http"
        host = f"www{self.name[1:]}" if self.name.startswith("*.") else self.name
        host += f":{self.port}" if self.port != HTTP_PORTS[scheme] else ""
        summary = f"over {scheme.upper()}"
        return replace(catalog.HTTP_CHECK, scheme=scheme, summary=summary, host_header=host)

    async def refine_http_check(
        self, check: ServiceCheck, path: str, prober: WebProber, *, may_guess: bool = False
    ) -> ServiceCheck:
        """Return the HTTP check ``check`` with the request that best reaches the application."""
        results = await self.run(TCP_CHECK)
        up_servers = [ip for ip, r in zip(self.addresses, results, strict=True) if r.healthy]
        auto_check = AutoCheck("https" if check.scheme == "https" else "http", self.port)
        addresses = up_servers or self.addresses
        result = await prober.find_app_check(
            check.host_header, auto_check, addresses, path, may_guess=may_guess
        )
        check = replace(check, path=result.path, app_check=replace(result, is_url=True))
        results = await self.run(check)
        if any(result.healthy for result in results):
            return check
        # A missing page is healthy only if dnslb chose it, not if the operator mistyped a path.
        statuses = {result.reason.status for result in results} - ({403, 404} if path else set())
        if status := min((code for code in statuses if 300 <= code < 500), default=0):
            return replace(check, expect=(200, 299, status, status))
        reason = f"GET {check.path} fails on every server ({results[0].message})"
        warning = f"{reason}; give a path that works, as in {self.name}:{self.port}/PATH"
        return replace(check, warning=warning, is_usable=False)

    def adapt_to_tls(self, check: ServiceCheck) -> ServiceCheck:
        """Return ``check`` as a ``tls`` check if the probes run inside TLS."""
        if not self.is_tls:
            return check
        return replace(
            check,
            scheme="tls",
            summary=check.summary if check is catalog.TLS_CHECK else f"{check.summary} inside TLS",
            slow_reason=check.slow_reason or catalog.MAY_LOG_NOTE,
            server_name=self.name,
        )

    async def confirm_check(self, check: ServiceCheck) -> ServiceCheck | None:
        """Return ``check``, adapted to TLS if necessary, if any server passes it."""
        check = self.adapt_to_tls(check)
        return check if PASS_RESULT in await self.run(check) else None

    async def run(self, check: ServiceCheck) -> list[CheckResult]:
        context = CheckContext(self.trust_store, (self.name,))
        return await gather(self._monitors(check), lambda monitor: check_once(monitor, context))

    async def sample(self, request: str, wait_s: float) -> list[ResponseSample]:
        """Send ``request``, and return the first data from each server that is reachable."""
        trust_store = self.trust_store if self.is_tls else None
        samples = await gather(
            self._monitors(self.adapt_to_tls(TCP_CHECK)),
            lambda monitor: sample_response(monitor, request.encode(), wait_s, trust_store),
        )
        return [sample for sample in samples if sample is not None]

    def _monitors(self, check: ServiceCheck) -> list[Monitor]:
        return [
            Monitor.from_url(
                normalize_url(check.url(address, self.port)),
                timeout_s=TIMEOUT_S,
                service=service_for_scheme(check.scheme),
                host_header=check.host_header or None,
                send=check.send,
                expect_text=check.expect_text,
                http=HttpOptions(server_name=check.server_name) if check.server_name else None,
            )
            for address in self.addresses
        ]
