"""The help and the confirmation prompts of ``dnslbctl raft``."""

import io
from dataclasses import replace
from pathlib import Path

import pytest

from dnslb.model.election.cluster import ClusterCommand, ClusterReply, ClusterView, MemberView
from dnslbctl.__main__ import main
from dnslbctl.command import prompt
from dnslbctl.state import raft_outcome
from dnslbctl.usage.raft_usage import COMMANDS
from tests.dnslbctl.daemon import running_daemon
from tests.doubles.operations import ep, make_lb_view, make_status

THREE_VOTERS = ClusterView(
    role="leader",
    term=3,
    leader=("a", "127.0.0.1:1"),
    members=tuple(
        MemberView(
            member_id,
            f"127.0.0.1:{port}",
            "voter",
            role,
            member_id == "a",
            "0.1.0",
            "ab",
            0.1,
            reached=True,
        )
        for port, (member_id, role) in enumerate(
            [("a", "leader"), ("b", "follower"), ("c", "follower")]
        )
    ),
)
STATUS = make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80")))


def test_help_describes_each_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["raft", "--help"]) == 0
    text = capsys.readouterr().out
    assert [
        command for command in COMMANDS if f"\n  {command.replace('_', '-')} " not in text
    ] == []
    assert all(len(line) <= 80 for line in text.partition("commands:")[2].splitlines())
    for command in (*COMMANDS, "snapshot save"):
        assert main(["raft", *command.split(), "--help"]) == 0
        assert capsys.readouterr().out.startswith(
            f"usage: dnslbctl raft {command.replace('_', '-')}"
        )


@pytest.mark.parametrize(("answer", "exit_code", "command_count"), [("n\n", 1, 0), ("y\n", 0, 1)])
def test_effect_on_quorum_is_shown_before_the_removal_prompt(
    answer: str,
    exit_code: int,
    command_count: int,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(prompt, "is_interactive", lambda: True)
    monkeypatch.setattr("sys.stdin", io.StringIO(answer))
    reply = ClusterReply(("index: 9",), {"index": 9})
    with running_daemon(
        tmp_path / "s", STATUS, members=THREE_VOTERS, cluster_reply=reply
    ) as daemon:
        assert main(["--socket", str(daemon.path), "raft", "remove_server", "b"]) == exit_code
        assert len(daemon.fake_ops.cluster_commands) == command_count
        assert main(["--socket", str(daemon.path), "raft", "remove_server", "x"]) == 1
    captured = capsys.readouterr()
    assert captured.err.endswith("dnslbctl: x is not a member; the members are a, b, c\n")
    text = captured.out
    assert text.index("voters 3 → 2, quorum 2 → 2") < text.index("Run remove_server b?")
    assert "failure tolerance 1 → 0" in text


@pytest.mark.parametrize("args", [["--yes", "remove_server", "b"], ["remove_server", "b", "--yes"]])
def test_yes_flag_skips_the_removal_prompt(args: list[str], tmp_path: Path) -> None:
    reply = ClusterReply(("index: 9",), {"index": 9})
    with running_daemon(
        tmp_path / "s", STATUS, members=THREE_VOTERS, cluster_reply=reply
    ) as daemon:
        assert main(["--socket", str(daemon.path), "raft", *args]) == 0
        [command] = daemon.fake_ops.cluster_commands
        assert command.arguments == ("b", "0")


ALREADY_VOTER_MESSAGE = "c is already a voter; nothing changed (3 voters, quorum 2)"
TWO_VOTERS = replace(THREE_VOTERS, members=THREE_VOTERS.members[:2])
DEMOTED_CLUSTER = replace(
    THREE_VOTERS,
    members=(*TWO_VOTERS.members, replace(THREE_VOTERS.members[2], suffrage="nonvoter")),
)


@pytest.mark.parametrize(
    ("command_line", "cluster_before", "cluster_after", "expected_summary"),
    [
        (
            "add-voter c 127.0.0.1:2",
            TWO_VOTERS,
            THREE_VOTERS,
            "c was added as a voter (3 voters, quorum 2)",
        ),
        (
            "add_nonvoter c 127.0.0.1:2",
            TWO_VOTERS,
            DEMOTED_CLUSTER,
            "c was added as a non-voter (2 voters, quorum 2)",
        ),
        ("add_voter c 127.0.0.1:2", THREE_VOTERS, THREE_VOTERS, ALREADY_VOTER_MESSAGE),
        ("add_nonvoter c 127.0.0.1:2", THREE_VOTERS, THREE_VOTERS, ALREADY_VOTER_MESSAGE),
        (
            "add_voter c 127.0.0.1:9",
            THREE_VOTERS,
            THREE_VOTERS,
            "add_voter c succeeded; see dnslbctl members",
        ),
        (
            "remove_server c -y",
            TWO_VOTERS,
            TWO_VOTERS,
            "c is not a member; nothing changed (2 voters, quorum 2)",
        ),
        (
            "demote-voter c -y",
            THREE_VOTERS,
            DEMOTED_CLUSTER,
            "c was demoted to a non-voter (2 voters, quorum 2)",
        ),
        (
            "remove_server c -y",
            THREE_VOTERS,
            TWO_VOTERS,
            "c was removed from the cluster (2 voters, quorum 2)",
        ),
        (
            "remove_server c -y",
            THREE_VOTERS,
            THREE_VOTERS,
            "c was removed from the cluster; run dnslbctl members on another member",
        ),
    ],
)
def test_membership_change_is_summarized_on_a_terminal(
    command_line: str,
    cluster_before: ClusterView,
    cluster_after: ClusterView,
    expected_summary: str,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(raft_outcome, "CATCH_UP_TIMEOUT_S", 0.0)
    with running_daemon(tmp_path / "s", STATUS, members=cluster_before) as daemon:

        async def execute(command: ClusterCommand) -> ClusterReply:
            daemon.fake_ops.members = cluster_after
            return ClusterReply(("index: 9",), {"index": 9})

        monkeypatch.setattr(daemon.fake_ops, "execute", execute)
        for is_terminal, expected_stderr in ((True, f"{expected_summary}\n"), (False, "")):
            daemon.fake_ops.members = cluster_before
            monkeypatch.setattr("sys.stderr.isatty", lambda answer=is_terminal: answer)
            assert main(["--socket", str(daemon.path), "raft", *command_line.split()]) == 0
            assert tuple(capsys.readouterr()) == ("index: 9\n", expected_stderr)


@pytest.mark.parametrize("typed_command", ["add-voter", "add_voter"])
def test_misplaced_option_error_echoes_the_typed_command(
    typed_command: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    args = ["raft", typed_command, "d", "127.0.0.1:1", "--timeout", "4"]
    assert main(["--socket", str(tmp_path / "s"), *args]) == 2
    assert capsys.readouterr().err.startswith(
        f"dnslbctl: --timeout must come before {typed_command}\n"
    )
