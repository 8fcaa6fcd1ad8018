"""``dnslb config convert``: converts a configuration of the Go program to TOML.

The new file may hold a password: it is readable for its owner alone, and overwrites nothing.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path

from dnslb.cli.arguments import split
from dnslb.config.arguments import asks_for_help, option_lines
from dnslb.config.errors import ConfigProblems, Problem, found
from dnslb.config.flag_types import NAME, PATH, Flag
from dnslb.config.legacy.convert import convert
from dnslb.config.legacy.yaml_nodes import read_yaml
from dnslb.errors import DnslbError

FILE: Flag[Path | None] = Flag(
    "o",
    PATH.called("F.toml"),
    None,
    "write it there, for its owner alone; without it: to standard output",
)
OWNER_ID: Flag[str | None] = Flag(
    "owner-id",
    NAME.called("ID"),
    None,
    "who owns the records at the provider (without it: made of the names)",
)
USAGE = "dnslb config convert F.yaml [-o F.toml] [-owner-id ID]"
HELP = f"""\
usage: {USAGE}

Reads a configuration of the Go program and writes it as TOML, key by key, with a comment for
whatever has changed its meaning. The Go program's flags and environment variables need no
conversion: they work as they are.

{option_lines((FILE, OWNER_ID))}

Next: dnslb check -cfg F.toml"""


def run(argv: Sequence[str]) -> int:
    """0 when the file is converted. Raises `DnslbError`."""
    verb, *rest = argv or [""]
    if asks_for_help(argv) or asks_for_help(rest):
        print(HELP)
        return 0
    if verb != "convert":
        raise DnslbError(f"expected config convert, {found(verb)}; usage: {USAGE}")
    given = split(rest, (FILE, OWNER_ID), USAGE, of_daemon=False)
    given.refuse_repeated()
    file = read_yaml(given.one_word("file", USAGE))
    if isinstance(file, Problem):
        raise ConfigProblems((file,))
    conversion = convert(file, given[OWNER_ID])
    for warning in conversion.warnings:
        print(f"dnslb: warning: {warning}", file=sys.stderr)
    path = given[FILE]
    if path is None:
        sys.stderr.flush()
        print(conversion.toml, end="")
        return 0
    _write(path, conversion.toml)
    print(f"{path} is written, for its owner alone. Next: dnslb check -cfg {path}")
    return 0


def _write(path: Path, text: str) -> None:
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        with open(descriptor, "w", encoding="utf-8") as file:
            file.write(text)
    except FileExistsError:
        raise DnslbError(f"{str(path)!r} is there already; nothing is written over it") from None
    except OSError as error:
        raise DnslbError(f"{str(path)!r} cannot be written: {error.strerror}") from error
