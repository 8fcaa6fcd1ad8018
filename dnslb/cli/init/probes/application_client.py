"""Sends the requests of the search for an application, and notices rate limits and outages."""

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Literal, Protocol

import trio

from dnslb.net.http.client import ClientResponse
from dnslb.sources.prober.checks.web.request_target import fill_unique_query

TIMEOUTS_MAX = 2
"""The number of timeouts after which a server gets no more requests."""
RATE_LIMIT_PAUSE_S = 1.1
PAUSES_MAX = 8
_GATEWAY_ERROR_CODES = frozenset({502, 503, 504})
_CONDITION_HEADERS = frozendict({"If-None-Match": "*"})

type SendError = Literal["timeout", "error", "withheld"]
"""A trial is ``withheld`` if the server has already refused one."""
type LimiterCallback = Callable[[str, int], None]


class RequestSender(Protocol):
    """Sends one GET request, with the additional ``headers``. It follows no redirect.

    A request ``is_trial`` if the check would not send it, and the server may refuse it.
    """

    async def __call__(
        self, address: str, path: str, /, *, headers: Mapping[str, str], is_trial: bool
    ) -> ClientResponse | SendError: ...


class SearchClient:
    """Sends the requests of one search.

    ``on_limiter`` is called with the server and the status code when a retry shows a rate limit.
    """

    def __init__(self, send_request: RequestSender, on_limiter: LimiterCallback) -> None:
        self._send_request = send_request
        self._on_limiter = on_limiter
        self._timeout_counts: Counter[str] = Counter()
        self._pause_counts: Counter[str] = Counter()
        # Whether a server has returned 503 only because requests came too fast.
        self.is_rate_limited = False

    async def conditional_status(self, server: str, path: str) -> int:
        """Return the status of a request whose condition fails for every existing file, or 0."""
        return status_of(await self.get(server, path, headers=_CONDITION_HEADERS))

    async def get(
        self,
        server: str,
        path: str,
        *,
        headers: Mapping[str, str] = frozendict(),
        is_trial: bool = False,
    ) -> ClientResponse | SendError:
        """Return the response to a request, retrying once if it may have hit a rate limit."""

        async def send() -> ClientResponse | SendError:
            target = fill_unique_query(path)
            return await self._send_request(server, target, headers=headers, is_trial=is_trial)

        if self._timeout_counts[server] >= TIMEOUTS_MAX:
            return "timeout"
        response = await send()
        status = status_of(response)
        if status in (429, 503) and self._pause_counts[server] < PAUSES_MAX:
            self._pause_counts[server] += 1
            await trio.sleep(RATE_LIMIT_PAUSE_S)
            response = await send()
            if status_of(response) not in (0, status):
                self._pause_counts[server] = 0
                self.is_rate_limited |= status == 503
                self._on_limiter(server, status)
        self._timeout_counts[server] += response == "timeout"
        return response


def status_of(response: ClientResponse | SendError) -> int:
    return response.status if isinstance(response, ClientResponse) else 0


def is_outage(response: ClientResponse | SendError) -> bool:
    return response == "timeout" or status_of(response) in _GATEWAY_ERROR_CODES
