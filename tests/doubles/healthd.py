"""A strict double of the Go healthd, based on the documented protocol.

It supports only the legacy format, and accepts only what the Go healthagent would send. It records
both accepted and rejected requests.
"""

from __future__ import annotations

import json
from typing import Any

import trio

from dnslb.net.http.messages import TEXT, Response, ServerRequest
from dnslb.net.http.server import HttpServer
from dnslb.net.listeners import bound_port, open_tcp
from dnslb.net.tls import TlsFiles, TlsListener, server_context

KEYS = ["IP", "Port", "Healthy", "Message", "DidChange"]
TYPES = [str, int, bool, str, bool]
BLANK = {"IP": "", "Port": 0, "Healthy": False, "Message": "", "DidChange": False}


class GoHealthd:
    """The healthd double. It announces ``monitors``; ``stored`` has each agent's posts, oldest
    first.
    """

    def __init__(self, files: TlsFiles, monitors: list[str]) -> None:
        self.monitors = monitors
        self.stored: dict[str, list[list[dict[str, Any]]]] = {}
        self.refused: list[str] = []
        self.fetches = 0
        self.port = 0
        self.changed = trio.Event()
        self.failing: int | None = None
        """If set, the status of every response, as if the store had failed."""
        self._context = server_context(files)
        self._given: dict[str, list[str]] = {}

    @property
    def url(self) -> str:
        return f"https://127.0.0.1:{self.port}/"

    async def serve(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        listeners = await open_tcp(self.port)
        self.port = bound_port(listeners[0])
        errors: list[Exception] = []
        server = HttpServer(self._handle, on_error=errors.append)
        task_status.started()
        try:
            await server.serve([TlsListener(one, lambda: self._context) for one in listeners])
        finally:
            for one in listeners:
                one.socket.close()
            assert errors == []

    async def wait_posts(self, agent: str, count: int) -> list[dict[str, Any]]:
        """The newest post, once there are ``count`` of them."""
        while len(self.stored.get(agent, [])) < count:
            await self.changed.wait()
        return self.stored[agent][-1]

    async def wait_statuses(self, agent: str, *healthy: bool | None) -> list[dict[str, Any]]:
        """Wait for the next post with these statuses, and return it. None stands for a blank."""
        seen = 0
        while True:
            posts = self.stored.get(agent, [])
            for statuses in posts[seen:]:
                said = [None if one == BLANK else one["Healthy"] for one in statuses]
                if said == list(healthy):
                    return statuses
            seen = len(posts)
            await self.changed.wait()

    async def _handle(self, request: ServerRequest) -> Response:
        response = self._answer(request)
        if response.status != 200:
            self.refused.append(f"{request.method} {response.status} {response.body!r}")
        changed, self.changed = self.changed, trio.Event()
        changed.set()
        return response

    def _answer(self, request: ServerRequest) -> Response:
        name = request.headers.get("x-agent-name", "")
        certificate = request.peer.certificate
        if not name:
            return Response.text(400, "no agent name")
        if certificate is None or name not in certificate.names:
            return Response.text(403, "agent name and certificate do not match")
        if self.failing is not None:
            return Response.text(self.failing, "store trouble")
        if request.method == "GET":
            self.fetches += 1
            self._given[name] = list(self.monitors)
            # Go sniffs the type of what is written without one.
            return Response(body=json.dumps(self.monitors).encode(), content_type=TEXT)
        if request.method != "POST":
            return Response.text(400, "method")
        if not 1 <= len(request.body) <= 1_000_000:
            return Response.text(400, "length")
        problem = self._problem(request.body, self._given.get(name, []))
        if problem:
            return Response.text(400, problem)
        self.stored.setdefault(name, []).append(json.loads(request.body))
        return Response()

    def _problem(self, body: bytes, given: list[str]) -> str | None:
        """Return anything that a Go healthagent would never send after fetching ``given``."""
        statuses = json.loads(body)
        if not isinstance(statuses, list):
            return "not a list"
        if json.dumps(statuses, separators=(",", ":"), ensure_ascii=False).encode() != body:
            return "not as Go writes JSON"
        if len(statuses) != len(given):
            return f"{len(statuses)} statuses for {len(given)} monitors"
        for number, (status, monitor) in enumerate(zip(statuses, given, strict=True)):
            if list(status) != KEYS or [type(value) for value in status.values()] != TYPES:
                return f"status {number} has another form: {status}"
            address = f"{status['IP']}:{status['Port']}"
            if status != BLANK and address != monitor.partition("://")[2]:
                return f"status {number} is of {address}, not of {monitor}"
        return None
