"""What the doubles of hosted DNS services share: a server on loopback, a call log and faults."""

from __future__ import annotations

import json
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

API_TOKEN = "not-a-real-token"
ZONE, INNER_ZONE = "example.org", "sub.example.org"
RRsets = dict[tuple[str, str], tuple[int, list[str]]]
"""TTL and values by absolute name and type."""


class Call(NamedTuple):
    method: str
    path: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    body: bytes


class Reply(NamedTuple):
    status: int
    body: Any
    """Text is sent as it is, anything else as JSON."""
    headers: Mapping[str, str] = {}


class CallRejected(Exception):
    def __init__(self, reply: Reply) -> None:
        super().__init__(reply)
        self.reply = reply


@dataclass
class Fault:
    """The next ``remaining_count`` calls with this method and end of the path get ``reply``."""

    method: str
    path_suffix: str
    reply: Reply
    remaining_count: float = 1


@dataclass
class FakeHostedApi(ABC):
    """A service with the zones `ZONE` and `INNER_ZONE`; only the former has records."""

    url: str = ""
    calls: list[Call] = field(default_factory=list)
    faults: list[Fault] = field(default_factory=list)
    is_read_only: bool = False
    history: list[RRsets] = field(default_factory=list)
    """The zone after each call that was not a GET."""

    @abstractmethod
    def handle(self, call: Call) -> Reply:
        """Serve a call; may raise `CallRejected`."""

    @abstractmethod
    def put_rrset(self, name: str, rtype: str, ttl: int, values: Sequence[str]) -> None:
        """Replace an RRset as another user would. No values remove it. Texts are quoted."""

    @abstractmethod
    def rrsets(self) -> RRsets:
        """Return the records of `ZONE`."""

    @property
    def writes(self) -> list[Call]:
        return [call for call in self.calls if call.method != "GET"]

    def reply_to(self, call: Call) -> Reply:
        self.calls.append(call)
        for fault in self.faults:
            if (
                fault.remaining_count
                and call.method == fault.method
                and call.path.endswith(fault.path_suffix)
            ):
                fault.remaining_count -= 1
                return fault.reply
        try:
            return self.handle(call)
        except CallRejected as rejection:
            return rejection.reply
        finally:
            if call.method != "GET":
                self.history.append(self.rrsets())

    @contextmanager
    def serving(self, port: int = 0, delay_s: float = 0.0) -> Iterator[None]:
        """Serve on a loopback ``port``. Calls take ``delay_s`` each, and those delays overlap."""
        api, lock = self, threading.Lock()

        class Handler(BaseHTTPRequestHandler):
            def serve(self) -> None:
                url = urlsplit(self.path)
                body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
                query, headers = dict(parse_qsl(url.query)), dict(self.headers)
                if delay_s:
                    time.sleep(delay_s)
                with lock:
                    call = Call(self.command, unquote(url.path), query, headers, body)
                    reply = api.reply_to(call)
                text = reply.body if isinstance(reply.body, str) else json.dumps(reply.body)
                self.send_response(reply.status)
                for name, value in {**reply.headers, "Content-Length": str(len(text))}.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(text.encode("ascii"))

            do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = serve  # noqa: N815

            def log_message(self, *_: object) -> None:
                """`calls` is the log."""

        with ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
            server.daemon_threads = False  # Closing the server then waits for its handlers.
            self.url = f"http://127.0.0.1:{server.server_port}"
            thread = threading.Thread(target=server.serve_forever, args=(0.002,))
            thread.start()
            try:
                yield
            finally:
                server.shutdown()
                thread.join()


def to_relative_name(name: str) -> str:
    """Return ``name`` relative to `ZONE`; empty for the apex."""
    return name.removesuffix(ZONE).removesuffix(".")


def full_name(relative_name: str) -> str:
    return ZONE if relative_name in ("", "@") else f"{relative_name}.{ZONE}"
