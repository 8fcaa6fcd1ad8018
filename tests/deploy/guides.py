"""Runs a guide's commands in bash as written, with some programs replaced by the test.

``kubectl``, ``helm`` and others are stubs that call the test over a socket.
"""

import json
import os
import re
import socket
import subprocess
import sys
import threading
import traceback
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from dnslb import __version__
from tests.patience import WAIT_TIMEOUT_S
from tests.repository import ROOT
from tests.system import daemons

_STUB_TEMPLATE = """#!{python} -S
import json, os, socket, sys
# Before it is served: what it reads may come from another one that waits for that.
stdin = sys.stdin.read() if "-" in sys.argv else ""
with socket.socket(socket.AF_UNIX) as s:
    s.connect({path!r})
    s.sendall(json.dumps([{name!r}, sys.argv[1:], os.getcwd(), stdin]).encode())
    s.shutdown(socket.SHUT_WR)
    code, out, err = json.loads(s.makefile("rb").read())
sys.stdout.write(out)
sys.stderr.write(err)
sys.exit(code)
"""


class ProgramResult(NamedTuple):
    exit_code: int = 0
    stdout: str = ""
    stderr: str = ""


type ProgramStub = Callable[[list[str], Path, str], ProgramResult]
"""A stub for a program, called with its arguments, working directory and standard input."""
NETWORK_PROGRAMS = ("curl", "docker", "helm", "kubectl", "podman", "scp", "ssh", "wget")
"""Programs that would contact other machines; they fail unless the test provides a stub."""


def _missing_stub(argv: list[str], directory: Path, stdin: str) -> ProgramResult:
    return ProgramResult(1, "", f"the test has no stand-in for the program that was given {argv}\n")


def _run_dnslb(argv: list[str], directory: Path, stdin: str) -> ProgramResult:
    result = daemons.run(*argv, directory=directory)
    return ProgramResult(result.returncode, result.stdout, result.stderr)


def section_commands(page: str, heading: str, root: Path = ROOT) -> list[str]:
    """The commands between a heading and the next one, block by block."""
    text = (root / page).read_text()
    match = re.search(rf"(?ms)^#+ {re.escape(heading)}\n(.*?)(?=^#+ [^\n]+\n\n|\Z)", text)
    assert match, f"{page} has no heading {heading!r}"
    blocks = re.findall(r"(?ms)^```sh\n(.*?)^```$", match[1])
    assert blocks, f"{page}: there is no command below {heading!r}"
    return blocks


def headings_with_commands(page: str) -> list[str]:
    """Return the headings of all sections that have commands."""
    headings_and_bodies = re.split(r"(?m)^#+ ([^\n]+)\n\n", (ROOT / page).read_text())
    return [
        name
        for name, text in zip(headings_and_bodies[1::2], headings_and_bodies[2::2], strict=True)
        if "```sh\n" in text
    ]


def are_voters(members: Iterable[str], output: str) -> bool:
    """Return whether ``dnslbctl members`` shows recent contact with each of them, and its
    version.
    """
    return all(re.search(rf"(?m)^{m} .* voter .* {__version__} ", output) for m in members)


class StubbedShell:
    """Runs blocks in ``directory``; each of ``stubs_by_program`` is a function of the test."""

    def __init__(
        self, directory: Path, stubs_by_program: Mapping[str, ProgramStub], work_dir: Path
    ) -> None:
        self._directory = directory
        self._stubs_by_program = {
            **dict.fromkeys(NETWORK_PROGRAMS, _missing_stub),
            "dnslb": _run_dnslb,
            **stubs_by_program,
        }
        self._bin_dir = work_dir / "bin"
        self._bin_dir.mkdir()
        path = work_dir / "s"
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.bind(str(path))
        self._socket.listen()
        for name in self._stubs_by_program:
            stub_path = self._bin_dir / name
            stub_path.write_text(
                _STUB_TEMPLATE.format(python=sys.executable, path=str(path), name=name)
            )
            stub_path.chmod(0o755)
        self._thread = threading.Thread(target=self._serve_stub_calls, daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Wait for the thread, which could otherwise accept on a descriptor that the next shell
        reuses.
        """
        self._socket.shutdown(socket.SHUT_RDWR)
        self._thread.join(WAIT_TIMEOUT_S)
        self._socket.close()

    def run(self, script: str) -> str:
        """Run the commands, and return their output. Every line must succeed."""
        result = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", script],
            cwd=self._directory,
            env={**os.environ, "PATH": f"{self._bin_dir}:{os.environ['PATH']}"},
            capture_output=True,
            text=True,
            check=False,
        )
        assert result.returncode == 0, f"{script}\n{result.stdout}\n{result.stderr}"
        return result.stdout

    def _serve_stub_calls(self) -> None:
        while True:
            try:
                connection, _ = self._socket.accept()
            except OSError:
                return
            with connection, connection.makefile("rb") as reader:
                name, argv, cwd, stdin = json.loads(reader.read())
                try:
                    reply = self._stubs_by_program[name](argv, Path(cwd), stdin)
                except AssertionError, KeyError, OSError, ValueError:
                    reply = ProgramResult(1, "", traceback.format_exc())
                connection.sendall(json.dumps(reply).encode())
