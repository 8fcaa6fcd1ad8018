"""A strict double of the AutoDNS JSON API on loopback, based on its documentation.

It has its own HTTP server, so that it can also disconnect, stall and return garbage. It accepts
only what the service is known to accept, limits clients to three requests a second on trio's clock,
and records every request.
"""

import json
import socket
import struct
import time
from base64 import b64encode
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from email.utils import formatdate
from typing import Any

import h11
import trio

from tests.doubles.autodns.zones import RequestRefused, ZoneStore

REQUESTS_PER_WINDOW_MAX, RATE_WINDOW_S = 3, 1.0
USER, PASSWORD, ACCOUNT_CONTEXT = "robot", 'geheim"ß+/=&', 4
SESSION_ID = "b3Nlc3Npb24tMTIzNDU2"
BAD_GATEWAY_HTML = b"<html><body><h1>Bad Gateway</h1></body></html>"


@dataclass(frozen=True)
class RecordedRequest:
    """One request as it came, and when it came by trio's clock."""

    method: str
    path: str
    headers: dict[str, str]
    body: Any
    received_at: float


@dataclass
class Fault:
    """A fault that replaces a request's response.

    With ``takes_effect``, the request is still executed. With ``drip_s``, the response is sent byte
    by byte at that interval.
    """

    status: int = 0
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)
    reset: bool = False
    hangs_up: bool = False
    delay_s: float = 0.0
    drip_s: float = 0.0
    takes_effect: bool = False
    method: str | None = None


def _queue_delay_s(stream: trio.SocketStream) -> float:
    """Return the time since the last byte arrived: ``tcpi_last_data_recv`` in linux/tcp.h."""
    tcp_info = stream.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 56)
    return struct.unpack_from("I", tcp_info, 52)[0] / 1000


class FakeAutoDns:
    """The AutoDNS double. It serves ``zones``, which tests may edit directly."""

    starts_with_limiter = True

    def __init__(self) -> None:
        self.zones = ZoneStore()
        self.requests: list[RecordedRequest] = []
        self.throttled_count = 0
        self.is_limiter_on = self.starts_with_limiter
        self.faults: deque[Fault] = deque()
        self.password = PASSWORD
        self.login_data: dict[str, Any] = {"passwordExpired": False}
        self.login_status = 200
        self.sends_session_id = True
        self.open_session_count = 0
        self.includes_messages = True
        self.keep_alive = True
        self.clock: Callable[[], float] = time.time
        self.clock_ahead_s = 0.0
        self.zone_update_duration_s = 0.0
        """What the change of one zone takes."""
        self.connection_count = 0
        self.before_request: Callable[[], None] = lambda: None
        self.after_request: Callable[[RecordedRequest], None] = lambda request: None
        """Called after a request has been executed, before its response is sent."""
        self.port = 0
        self._grant_times_by_peer: dict[str, list[float]] = {}
        self.is_in_real_time = False
        """If set, a request counts from its arrival in the kernel, since this process may
        be busy.
        """
        self._transaction_number = 100_000

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/v1"

    @property
    def methods(self) -> list[str]:
        return [request.method for request in self.requests]

    def fail_next(self, times: int = 1, **fault_fields: Any) -> None:
        """The next requests (of ``method``, if given) meet this fault."""
        self.faults.extend(Fault(**fault_fields) for _ in range(times))

    async def serve(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        self.port = listeners[0].socket.getsockname()[1]
        task_status.started()
        await trio.serve_listeners(self._serve_connection, listeners)

    # ------------------------------------------------------------------------------------ HTTP

    async def _serve_connection(self, stream: trio.SocketStream) -> None:
        self.connection_count += 1
        connection = h11.Connection(h11.SERVER)
        try:
            async with stream:
                while (request := await self._read_request(connection, stream)) is not None:
                    if not await self._respond(connection, stream, *request):
                        return
                    if connection.our_state is not h11.DONE:
                        return
                    connection.start_next_cycle()
        except trio.BrokenResourceError, trio.ClosedResourceError, h11.RemoteProtocolError:
            # The client hung up, as it may at any time.
            return

    async def _read_request(
        self, connection: h11.Connection, stream: trio.SocketStream
    ) -> tuple[h11.Request, bytes] | None:
        request, body = None, b""
        while True:
            event = connection.next_event()
            if event is h11.NEED_DATA:
                connection.receive_data(await stream.receive_some(65536))
            elif isinstance(event, h11.Request):
                request = event
            elif isinstance(event, h11.Data):
                body += bytes(event.data)
            elif isinstance(event, h11.EndOfMessage):
                assert request is not None
                return request, body
            else:
                return None

    async def _respond(
        self,
        connection: h11.Connection,
        stream: trio.SocketStream,
        request: h11.Request,
        body: bytes,
    ) -> bool:
        """Send the response, and return False if the connection is closed."""
        method = request.method.decode()
        self.before_request()
        fault = self._take_fault(method)
        headers = {n.decode().lower(): v.decode() for n, v in request.headers}
        target = request.target.decode().removeprefix("/v1")
        peer = stream.socket.getpeername()[0]
        received_at = trio.current_time() - (
            _queue_delay_s(stream) if self.is_in_real_time else 0.0
        )
        if fault is None or fault.takes_effect:
            status, response_body, extra_headers = self._handle_request(
                method, target, headers, body, peer, received_at
            )
        else:
            self._record_request(method, target, headers, body, received_at)
            status, response_body, extra_headers = 0, b"", {}
        if method == "PATCH" and self.zone_update_duration_s and status == 200:
            zone_count = len(self.requests[-1].body.get("objects", ())) or 1
            await trio.sleep(zone_count * self.zone_update_duration_s)
        if fault is not None:
            await trio.sleep(fault.delay_s)
            if fault.reset:
                linger = struct.pack("ii", 1, 0)
                stream.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
                return False
            if fault.hangs_up:
                return False
            if fault.status:
                status, response_body, extra_headers = fault.status, fault.body, fault.headers
        await self._send_response(
            connection, stream, status, response_body, extra_headers, fault.drip_s if fault else 0.0
        )
        return True

    async def _send_response(
        self,
        connection: h11.Connection,
        stream: trio.SocketStream,
        status: int,
        body: bytes,
        extra_headers: dict[str, str],
        drip_s: float,
    ) -> None:
        content_type = "application/json" if body[:1] == b"{" else "text/html"
        date = formatdate(self.clock() + self.clock_ahead_s, usegmt=True)
        headers = {
            "Date": date,
            "Content-Type": content_type,
            "Content-Length": str(len(body)),
            **extra_headers,
        }
        if not self.keep_alive:
            headers["Connection"] = "close"
        raw_response = b"".join(
            connection.send(event) or b""
            for event in (
                h11.Response(status_code=status, headers=list(headers.items())),
                h11.Data(data=body),
                h11.EndOfMessage(),
            )
        )
        if not drip_s:
            return await stream.send_all(raw_response)
        for byte in raw_response:
            await stream.send_all(bytes([byte]))
            await trio.sleep(drip_s)
        return None

    def _take_fault(self, method: str) -> Fault | None:
        for fault in self.faults:
            if fault.method in (None, method):
                self.faults.remove(fault)
                return fault
        return None

    def _record_request(
        self, method: str, target: str, headers: dict[str, str], body: bytes, received_at: float
    ) -> RecordedRequest:
        request = RecordedRequest(
            method, target, headers, json.loads(body) if body else None, received_at
        )
        self.requests.append(request)
        return request

    # ------------------------------------------------------------------------------------- API

    def _handle_request(
        self,
        method: str,
        target: str,
        headers: dict[str, str],
        body: bytes,
        peer: str,
        received_at: float,
    ) -> tuple[int, bytes, dict[str, str]]:
        if self.is_limiter_on and not self._admit_request(peer, received_at):
            self.throttled_count += 1
            return 429, b"<html>Too Many Requests</html>", {}
        request = self._record_request(method, target, headers, body, received_at)
        self.zones.now_wall = self.clock() + self.clock_ahead_s
        extra_headers: dict[str, str] = {}
        try:
            self._check_headers(request)
            if target == "/login":
                data, result_code, total_count = [self._login(request)], "S11", None
                if self.sends_session_id:
                    extra_headers["X-Domainrobot-SessionId"] = SESSION_ID
            elif target == "/logout":
                self.open_session_count -= 1
                data, result_code, total_count = [], "S12", None
            else:
                self._check_credentials(request)
                data, result_code, total_count = self.zones.handle_request(
                    method, target, request.body
                )
        except RequestRefused as refusal:
            self.after_request(request)
            return refusal.status, self._encode_refusal(refusal, request), extra_headers
        self.after_request(request)
        envelope: dict[str, Any] = {
            "stid": self._next_transaction_id(),
            "status": {
                "code": result_code,
                "text": "Der Auftrag war erfolgreich.",
                "type": "SUCCESS",
            },
            "object": {"type": "Zone"},
            "neuesFeld": {"unbekannt": True},
        }
        if total_count is not None:
            envelope["object"]["summary"] = total_count
        if data:
            envelope["data"] = data
        if client_transaction_id := headers.get("x-domainrobot-ctid"):
            envelope["ctid"] = client_transaction_id
        return 200, json.dumps(envelope, ensure_ascii=False).encode(), extra_headers

    def _encode_refusal(self, refusal: RequestRefused, request: RecordedRequest) -> bytes:
        envelope: dict[str, Any] = {
            "stid": self._next_transaction_id(),
            "status": {"code": refusal.code, "text": refusal.text, "type": "ERROR"},
        }
        if refusal.details and self.includes_messages:
            envelope["messages"] = [
                {
                    "text": refusal.text,
                    "code": code,
                    "status": "ERROR",
                    "objects": [{"type": f"{request.path}/rr[0]", "value": value}],
                }
                for code, value in refusal.details
            ]
        return json.dumps(envelope, ensure_ascii=False).encode()

    def _next_transaction_id(self) -> str:
        self._transaction_number += 1
        return f"20261123-app1-{self._transaction_number}"

    def _admit_request(self, peer: str, received_at: float) -> bool:
        """Allow three requests in any second, not counting refused ones."""
        grant_times = self._grant_times_by_peer.setdefault(peer, [])
        # A clock's rounding is no offence.
        if (
            sum(
                received_at - RATE_WINDOW_S + 1e-6 < grant_time <= received_at
                for grant_time in grant_times[-100:]
            )
            >= REQUESTS_PER_WINDOW_MAX
        ):
            return False
        grant_times.append(received_at)
        return True

    def _check_headers(self, request: RecordedRequest) -> None:
        if not request.headers.get("user-agent", "").strip():
            raise RequestRefused(400, "E00000", "User-Agent fehlt", [("EF01000", "User-Agent")])
        if request.headers.get("accept") != "application/json":
            raise RequestRefused(406, "E00000", "Accept", [])
        if request.body is not None and request.headers.get("content-type") != "application/json":
            raise RequestRefused(415, "E00000", "Content-Type", [])

    def _check_credentials(self, request: RecordedRequest) -> None:
        basic_credentials = b64encode(f"{USER}:{self.password}".encode()).decode()
        is_authorized = request.headers.get("authorization") == f"Basic {basic_credentials}"
        if not is_authorized or request.headers.get("x-domainrobot-context") != str(
            ACCOUNT_CONTEXT
        ):
            raise RequestRefused(401, "E00000", "Anmeldung fehlgeschlagen", [("EF00000", "")])

    def _login(self, request: RecordedRequest) -> dict[str, Any]:
        expected_body = {"user": USER, "password": self.password, "context": ACCOUNT_CONTEXT}
        if (
            request.body != expected_body
            or "authorization" in request.headers
            or self.login_status != 200
        ):
            status = self.login_status if self.login_status != 200 else 401
            raise RequestRefused(status, "E11", "Anmeldung fehlgeschlagen", [("EF00000", "")])
        self.open_session_count += 1
        return {"user": USER, "context": ACCOUNT_CONTEXT, **self.login_data}
