"""Replies wrap between words, and only on a terminal."""

from dnslbctl.connection.session import CommandSession
from dnslbctl.text.output import Terminal, wrap_message
from tests.dnslbctl.shared_servers import named_servers, serving

COMMAND = "dnslbctl clear web1 --lb a.example.org --reason 'a; b. c' --at 2027-01-09T23:00:00Z"
REPLY = f"the drain that is scheduled for 2027-01-09T23:00:00Z stays; to cancel it, run {COMMAND}"


def test_dates_and_suggested_commands_are_not_split():
    assert wrap_message(f"{REPLY}; DNS is unchanged", 40) == [
        "the drain that is scheduled for",
        "2027-01-09T23:00:00Z stays; to cancel",
        "it, run",
        f"{COMMAND};",
        "DNS is unchanged",
    ]


def test_redirected_reply_is_one_escaped_line():
    assert wrap_message(f"{REPLY}\0", None) == [f"{REPLY}\\x00"]


def test_drain_fits_the_terminal(tmp_path, cli, monkeypatch):
    monkeypatch.setattr(CommandSession, "terminal", Terminal(width=40, colour=False, unicode=True))
    with serving(named_servers(), tmp_path / "s") as served:
        text = cli.ctl("drain", "web1", "--reason", "x", "--socket", str(served.daemon.path))[1]
    assert "cached answers" in text
    assert max(map(len, text.splitlines())) <= 40
