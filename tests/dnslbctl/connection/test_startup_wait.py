"""How dnslbctl waits for a daemon that has not evaluated all of its names yet."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from dnslb.model.views.status import ControllerStatus
from dnslbctl.connection import startup_wait
from tests.dnslbctl.daemon import Daemon, running_daemon
from tests.dnslbctl.members import CliRunner
from tests.doubles.operations import ep, make_lb_view, make_status

ADDRESS = "192.0.2.1"
COMPLETE = make_status(make_lb_view("www.example.org", ep(f"tcp://{ADDRESS}:80")))
STARTING = replace(make_status(), unevaluated_count=300, gate="DNS updates wait")
DRAIN = ("drain", ADDRESS, "--reason", "test")


@pytest.fixture
def daemon(tmp_path: Path, cli: CliRunner, monkeypatch: pytest.MonkeyPatch) -> Iterator[Daemon]:
    """A starting daemon, which ``cli`` finds."""
    monkeypatch.setattr("dnslb.control.startup_wait.QUERY_WAIT_S_MAX", 0.0)
    monkeypatch.setenv("DNSLB_SOCKET", str(tmp_path / "s"))
    with running_daemon(tmp_path / "s", STARTING) as running:
        yield running


@pytest.mark.parametrize(
    ("command", "expected_text"),
    [
        (("status", "--check"), "no action required"),
        (("endpoints",), ADDRESS),
        (("why", "www.example.org"), ADDRESS),
        (DRAIN, "done"),
    ],
)
def test_command_succeeds_once_the_daemon_has_all_names(
    daemon: Daemon,
    cli: CliRunner,
    monkeypatch: pytest.MonkeyPatch,
    command: tuple[str, ...],
    expected_text: str,
) -> None:
    pauses_s: list[float] = []

    def finish_starting(pause_s: float) -> None:
        pauses_s.append(pause_s)
        daemon.set_status(COMPLETE)

    monkeypatch.setattr(startup_wait, "time", SimpleNamespace(sleep=finish_starting))

    exit_code, stdout, stderr = cli.ctl(*command)

    assert (exit_code, stderr, len(pauses_s)) == (0, "", 1)
    assert expected_text in stdout


@pytest.mark.parametrize(
    ("command", "expected_text"),
    [
        (("status", "--check"), "still starting: dnslb has evaluated 0 of 300 names"),
        (("endpoints",), "still starting, and has yet to evaluate 300 names"),
        (DRAIN, "still starting, and has yet to evaluate 300 names"),
    ],
)
def test_command_fails_if_the_daemon_is_still_starting_at_the_timeout(
    daemon: Daemon,
    cli: CliRunner,
    monkeypatch: pytest.MonkeyPatch,
    command: tuple[str, ...],
    expected_text: str,
) -> None:
    monkeypatch.setattr(startup_wait, "POLL_INTERVAL_S", 3600.0)  # Longer than any timeout.

    exit_code, stdout, stderr = cli.ctl(*command)

    assert exit_code == 1
    assert expected_text in stdout + stderr
    assert daemon.fake_ops.commands == []


@pytest.mark.parametrize(
    ("command", "expected_text"),
    [(("status",), "[STARTING]"), (("pause", "--reason", "test"), "done")],
)
def test_status_and_pause_do_not_wait(
    daemon: Daemon, cli: CliRunner, command: tuple[str, ...], expected_text: str
) -> None:
    exit_code, stdout, _ = cli.ctl(*command)
    assert exit_code == 0
    assert expected_text in stdout


UNCHECKED_LB = make_lb_view("www.example.org", ep(f"tcp://{ADDRESS}:80"), state="unknown")
each_unchecked_status = pytest.mark.parametrize(
    "status",
    [
        make_status(UNCHECKED_LB),
        make_status(replace(UNCHECKED_LB, state="degraded", awaits_page_checks=True)),
    ],
)


@each_unchecked_status
def test_check_waits_for_the_first_results(
    daemon: Daemon, cli: CliRunner, monkeypatch: pytest.MonkeyPatch, status: ControllerStatus
) -> None:
    pauses_s: list[float] = []

    def finish_checks(pause_s: float) -> None:
        pauses_s.append(pause_s)
        daemon.set_status(COMPLETE)

    daemon.set_status(status)
    monkeypatch.setattr(startup_wait, "time", SimpleNamespace(sleep=finish_checks))

    assert (cli.ctl("status", "--check")[0], len(pauses_s)) == (0, 1)


@each_unchecked_status
def test_check_fails_without_the_first_results(
    daemon: Daemon, cli: CliRunner, monkeypatch: pytest.MonkeyPatch, status: ControllerStatus
) -> None:
    daemon.set_status(status)
    monkeypatch.setattr(startup_wait, "POLL_INTERVAL_S", 3600.0)  # Longer than any timeout.

    exit_code, stdout, _ = cli.ctl("status", "--check")

    assert exit_code == 1
    assert "still starting: waiting for the first check results of 1 name" in stdout
