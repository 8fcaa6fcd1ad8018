"""Probes the servers behind a name once, with the requests that a web client would send."""

import re
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from http import HTTPStatus

import trio

from dnslb.api.host_port import split_host_port
from dnslb.cli.init.probes.app_response_detection import BAD_REQUEST_CODES
from dnslb.cli.init.probes.application_check import ApplicationCheck
from dnslb.cli.init.probes.application_client import SendError, status_of
from dnslb.cli.init.probes.application_search import find_application_check
from dnslb.cli.init.probes.proxied_paths import read_local_proxy
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.detection import detect_check, healthy_results
from dnslb.model.balancers.auto_checks.endpoints import (
    detection_checks,
    expand_check,
    template_endpoint,
)
from dnslb.model.balancers.auto_checks.responses import (
    DEFAULT_PAGE_PATTERN,
    NO_SITE,
    OK_RANGES,
    UP_RANGES,
)
from dnslb.model.balancers.auto_checks.results import DetectionResult, detection_result
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.check_failure_reason import LIMITER_ADVICE, Reason
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import HTTP_PORTS, Monitor, ProxyVersion
from dnslb.net.concurrency import gather
from dnslb.net.http.client import (
    ClientResponse,
    HttpClient,
    HttpFailure,
    ResponseTimeout,
    ResponseTooLarge,
)
from dnslb.sources.prober.checks.diagnosis.proxy_protocol_detection import expects_proxy_protocol
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.tcp import check_tcp
from dnslb.sources.prober.checks.web.check_services import Pace
from dnslb.sources.prober.checks.web.codec import CLOSED
from dnslb.sources.prober.checks.web.http import send_request
from dnslb.sources.prober.checks.web.request_target import first_target, server_name
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.one_off_budget import OneOffBudget
from dnslb.sources.prober.one_off_trials import Trials
from dnslb.sources.prober.result import CheckFailed, CheckResult

CONCURRENCY_MAX = 200
REQUEST_TIMEOUT_S = 5.0
"""The timeout of each request that looks for an application's health check.

It is half of the timeout that the resulting check will have.
"""
BODY_BYTES_MAX = 64 * 1024
SCRIPT_BYTES_MAX = 4 * 1024 * 1024
"""How much of a script is searched for the paths of an API."""
PORT_S_MAX = 3.0
COMMON_PORTS = (5432, 3306, 6379, 5672, 1883, 8883, 389, 636, 993, 25, 143, 587)
"""Well-known ports of non-web services: databases, message brokers, LDAP and mail."""
NONEXISTENT_HOST = "dnslb-asks-for-nobody.invalid"
"""A host name that no server can legitimately serve (RFC 6761 6.4)."""

_DEFAULT_PAGE_REGEX = re.compile(DEFAULT_PAGE_PATTERN.encode())


@dataclass(frozen=True, slots=True)
class WebProbeResult:
    """The result of probing the servers of one name."""

    detections: tuple[DetectionResult, ...]
    auto_check: AutoCheck | None
    """The auto-detected check; None if no server responded."""
    lost: tuple[str, ...] = ()
    """Servers that return the same page for any Host header, and so probably no longer serve this
    site.
    """
    app_check: ApplicationCheck | None = None
    """The request that reaches the application; None if no server returns a page."""
    proxy_protocol: ProxyVersion = ""
    """The version of the PROXY protocol that the servers expect, if any."""
    limiters: tuple[tuple[str, int], ...] = ()
    """The servers that have a rate limit or a ban, each with the status code of its rejections."""

    @property
    def settings(self) -> dict[str, object]:
        """The TOML keys that the load balancer's check needs."""
        settings = self.app_check.keys if self.app_check else {}
        return settings | ({"proxy-protocol": True} if self.proxy_protocol else {})

    def without_servers(self, servers: Collection[str]) -> WebProbeResult:
        detections = tuple(result for result in self.detections if result.host not in servers)
        return replace(self, detections=detections, lost=())


class WebProber:
    """Probes servers over HTTP, HTTPS and TCP, with at most `CONCURRENCY_MAX` open connections.

    ``names_by_address`` maps each address to its DNS names, which are the allowed targets of
    redirects. The probers of one run must share ``trials``.
    """

    def __init__(
        self,
        names_by_address: Mapping[str, Collection[str]],
        trust: TrustStore | None = None,
        trials: Trials | None = None,
    ) -> None:
        self._names_by_address = names_by_address
        self._trust = trust or TrustStore()
        self._trials = trials or Trials()
        self._limiter = trio.CapacityLimiter(CONCURRENCY_MAX)
        self._budget = OneOffBudget(self._limiter)
        # One lock per server, so that the searches for its names do not all hit it at once.
        self._locks_by_server: defaultdict[str, trio.Lock] = defaultdict(trio.Lock)
        # By address and port: the latest request's timeout, and whether connecting times out too.
        self._timeouts: dict[str, Reason] = {}
        self._is_unreachable: dict[str, bool] = {}

    @property
    def trust_store(self) -> TrustStore:
        return self._trust

    async def load_ca_certificates(self) -> None:
        """Load the trusted CA certificates, once for all names."""
        await self._trust.ensure_loaded()

    async def probe(self, name: str, addresses: Sequence[str], path: str = "") -> WebProbeResult:
        """Detect the check of a name. ``path`` is the operator's choice, if any."""
        servers = [template_endpoint(name, address, path or "/") for address in addresses]
        result = await self._probe_servers(servers, path)
        # Without the header, nginx and HAProxy close the connection, and Caddy may return 400.
        is_rejected = any(r.problem == CLOSED.reason or r.status == 400 for r in result.detections)
        if result.auto_check is None and is_rejected and await self._expects_proxy_header(servers):
            proxied = [replace(s, monitor=replace(s.monitor, proxy_protocol="v2")) for s in servers]
            if (retry_result := await self._probe_servers(proxied, path)).auto_check is not None:
                result = replace(retry_result, proxy_protocol="v2")
        statuses = ((address, self._budget.limiter_status(address)) for address in addresses)
        return replace(result, limiters=tuple(pair for pair in statuses if pair[1]))

    async def guess_path(self, name: str, result: WebProbeResult) -> WebProbeResult:
        """Return the result of `probe` with a guessed health path, if one works."""
        monitor = template_endpoint(name, result.detections[0].host).monitor
        monitor = replace(monitor, proxy_protocol=result.proxy_protocol)
        return await self._add_app_check(result, monitor, "", may_guess=True)

    async def _expects_proxy_header(self, endpoints: Sequence[EndpointSpec]) -> bool:
        """Return whether any server responds to a request that has a PROXY protocol header."""

        async def probe_server(server: EndpointSpec) -> bool:
            async with self._limiter:
                return await expects_proxy_protocol(replace(server.monitor, timeout_s=PORT_S_MAX))

        return any(await gather(detection_checks(endpoints), probe_server))

    async def _run_detection(
        self, endpoints: Sequence[EndpointSpec]
    ) -> tuple[DetectionResult, ...]:
        checks = detection_checks(endpoints)
        return tuple(
            map(detection_result, checks, await gather(checks, self._run_check), strict=False)
        )

    async def _probe_servers(self, endpoints: Sequence[EndpointSpec], path: str) -> WebProbeResult:
        detections = await self._run_detection(endpoints)
        auto_check = detect_check(detections)
        if auto_check is None or auto_check.protocol == "tcp":
            search_result = await self._probe_rejecting_servers(endpoints, path, detections)
            return search_result or WebProbeResult(detections, auto_check)
        stale_hosts = await self._find_default_page_hosts(endpoints, detections, auto_check)
        result = WebProbeResult(detections, auto_check, stale_hosts)
        return await self._add_app_check(result, endpoints[0].monitor, path)

    async def _add_app_check(
        self, result: WebProbeResult, monitor: Monitor, path: str, *, may_guess: bool = False
    ) -> WebProbeResult:
        auto_check = result.auto_check
        assert auto_check is not None
        up_hosts = [r.host for r in healthy_results(auto_check.protocol, result.detections)]
        hosts = [host for host in up_hosts if host not in result.lost]
        app_check = await self._search(
            monitor, auto_check, hosts or up_hosts, path, may_guess=may_guess
        )
        if not hosts and "path" in app_check.keys:
            # The default page was merely left in place beside the application.
            result = replace(result, lost=())
        return replace(result, app_check=app_check)

    async def _probe_rejecting_servers(
        self, endpoints: Sequence[EndpointSpec], path: str, detections: Sequence[DetectionResult]
    ) -> WebProbeResult | None:
        """Search servers that reject the given path with a status such as 400.

        Returns None unless the search finds keys with which auto-detection succeeds.
        """
        undiagnosed = (result for result in detections if result.cause is None)
        rejections = [r for r in undiagnosed if (r.problem or r).status in BAD_REQUEST_CODES]
        if not (path and rejections):
            return None
        counts = Counter(result.protocol for result in rejections)
        protocol = max(counts, key=lambda candidate: (counts[candidate], candidate == "https"))
        hosts = [result.host for result in rejections if result.protocol == protocol]
        assumed_check = AutoCheck(protocol, HTTP_PORTS[protocol])
        app_check = await self._search(endpoints[0].monitor, assumed_check, hosts, path)
        statuses = app_check.expected_statuses or UP_RANGES
        retry_results = await self._run_detection(
            [replace(s, monitor=replace(s.monitor, expect=statuses)) for s in endpoints]
        )
        if (auto_check := detect_check(retry_results)) is None or auto_check.protocol == "tcp":
            return None
        return WebProbeResult(retry_results, auto_check, app_check=app_check)

    async def _search(
        self,
        monitor: Monitor,
        auto_check: AutoCheck,
        addresses: Sequence[str],
        path: str,
        *,
        may_guess: bool = False,
    ) -> ApplicationCheck:
        host = monitor.host_header or monitor.host
        return await self.find_app_check(
            host, auto_check, addresses, path, monitor.proxy_protocol, may_guess=may_guess
        )

    async def find_app_check(
        self,
        host: str,
        auto_check: AutoCheck,
        addresses: Sequence[str],
        path: str = "",
        proxy_protocol: ProxyVersion = "",
        *,
        may_guess: bool = False,
    ) -> ApplicationCheck:
        """Search the healthy servers of ``host`` for a request that reaches the application.

        ``host`` is the Host header, which may include a port.
        """
        transport = self._send_with_proxy_header if proxy_protocol else self._send_request
        send = partial(self._send_within_budget, partial(transport, auto_check, host))
        proxy = await trio.to_thread.run_sync(read_local_proxy, split_host_port(host)[0])
        return await find_application_check(
            send, addresses, path, host, proxy, self._budget.confirm_limiter, may_guess=may_guess
        )

    async def _send_within_budget(
        self,
        send: Callable[[str, str, Mapping[str, str]], Awaitable[ClientResponse | SendError]],
        address: str,
        path: str,
        *,
        headers: Mapping[str, str],
        is_trial: bool,
    ) -> ClientResponse | SendError:
        async def request(pace: Pace) -> ClientResponse | SendError:
            await pace()
            return await send(address, path, headers)

        def tested_status(response: ClientResponse | SendError) -> int:
            """Leave 503 to the search, which chooses other settings for such a rate limit."""
            status = status_of(response)
            return 0 if status == HTTPStatus.SERVICE_UNAVAILABLE else status

        async with self._locks_by_server[address]:
            if is_trial:
                response = await self._send_trial(address, request, status_of, is_guessed_path=True)
                return response or "withheld"
            return await self._budget.send(address, request, tested_status) or "error"

    async def _send_trial[T](
        self,
        address: str,
        request: Callable[[Pace], Awaitable[T]],
        status: Callable[[T], int],
        *,
        is_guessed_path: bool,
    ) -> T | None:
        """Return the response to a request that may be refused; None if it may not be sent."""

        async def send_once() -> T:
            # The budget repeats requests whose status it knows, which would repeat a refusal.
            response = await self._budget.send(address, request, lambda _: 0)
            assert response is not None, "init has no deadline"
            return response

        return await self._trials.send(address, send_once, status, is_guessed_path=is_guessed_path)

    async def _send_with_proxy_header(
        self,
        auto_check: AutoCheck,
        host: str,
        address: str,
        path: str,
        headers: Mapping[str, str],
    ) -> ClientResponse | SendError:
        """Send one request with the prober's own client, which supports the PROXY protocol."""
        check_headers = tuple((name, SourcedValue(value, value)) for name, value in headers.items())
        # The prober reads the body only if the status is expected and the check has a body text.
        monitor = Monitor(
            auto_check.protocol,
            address,
            auto_check.port,
            path,
            host_header=host,
            expect=(200, 599),
            http=HttpOptions("GET", check_headers, body="x"),
            proxy_protocol="v2",
        )
        with trio.move_on_after(REQUEST_TIMEOUT_S):
            try:
                response = await send_request(monitor, first_target(monitor), self._trust, None)
            except CheckFailed:
                return "error"
            return ClientResponse(response.status, response.headers, response.body)
        return "timeout"

    async def _send_request(
        self,
        auto_check: AutoCheck,
        host: str,
        address: str,
        path: str,
        headers: Mapping[str, str],
    ) -> ClientResponse | SendError:
        """Send one request for ``host`` to ``address``, over a new connection as a check does."""
        client = HttpClient(self._trust.context() if auto_check.protocol == "https" else None)
        url = f"{auto_check.protocol}://{Monitor('tcp', address, auto_check.port).host_port}{path}"
        headers = {"Host": host, "Accept": "*/*", "Connection": "close", **headers}
        bytes_max = SCRIPT_BYTES_MAX if path.endswith((".js", ".mjs")) else BODY_BYTES_MAX
        try:
            name, _ = split_host_port(host)
            request = client.build_request("GET", url, headers=headers, server_name=name)
            return await client.send(request, s_max=REQUEST_TIMEOUT_S, bytes_max=bytes_max)
        except ResponseTooLarge as failure:
            return failure.response or "error"
        except HttpFailure as failure:
            return "timeout" if isinstance(failure, ResponseTimeout) else "error"
        finally:
            await client.aclose()

    async def _run_check(self, endpoint: EndpointSpec) -> Reason | None:
        context = CheckContext(self._trust, self._names_by_address[endpoint.address])
        monitor = endpoint.monitor

        async def request(pace: Pace) -> CheckResult:
            # Otherwise, each of thousands of names would wait for the same firewall or failed host.
            timeout = self._timeouts.get(monitor.host_port)
            if timeout is not None and await self._drops_connections(monitor):
                return CheckResult(False, timeout)
            return await check_once(monitor, context._replace(pace=pace))

        result = await self._budget.send(monitor.host, request, lambda result: result.http_status)
        assert result is not None, "init has no deadline"
        if 0 < result.http_status == self._budget.limiter_status(monitor.host):
            return Reason("not-checked", f"status {result.http_status} persists; {LIMITER_ADVICE}")
        failure = result.failure
        if failure is not None and failure.kind == "timeout":
            self._timeouts[monitor.host_port] = failure
        else:
            self._is_unreachable[monitor.host_port] = False
        return failure

    async def _drops_connections(self, monitor: Monitor) -> bool:
        """Return whether a port has never responded, not even to a plain connection attempt."""
        if monitor.host_port not in self._is_unreachable:
            with trio.move_on_after(PORT_S_MAX) as scope:
                await check_tcp(Monitor("tcp", monitor.host, monitor.port))
            self._is_unreachable.setdefault(monitor.host_port, scope.cancelled_caught)
        return self._is_unreachable[monitor.host_port]

    async def _find_default_page_hosts(
        self,
        endpoints: Sequence[EndpointSpec],
        detections: Sequence[DetectionResult],
        check: AutoCheck,
    ) -> tuple[str, ...]:
        """Return the servers that appear to serve a default page instead of this site.

        That is a page which the server also serves for an unrelated host name. If all servers do,
        they may simply host a single site, so then only a web server's stock welcome page counts.
        """
        results = [result for result in detections if result.protocol == check.protocol]
        up_hosts = {result.host for result in results if result.serves_page}
        monitors = [expand_check(e, check)[0].monitor for e in endpoints if e.address in up_hosts]
        pages = await gather(monitors, self._fetch_own_page)
        stock_hosts = {
            monitor.host
            for monitor, page in zip(monitors, pages, strict=True)
            if page is not None and _DEFAULT_PAGE_REGEX.search(page)
        }
        stale_hosts = {result.host for result in results if result.problem == NO_SITE}
        # If all have the website's page, save the trials for guessing a health path.
        if stock_hosts or len(set(pages)) > 1:
            verdicts = await gather(
                list(zip(monitors, pages, strict=True)), lambda pair: self._ignores_host(*pair)
            )
            hosts = {m.host for m, ignores in zip(monitors, verdicts, strict=True) if ignores}
            stale_hosts |= hosts if False in verdicts else hosts & stock_hosts
        return tuple(sorted(stale_hosts))

    async def _fetch_own_page(self, monitor: Monitor) -> bytes | None:
        """Return the page that a server has for the website; None unless its status is 200."""
        request = partial(self._fetch_page, _page_request(monitor, monitor.host_header))
        page = await self._budget.send(monitor.host, request, lambda page: page[0])
        return page[1] if page is not None and page[0] == HTTPStatus.OK else None

    async def _ignores_host(self, monitor: Monitor, own_page: bytes | None) -> bool | None:
        """Return whether a server has ``own_page`` for any host; None if it may not be asked."""
        if own_page is None:
            return False
        request = partial(self._fetch_page, _page_request(monitor, NONEXISTENT_HOST))
        page = await self._send_trial(
            monitor.host, request, lambda page: page[0], is_guessed_path=False
        )
        return None if page is None else page == (HTTPStatus.OK, own_page)

    async def _fetch_page(self, monitor: Monitor, pace: Pace) -> tuple[int, bytes]:
        """Return the status code and the body of a response; 0 as the status if there is none."""
        await pace()
        try:
            with trio.fail_after(monitor.timeout_s):
                response = await send_request(monitor, first_target(monitor), self._trust, None)
        except CheckFailed, trio.TooSlowError:
            return 0, b""
        return response.status, response.body

    async def find_open_port(self, addresses: Sequence[str]) -> int:
        """Return the port in `COMMON_PORTS` that is open on the most servers, or 0 if none is."""
        counts = dict.fromkeys(COMMON_PORTS, 0)

        async def count_if_open(address: str, port: int) -> None:
            async with self._limiter:
                with trio.move_on_after(PORT_S_MAX):
                    if (await check_tcp(Monitor("tcp", address, port))).healthy:
                        counts[port] += 1

        async with trio.open_nursery() as nursery:
            for address in addresses:
                for port in COMMON_PORTS:
                    nursery.start_soon(count_if_open, address, port)
        best_port = max(COMMON_PORTS, key=lambda port: counts[port])  # ties go to the earlier port
        return best_port if counts[best_port] else 0


def _page_request(monitor: Monitor, host: str | None) -> Monitor:
    """Return a monitor that reads the page for ``host``, over the website's own TLS session."""
    options = replace(monitor.http or HttpOptions(), body="x", server_name=server_name(monitor))
    return replace(monitor, host_header=host, http=options, expect=OK_RANGES)
