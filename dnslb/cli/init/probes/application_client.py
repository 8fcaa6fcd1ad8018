"""Sends the requests of the search for an application, within its limits."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Literal, Protocol

import trio

from dnslb.cli.init.probes.app_response_detection import (
    BAD_REQUEST_CODES,
    is_cache_hit,
    is_from_application,
    is_web_server,
)
from dnslb.cli.init.probes.application_check import (
    Exchange,
)
from dnslb.model.balancers.auto_checks import BAD_HOST_CODES
from dnslb.model.checks.http_options import Method
from dnslb.model.checks.response_origin import passed_through_cache
from dnslb.net.http.client import ClientResponse
from dnslb.sources.prober.checks.web.request_target import fill_unique_query

REQUESTS_MAX = 120
"""The maximum number of requests per name and server, including retries."""
TIMEOUTS_MAX = 2
"""The number of timeouts after which the search moves on to another server."""
RATE_LIMIT_PAUSE_S = 1.1
PAUSES_MAX = 8
_GATEWAY_ERROR_CODES = frozenset({502, 503, 504})

type SendError = Literal["timeout", "error"]
type LimiterCallback = Callable[[str, int], None]
_CONDITION_HEADERS = {"If-None-Match": "*"}


class RequestSender(Protocol):
    """Sends one request, with the additional ``headers``. It follows no redirect."""

    async def __call__(
        self, address: str, method: Method, path: str, /, headers: Mapping[str, str] = ...
    ) -> ClientResponse | SendError: ...


class RequestLimitReached(Exception):
    """A server has been sent `REQUESTS_MAX` requests."""


class SearchClient:
    """Sends the requests of one search within its limits, and remembers each response.

    ``on_limiter`` is called with the server and the status code when a retry shows a rate limit.
    """

    def __init__(
        self, send_request: RequestSender, servers: Sequence[str], on_limiter: LimiterCallback
    ) -> None:
        self._on_limiter = on_limiter
        self._send_request = send_request
        self._servers = servers
        self._responses: dict[tuple[str, Method, str], ClientResponse | SendError] = {}
        self._conditional_statuses: dict[tuple[str, str], int] = {}
        self._timeout_counts: Counter[str] = Counter()
        self._pause_counts: Counter[str] = Counter()
        self.request_counts: Counter[str] = Counter()
        # Whether `probe` has skipped a request because of `REQUESTS_MAX`.
        self.is_budget_spent = False
        # Whether a server has returned 503 only because requests came too fast.
        self.is_rate_limited = False
        # The servers that have returned a gateway error or timed out.
        self.failing_servers: set[str] = set()

    def is_rejection(self, server: str, response: ClientResponse) -> bool:
        """Return whether ``response`` is an application's rejection of the kind of request.

        A server that has returned nothing but 400 may be rejecting the host name instead.
        """
        statuses = (status_of(reply) for key, reply in self._responses.items() if key[0] == server)
        serves_host = any(0 < status < 500 and status not in BAD_HOST_CODES for status in statuses)
        return response.status in BAD_REQUEST_CODES and serves_host and not is_web_server(response)

    async def retry_if_cache_miss(self, server: str, exchange: Exchange) -> ClientResponse | None:
        """Return the response in ``exchange``, or a second response if that was a cache miss."""
        method, path, response, _ = exchange
        if not passed_through_cache(response.headers) or is_cache_hit(response):
            return response
        # Age counts whole seconds, so an immediate hit would look like a miss.
        await trio.sleep(0 if "x-varnish" in response.headers else RATE_LIMIT_PAUSE_S)
        del self._responses[server, method, path]
        return await self.probe(server, method, path)

    async def compare_servers(self, exchange: Exchange) -> tuple[set[str], set[str]]:
        """Return the servers that respond differently to a request, and those that are down."""
        differing_servers: set[str] = set()
        down: set[str] = set()

        async def compare_server(server: str) -> None:
            try:
                response = await self._request(server, exchange.method, exchange.path)
                if matches_exchange(response, exchange):
                    return
                # Count the server as down only if both GET and OPTIONS fail. An application that is
                # running but reports itself unhealthy still responds to one of the two.
                get = await self._request(server, "GET", exchange.path)
                options = await self._request(server, "OPTIONS", exchange.path)
                (down if is_outage(get) and is_outage(options) else differing_servers).add(server)
            except RequestLimitReached:
                differing_servers.add(server)

        async with trio.open_nursery() as nursery:
            for server in self._servers:
                nursery.start_soon(compare_server, server)
        return differing_servers, down

    async def probe(self, server: str, method: Method, path: str) -> ClientResponse | None:
        """Send one request while searching for a check, and return the response; None if the
        request failed or was not sent.
        """
        if self._timeout_counts[server] >= TIMEOUTS_MAX:
            return None
        try:
            response = await self._request(server, method, path)
        except RequestLimitReached:
            self.is_budget_spent = True
            return None
        return response if isinstance(response, ClientResponse) else None

    async def conditional_status(self, server: str, path: str) -> int:
        """Return the status of a GET request whose condition fails for every existing file.

        The result is 0 if the request failed or was not sent.
        """
        if (server, path) not in self._conditional_statuses:
            if self._timeout_counts[server] >= TIMEOUTS_MAX:
                return 0
            if self.request_counts[server] >= REQUESTS_MAX:
                self.is_budget_spent = True
                return 0
            self.request_counts[server] += 1
            target = fill_unique_query(path)
            response = await self._send_request(server, "GET", target, _CONDITION_HEADERS)
            self._conditional_statuses[server, path] = status_of(response)
        return self._conditional_statuses[server, path]

    async def _request(self, server: str, method: Method, path: str) -> ClientResponse | SendError:
        """Return the response to a request, retrying once if it may have hit a rate limit."""
        if (cached_response := self._responses.get((server, method, path))) is not None:
            return cached_response
        response = await self._send_within_budget(server, method, path)
        if (status := status_of(response)) in (429, 503) and self._pause_counts[
            server
        ] < PAUSES_MAX:
            self._pause_counts[server] += 1
            await trio.sleep(RATE_LIMIT_PAUSE_S)
            response = await self._send_within_budget(server, method, path)
            if status_of(response) != status:
                self._pause_counts[server] = 0
                self.is_rate_limited |= status == 503
                if status_of(response):
                    self._on_limiter(server, status)
        if is_outage(response):
            self.failing_servers.add(server)
        self._timeout_counts[server] += response == "timeout"
        self._responses[server, method, path] = response
        return response

    async def _send_within_budget(
        self, server: str, method: Method, path: str
    ) -> ClientResponse | SendError:
        if self.request_counts[server] >= REQUESTS_MAX:
            raise RequestLimitReached
        self.request_counts[server] += 1
        return await self._send_request(server, method, fill_unique_query(path))


def status_of(response: ClientResponse | SendError) -> int:
    return response.status if isinstance(response, ClientResponse) else 0


def is_outage(response: ClientResponse | SendError) -> bool:
    return response == "timeout" or status_of(response) in _GATEWAY_ERROR_CODES


def matches_exchange(response: ClientResponse | SendError, exchange: Exchange) -> bool:
    """Return whether the request in ``exchange``, when sent to another server, got a ``response``
    that also comes from the application.
    """
    if not isinstance(response, ClientResponse):
        return False
    if exchange.method == "OPTIONS":
        is_rejection = response.status == exchange.response.status == 400
        return is_from_application(response) or (is_rejection and not is_web_server(response))
    is_expected = 200 <= response.status < 300 or response.status == exchange.response.status
    return is_expected and not is_web_server(response)
