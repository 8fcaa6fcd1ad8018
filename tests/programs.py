"""Finds the programs declared in tests/programs.txt, and skips the tests that lack one."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest


class Program(NamedTuple):
    pattern: str
    """The program's name, or a pattern of absolute paths."""
    package: str
    is_optional: bool = True
    """Whether a minimal system lacks it."""


def _read_declared_programs() -> Iterator[Program]:
    for line in Path(__file__).with_suffix(".txt").read_text().splitlines():
        if line and not line.startswith("#"):
            install_method, package, *patterns = line.split()
            registry = {"conda": "conda-forge", "pip": "PyPI"}.get(install_method, "Debian")
            for pattern in patterns:
                yield Program(pattern, f"{registry} package {package}", install_method != "base")


PROGRAMS_BY_NAME = {Path(program.pattern).name: program for program in _read_declared_programs()}
OPTIONAL_NAMES = {name for name, program in PROGRAMS_BY_NAME.items() if program.is_optional}
hidden_names: set[str] = set()
"""The programs that count as missing; see `tests.program_users`."""
used_names: list[str] = []
"""The optional programs that the current test has asked for."""


def find_program(name: str) -> str | None:
    """Return a program's path, or None if it is missing. Raises `KeyError` if it is undeclared."""
    pattern = PROGRAMS_BY_NAME[name].pattern
    if name in OPTIONAL_NAMES:
        used_names.append(name)
    if name in hidden_names:
        return None
    path = shutil.which(name, path=f"{os.environ['PATH']}:/usr/local/sbin:/usr/sbin:/sbin")
    if path is None and pattern.startswith("/"):
        return max(map(str, Path("/").glob(pattern[1:])), default=None)
    return path


def require_program(name: str) -> str:
    """Return a program's path, or skip the test if it is missing."""
    __tracebackhide__ = True  # Report the skip at the caller.
    return find_program(name) or pytest.skip(_skip_reason(name))


def needs_program(name: str) -> pytest.MarkDecorator:
    """Return a mark that skips a test, before its fixtures are set up, if a program is missing."""
    return pytest.mark.skipif(find_program(name) is None, reason=_skip_reason(name), program=name)


def _skip_reason(name: str) -> str:
    return f"{name} not found: install the {PROGRAMS_BY_NAME[name].package} (see tests/run --help)"
