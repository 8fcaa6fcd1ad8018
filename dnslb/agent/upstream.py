"""One healthd, as its client sees it: fetch the list, post the statuses, say what went wrong.

Not a policy: which upstream, how often and what next is decided in `dnslb.agent.agent` and above.

A request ends within its time-out. A connection that the server closed while it was idle
is no failure: the request is sent once more, on a fresh one.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable
from dataclasses import dataclass

import httpx

from dnslb.errors import SourceError
from dnslb.model.bounded_text import bounded_message
from dnslb.net.http.client import (
    HttpAnswer,
    HttpClient,
    HttpFailure,
    TooLarge,
    TooSlow,
)
from dnslb.sources.receiver.codec import (
    DOUBTS_HEADER,
    DOUBTS_TYPE,
    DOUBTS_WAIT_S,
    MONITORS_TYPE,
    REASONS_HEADER,
    read_doubts,
)

TIMEOUT_S = 3.0
MORE_S = (0.0, 3.0, 9.0)
"""What is added to the time-out after so many requests in a row that timed out. Where one end has
little processor time, none would ever succeed otherwise."""
ANSWER_BYTES_MAX = 8 * 1024 * 1024
# Longer than the usual silence between two requests, shorter than what drops idle connections.
KEPT_OPEN_S = 60.0


class UpstreamError(SourceError):
    """An upstream did not do what was asked; one sentence that names it.

    ``reached``: it answered, so another request may well succeed.
    """

    def __init__(self, message: str, *, reached: bool = False) -> None:
        super().__init__(message)
        self.reached = reached


@dataclass(frozen=True, slots=True)
class Answer:
    """A fetched list as it came. ``shares_doubts``: `Upstream.wait_doubts` works there.
    ``takes_reasons``: it can be told why a vote is unknown."""

    body: bytes
    rich: bool
    shares_doubts: bool = False
    takes_reasons: bool = False


class Upstream:
    """A client with one connection; ``context`` gives the TLS context of the moment.

    ``address``: where to connect, of the addresses of the URL's host; None leaves that to each
    connection. Certificate and Host header are the URL's host either way.
    """

    def __init__(
        self,
        url: str,
        agent: str,
        context: Callable[[], ssl.SSLContext],
        *,
        address: str | None = None,
        timeout_s: float = TIMEOUT_S,
    ) -> None:
        self.url = url
        place = httpx.URL(url)
        self.name = url if address in (None, place.host) else f"{url} at {address}"
        """How it is called in sentences."""
        self._place = place if address is None else place.copy_with(host=address)
        self._host = {"Host": place.netloc.decode("ascii")}
        self._server_name = place.raw_host.decode("ascii")
        self._address = address
        self._agent = agent
        self._context = context
        self._timeout_s = timeout_s
        self._timeouts = 0
        self._http = HttpClient(shows_certificate=True, idle_s_max=KEPT_OPEN_S)

    async def fetch(self) -> Answer:
        """The monitor list, in the rich form where the upstream knows it.

        Raises `UpstreamError`.
        """
        accept = f"{MONITORS_TYPE}, application/json;q=0.5"
        answer = await self._ask("GET", {"Accept": accept})
        content_type = answer.headers.get("content-type", "")
        return Answer(
            answer.body,
            content_type.partition(";")[0].strip().lower() == MONITORS_TYPE,
            DOUBTS_HEADER in answer.headers,
            REASONS_HEADER in answer.headers,
        )

    def listener(self) -> Upstream:
        """The same upstream over a connection of its own, on which `wait_doubts` can wait."""
        timeout_s = DOUBTS_WAIT_S + self._timeout_s
        return Upstream(
            self.url, self._agent, self._context, address=self._address, timeout_s=timeout_s
        )

    async def wait_doubts(self) -> list[str]:
        """The ids of monitors that other agents see fail; none after a while. Raises
        `UpstreamError`."""
        answer = await self._ask("GET", {"Accept": DOUBTS_TYPE})
        try:
            return read_doubts(answer.body)
        except SourceError as error:
            raise UpstreamError(f"{self.name}: {error}", reached=True) from error

    async def post(self, body: bytes, *, rich: bool) -> None:
        """Hands the statuses over; returns when they were taken. Raises `UpstreamError`."""
        content_type = MONITORS_TYPE if rich else "application/json"
        await self._ask("POST", {"Content-Type": content_type}, body)

    async def aclose(self) -> None:
        """Closes the connection."""
        await self._http.aclose()

    async def _ask(
        self, method: str, headers: dict[str, str], body: bytes | None = None
    ) -> HttpAnswer:
        """A connection that the server closed while it was idle is no failure."""
        await self._http.use(self._context())
        timeout_s = self._timeout_s + MORE_S[min(self._timeouts, len(MORE_S) - 1)]
        try:
            request = self._http.request(
                method,
                self._place,
                headers={**self._host, "X-Agent-Name": self._agent, **headers},
                content=body,
                server_name=self._server_name,
            )
            answer = await self._http.ask(
                request, s_max=timeout_s, bytes_max=ANSWER_BYTES_MAX, may_repeat=True
            )
        except TooLarge as failure:
            self._timeouts = 0
            sentence = f"{self.name}: the answer is larger than {ANSWER_BYTES_MAX} bytes"
            raise UpstreamError(sentence, reached=True) from failure
        except HttpFailure as failure:
            self._timeouts += isinstance(failure, TooSlow)
            raise UpstreamError(f"{self.name}: {failure}") from failure
        self._timeouts = 0
        self._check(answer)
        return answer

    def _check(self, answer: HttpAnswer) -> None:
        if 200 <= answer.status <= 299:
            return
        said = bounded_message(answer.body[:1000].decode("utf-8", "replace")).rstrip(".")
        what = {
            403: f"refuses agent {self._agent!r} (403)",
            429: "is asked too often (429)",
        }.get(answer.status, f"answers {answer.status}")
        sentence = f"{self.name}: {what}" + (f": {said}" if said else "")
        raise UpstreamError(sentence, reached=True)
