"""A client for the JSON HTTP APIs of DNS providers.

Credentials are sent only over TLS or to loopback, and are redacted from errors and HTTP dumps.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from ipaddress import ip_address
from typing import TypeVar

import httpx
import msgspec
import trio

from dnslb.errors import (
    ConfigError,
    OutcomeUnknown,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.net.http.client import ClientResponse, HttpClient, HttpFailure, ResponseTimeout
from dnslb.net.http.proxy import proxy_for
from dnslb.net.tls import TlsFiles, client_context
from dnslb.providers.http_dump import Dump, HttpDumpFormatter, escape_unprintable
from dnslb.providers.redaction import Scrubber

T = TypeVar("T")


def validate_api_url(setting: str, text: str, example: str) -> str:
    """Validate the API URL ``text`` and return it without a trailing slash.

    Raises `ConfigError` if the URL is malformed, contains credentials, or uses plain HTTP for a
    host other than loopback.
    """
    expected = ConfigError(f"{setting}: expected a URL like {example}")
    try:
        url = httpx.URL(text)
    except httpx.InvalidURL as error:
        raise expected from error
    if url.scheme not in ("https", "http") or not url.host or url.query or url.fragment:
        raise expected
    if url.userinfo:
        raise ConfigError(
            f"{setting}: the URL must not contain credentials; use the separate settings"
        )
    if url.scheme == "http" and not _is_loopback(url.host):
        raise ConfigError(
            f"{setting}: use https; credentials would be sent to {url.host} unencrypted"
        )
    return str(url).rstrip("/")


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


async def send_request(
    client: HttpClient,
    request: httpx.Request,
    redactor: HttpDumpFormatter,
    dump: Dump | None,
    *,
    s_max: float,
    bytes_max: int,
    may_connect: bool = True,
    on_sent: Callable[[], None] = lambda: None,
) -> ClientResponse:
    """Send ``request``, and pass the redacted request and response to ``dump``."""
    if dump is not None:
        dump(redactor.request(request.method, str(request.url), request.headers, request.content))
    answer = await client.send(
        request, s_max=s_max, bytes_max=bytes_max, may_connect=may_connect, on_sent=on_sent
    )
    if dump is not None:
        dump(redactor.response(answer.status, answer.headers, answer.body))
    return answer


CONNECT_S_MAX, READ_S_MAX, WRITE_S_MAX = 5.0, 20.0, 10.0
"""Timeouts for connecting, reading and writing. A write that times out has an unknown outcome."""
BODY_BYTES_MAX = 64 * 1024 * 1024
CONNECTIONS_MAX = 8
ERROR_LENGTH_MAX = 200


class ErrorStatus(Exception):
    """The HTTP status of a failed `JsonApi` request, attached as the `ProviderError`'s cause."""

    def __init__(self, status: int) -> None:
        super().__init__(f"HTTP {status}")
        self.status = status


def http_status_of(error: ProviderError) -> int | None:
    """Return the HTTP status for which `JsonApi` raised ``error``, or None for other errors."""
    return error.__cause__.status if isinstance(error.__cause__, ErrorStatus) else None


class JsonApi:
    """A client for a JSON API that reports success or failure through the HTTP status.

    The API must leave everything unchanged when it returns a 4xx status.

    - ``who``: the service's name, for error messages.
    - ``url``: the base URL, as returned by `validate_api_url`.
    - ``credentials``: returns the authentication headers; called for each request.
    - ``renew``: reloads the credentials after a 401 and returns whether they changed. It may block.
    - ``advice``: troubleshooting advice to add to the error message, by HTTP status.
    - ``hang_up_advice``: the likely cause if the server closes the connection without a response.
    """

    def __init__(
        self,
        who: str,
        url: str,
        credentials: Callable[[], Mapping[str, str]],
        *,
        renew: Callable[[], bool] = lambda: False,
        advice: Mapping[int, str] = {},
        hang_up_advice: str = "",
        dump: Dump | None = None,
        tls: TlsFiles | None = None,
    ) -> None:
        self._who = f"{who} at {url}"
        self._url = url
        self._credentials = credentials
        self._renew = renew
        self._advice = advice
        self._hang_up_advice = hang_up_advice
        self._dump = dump
        self._tls = tls or TlsFiles()
        self._client: HttpClient | None = None

    async def read(self, path: str, what: str, kind: type[T]) -> T:
        """GET ``path`` and decode the JSON response as ``kind``.

        ``what`` names the operation in error messages, such as "reading example.org". Raises
        `ProviderError` on any failure.
        """
        answer = await self._call("GET", path, what)
        try:
            return msgspec.json.decode(answer.body, type=kind)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise ProviderTemporary(
                f"{self._who} returned an invalid response while {what}: {error}."
            ) from error

    async def write(self, method: str, path: str, what: str, body: object) -> None:
        """Send a request that changes data, with ``body`` as JSON.

        Raises `OutcomeUnknown` if the request failed but may have been applied, and another
        `ProviderError` if it was certainly not applied.
        """
        await self._call(method, path, what, msgspec.json.encode(body))

    async def _call(
        self, method: str, path: str, what: str, body: bytes | None = None
    ) -> ClientResponse:
        """Send a request, retrying once with reloaded credentials after a 401; raise unless 2xx."""
        answer = await self._send(method, path, what, body)
        if answer.status == 401 and await trio.to_thread.run_sync(self._renew):
            answer = await self._send(method, path, what, body)
        if not 200 <= answer.status < 300:
            raise self._status_error(answer, what, writes=body is not None) from ErrorStatus(
                answer.status
            )
        return answer

    async def _send(self, method: str, path: str, what: str, body: bytes | None) -> ClientResponse:
        headers = {"Accept": "application/json", **self._credentials()}
        if body is not None:
            headers["Content-Type"] = "application/json"
        try:
            client = await self._get_client()
            return await send_request(
                client,
                client.build_request(method, f"{self._url}{path}", headers=headers, content=body),
                HttpDumpFormatter(self._credentials().values()),
                self._dump,
                s_max=READ_S_MAX if body is None else WRITE_S_MAX,
                bytes_max=BODY_BYTES_MAX,
            )
        except HttpFailure as error:
            if body is not None and error.sent:
                raise OutcomeUnknown(
                    f"{self._who} sent no complete response while {what} ({error}). The "
                    "outcome is unknown; the zone will be read again."
                ) from error
            why = str(error)
            hung_up = (
                error.sent and error.partial is None and not isinstance(error, ResponseTimeout)
            )
            if hung_up and self._hang_up_advice:
                why += f". {self._hang_up_advice}"
            raise ProviderTemporary(
                f"Request to {self._who} failed while {what}: {why}."
            ) from error

    async def _get_client(self) -> HttpClient:
        """Return the HTTP client, creating it on first use."""
        if self._client is None:
            is_tls = self._url.startswith("https:")
            context = await trio.to_thread.run_sync(client_context, self._tls) if is_tls else None
            try:
                proxy = proxy_for(self._url)
            except ConfigError as error:
                raise ProviderTemporary(f"Cannot connect to {self._who}: {error}.") from error
            self._client = HttpClient(
                context, proxy=proxy, connections_max=CONNECTIONS_MAX, connect_s_max=CONNECT_S_MAX
            )
        return self._client

    def _status_error(self, answer: ClientResponse, what: str, *, writes: bool) -> ProviderError:
        said = f"{self._who} returned HTTP {answer.status} while {what}"
        # Redact before truncating: a secret that is cut in half would no longer be recognized.
        scrub = Scrubber(self._credentials().values())
        words = scrub(answer.body[: 4 * ERROR_LENGTH_MAX].decode(errors="replace"))
        if shown := " ".join(escape_unprintable(words).split())[:ERROR_LENGTH_MAX]:
            said += f" ({shown})"
        if (advice := self._advice.get(answer.status)) is not None:
            said += f": {advice}"
        if answer.status == 429:
            return ProviderTemporary(f"{said}; will retry.")
        if answer.status < 500 and answer.status != 408:
            return ProviderRefusal(f"{said}.")
        if writes:
            return OutcomeUnknown(f"{said}; the outcome is unknown.")
        return ProviderTemporary(f"{said}; will retry.")
