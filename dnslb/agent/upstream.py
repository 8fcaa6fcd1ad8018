"""The agent's HTTPS client for one upstream (dnslb or healthd): fetches monitors, posts statuses.

Which upstream to use, and when, is decided in `dnslb.agent.agent`. Every request has a timeout. If
the server has closed an idle connection, the request is retried once on a new one.
"""

import ssl
from collections.abc import Callable
from dataclasses import dataclass

import httpx

from dnslb.api.version import VERSION_HEADER
from dnslb.errors import SourceError
from dnslb.model.sanitize_text import sanitize_message
from dnslb.net.http.client import (
    ClientResponse,
    HttpClient,
    HttpFailure,
    ResponseTimeout,
    ResponseTooLarge,
)
from dnslb.net.tls import describe_untrusted_ca
from dnslb.sources.receiver.codec import RECHECK_POLL_TIMEOUT_S, decode_rechecks
from dnslb.sources.receiver.media_types import (
    MONITORS_MEDIA_TYPE,
    PROTOCOL_VERSION,
    RECHECK_MEDIA_TYPE,
    lists_media_type,
    other_version,
)
from dnslb.sources.receiver.messages import RecheckRequests

TIMEOUT_S = 3.0
EXTRA_TIMEOUTS_S = (0.0, 3.0, 9.0)
"""The seconds added to the request timeout after 0, 1, and 2 or more consecutive timeouts.

With a fixed timeout, no request would ever succeed while the agent or its upstream is short of CPU.
"""
RESPONSE_BYTES_MAX = 8 * 1024 * 1024
# An idle connection stays open for longer than the usual gap between two requests, but not beyond
# common server idle timeouts.
IDLE_TIMEOUT_S = 60.0


class UpstreamError(SourceError):
    """A request to an upstream failed; the message names the upstream.

    ``was_reached`` is True if the upstream responded, and other requests may still succeed.
    """

    def __init__(self, message: str, *, was_reached: bool = False) -> None:
        super().__init__(message)
        self.was_reached = was_reached


@dataclass(frozen=True, slots=True)
class MonitorListResponse:
    """An upstream's unparsed monitor list, and its format."""

    body: bytes
    is_rich: bool


class UpstreamClient:
    """An HTTPS client for one upstream, over a single connection.

    ``get_tls_context`` returns the current TLS context. ``address`` pins the connection to one
    address of the URL's host; with None, each connection resolves the host. The certificate check
    and the Host header always use the URL's host.
    """

    def __init__(
        self,
        url: str,
        agent_name: str,
        get_tls_context: Callable[[], ssl.SSLContext],
        *,
        address: str | None = None,
        timeout_s: float = TIMEOUT_S,
    ) -> None:
        self.url = url
        parsed_url = httpx.URL(url)
        self.name = url if address in (None, parsed_url.host) else f"{url} at {address}"
        """The upstream's name in log messages."""
        self._url = parsed_url if address is None else parsed_url.copy_with(host=address)
        self._host_header = {"Host": parsed_url.netloc.decode("ascii")}
        self._server_name = parsed_url.raw_host.decode("ascii")
        self._address = address
        self._agent_name = agent_name
        self._get_tls = get_tls_context
        self._timeout_s = timeout_s
        self._timeout_count = 0
        self._http_client = HttpClient(has_client_cert=True, idle_s_max=IDLE_TIMEOUT_S)

    async def fetch_monitors(self) -> MonitorListResponse:
        """Fetch the monitor list, in the rich format if the upstream supports it.

        Raises `UpstreamError`.
        """
        accept_header = f"{MONITORS_MEDIA_TYPE}, application/json;q=0.5"
        response = await self._request("GET", {"Accept": accept_header})
        content_type = response.headers.get("content-type", "")
        if (version := other_version(content_type)) is not None:
            raise UpstreamError(
                f"{self.name}: the server speaks version {version} of the agent protocol, but this "
                f"agent needs version {PROTOCOL_VERSION}; run the same release of dnslb on both"
            )
        is_rich = lists_media_type(content_type, MONITORS_MEDIA_TYPE)
        return MonitorListResponse(response.body, is_rich)

    def new_long_poll_client(self) -> UpstreamClient:
        """Return a second client for this upstream, with its own connection for `poll_rechecks`."""
        timeout_s = RECHECK_POLL_TIMEOUT_S + self._timeout_s
        return UpstreamClient(
            self.url, self._agent_name, self._get_tls, address=self._address, timeout_s=timeout_s
        )

    async def poll_rechecks(self) -> RecheckRequests:
        """Long-poll an upstream with the rich format for checks to run at once.

        There are no requests if the poll expires. Raises `UpstreamError`.
        """
        response = await self._request("GET", {"Accept": RECHECK_MEDIA_TYPE})
        try:
            return decode_rechecks(response.body)
        except SourceError as error:
            raise UpstreamError(f"{self.name}: {error}", was_reached=True) from error

    async def post_statuses(self, body: bytes, *, rich: bool) -> None:
        """Post the statuses, and return once they are accepted. Raises `UpstreamError`."""
        content_type = MONITORS_MEDIA_TYPE if rich else "application/json"
        await self._request("POST", {"Content-Type": content_type}, body)

    async def aclose(self) -> None:
        """Close the connection."""
        await self._http_client.aclose()

    async def _request(
        self, method: str, headers: dict[str, str], body: bytes | None = None
    ) -> ClientResponse:
        """Send a request and return its successful response, or raise `UpstreamError`."""
        await self._http_client.set_tls_context(self._get_tls())
        extra_s = EXTRA_TIMEOUTS_S[min(self._timeout_count, len(EXTRA_TIMEOUTS_S) - 1)]
        timeout_s = self._timeout_s + extra_s
        try:
            request = self._http_client.build_request(
                method,
                self._url,
                headers={**self._host_header, "X-Agent-Name": self._agent_name, **headers},
                content=body,
                server_name=self._server_name,
            )
            response = await self._http_client.send(
                request, s_max=timeout_s, bytes_max=RESPONSE_BYTES_MAX, may_repeat=True
            )
        except ResponseTooLarge as failure:
            self._timeout_count = 0
            message = f"{self.name}: the response is larger than {RESPONSE_BYTES_MAX} bytes"
            raise UpstreamError(message, was_reached=True) from failure
        except HttpFailure as failure:
            self._timeout_count += isinstance(failure, ResponseTimeout)
            reason = str(failure)
            if fault := describe_untrusted_ca(failure, "was not issued by the CA in --ca"):
                reason = f"the server's certificate {fault}"
            raise UpstreamError(f"{self.name}: {reason}") from failure
        self._timeout_count = 0
        self._raise_for_status(response)
        return response

    def _raise_for_status(self, reply: ClientResponse) -> None:
        if 200 <= reply.status <= 299:
            return
        body_text = sanitize_message(reply.body[:1000].decode("utf-8", "replace")).rstrip(".")
        response = f'HTTP {reply.status}, "{body_text}"' if body_text else f"HTTP {reply.status}"
        msg = {
            403: f"the server rejected agent {self._agent_name!r} ({response})",
            429: f"the server's rate limit was exceeded ({response})",
        }.get(reply.status, f"the server returned {response}")
        if VERSION_HEADER.lower() in reply.headers:  # Only the control API sends this header.
            msg = "this is a member's Raft port, but --upstream must be its healthd-listen address"
        raise UpstreamError(f"{self.name}: {msg}", was_reached=True)
