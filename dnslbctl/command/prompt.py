"""Confirmation prompts."""

import sys

from dnslbctl.errors import Refused


def is_interactive() -> bool:
    """Return whether standard input and output are a terminal, so that prompting is possible."""
    return sys.stdin.isatty() and sys.stdout.isatty()


def confirm(question: str, hint: str = "") -> None:
    """Prompt for confirmation, raising `Refused` with the `hint` unless the user answers yes."""
    sys.stdout.write(f"{question} [y/N] ")
    sys.stdout.flush()
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise Refused(f"cancelled; nothing was changed{hint}")
