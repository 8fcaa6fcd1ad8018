"""`drain --at` and `clear --at` on the command line, and a scheduled drain in the views."""

import json
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from dnslb.api.codec import to_time
from dnslb.errors import CommandRefused
from dnslb.model.operator_commands import Command, CommandReply
from dnslbctl.__main__ import main
from tests.dnslbctl.shared_servers import ServedController, named_servers, serving
from tests.doubles.operations import NOW_WALL

type Output = pytest.CaptureFixture[str]
START = to_time(int(time.time()) + 86400)
DRAIN_OPTIONS = ["--reason", "kernel", "--for", "2h", "--at", START]


@pytest.fixture
def served(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ServedController]:
    sim = named_servers()
    sim.command("drain", "web2", starts_wall=NOW_WALL + 7200, expires_wall=NOW_WALL + 9000)
    with serving(sim, tmp_path / "s") as controller:
        monkeypatch.setenv("DNSLB_SOCKET", str(controller.daemon.path))
        yield controller


def test_start_is_sent_with_drain_and_clear(served: ServedController, capsys: Output) -> None:
    assert main(["drain", "web1", *DRAIN_OPTIONS]) == 0
    assert main(["clear", "web1", "--at", START]) == 0
    assert [to_time(command.starts_wall or 0) for command in served.commands] == [START, START]
    assert "cached answers" not in capsys.readouterr().out


@pytest.mark.parametrize(
    ("options", "error"),
    [
        (["--at", "tonight"], "--at: invalid time 'tonight'"),
        (["--wait"], "--wait and --at cannot be combined"),
        (["--no-keep-others"], "always keeps other overrides"),
        (["--at", "2020-01-01T00:00Z"], "is in the past"),
    ],
)
def test_invalid_schedule_runs_nothing(
    served: ServedController, capsys: Output, options: list[str], error: str
) -> None:
    assert main(["drain", "web1", *DRAIN_OPTIONS, *options]) != 0
    assert error in capsys.readouterr().err
    assert served.commands == []


def test_batch_that_fails_halfway_says_how_to_cancel_the_rest(
    served: ServedController, capsys: Output
) -> None:
    async def perform(command: Command, timeout_s: float) -> CommandReply:
        if command.subjects == ("web3",):
            raise CommandRefused("too many scheduled drains")
        return CommandReply(True, ("recorded",))

    served.daemon.fake_ops.perform = perform
    assert main(["drain", "web1", "web3", *DRAIN_OPTIONS]) == 1
    assert f"run dnslbctl clear web1 --reason kernel --at {START}" in capsys.readouterr().err


def test_colleagues_see_the_drain(served: ServedController, capsys: Output) -> None:
    main(["status"])
    assert "drain of web2 at 02:00Z (in 2h00m) for 30m00s, by kim: test" in capsys.readouterr().out
    main(["servers", "--json"])
    servers = json.loads(capsys.readouterr().out)
    assert {s["address"] for s in servers if "scheduled_drain" in s} == {"192.0.2.2", "2001:db8::2"}
    main(["servers", "web2"])
    assert "drain at 2026-01-01T02:00Z, by kim" in capsys.readouterr().out
