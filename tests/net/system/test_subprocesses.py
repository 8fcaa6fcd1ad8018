"""Subprocesses end within their timeout, and inherit none of the daemon's secrets."""

import os
from pathlib import Path

import pytest
import trio

from dnslb.model.redaction import command_scrubber
from dnslb.net.system.subprocesses import run_command, safe_environment


async def test_command_gets_stdin_but_no_secrets_and_returns_output_tail() -> None:
    script = "read line; echo first; echo $line $TOKEN >&2; exit 3"
    environment = safe_environment({"PATH": "/usr/bin:/bin", "TOKEN": "s3cret"})
    exit_and_output = await run_command(
        ["sh", "-c", script], 60.0, environment=environment, stdin=b"given\n"
    )
    assert exit_and_output == (3, "first given")


async def test_output_is_masked_before_it_is_cut() -> None:
    scrub = command_scrubber(["curl", "https://chat.example/in/madeup4711madeup4711"])
    output = f"cannot POST /in/madeup4711madeup4711 {'.' * 285}"
    result = await run_command(["cat"], 60.0, stdin=output.encode(), scrub=scrub)
    assert result.output_tail == f"cannot POST *** {'.' * 285}"[-300:]


async def test_command_that_ignores_stdin_does_not_block() -> None:
    assert await run_command(["true"], 60.0, stdin=bytes(1_000_000)) == (0, "")


async def test_timeout_kills_command_and_its_children() -> None:
    exit_and_output = await run_command(["sh", "-c", "echo begun; sleep 1000 & wait"], 0.5)
    assert exit_and_output.exit_code is None


async def test_a_cancelled_command_is_killed(tmp_path: Path) -> None:
    pid_file = tmp_path / "pid"
    script = 'echo $$ > "$0.part"; mv "$0.part" "$0"; exec sleep 1000'
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_command, ["sh", "-c", script, str(pid_file)], 60.0)
        while not pid_file.exists():  # noqa: ASYNC110 - files change without an event
            await trio.sleep(0.01)
        os.kill(int(pid_file.read_text()), 0)
        nursery.cancel_scope.cancel()
    with pytest.raises(ProcessLookupError):
        os.kill(int(pid_file.read_text()), 0)
