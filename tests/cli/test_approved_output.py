"""Compares each command's help, errors and exit codes with the files in approved/.

The files also contain the command lines: add one after a ``$``, and `DNSLB_GOLDEN=write` fills in
its output. Commit a changed output only if you can explain the difference. Lines with ``!`` go to
standard error. The text above the first command line is that file's ``dnslb.toml``.

No command line here may reach the network.
"""

import os
import re
import shlex
import socket
import textwrap
from collections.abc import Iterator
from pathlib import Path

import pytest

from dnslb.cli.framework import help_lookup
from dnslb.cli.main import run
from dnslb.daemon import process

APPROVED_DIR = Path(__file__).with_name("approved")
UPDATE_GOLDEN = os.environ.get("DNSLB_GOLDEN") == "write"
CONTENT_BY_FILE = {
    "dnslb.toml": (
        'election = "singleton"\ninstance-identifier = "one"\n'
        'state-dir = "state"\ncontrol-socket = "one.sock"\n'
    ),
    "raft.toml": (
        'election = "raft"\ninstance-identifier = "one"\n'
        'raft-address = "127.0.0.1:1"\nraft-dir = "raft"\n'
    ),
    "wrong.toml": 'election = "singleton"\nport = "x"\n',
    "other.conf": 'election = "singleton"\ninstance-identifier = "two"\n',
    "old.yaml": "port: 8080\n",
}


@pytest.fixture(autouse=True)
def working_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A directory with a few configurations, and an environment without dnslb's variables."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(socket, "gethostname", lambda: "host-1")
    for name, text in CONTENT_BY_FILE.items():
        Path(name).write_text(text)
    Path("zones").mkdir()
    for zone in ("a.example", "b.example"):
        Path(f"zones/{zone}.zone").touch()
    for name in os.environ:
        monkeypatch.delenv(name)
    monkeypatch.setattr(process, "run_process", lambda *_: pytest.fail("this starts a daemon"))
    monkeypatch.setattr(help_lookup, "find_manual", lambda: "/usr/share/doc/dnslb/docs")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("COLUMNS", "80")


@pytest.mark.parametrize("name", sorted(path.stem for path in APPROVED_DIR.glob("*.txt")))
def test_command_output_matches_the_approved_file(
    name: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    path = APPROVED_DIR / f"{name}.txt"
    approved_text = path.read_text()
    if settings := approved_text[: approved_text.index("$ ")]:
        Path("dnslb.toml").write_text(settings)
    transcript = settings + "\n".join(
        f"$ {line}\n{run_command_line(line, capsys, monkeypatch)}"
        for line in re.findall(r"^\$ (.*)", approved_text, re.MULTILINE)
    )
    if UPDATE_GOLDEN:
        path.write_text(transcript)
    assert transcript == path.read_text(), f"{path.name} differs; DNSLB_GOLDEN=write writes it"


def run_command_line(
    line: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> str:
    """Run ``line`` as a shell would, including leading variable assignments."""
    argv = shlex.split(line)
    with monkeypatch.context() as patch:
        while argv[0] != "dnslb":
            variable, _, value = argv.pop(0).partition("=")
            patch.setenv(variable, value)
        try:
            exit_code = run(argv[1:])
        except SystemExit as exc:
            exit_code = int(exc.code or 0)
    output = capsys.readouterr()
    text = output.out + textwrap.indent(output.err, "! ", lambda _: True)
    return "\n".join(_mask_dates(text.replace(f"{Path.cwd()}", "."))) + f"\n[exit {exit_code}]\n"


def _mask_dates(text: str) -> Iterator[str]:
    """Remove today's date from the output."""
    for line in text.splitlines():
        yield re.sub(r"\b20\d\d-\d\d-\d\d(T[\d:.]+Z)?\b", "DATE", line).rstrip()
