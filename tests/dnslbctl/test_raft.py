"""``dnslbctl raft`` for people: its help, and what it says before it asks."""

from __future__ import annotations

import io
from pathlib import Path

import pytest

from dnslb.model.cluster import ClusterReply, ClusterView, MemberView
from dnslbctl import commands
from dnslbctl.__main__ import main
from dnslbctl.raft_usage import COMMANDS
from tests.dnslbctl.daemon import running
from tests.doubles.operations import ep, lb, picture

THREE = ClusterView(
    role="leader",
    term=3,
    leader=("a", "127.0.0.1:1"),
    members=tuple(
        MemberView(
            id_, f"127.0.0.1:{port}", "voter", role, id_ == "a", "0.1.0", "ab", 0.1, reached=True
        )
        for port, (id_, role) in enumerate([("a", "leader"), ("b", "follower"), ("c", "follower")])
    ),
)
STATUS = picture(lb("www.example.org", ep("tcp://192.0.2.1:80")))


def test_the_help_says_what_each_command_does(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["raft", "--help"]) == 0
    text = capsys.readouterr().out
    assert [command for command in COMMANDS if f"\n  {command} " not in text] == []
    assert all(len(line) <= 80 for line in text.partition("commands:")[2].splitlines())
    for command in (*COMMANDS, "snapshot save"):
        assert main(["raft", *command.split(), "--help"]) == 0
        assert capsys.readouterr().out.startswith(f"usage: dnslbctl raft {command}")


@pytest.mark.parametrize(("answer", "code", "sent"), [("n\n", 1, 0), ("y\n", 0, 1)])
def test_what_a_removal_leaves_is_said_before_the_question(
    answer: str,
    code: int,
    sent: int,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(commands, "at_terminal", lambda: True)
    monkeypatch.setattr("sys.stdin", io.StringIO(answer))
    reply = ClusterReply(("index: 9",), {"index": 9})
    with running(tmp_path / "s", STATUS, members=THREE, cluster_answer=reply) as daemon:
        assert main(["--socket", str(daemon.path), "raft", "remove_server", "b"]) == code
        assert len(daemon.shown.cluster_commands) == sent
        assert main(["--socket", str(daemon.path), "raft", "remove_server", "x"]) == 1
    said = capsys.readouterr()
    assert said.err.endswith("dnslbctl: x is no member: there are a, b, c\n")
    text = said.out
    assert text.index("voters 3 → 2, 2 → 2 must agree") < text.index("remove_server b: really?")
    assert "none may be lost (now 1 may be lost)" in text


@pytest.mark.parametrize(
    "words", [["--yes", "remove_server", "b"], ["remove_server", "b", "--yes"]]
)
def test_who_is_sure_is_not_asked(words: list[str], tmp_path: Path) -> None:
    reply = ClusterReply(("index: 9",), {"index": 9})
    with running(tmp_path / "s", STATUS, members=THREE, cluster_answer=reply) as daemon:
        assert main(["--socket", str(daemon.path), "raft", *words]) == 0
        [command] = daemon.shown.cluster_commands
        assert command.arguments == ("b", "0")
