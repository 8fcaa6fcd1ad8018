"""What the doubles of hosted DNS services share: a server on loopback, a call log and faults."""

import json
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, ClassVar, NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

API_TOKEN = "not-a-real-token"
ZONE, INNER_ZONE = "example.org", "sub.example.org"
type RRsets = dict[tuple[str, str], tuple[int, list[str]]]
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
    """Empty for any method."""
    path_suffix: str
    reply: Reply
    remaining_count: float = 1
    skip_count: int = 0
    """The number of such calls that are served first."""


@dataclass
class FakeHostedApi(ABC):
    """A service with the zones `ZONE` and `INNER_ZONE`; only the former has records."""

    url: str = ""
    calls: list[Call] = field(default_factory=list)
    faults: list[Fault] = field(default_factory=list)
    is_read_only: bool = False
    history: list[RRsets] = field(default_factory=list)
    """The zone after each call that was not a GET."""
    page_size_max: int = 5000
    """A test lowers it to get listings of several pages."""
    ttl_min: ClassVar[int] = 0
    refusal: ClassVar[Reply] = Reply(400, {"error": {"code": "invalid_input", "message": "no"}})
    """A response with which the service rejects a request for good."""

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

    def refuse_call(self, skip_count: int) -> Fault:
        """Serve ``skip_count`` calls, and refuse the next one."""
        self.faults[:] = [Fault("", "", self.refusal, skip_count=skip_count)]
        return self.faults[0]

    def use_default_ttl(self, name: str) -> int:
        """Give the A records at ``name`` the TTL of a record that was created without one.

        Returns the TTL that clients get. Most services store such a default like any other TTL.
        """
        self.put_rrset(name, "A", 3600, self.rrsets()[name, "A"][1])
        return 3600

    def page_at[T](self, items: Sequence[T], offset: object, size: object) -> tuple[list[T], int]:
        """Return a page of ``items``, and the offset of the next one; 0 after the last page."""
        start = int(str(offset or 0))
        end = start + min(int(str(size)), self.page_size_max)
        return list(items[start:end]), end if end < len(items) else 0

    def numbered_page[T](
        self, items: Sequence[T], number: object, size: object
    ) -> tuple[list[T], int]:
        """Return the page ``number``, counted from 1, and the number of pages."""
        page_size = min(int(str(size)), self.page_size_max)
        page, _ = self.page_at(items, (int(str(number or 1)) - 1) * page_size, page_size)
        return page, max(1, -(-len(items) // page_size))

    def reply_to(self, call: Call) -> Reply:
        self.calls.append(call)
        for fault in self.faults:
            if (
                fault.remaining_count
                and fault.method in ("", call.method)
                and call.path.endswith(fault.path_suffix)
            ):
                if fault.skip_count:
                    fault.skip_count -= 1
                    continue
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
                reply_headers = {**reply.headers, "Content-Length": str(len(text))}
                if not isinstance(reply.body, str):
                    reply_headers.setdefault("Content-Type", "application/json")
                for name, value in reply_headers.items():
                    self.send_header(name, value)
                with suppress(ConnectionError):  # A daemon that stops cancels its calls.
                    self.end_headers()
                    self.wfile.write(text.encode("ascii"))

            do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = serve  # noqa: N815

            def log_message(self, *_: object) -> None:
                """`calls` is the log."""

        with ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
            server.socket.listen(128)  # The default of 5 drops parallel connections for a second.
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
