"""`dnslb check` ends with the items of the go-live list that the file lacks."""

from pathlib import Path

import pytest

from dnslb.cli.check import main

HEADING = "before you go live (see docs/go-live.md):"
RECEIVER = '[notify]\nto = [{ command = "/bin/cat" }]\n'
HEARTBEAT = 'heartbeat = "https://monitor.example/ping"\n'
NAME = '[lb]\n"a.example" = ["192.0.2.1", "192.0.2.2"]\n'
COMPLETE = RECEIVER + HEARTBEAT
SERVERS = '[servers.web]\nweb1 = ["192.0.2.1", "2001:db8::1"]\n'


@pytest.mark.parametrize(
    ("text", "beginnings"),
    [
        (NAME, ["add a receiver to [notify]", "set heartbeat"]),
        (NAME + RECEIVER, ["set heartbeat"]),
        (f"{NAME}[notify]\n{HEARTBEAT}", ["add a receiver to [notify]"]),
        (NAME + COMPLETE, []),
        ("", []),
        (f'{COMPLETE}[lb]\n"a.example" = ["192.0.2.1", "2001:db8::1"]', ["list each machine's"]),
        (f'{COMPLETE}{SERVERS}[lb]\n"a.example" = ["web", "2001:db8::2"]', ["list each machine's"]),
        (f'{COMPLETE}{SERVERS}[lb]\n"a.example" = ["web", "192.0.2.2"]', []),
        (f'{COMPLETE}{SERVERS}[lb]\n"a.example" = ["192.0.2.1", "2001:db8::1"]', []),
        (f'{COMPLETE}[lb]\n"a.example" = ["2001:db8::1", "2001:db8::2"]', []),
    ],
)
def test_missing_items_precede_the_totals(
    text: str, beginnings: list[str], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (path := tmp_path / "dnslb.toml").write_text(f'election = "singleton"\n{text}')
    flags = [f"--state-dir={tmp_path}", f"--control-socket={tmp_path}/s", "--offline"]
    assert main.run([str(path), *flags], {}) == 0
    *lines, totals = capsys.readouterr().out.splitlines()
    assert totals.startswith("0 errors")
    assert (HEADING in lines) == bool(beginnings)
    items = lines[lines.index(HEADING) + 1 :] if beginnings else []
    for item, beginning in zip(items, beginnings, strict=True):
        assert item.startswith(f"  {beginning}")
