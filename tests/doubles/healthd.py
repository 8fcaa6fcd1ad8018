"""A strict double of the Go healthd, based on the documented protocol.

It supports only the legacy format, and accepts only what the Go healthagent would send. It records
both accepted and rejected requests.
"""

import json
from typing import Any

import trio

from dnslb.net.http.messages import TEXT, Response, ServerRequest
from dnslb.net.http.server import HttpServer
from dnslb.net.listeners import bound_port, open_tcp_listeners
from dnslb.net.tls import TlsFiles, TlsListener, server_context

STATUS_KEYS = ["IP", "Port", "Healthy", "Message", "DidChange"]
FIELD_TYPES = [str, int, bool, str, bool]
BLANK_STATUS = {"IP": "", "Port": 0, "Healthy": False, "Message": "", "DidChange": False}


class FakeGoHealthd:
    """A healthd that announces ``monitors``; ``posts_by_agent`` has each agent's posts, oldest
    first.
    """

    def __init__(self, tls_files: TlsFiles, monitors: list[str]) -> None:
        self.monitors = monitors
        self.posts_by_agent: dict[str, list[list[dict[str, Any]]]] = {}
        self.refusals: list[str] = []
        self.fetch_count = 0
        self.port = 0
        self.request_event = trio.Event()
        self.failure_status: int | None = None
        """If set, the status of every response, as if the store had failed."""
        self._tls_context = server_context(tls_files)
        self._monitors_by_agent: dict[str, list[str]] = {}

    @property
    def url(self) -> str:
        return f"https://127.0.0.1:{self.port}/"

    async def serve(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        listeners = await open_tcp_listeners(self.port)
        self.port = bound_port(listeners[0])
        errors: list[Exception] = []
        server = HttpServer(self._handle, on_error=errors.append)
        task_status.started()
        try:
            await server.serve(
                [TlsListener(listener, lambda: self._tls_context) for listener in listeners]
            )
        finally:
            for listener in listeners:
                listener.socket.close()
            assert errors == []

    async def wait_for_posts(self, agent: str, count: int) -> list[dict[str, Any]]:
        """The newest post, once there are ``count`` of them."""
        while len(self.posts_by_agent.get(agent, [])) < count:
            await self.request_event.wait()
        return self.posts_by_agent[agent][-1]

    async def wait_for_statuses(
        self, agent: str, *expected_health: bool | None
    ) -> list[dict[str, Any]]:
        """Wait for the next post with these statuses, and return it. None stands for a blank."""
        checked_count = 0
        while True:
            posts = self.posts_by_agent.get(agent, [])
            for statuses in posts[checked_count:]:
                reported_health = [
                    None if status == BLANK_STATUS else status["Healthy"] for status in statuses
                ]
                if reported_health == list(expected_health):
                    return statuses
            checked_count = len(posts)
            await self.request_event.wait()

    async def _handle(self, request: ServerRequest) -> Response:
        response = self._respond(request)
        if response.status != 200:
            self.refusals.append(f"{request.method} {response.status} {response.body!r}")
        old_event, self.request_event = self.request_event, trio.Event()
        old_event.set()
        return response

    def _respond(self, request: ServerRequest) -> Response:
        name = request.headers.get("x-agent-name", "")
        certificate = request.peer.certificate_names
        if not name:
            return Response.text(400, "no agent name")
        if certificate is None or name not in certificate.names:
            return Response.text(403, "agent name and certificate do not match")
        if self.failure_status is not None:
            return Response.text(self.failure_status, "store trouble")
        if request.method == "GET":
            self.fetch_count += 1
            self._monitors_by_agent[name] = list(self.monitors)
            # Go sniffs the type of what is written without one.
            return Response(body=json.dumps(self.monitors).encode(), content_type=TEXT)
        if request.method != "POST":
            return Response.text(400, "method")
        if not 1 <= len(request.body) <= 1_000_000:
            return Response.text(400, "length")
        violation = self._find_protocol_violation(
            request.body, self._monitors_by_agent.get(name, [])
        )
        if violation:
            return Response.text(400, violation)
        self.posts_by_agent.setdefault(name, []).append(json.loads(request.body))
        return Response()

    def _find_protocol_violation(self, body: bytes, monitors: list[str]) -> str | None:
        """Return anything that a Go healthagent would never send after fetching ``monitors``."""
        statuses = json.loads(body)
        if not isinstance(statuses, list):
            return "not a list"
        if json.dumps(statuses, separators=(",", ":"), ensure_ascii=False).encode() != body:
            return "not as Go writes JSON"
        if len(statuses) != len(monitors):
            return f"{len(statuses)} statuses for {len(monitors)} monitors"
        for index, (status, monitor) in enumerate(zip(statuses, monitors, strict=True)):
            if (
                list(status) != STATUS_KEYS
                or [type(value) for value in status.values()] != FIELD_TYPES
            ):
                return f"status {index} has another form: {status}"
            address = f"{status['IP']}:{status['Port']}"
            if status != BLANK_STATUS and address != monitor.partition("://")[2]:
                return f"status {index} is of {address}, not of {monitor}"
        return None
