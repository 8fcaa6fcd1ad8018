"""A command is stamped on arrival, and dropped if its client has gone."""

import json
from pathlib import Path

import pytest
import trio

from dnslb.model.command_stamp import Stamp
from dnslb.model.operator_commands import Command, CommandReply
from tests.control.server_harness import raw_get_request, running_server
from tests.patience import WAIT_TIMEOUT_S

NOW = Stamp(7, "3-r2.ab", 100_000_000)


def raw_resume_request(query: str = "") -> bytes:
    body = b'{"kind": "resume"}'
    request_head = f"POST /v1/commands{query} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n"
    return request_head.encode() + body


@pytest.mark.parametrize(
    ("query", "expected_stamp"),
    [
        ("", NOW),
        ("?age_ms=60000", NOW._replace(issued_us=40_000_000)),
        ("?stamp=5_3-r2.ab_-9", Stamp(5, NOW.lease, -9)),
        ("?stamp=5_3-r2.ab_999000000", NOW._replace(revision=5)),
        ("?stamp=5_2-cd_999000000&age_ms=60000", Stamp(5, "2-cd", 999_000_000)),
    ],
)
async def test_command_gets_the_earliest_stamp(
    tmp_path: Path, query: str, expected_stamp: Stamp
) -> None:
    async with running_server(tmp_path / "s") as harness:
        harness.operations.current_stamp = NOW
        assert b" 200 " in await harness.request(raw_resume_request(query))
        stamp_response = json.loads(
            (await harness.request(raw_get_request("/v1/stamp"))).partition(b"\r\n\r\n")[2]
        )
    assert Stamp.from_text(stamp_response["stamp"]) == NOW
    ((command, _),) = harness.operations.commands
    assert command.id
    assert command.stamp is not None
    assert command.stamp[:2] == expected_stamp[:2]
    assert 0 <= expected_stamp.issued_us - command.stamp.issued_us < 30_000_000


@pytest.mark.parametrize("query", ["id=a%0Ab", "stamp=7", "stamp=", "age_ms=-1", "age_ms=nan"])
async def test_invalid_order_parameter_is_rejected_by_name(tmp_path: Path, query: str) -> None:
    async with running_server(tmp_path / "s") as harness:
        response = await harness.request(raw_resume_request(f"?{query}"))
    assert b" 400 " in response
    assert f'"error":"{query.partition("=")[0]}: '.encode() in response
    assert not harness.operations.commands


@pytest.mark.parametrize("hung_method", ["stamp", "perform"])
async def test_command_is_dropped_when_its_client_goes(tmp_path: Path, hung_method: str) -> None:
    entered_event, cancelled_event = trio.Event(), trio.Event()

    async def hang(*_: object) -> None:
        entered_event.set()
        try:
            await trio.sleep_forever()
        finally:
            cancelled_event.set()

    async with running_server(tmp_path / "s") as harness:
        setattr(harness.operations, hung_method, hang)
        with trio.fail_after(WAIT_TIMEOUT_S):
            async with await trio.open_unix_socket(harness.path) as stream:
                await stream.send_all(raw_resume_request())
                await entered_event.wait()
            await cancelled_event.wait()
    assert not harness.operations.commands


async def test_request_that_waited_unread_is_not_run(tmp_path: Path) -> None:
    async with running_server(tmp_path / "s") as harness:
        async with await trio.open_unix_socket(harness.path) as stream:
            await stream.send_all(raw_resume_request())
            stream.socket.close()
        assert b" 200 " in await harness.request(raw_resume_request("?id=second"))
    assert [command.id for command, _ in harness.operations.commands] == ["second"]


async def test_half_closed_client_gets_its_response(tmp_path: Path) -> None:
    async def slow_perform(command: Command, timeout_s: float) -> CommandReply:
        await trio.sleep(0.3)
        return CommandReply(True, ("done",))

    async with running_server(tmp_path / "s") as harness:
        harness.operations.perform = slow_perform  # type: ignore[method-assign]
        async with await trio.open_unix_socket(harness.path) as stream:
            await stream.send_all(raw_resume_request())
            await stream.send_eof()
            assert b'"done"' in b"".join([bytes(chunk) async for chunk in stream])
