"""The daemon's control socket, with real sockets, clients and processes."""

import json
import socket
from pathlib import Path

import pytest
import trio

from dnslb.net.http.server_connection import RejectionReason
from tests.control.server_harness import STATUS, raw_get_request, running_server
from tests.control.user_names import own_user_name
from tests.patience import WAIT_TIMEOUT_S
from tests.programs import require_program


def raw_post_request(path: str, body: bytes) -> bytes:
    head = f"POST {path} HTTP/1.0\r\nHost: x\r\nContent-Length: {len(body)}\r\n\r\n"
    return head.encode() + body


async def test_both_http_versions_are_served(tmp_path: Path) -> None:
    async with running_server(tmp_path / "s") as control:
        for version in ("1.0", "1.1"):
            head, _, body = (
                await control.request(raw_get_request("/v1/status", version))
            ).partition(b"\r\n\r\n")
            assert b" 200 " in head
            assert b"dnslb-version: 0.1.0" in head.lower()
            assert json.loads(body)["instance_id"] == "here"
        _, _, body = (await control.request(raw_get_request("/v1/endpoints"))).partition(
            b"\r\n\r\n"
        )
        assert len(json.loads(body)) == 2


async def test_curl_works(tmp_path: Path) -> None:
    curl = require_program("curl")
    async with running_server(tmp_path / "s") as control:
        command = [
            curl,
            "-sS",
            "--fail",
            "--unix-socket",
            str(control.path),
            "http://x/v1/endpoints",
        ]
        result = await trio.run_process(command, capture_stdout=True, capture_stderr=True)
        assert len(json.loads(result.stdout)) == 2
        command = [curl, "-sS", "-i", "--unix-socket", str(control.path), "http://x/v1/nothing"]
        result = await trio.run_process(command, capture_stdout=True, capture_stderr=True)
        assert b'{"error":"unknown path /v1/nothing' in result.stdout


async def test_command_author_comes_from_socket_peer_credentials(tmp_path: Path) -> None:
    async with running_server(tmp_path / "s") as control:
        response = await control.request(raw_post_request("/v1/commands", b'{"kind":"sync"}'))
        assert response.endswith(b'{"ok":true,"sentences":["done"]}\n')
        assert control.operations.commands[0][0].by == own_user_name()


async def test_malformed_requests_are_rejected_and_server_keeps_serving(tmp_path: Path) -> None:
    async with running_server(tmp_path / "s") as control:
        oversized_request = (
            b"POST /v1/commands HTTP/1.1\r\nHost: x\r\nContent-Length: 999999999\r\n\r\n"
        )
        assert b" 413 " in await control.request(oversized_request)
        assert b" 400 " in await control.request(raw_post_request("/v1/commands", b"[" * 10_000))
        assert b" 400 " in await control.request(b"\x00\xff garbage\r\n\r\n")
        assert b" 431 " in await control.request(b"GET /" + b"a" * 100_000)
        assert b" 200 " in await control.request(raw_get_request("/v1/status"))
        assert control.server.stats.rejections[RejectionReason.BODY_SIZE] == 1
        assert control.operations.commands == []


@pytest.mark.slow
async def test_stalled_watcher_does_not_block_other_clients(tmp_path: Path) -> None:
    async with running_server(tmp_path / "s") as control:
        stalled_stream = await trio.open_unix_socket(control.path)
        await stalled_stream.send_all(raw_get_request("/v1/watch", "1.1"))
        with trio.fail_after(WAIT_TIMEOUT_S):
            for _ in range(50):
                control.operations.set_status(STATUS)
                assert b" 200 " in await control.request(raw_get_request("/v1/status"))
        await stalled_stream.aclose()


async def test_shutdown_ends_streams_and_unlinks_socket(tmp_path: Path) -> None:
    async with running_server(tmp_path / "s") as control:
        async with await trio.open_unix_socket(control.path) as stream:
            await stream.send_all(raw_get_request("/v1/watch", "1.1"))
            stream_data = bytes(await stream.receive_some())
            control.server.shutdown()
            with trio.fail_after(WAIT_TIMEOUT_S):
                async for chunk in stream:
                    stream_data += bytes(chunk)
            assert b"event: snapshot" in stream_data
            assert stream_data.endswith(b"0\r\n\r\n"), "the stream was cut off, not ended"
        assert not control.path.exists()


@pytest.mark.slow
async def test_a_client_that_leaves_frees_its_stream(tmp_path: Path) -> None:
    async with running_server(tmp_path / "s") as control:
        for _ in range(100):  # more than may watch at once
            async with await trio.open_unix_socket(control.path) as stream:
                await stream.send_all(raw_get_request("/v1/watch", "1.1"))
                assert b" 200 " in bytes(await stream.receive_some(64))
                stream.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\0" * 8)
            with trio.fail_after(WAIT_TIMEOUT_S):
                while control.server.stats.open_conns:  # noqa: ASYNC110  # the server has no event
                    await trio.sleep(0.001)
