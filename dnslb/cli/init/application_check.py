"""Finds requests that reach the application behind a web server, for ``dnslb init``.

``GET /`` is often answered by a file, a cache or the proxy, and then succeeds while the application
is down. The search looks for a well-known health path, and for a path at which the application
responds to OPTIONS, which no cache stores. It keeps a request only after trying it on every server.
The caller does the I/O.
"""

from __future__ import annotations

import re
import secrets
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple

import trio

from dnslb.model.http_options import Method
from dnslb.model.response_origin import origin_of, passed_through_cache
from dnslb.net.http.client import ClientResponse

HEALTH_PATHS = (
    "/health",  # the health path of Mastodon and Synapse
    "/healthz",
    "/readyz",
    "/up",  # the health path of Rails and Laravel
    "/api/health",  # the health path of Grafana and Metabase
    "/api/healthz",  # the health path of Gitea
    "/actuator/health",  # the health path of Spring Boot
    "/-/ready",  # the health path of Prometheus
    "/status.php",  # the health path of Nextcloud
    "/health_check.php",  # the health path of Magento
    "/_matrix/client/versions",
    "/minio/health/live",
)
OPTIONS_PATHS = ("/", "/dnslb-check", "/api/dnslb-check")
REQUESTS_MAX = 40
"""The maximum number of requests per name and server, including retries."""
SEARCHED_SERVERS_MAX = 3
TIMEOUTS_MAX = 2
"""The number of timeouts after which the search moves on to another server."""
SEARCH_S_MAX = 60.0
RATE_LIMIT_PAUSE_S = 1.1
PAUSES_MAX = 8
_GATEWAY_ERRORS = frozenset({502, 503, 504})
# HTTP statuses that do not prove that the application responded: proxies also generate them, often
# with a page that does not identify the proxy.
_INCONCLUSIVE = frozenset({204, 301, 308, 400, 403, 421, 429})
_ORIGIN_HEADERS = ("etag", "last-modified", "server", "content-length", "content-type", "via")
_NGINX_ETAG = re.compile(r'(W/)?"[0-9a-f]{8}-[0-9a-f]+"')
_MAX_AGE = re.compile(r"max-?age=0*[1-9]", re.IGNORECASE)

Failure = Literal["timeout", "error"]
Send = Callable[[str, Method, str], Awaitable[ClientResponse | Failure]]
"""Sends one request, given the address, the method and the path. It follows no redirect."""
Obstacle = Literal[
    "login", "rate-limit", "servers-differ", "unfinished", "not-application", "constant"
]


class Evidence(NamedTuple):
    """A request that was chosen as a check, and the response to it."""

    method: Method
    path: str
    response: ClientResponse


@dataclass(frozen=True, slots=True)
class ApplicationCheck:
    """The result of searching for requests that reach the application behind one DNS name.

    It has no requests if the search failed.
    """

    health: Evidence | None = None
    """The GET request that reached the application, if any. It gives the ``path`` key."""
    options: Evidence | None = None
    """The OPTIONS request that reached the application, if any.

    It gives the ``options-path`` key.
    """
    may_be_cached: bool = False
    """Whether a cache could answer the GET request in ``health``, and no OPTIONS request was found
    that would bypass the cache.
    """
    obstacle: Obstacle | None = None
    """Why no suitable GET or OPTIONS request was found, if the reason is known."""
    down: tuple[str, ...] = ()
    """The servers whose web server responds while their application does not."""
    limits_rate: bool = False
    """Whether a server returns 503 if requests follow each other too closely."""


class _BudgetSpent(Exception):
    """A server has been sent `REQUESTS_MAX` requests."""


async def find_application_check(
    send: Send, servers: Sequence[str], path: str = ""
) -> ApplicationCheck:
    """Search ``servers`` for requests that reach the application rather than only its web server.

    All of ``servers`` must already pass the auto-detected check. ``path`` is the health path that
    the operator has chosen, if any.
    """
    search = _Search(send, servers, path)
    with trio.move_on_after(SEARCH_S_MAX):
        for server in servers[:SEARCHED_SERVERS_MAX]:
            found = await search.search_on(server)
            # Try the next server only if this one gave no usable check and its application seems to
            # be down. Otherwise the next server would respond in the same way.
            if found.health or found.options or server not in search.failing:
                break
        return replace(found, limits_rate=search.limits_rate)
    return ApplicationCheck(obstacle="unfinished", limits_rate=search.limits_rate)


class _Search:
    """The state of the search for one name. Each request is sent once, and then remembered."""

    def __init__(self, send: Send, servers: Sequence[str], given_path: str) -> None:
        self._send = send
        self._servers = servers
        self._given_path = given_path
        self._control_path = f"/dnslb-{secrets.token_hex(6)}"
        self._responses: dict[tuple[str, Method, str], ClientResponse | Failure] = {}
        self._requests: Counter[str] = Counter()
        self._timeouts: Counter[str] = Counter()
        self._pauses: Counter[str] = Counter()
        self._obstacle: Obstacle | None = None
        # Whether a server has returned 503 only because requests came too fast.
        self.limits_rate = False
        self._down: set[str] = set()
        # The servers that have returned a gateway error or timed out.
        self.failing: set[str] = set()

    async def search_on(self, server: str) -> ApplicationCheck:
        """Search ``server`` for requests that reach the application, and verify them on the other
        servers.
        """
        front = await self._probe(server, "GET", "/")
        if front and front.status == 401 and _is_web_server(front) and not self._given_path:
            return ApplicationCheck(obstacle="login")
        health = await self._find_health_path(server, front)
        is_bare = front is not None and _is_web_server(front)
        if health is not None and is_bare and not _is_cacheable(health.response):
            return ApplicationCheck(health, down=tuple(sorted(self._down)))
        options = await self._find_options_path(server, health)
        if self.limits_rate and options is not None:
            # Drop the OPTIONS check on a rate-limited server: the daemon may send both checks at
            # once, and would count the resulting 503 as a failure.
            options, self._obstacle = None, "rate-limit"
        if health is None and options is None:
            return ApplicationCheck(obstacle=self._obstacle)
        return ApplicationCheck(
            health,
            options,
            may_be_cached=options is None,
            obstacle=self._obstacle if options is None or self._given_path else None,
            down=tuple(sorted(self._down)),
        )

    async def _find_health_path(self, server: str, front: ClientResponse | None) -> Evidence | None:
        control = await self._probe(server, "GET", self._control_path)
        for path in (self._given_path,) if self._given_path else HEALTH_PATHS:
            response = await self._probe(server, "GET", path)
            if response is None or not 200 <= response.status < 300:
                continue
            if not self._given_path and _is_catch_all(response, front, control):
                continue
            if _is_web_server(response):
                self._obstacle = "not-application" if self._given_path else self._obstacle
                continue
            # Detect a fixed response by sending OPTIONS: nginx's `return 200` and HAProxy's
            # `monitor-uri` respond the same to every method. However, so do PHP scripts.
            options = await self._probe(server, "OPTIONS", path)
            is_constant = options and (options.status, options.body) == (
                response.status,
                response.body,
            )
            if is_constant and not path.partition("?")[0].endswith(".php"):
                self._obstacle = "constant" if self._given_path else self._obstacle
                continue
            evidence = Evidence("GET", path, response)
            if self._given_path or await self._works_everywhere(evidence):
                return evidence
        return None

    async def _find_options_path(self, server: str, health: Evidence | None) -> Evidence | None:
        for path in (health.path, *OPTIONS_PATHS) if health else OPTIONS_PATHS:
            # Send GET first, to skip static files: Apache's response to GET identifies it as the
            # web server, but its response to OPTIONS does not.
            page = await self._probe(server, "GET", path)
            if page is None or _is_web_server(page):
                continue
            response = await self._probe(server, "OPTIONS", path)
            if response is None or not _is_from_application(response):
                continue
            is_health = health is not None and path == health.path
            if response.status == 200 and response.body == page.body and not is_health:
                continue
            evidence = Evidence("OPTIONS", path, response)
            if await self._works_everywhere(evidence):
                return evidence
        return None

    async def _works_everywhere(self, evidence: Evidence) -> bool:
        """Return whether the request in ``evidence`` works on every server, apart from servers
        whose application is down.
        """
        differing: set[str] = set()
        down: set[str] = set()

        async def compare(server: str) -> None:
            try:
                response = await self._request(server, evidence.method, evidence.path)
                if _matches(response, evidence):
                    return
                # Count the server as down only if both GET and OPTIONS fail. An application that is
                # running but reports itself unhealthy still responds to one of the two.
                get = await self._request(server, "GET", evidence.path)
                options = await self._request(server, "OPTIONS", evidence.path)
                (down if _is_outage(get) and _is_outage(options) else differing).add(server)
            except _BudgetSpent:
                differing.add(server)

        async with trio.open_nursery() as nursery:
            for server in self._servers:
                nursery.start_soon(compare, server)
        if differing:
            self._obstacle = "servers-differ"
            return False
        self._down |= down
        return True

    async def _probe(self, server: str, method: Method, path: str) -> ClientResponse | None:
        """Send one request while searching for a check, and return the response; None if the
        request failed or was not sent.
        """
        if self._timeouts[server] >= TIMEOUTS_MAX:
            return None
        try:
            response = await self._request(server, method, path)
        except _BudgetSpent:
            self._obstacle = "unfinished"
            return None
        return response if isinstance(response, ClientResponse) else None

    async def _request(self, server: str, method: Method, path: str) -> ClientResponse | Failure:
        """Return the response to a request, retrying once if it may have hit a rate limit."""
        if (known := self._responses.get((server, method, path))) is not None:
            return known
        response = await self._send_counted(server, method, path)
        if (status := _status(response)) in (429, 503) and self._pauses[server] < PAUSES_MAX:
            self._pauses[server] += 1
            await trio.sleep(RATE_LIMIT_PAUSE_S)
            response = await self._send_counted(server, method, path)
            if _status(response) != status:
                self._pauses[server] = 0
                self.limits_rate |= status == 503
        if _is_outage(response):
            self.failing.add(server)
        self._timeouts[server] += response == "timeout"
        self._responses[server, method, path] = response
        return response

    async def _send_counted(
        self, server: str, method: Method, path: str
    ) -> ClientResponse | Failure:
        if self._requests[server] >= REQUESTS_MAX:
            raise _BudgetSpent
        self._requests[server] += 1
        return await self._send(server, method, path)


def _status(response: ClientResponse | Failure) -> int:
    return response.status if isinstance(response, ClientResponse) else 0


def _is_outage(response: ClientResponse | Failure) -> bool:
    return response == "timeout" or _status(response) in _GATEWAY_ERRORS


def _matches(response: ClientResponse | Failure, evidence: Evidence) -> bool:
    """Return whether the request in ``evidence``, when sent to another server, got a ``response``
    that also comes from the application.
    """
    if not isinstance(response, ClientResponse):
        return False
    if evidence.method == "OPTIONS":
        return _is_from_application(response)
    return 200 <= response.status < 300 and not _is_web_server(response)


def _is_web_server(response: ClientResponse) -> bool:
    """Return whether a response came from the web server or a proxy rather than from the
    application, such as a static file or an error page. A cache in between makes no difference.
    """
    headers = {name: value for name, value in response.headers.items() if name in _ORIGIN_HEADERS}
    # A response counts as a static file even if it has an error status, because an error page can
    # be a file too. nginx sends such a page without Last-Modified, so it is recognized by its ETag.
    is_error_file = response.status >= 400 and _NGINX_ETAG.fullmatch(headers.get("etag", ""))
    is_varnish_page = b"<h3>Guru Meditation:</h3>" in response.body
    return bool(origin_of(200, headers, response.body) or is_error_file or is_varnish_page)


def _is_cacheable(response: ClientResponse) -> bool:
    headers = response.headers
    return passed_through_cache(headers) or bool(_MAX_AGE.search(headers.get("cache-control", "")))


def _is_catch_all(
    response: ClientResponse, front: ClientResponse | None, control: ClientResponse | None
) -> bool:
    """Return whether a response may be a generic page rather than a real health endpoint.

    ``front`` is the server's front page, and ``control`` is its response for a path that does not
    exist.
    """
    pages = [one for one in (front, control) if one is not None and one.status == response.status]
    if any(one.body == response.body for one in pages):
        return True
    # Different bodies do not prove different pages: an application's HTML often contains a token
    # that changes with each request.
    is_generated = control is not None and control in pages and not _is_web_server(control)
    return is_generated and "html" in response.headers.get("content-type", "")


def _is_from_application(response: ClientResponse) -> bool:
    """Return whether a response to OPTIONS shows no sign of coming from the web server."""
    status, headers = response.status, response.headers
    return not (
        _is_web_server(response)
        or status in _INCONCLUSIVE
        or (status >= 500 and status != 501)
        or headers.get("www-authenticate", "").lower().startswith("basic")
        # A redirect to an absolute URL proves nothing: web servers send those too, for example to a
        # login service or to another host name.
        or "//" in headers.get("location", "")
        # An empty response with CORS headers comes from a proxy. An application sends those headers
        # only in response to an Origin header, which this request did not have.
        or (status == 200 and not response.body and "access-control-allow-methods" in headers)
    )
