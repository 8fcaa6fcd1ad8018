"""dnslbctl as a program: its output streams and exit codes, with pipes and terminals."""

import io
import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from dnslb.errors import CommandRefused, NoLeader
from dnslb.model.election.cluster import ClusterView
from dnslb.model.operator_commands import Command, CommandReply
from dnslbctl import cli
from dnslbctl.__main__ import main
from dnslbctl.connection.session import CommandSession
from dnslbctl.usage.raft_usage import (
    DNSLBCTL_PREFIX,
    RAFTADMIN_PREFIX,
    RaftUsageError,
    parse_raft_command,
)
from tests.dnslbctl.daemon import Daemon, running_daemon
from tests.dnslbctl.terminal import TerminalSession, child_environ
from tests.doubles.operations import (
    NOW_WALL,
    ep,
    make_alert,
    make_change,
    make_lb_view,
    make_log_entry,
    make_status,
)
from tests.patience import WAIT_TIMEOUT_S, poll_attempts

STATUS = make_status(
    make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"), ep("tcp://192.0.2.2:80", "down")),
    make_lb_view("api.example.org", ep("tcp://192.0.2.1:80")),
    changes=(make_change(), make_change("old", state="applied", applied_wall=NOW_WALL - 9999)),
    attention=(make_alert(),),
)


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[Daemon]:
    with running_daemon(
        tmp_path / "s", STATUS, entries=(make_log_entry("one"), make_log_entry("two"))
    ) as test_daemon:
        yield test_daemon


def run_ctl(daemon: Daemon | None, *args: str) -> subprocess.CompletedProcess[str]:
    """Like `run_ctl_process`, but in this process, because starting one is slow."""
    streams = [io.TextIOWrapper(io.BytesIO(), "utf-8") for _ in range(3)]
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("DNSLB_SOCKET", raising=False)
        if daemon:
            patch.setenv("DNSLB_SOCKET", str(daemon.path))
        for name, stream in zip(("stdin", "stdout", "stderr"), streams, strict=True):
            patch.setattr(sys, name, stream)
        exit_code = main(args)
    outputs = []
    for stream in streams[1:]:
        stream.flush()
        outputs.append(stream.buffer.getvalue().decode())  # type: ignore[attr-defined]
    return subprocess.CompletedProcess(args, exit_code, *outputs)


def run_ctl_process(
    daemon: Daemon | None, *args: str, **extra_vars: str
) -> subprocess.CompletedProcess[str]:
    socket_env = {"DNSLB_SOCKET": str(daemon.path)} if daemon else {}
    return subprocess.run(
        [sys.executable, "-m", "dnslbctl", *args],
        env=child_environ(**socket_env, **extra_vars),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=WAIT_TIMEOUT_S,
        check=False,
    )


def ctl_stdout(daemon: Daemon, *args: str) -> str:
    result = run_ctl(daemon, *args)
    assert (result.returncode, result.stderr) == (0, "")
    return result.stdout


def ctl_json(daemon: Daemon, *args: str) -> Any:
    return json.loads(ctl_stdout(daemon, "--json", *args))


def test_read_only_commands_print_the_daemon_state(daemon: Daemon) -> None:
    assert "ACTION REQUIRED" in ctl_stdout(daemon, "status")
    assert "here (here)" in ctl_stdout(daemon, "members")
    assert ctl_stdout(daemon, "endpoints").count("  192.0.2.") == 3
    assert ctl_stdout(daemon, "--lb", "api.example.org", "endpoints").count("  192.0.2.") == 1
    assert "c0ffee01" in ctl_stdout(daemon, "changes")
    assert "old" not in ctl_stdout(daemon, "changes")
    assert "old" in ctl_stdout(daemon, "changes", "--all")
    assert ctl_stdout(daemon, "overrides") == "no active overrides, pauses or approvals\n"
    assert "in DNS   192.0.2.1\n" in ctl_stdout(daemon, "why", "WWW.example.org.")
    assert "as of" in ctl_stdout(daemon, "why", "www.example.org", "--at", "5m")
    assert ctl_stdout(daemon, "events").splitlines()[1].endswith("two")


def test_json_output_is_the_daemon_response(daemon: Daemon) -> None:
    assert ctl_json(daemon, "status")["instance_id"] == "here"
    assert [e["lb"] for e in ctl_json(daemon, "endpoints")] == [
        *["www.example.org"] * 2,
        "api.example.org",
    ]
    assert ctl_json(daemon, "members")[0]["self"] is True
    assert len(ctl_json(daemon, "changes", "--all")) == 2
    assert ctl_json(daemon, "why", "www.example.org")["rule"] == "verdict"
    lines = ctl_stdout(daemon, "--json", "events").splitlines()
    assert [json.loads(line)["message"] for line in lines] == ["one", "two"]


def test_status_check_exits_nonzero_on_alert_or_missing_leader(daemon: Daemon) -> None:
    result = run_ctl(daemon, "status", "--check")
    assert (result.returncode, result.stderr) == (1, "")
    assert "CRITICAL" in result.stdout
    daemon.fake_ops.members = ClusterView("candidate", 1, None, ())
    assert run_ctl(daemon, "status", "--check").returncode == 4
    assert run_ctl(daemon, "status").returncode == 0


def test_status_check_exits_with_0_when_no_action_is_required(tmp_path: Path) -> None:
    with running_daemon(tmp_path / "s", make_status(attention=(make_alert("info"),))) as daemon:
        result = run_ctl(daemon, "status", "--check")
    assert (result.returncode, result.stdout) == (0, "✓ no action required\n")


@pytest.mark.parametrize(
    ("command_line", "command"),
    [
        ("pause --reason move --for 1h", Command("pause", (), "", "move", None, NOW_WALL + 3600)),
        ("pause example.org --reason m", Command("pause", ("example.org",), "", "m")),
        ("approve a b", Command("approve", ("a", "b"), "")),
        ("drop a", Command("drop", ("a",), "")),
        ("release old.org", Command("release", ("old.org",), "")),
        ("release old.org --delete", Command("release", ("old.org",), "", delete=True)),
        ("sync", Command("sync", (), "")),
        ("resume", Command("resume", (), "")),
        (
            "drain 192.0.2.2 --reason r --for 90",
            Command("drain", ("192.0.2.2",), "", "r", None, NOW_WALL + 90),
        ),
        (
            "force-up 192.0.2.2:80 --reason r --for forever",
            Command("force-up", ("192.0.2.2:80",), "", "r"),
        ),
        ("undrain 192.0.2.2", Command("clear", ("192.0.2.2",), "")),
        (
            "--yes --lb api.example.org drain 192.0.2.1 --reason r",
            Command("drain", ("192.0.2.1",), "", "r", "api.example.org", is_confirmed=True),
        ),
    ],
)
def test_commands_arrive_as_they_were_given(
    daemon: Daemon, command_line: str, command: Command
) -> None:
    assert "done" in ctl_stdout(daemon, *command_line.split()).splitlines()
    ((received_command, timeout_s),) = daemon.fake_ops.commands
    assert timeout_s == 30.0
    assert received_command.keep_others == (command.kind in ("drain", "force-up", "force-down"))
    assert structs.replace(received_command, keep_others=False) == Command(
        command.kind,
        command.subjects,
        received_command.by,
        command.reason,
        command.lb,
        command.expires_wall,
        command.is_confirmed,
        command.delete,
        for_s=command.expires_wall and command.expires_wall - NOW_WALL,
        id=received_command.id,
    )


def test_a_command_that_waits_is_repeated_when_the_leader_changes(daemon: Daemon) -> None:
    operations, reply = daemon.fake_ops, daemon.fake_ops.command_reply
    operations.command_reply = NoLeader("this instance does not lead any more")

    def restore_leader() -> None:
        for _ in poll_attempts(WAIT_TIMEOUT_S):
            if operations.commands:
                break
        operations.command_reply = reply

    election_thread = threading.Thread(target=restore_leader)
    election_thread.start()
    assert ctl_stdout(daemon, "drain", "192.0.2.2", "--reason", "r", "--wait").endswith("done\n")
    election_thread.join()
    commands = [command for command, _ in operations.commands]
    assert len(commands) >= 2
    assert all(command.wait for command in commands)
    assert all(100 < timeout_s <= 600 for _, timeout_s in operations.commands)


def test_all_matching_endpoints_are_listed_before_the_command_runs(daemon: Daemon) -> None:
    assert ctl_stdout(daemon, "drain", "192.0.2.1", "--reason", "r").splitlines() == [
        "192.0.2.1 matches 2 endpoints:",
        "  www.example.org  192.0.2.1",
        "  api.example.org  192.0.2.1",
        "done",
        (
            "clients may still use cached answers; before you stop the server, check dnslbctl "
            "servers or add --wait"
        ),
    ]


def test_unknown_endpoint_is_an_error_and_sends_no_command(daemon: Daemon) -> None:
    result = run_ctl(daemon, "drain", "192.0.2.9", "--reason", "r")
    assert (result.returncode, result.stdout, daemon.fake_ops.commands) == (1, "", [])
    assert result.stderr == (
        "dnslbctl: no endpoint matches 192.0.2.9; dnslbctl endpoints lists them\n"
    )


def test_load_balancer_name_is_rejected_where_an_endpoint_is_expected(daemon: Daemon) -> None:
    daemon.fake_ops.command_reply = CommandRefused("no endpoint is called www.example.org")
    for command_line in ("drain www.example.org --reason r", "clear www.example.org --wait"):
        result = run_ctl(daemon, *command_line.split())
        assert (result.returncode, result.stdout) == (1, "")
        assert (
            f"is a load balancer, but {command_line.split()[0]} takes an endpoint" in result.stderr
        )


def test_empty_endpoint_argument_is_a_usage_error() -> None:
    result = run_ctl(None, "drain", "", "--reason", "r")
    assert (result.returncode, result.stdout) == (2, "")
    assert "drain requires an endpoint" in result.stderr


def test_the_timeout_is_not_waited_for_twice() -> None:
    invocation = cli.parse_args(["--socket", "/s", "--timeout", "2m", "sync"])
    assert CommandSession(invocation).client().timeout_s == 120.0, "while one looks"
    assert CommandSession(invocation).command_client().timeout_s == 10.0, (
        "after two minutes for the command"
    )


def test_resume_prints_only_the_reply_of_the_daemon(daemon: Daemon) -> None:
    """The reply already lists the changes that will be written."""
    assert ctl_stdout(daemon, "resume") == "done\n"


def test_refusal_is_printed_escaped_to_stderr(daemon: Daemon) -> None:
    daemon.fake_ops.command_reply = CommandRefused("that is the last \x1b[2J living endpoint")
    result = run_ctl(daemon, "sync")
    assert (result.returncode, result.stdout) == (1, "")
    assert result.stderr == "dnslbctl: that is the last \\x1b[2J living endpoint\n"
    daemon.fake_ops.command_reply = CommandReply(False, ("the provider did not take it in time",))
    assert run_ctl(daemon, "--json", "sync").returncode == 1


def test_command_without_a_leader_exits_with_4(daemon: Daemon) -> None:
    daemon.fake_ops.members = ClusterView("candidate", 1, None, ())
    result = run_ctl(daemon, "sync")
    assert (result.returncode, result.stdout) == (4, "")
    assert "no leader is known" in result.stderr


def test_raft_command_on_a_singleton_prints_the_daemon_error(daemon: Daemon) -> None:
    result = run_ctl(daemon, "raft", "leader")
    assert (result.returncode, result.stdout) == (1, "")
    assert result.stderr == ("dnslbctl: leader: this instance is a singleton and has no members\n")


@pytest.mark.parametrize(
    ("command_line", "exit_code", "expected_error"),
    [
        (
            "",
            1,
            "the interactive console requires a terminal; use dnslbctl status",
        ),
        ("statsu", 2, "did you mean status?"),
        ("drain x", 2, "usage: dnslbctl [options] drain ENDPOINT... --reason R [--for D]"),
        ("raft", 2, "Usage: dnslbctl raft <command> <args...>\nCommands: add_nonvoter, add_voter,"),
        ("raft add_voter b", 2, "Usage: dnslbctl raft add_voter <id> <address> [previous_index]"),
        ("raft nonsense", 2, "Unknown command 'nonsense'"),
        ("raft recover", 2, "on its host: dnslb raft recover --config FILE"),
        ("raft --leader multi:///127.0.0.1:1 leader", 3, "kubectl exec"),
        ("--address 127.0.0.1:1 status", 3, "is that member running?"),
        ("--socket /nonexistent/s status", 3, "socket /nonexistent/s does not exist"),
        ("completion tcsh", 2, "unsupported shell 'tcsh'; expected one of bash, zsh, fish"),
    ],
)
def test_errors_without_a_daemon_have_a_message_and_exit_code(
    command_line: str, exit_code: int, expected_error: str
) -> None:
    result = run_ctl(None, *command_line.split())
    assert (result.returncode, result.stdout) == (exit_code, "")
    assert expected_error in result.stderr
    assert "Traceback" not in result.stderr


@pytest.mark.parametrize("command_line", ["add_voter b 127.0.0.1:1", "remove_server b"])
def test_the_previous_index_may_be_left_out(command_line: str) -> None:
    command, *arguments = command_line.split()
    assert parse_raft_command([command, *arguments], DNSLBCTL_PREFIX) == (
        command,
        [*arguments, "0"],
    )
    assert parse_raft_command([command, *arguments, "7"], DNSLBCTL_PREFIX) == (
        command,
        [*arguments, "7"],
    )
    with pytest.raises(RaftUsageError, match="previous_index"):
        parse_raft_command([command, *arguments], RAFTADMIN_PREFIX)


def test_help_and_version_work_without_a_daemon() -> None:
    assert run_ctl(None, "--help").stdout.startswith("usage: dnslbctl [options] COMMAND")
    assert run_ctl(None, "drain", "-h").stdout.startswith("usage: dnslbctl [options] drain")
    assert run_ctl(None, "--version").stdout.startswith("dnslbctl ")


@pytest.mark.slow
def test_offline_commands_are_delegated_to_dnslb(tmp_path: Path) -> None:
    program = tmp_path / "dnslb"
    program.write_text('#!/bin/sh\necho "$@"\nexit 7\n')
    program.chmod(0o755)
    path = f"{tmp_path}:{os.environ['PATH']}"
    result = run_ctl_process(None, "--json", "config", "convert", "--out", "F.yaml", PATH=path)
    assert (result.returncode, result.stdout) == (7, "config convert --out F.yaml\n")
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    result = run_ctl_process(None, "pki", "init", "-dir", str(tmp_path / "pki"), PATH=path)
    assert (result.returncode, result.stderr) == (0, "")
    assert (tmp_path / "pki" / "ca.key").exists()
    result = run_ctl_process(None, "pki", "init", PATH="/nonexistent")
    assert (result.returncode, result.stdout) == (1, "")
    assert "cannot run dnslb" in result.stderr


# ------------------------------------------------------------------------ pipes and terminals


@pytest.mark.slow
def test_pipe_closed_early_prints_no_error(daemon: Daemon) -> None:
    env = child_environ(DNSLB_SOCKET=str(daemon.path))
    command = f"{sys.executable} -m dnslbctl endpoints"
    result = subprocess.run(
        ["bash", "-c", f"{command} | true; echo ${{PIPESTATUS[0]}}"],
        env=env,
        capture_output=True,
        text=True,
        timeout=WAIT_TIMEOUT_S,
        check=True,
    )
    assert result.stderr == ""
    assert result.stdout.strip() in ("0", "141")


def run_in_shell(daemon: Daemon | None, line: str) -> tuple[int, str]:
    """The exit code of this line of bash, and its standard error."""
    result = subprocess.run(
        ["bash", "-c", line],
        env=child_environ(**({"DNSLB_SOCKET": str(daemon.path)} if daemon else {})),
        capture_output=True,
        text=True,
        timeout=WAIT_TIMEOUT_S,
        check=False,
    )
    return result.returncode, result.stderr


@pytest.mark.slow
@pytest.mark.parametrize("redirection", [">&-", ">/dev/full", "<&- >&-", ">&- 2>&-"])
def test_status_check_exit_code_does_not_depend_on_writable_output(
    tmp_path: Path, redirection: str
) -> None:
    line = f"{sys.executable} -m dnslbctl status --check {redirection}"
    with running_daemon(tmp_path / "s", make_status()) as daemon:
        assert run_in_shell(daemon, line) == (0, "")
        daemon.fake_ops.members = ClusterView("candidate", 1, None, ())
        assert run_in_shell(daemon, line) == (4, "")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "arguments", "exit_code"),
    [
        ("dnslbctl", "-m dnslbctl endpoints", 5),
        ("dnslbctl", "-m dnslbctl --help", 5),
        ("dnslb", "-c 'from dnslb.cli.main import cli; cli()' --version", 1),
    ],
)
def test_closed_stdout_is_ignored_and_full_stdout_is_an_error(
    daemon: Daemon, name: str, arguments: str, exit_code: int
) -> None:
    assert run_in_shell(daemon, f"{sys.executable} {arguments} >&-") == (0, "")
    expected_error = f"{name}: standard output: No space left on device\n"
    assert run_in_shell(daemon, f"{sys.executable} {arguments} >/dev/full") == (
        exit_code,
        expected_error,
    )


@pytest.mark.slow
def test_an_output_without_unicode_gets_ascii(daemon: Daemon) -> None:
    result = run_ctl_process(daemon, "endpoints", PYTHONIOENCODING="ascii")
    assert result.returncode == 0
    assert result.stdout.isascii()
    assert "x down" in result.stdout


@pytest.mark.slow
def test_draining_several_endpoints_prompts_at_a_terminal(daemon: Daemon) -> None:
    for answer, exit_code, command_count in (("n\n", 1, 0), ("\n", 1, 0), ("y\n", 0, 1)):
        session = TerminalSession(daemon, "drain", "192.0.2.1", "--reason", "r")
        session.wait_for_text("drain all of them? [y/N]")
        session.type_text(answer)
        assert session.wait_exit() == exit_code
        assert len(daemon.fake_ops.commands) == command_count
    assert daemon.fake_ops.commands[0][0].is_confirmed is False, "yes to the list is no --yes"


def test_yes_flag_skips_the_prompt_at_a_terminal(daemon: Daemon) -> None:
    session = TerminalSession(daemon, "--yes", "drain", "192.0.2.1", "--reason", "r")
    assert session.wait_exit() == 0
    assert len(daemon.fake_ops.commands) == 1


@pytest.mark.slow
def test_status_is_coloured_at_a_terminal(daemon: Daemon) -> None:
    session = TerminalSession(daemon, "status")
    assert session.wait_exit() == 0
    assert "\x1b[1;31m✗ CRITICAL\x1b[0m" in session.text


def test_events_are_followed_until_the_daemon_stops(daemon: Daemon) -> None:
    session = TerminalSession(daemon, "events", "-f")
    session.wait_for_text("two")
    daemon.emit_event_soon(make_log_entry("three"))
    session.wait_for_text("three")
    daemon.stop_soon()
    session.wait_for_text("the daemon is shutting down")
    assert session.wait_exit() == 1


@pytest.mark.slow
def test_following_events_exits_with_130_on_sigint(daemon: Daemon) -> None:
    session = TerminalSession(daemon, "--json", "events", "-f")
    session.wait_for_text('"message":"two"')
    session.process.send_signal(signal.SIGINT)
    assert session.wait_exit() == 130
    assert "Traceback" not in session.text
