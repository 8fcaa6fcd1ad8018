"""Makes text from other machines safe to store and show."""

from __future__ import annotations

MESSAGE_LENGTH_MAX = 200


def bounded_message(text: str) -> str:
    """Return the text as one printable line of at most `MESSAGE_LENGTH_MAX` characters."""
    line = text[: MESSAGE_LENGTH_MAX * 2]
    if not line.isprintable():
        line = "".join(c if c.isprintable() else " " for c in line)
    line = " ".join(line.split())
    return line if len(line) <= MESSAGE_LENGTH_MAX else line[: MESSAGE_LENGTH_MAX - 1] + "…"
