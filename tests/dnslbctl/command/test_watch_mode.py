"""``--watch`` redraws on every change, survives daemon restarts, and stops on Ctrl-C."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from dnslb.model.views.status import Status
from dnslb.net.watchable import Watchable
from dnslbctl.__main__ import main
from dnslbctl.command import watch_mode
from dnslbctl.text import streams
from tests.dnslbctl.daemon import Daemon, running_daemon
from tests.dnslbctl.terminal import TerminalSession
from tests.doubles.operations import entry, ep, lb, make_status

UP = make_status(lb("www.example.org", ep("tcp://192.0.2.1:80")))
DOWN = make_status(lb("www.example.org", ep("tcp://192.0.2.1:80", "down")))
AGED = make_status(lb("www.example.org", ep("tcp://192.0.2.1:80")), revision=9)


class ScriptedDaemon:
    """A daemon that starts and stops, with a script that performs its next step at each pause."""

    def __init__(self, path: Path, monkeypatch: pytest.MonkeyPatch, daemons: ExitStack) -> None:
        self.path = path
        self._daemons = daemons
        self._monkeypatch = monkeypatch
        self._running: Daemon | None = None
        monkeypatch.setenv("DNSLB_SOCKET", str(path))

    def start(self, status: Status = UP, *events: str) -> None:
        entries = [entry(event) for event in events]
        self._running = self._daemons.enter_context(
            running_daemon(self.path, status, entries=entries)
        )

    def show(self, status: Status) -> None:
        assert self._running is not None
        self._running.fake_ops.status = Watchable(status)

    def stop_soon(self) -> None:
        assert self._running is not None
        self._running.stop_soon()

    def stop(self) -> None:
        self._daemons.close()

    def run(self, *words: str, then: list[Callable[[], None]]) -> int:
        happens = iter(then)

        def sleep(seconds: float) -> None:
            assert seconds > 0
            next(happens, interrupt)()

        self._monkeypatch.setattr(time, "sleep", sleep)
        return main(words)


def interrupt() -> None:
    raise KeyboardInterrupt


@pytest.fixture
def scripted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ScriptedDaemon]:
    with ExitStack() as daemons:
        yield ScriptedDaemon(tmp_path / "s", monkeypatch, daemons)


def test_a_change_is_printed_below_its_time(
    scripted: ScriptedDaemon, capsys: pytest.CaptureFixture[str]
) -> None:
    scripted.start()
    then = [lambda: scripted.show(AGED), lambda: scripted.show(DOWN)]
    assert scripted.run("endpoints", "--watch", then=then) == 130
    pages = capsys.readouterr().out.split("--- 2026-01-01 00:00:00Z\n")
    assert [page.count("✓ up") for page in pages] == [0, 1, 0], "an age alone is no change"


def test_advancing_history_alone_is_not_a_change() -> None:
    before, after = ({"state": "up", "history": text} for text in ("?99", "999"))
    assert watch_mode.without_ages([before]) == watch_mode.without_ages([after])
    decided: list[dict[str, object]] = [{"history": [{"rule": rule}]} for rule in ("a", "b")]
    assert watch_mode.without_ages(decided[0]) != watch_mode.without_ages(decided[1])


def test_json_has_a_line_for_each_change(
    scripted: ScriptedDaemon, capsys: pytest.CaptureFixture[str]
) -> None:
    scripted.start()
    assert scripted.run("--json", "endpoints", "-w", then=[lambda: scripted.show(DOWN)]) == 130
    values = map(json.loads, capsys.readouterr().out.splitlines())
    assert [value[0]["state"] for value in values] == ["up", "down"]


def test_a_restart_of_the_daemon_is_survived(
    scripted: ScriptedDaemon, capsys: pytest.CaptureFixture[str]
) -> None:
    scripted.start()
    then = [scripted.stop, lambda: None, lambda: scripted.start(DOWN)]
    assert scripted.run("endpoints", "--watch", then=then) == 130
    said = capsys.readouterr()
    assert said.out.count("---") == 2
    assert "✗ down" in said.out
    lost, found = said.err.splitlines()
    assert lost.startswith("dnslbctl: cannot reach the daemon: ")
    assert lost.endswith("; retrying")
    assert found == "dnslbctl: the daemon is responding again"


def test_events_resume_after_a_restart(
    scripted: ScriptedDaemon, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    scripted.start(UP, "one", "one", "two")
    show = streams.print_lines

    def show_and_stop(lines: Iterable[str]) -> None:
        (line,) = lines
        show([line])
        if line.endswith(("two", "three")):
            scripted.stop_soon()

    monkeypatch.setattr(streams, "print_lines", show_and_stop)
    then = [scripted.stop, lambda: scripted.start(UP, "one", "two", "three")]
    assert scripted.run("events", "--watch", then=then) == 130
    said = capsys.readouterr()
    assert [line.split()[-1] for line in said.out.splitlines()] == ["one", "one", "two", "three"]
    assert said.err.count("; retrying\n") == 3


@pytest.mark.parametrize(
    ("words", "code"), [("endpoints", 3), ("why x --at 5m", 2), ("availability --csv", 2)]
)
def test_error_on_the_first_request_exits_immediately(
    scripted: ScriptedDaemon, words: str, code: int
) -> None:
    assert scripted.run(*words.split(), "--watch", then=[]) == code


def test_at_a_terminal_the_page_is_drawn_in_place(tmp_path: Path) -> None:
    with running_daemon(tmp_path / "s", UP) as daemon:
        screen = TerminalSession(daemon, "endpoints", "--watch")
        screen.wait_for("✓ up")
        daemon.fake_ops.status = Watchable(DOWN)
        screen.wait_for("✗ down")
        daemon.stop()
        screen.wait_for("last updated 2026-01-01 00:00:00Z: cannot reach the daemon")
        screen.type("q")
        assert screen.finish() == 0
    assert screen.text.endswith("\x1b[?1049l"), "the shell has its own screen again"
