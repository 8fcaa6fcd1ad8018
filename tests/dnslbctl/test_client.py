"""The client returns a complete response or raises an error, whatever the peer sends."""

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from dnslbctl.__main__ import main
from dnslbctl.client import Broken, Client, NoLeader, Refused, Unreached
from tests.patience import WAIT_TIMEOUT_S

RESPONSE_HEAD = b"HTTP/1.1 200 OK\r\nDnslb-Version: 1\r\nDnslb-Time: 2026-01-01T00:00:00Z\r\n"


class ScriptedServer:
    """Sends the given pieces on each connection, and then optionally closes it."""

    def __init__(self, path: Path, chunks: tuple[bytes, ...], *, should_hang: bool) -> None:
        self.path = str(path)
        self.requests: list[bytes] = []
        self._chunks = chunks
        self._should_hang = should_hang
        self.listener = socket.socket(socket.AF_UNIX)
        self.listener.bind(self.path)
        self.listener.listen()
        self.client_finished = threading.Event()
        self.thread = threading.Thread(target=self._serve)

    def _serve(self) -> None:
        conn, _ = self.listener.accept()
        with conn:
            self.requests.append(conn.recv(65536))
            for chunk in self._chunks:
                conn.sendall(chunk)
            if self._should_hang:
                self.client_finished.wait(WAIT_TIMEOUT_S)


@contextmanager
def scripted_server(
    tmp_path: Path, *chunks: bytes, should_hang: bool = False
) -> Iterator[ScriptedServer]:
    server = ScriptedServer(tmp_path / "s", chunks, should_hang=should_hang)
    server.thread.start()
    try:
        yield server
    finally:
        server.client_finished.set()
        server.thread.join(10)
        server.listener.close()


def test_get_returns_the_parsed_body_time_and_version(tmp_path: Path) -> None:
    with scripted_server(
        tmp_path, RESPONSE_HEAD + b"Content-Length: 9\r\n", b"\r\n", b'{"a":', b"[1]}"
    ) as server:
        reply = Client(server.path, 5).get("/status?a=1")
    assert (reply.value, reply.at, reply.version) == ({"a": [1]}, "2026-01-01T00:00:00Z", "1")
    assert server.requests[0].startswith(b"GET /v1/status?a=1 HTTP/1.0\r\nHost: dnslb\r\n")


def test_stale_response_is_shown_with_a_note(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    stale_response = (
        RESPONSE_HEAD + b"Dnslb-Stale: no leader is known\r\nContent-Length: 2\r\n\r\n[]"
    )
    with scripted_server(tmp_path, stale_response) as server:
        assert main(["--socket", server.path, "--json", "changes"]) == 0
    captured = capsys.readouterr()
    assert captured.out == "[]\n"
    assert captured.err == "this data may be out of date: no leader is known\n"


@pytest.mark.parametrize("command", ["changes", "availability", "events"])
def test_missing_data_note_is_printed_to_stderr(
    command: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    body = b"" if command == "events" else b"[]"
    response = RESPONSE_HEAD + b"Dnslb-Missing: could not query m2\r\n\r\n" + body
    with scripted_server(tmp_path, response) as server:
        assert main(["--socket", server.path, "--json", command, "--since", "1h"]) == 0
    captured = capsys.readouterr()
    assert captured.out.split() == [body.decode()] * bool(body)
    assert captured.err == "could not query m2\n"


def test_watch_shows_the_missing_data_note_above_the_page(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(seconds: float) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(time, "sleep", interrupt)
    with scripted_server(
        tmp_path, RESPONSE_HEAD + b"Dnslb-Missing: could not query m2\r\n\r\n[]"
    ) as server:
        assert main(["--socket", server.path, "availability", "--watch"]) == 130
    captured = capsys.readouterr()
    assert captured.out.splitlines()[1:3] == ["could not query m2", ""]
    assert not captured.err


def test_post_sends_a_json_body(tmp_path: Path) -> None:
    with scripted_server(tmp_path, RESPONSE_HEAD, b"\r\n{}") as server:
        assert Client(server.path, 5).post("/commands", {"kind": "sync"}).value == {}
    assert server.requests[0].endswith(b'Content-Length: 15\r\n\r\n{"kind":"sync"}')


@pytest.mark.parametrize(
    ("chunks", "message"),
    [
        ((), "closed the connection without a response"),
        ((b"SSH-2.0-x\r\n",), "sent a response that is not HTTP"),
        ((b"HTTP/1.1 OK\r\n\r\n",), "sent a response that is not HTTP"),
        ((b"HTTP/1.1 200 OK\r\n\r\n{}",), "is not dnslb"),
        ((RESPONSE_HEAD,), "malformed response"),
        ((RESPONSE_HEAD, b"\r\n"), "malformed response"),
        ((RESPONSE_HEAD, b"\r\n", b'{"a":'), "malformed response"),
        ((RESPONSE_HEAD, b"Content-Length: 9\r\n\r\n{}"), "sent a truncated response"),
        ((RESPONSE_HEAD, b"\r\n17"), "unexpected type"),
        ((RESPONSE_HEAD, b"\r\n\xff"), "malformed response"),
    ],
)
def test_truncated_response_is_an_error(
    tmp_path: Path, chunks: tuple[bytes, ...], message: str
) -> None:
    with scripted_server(tmp_path, *chunks) as server, pytest.raises(Broken) as exc_info:
        Client(server.path, 5).get("/status")
    assert message in str(exc_info.value)
    assert server.path in str(exc_info.value)
    assert exc_info.value.exit_code == 3


def test_request_to_a_hanging_daemon_times_out(tmp_path: Path) -> None:
    with (
        scripted_server(tmp_path, should_hang=True) as server,
        pytest.raises(Broken, match=r"within 0\.05 s"),
    ):
        Client(server.path, 0.05).get("/status")


def test_response_that_stalls_midway_times_out(tmp_path: Path) -> None:
    with (
        scripted_server(tmp_path, RESPONSE_HEAD, b"\r\n{", should_hang=True) as server,
        pytest.raises(Broken, match="did not respond"),
    ):
        Client(server.path, 0.05).get("/status")


def test_lost_command_response_is_reported_as_unknown_outcome(tmp_path: Path) -> None:
    with (
        scripted_server(tmp_path) as server,
        pytest.raises(Unreached, match="may or may not have been executed"),
    ):
        Client(server.path, 5).post("/commands", {})


@pytest.mark.parametrize(
    ("response", "error", "message"),
    [
        (b'409 C\r\n\r\n{"error":"no, since","kind":"refused"}', Refused, "no, since"),
        (b'503 C\r\n\r\n{"error":"nobody leads","kind":"no-leader"}', NoLeader, "nobody leads"),
        (b'409 C\r\n\r\n{"ok":false,"sentences":["one","two"]}', Refused, "one; two"),
        (b"413 C\r\n\r\nA body may have at most 9 bytes.\n", Refused, "at most 9 bytes"),
        (b"500 C\r\n\r\n", Refused, "returned HTTP status 500"),
        (b"500 C\r\n\r\n[]", Refused, "returned HTTP status 500"),
    ],
)
def test_error_response_keeps_the_daemon_message(
    tmp_path: Path, response: bytes, error: type[Refused], message: str
) -> None:
    with (
        scripted_server(tmp_path, b"HTTP/1.1 " + response) as server,
        pytest.raises(error) as exc_info,
    ):
        Client(server.path, 5).get("/status")
    assert message in str(exc_info.value)


def test_missing_or_stale_socket_is_reported_as_unreachable(tmp_path: Path) -> None:
    with pytest.raises(Unreached, match="does not exist"):
        Client(str(tmp_path / "none"), 1).get("/status")
    stale_path = tmp_path / "dead"
    with socket.socket(socket.AF_UNIX) as stale_socket:
        stale_socket.bind(str(stale_path))
    with pytest.raises(Unreached, match="connection refused"):
        Client(str(stale_path), 1).get("/status")
    with pytest.raises(Unreached, match="cannot reach the daemon at"):
        Client(str(tmp_path / ("x" * 200)), 1).get("/status")


def test_streamed_lines_are_reassembled_across_chunks(tmp_path: Path) -> None:
    chunks = (RESPONSE_HEAD, b'\r\n{"seq":1}\n{"se', b'q":2}\n', b"\n", b'{"seq":3}\n')
    with scripted_server(tmp_path, *chunks) as server:
        assert [line["seq"] for line in Client(server.path, 5).lines("/events")] == [1, 2, 3]


@pytest.mark.parametrize("last_chunk", [b'{"seq":', b"x\n", b"[]\n"])
def test_truncated_stream_line_is_an_error(tmp_path: Path, last_chunk: bytes) -> None:
    with scripted_server(tmp_path, RESPONSE_HEAD, b'\r\n{"seq":1}\n', last_chunk) as server:
        lines = Client(server.path, 5).lines("/events")
        assert next(lines) == {"seq": 1}
        with pytest.raises(Broken):
            next(lines)


def test_refused_stream_request_raises_the_daemon_message(tmp_path: Path) -> None:
    response = b'HTTP/1.1 400 B\r\n\r\n{"error":"after: a number","kind":"bad-request"}'
    with (
        scripted_server(tmp_path, response) as server,
        pytest.raises(Refused, match="after: a number"),
    ):
        next(Client(server.path, 5).lines("/events"))
