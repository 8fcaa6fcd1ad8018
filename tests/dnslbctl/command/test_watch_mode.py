"""``--watch`` redraws on every change, survives daemon restarts, and stops on Ctrl-C."""

import json
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from dnslb.model.views.status import ControllerStatus
from dnslb.net.watchable import Watchable
from dnslbctl.__main__ import main
from dnslbctl.command import watch_mode
from dnslbctl.text import streams
from tests.dnslbctl.daemon import Daemon, running_daemon
from tests.dnslbctl.terminal import TerminalSession
from tests.doubles.operations import ep, make_lb_view, make_log_entry, make_status

UP_STATUS = make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80")))
DOWN_STATUS = make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80", "down")))
LATER_STATUS = make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80")), revision=9)


class ScriptedDaemon:
    """A daemon that starts and stops, with a script that performs its next step at each pause."""

    def __init__(self, path: Path, monkeypatch: pytest.MonkeyPatch, exit_stack: ExitStack) -> None:
        self.path = path
        self._exit_stack = exit_stack
        self._monkeypatch = monkeypatch
        self._daemon: Daemon | None = None
        monkeypatch.setenv("DNSLB_SOCKET", str(path))

    def start(self, status: ControllerStatus = UP_STATUS, *events: str) -> None:
        entries = [make_log_entry(event) for event in events]
        self._daemon = self._exit_stack.enter_context(
            running_daemon(self.path, status, entries=entries)
        )

    def set_status(self, status: ControllerStatus) -> None:
        assert self._daemon is not None
        self._daemon.fake_ops.status = Watchable(status)

    def stop_soon(self) -> None:
        assert self._daemon is not None
        self._daemon.stop_soon()

    def stop(self) -> None:
        self._exit_stack.close()

    def run(self, *args: str, then: list[Callable[[], None]]) -> int:
        remaining_steps = iter(then)

        def sleep(seconds: float) -> None:
            assert seconds > 0
            next(remaining_steps, interrupt)()

        self._monkeypatch.setattr(time, "sleep", sleep)
        return main(args)


def interrupt() -> None:
    raise KeyboardInterrupt


@pytest.fixture
def scripted_daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ScriptedDaemon]:
    with ExitStack() as stack:
        yield ScriptedDaemon(tmp_path / "s", monkeypatch, stack)


def test_a_change_is_printed_below_its_time(
    scripted_daemon: ScriptedDaemon, capsys: pytest.CaptureFixture[str]
) -> None:
    scripted_daemon.start()
    steps = [
        lambda: scripted_daemon.set_status(LATER_STATUS),
        lambda: scripted_daemon.set_status(DOWN_STATUS),
    ]
    assert scripted_daemon.run("endpoints", "--watch", then=steps) == 130
    pages = capsys.readouterr().out.split("--- 2026-01-01 00:00:00Z\n")
    assert [page.count("✓ up") for page in pages] == [0, 1, 0], "an age alone is no change"


def test_advancing_history_alone_is_not_a_change() -> None:
    old_page, new_page = ({"state": "up", "history": text} for text in ("?99", "999"))
    assert watch_mode.without_volatile_fields([old_page]) == watch_mode.without_volatile_fields(
        [new_page]
    )
    decision_pages: list[dict[str, object]] = [{"history": [{"rule": rule}]} for rule in ("a", "b")]
    assert watch_mode.without_volatile_fields(
        decision_pages[0]
    ) != watch_mode.without_volatile_fields(decision_pages[1])


def test_json_has_a_line_for_each_change(
    scripted_daemon: ScriptedDaemon, capsys: pytest.CaptureFixture[str]
) -> None:
    scripted_daemon.start()
    assert (
        scripted_daemon.run(
            "--json", "endpoints", "-w", then=[lambda: scripted_daemon.set_status(DOWN_STATUS)]
        )
        == 130
    )
    json_pages = map(json.loads, capsys.readouterr().out.splitlines())
    assert [page[0]["state"] for page in json_pages] == ["up", "down"]


def test_a_restart_of_the_daemon_is_survived(
    scripted_daemon: ScriptedDaemon, capsys: pytest.CaptureFixture[str]
) -> None:
    scripted_daemon.start()
    steps = [scripted_daemon.stop, lambda: None, lambda: scripted_daemon.start(DOWN_STATUS)]
    assert scripted_daemon.run("endpoints", "--watch", then=steps) == 130
    output = capsys.readouterr()
    assert output.out.count("---") == 2
    assert "✗ down" in output.out
    error_line, recovery_line = output.err.splitlines()
    assert error_line.startswith("dnslbctl: cannot reach the daemon: ")
    assert error_line.endswith("; retrying")
    assert recovery_line == "dnslbctl: the daemon is responding again"


def test_events_resume_after_a_restart(
    scripted_daemon: ScriptedDaemon,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    scripted_daemon.start(UP_STATUS, "one", "one", "two")
    real_print_lines = streams.print_lines

    def print_and_stop(lines: Iterable[str]) -> None:
        (line,) = lines
        real_print_lines([line])
        if line.endswith(("two", "three")):
            scripted_daemon.stop_soon()

    monkeypatch.setattr(streams, "print_lines", print_and_stop)
    steps = [scripted_daemon.stop, lambda: scripted_daemon.start(UP_STATUS, "one", "two", "three")]
    assert scripted_daemon.run("events", "--watch", then=steps) == 130
    output = capsys.readouterr()
    assert [line.split()[-1] for line in output.out.splitlines()] == ["one", "one", "two", "three"]
    assert output.err.count("; retrying\n") == 3


@pytest.mark.parametrize(
    ("args", "exit_code"), [("endpoints", 3), ("why x --at 5m", 2), ("availability --csv", 2)]
)
def test_error_on_the_first_request_exits_immediately(
    scripted_daemon: ScriptedDaemon, args: str, exit_code: int
) -> None:
    assert scripted_daemon.run(*args.split(), "--watch", then=[]) == exit_code


@pytest.mark.slow
def test_at_a_terminal_the_page_is_drawn_in_place(tmp_path: Path) -> None:
    with running_daemon(tmp_path / "s", UP_STATUS) as daemon:
        session = TerminalSession(daemon, "endpoints", "--watch")
        session.wait_for_text("✓ up")
        daemon.fake_ops.status = Watchable(DOWN_STATUS)
        session.wait_for_text("✗ down")
        daemon.stop()
        session.wait_for_text("last updated 2026-01-01 00:00:00Z: cannot reach the daemon")
        session.type_text("q")
        assert session.wait_exit() == 0
    assert session.text.endswith("\x1b[?1049l"), "the shell has its own screen again"
