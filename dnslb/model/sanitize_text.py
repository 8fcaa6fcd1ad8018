"""Makes text from other machines safe to store and show."""

from __future__ import annotations

import re

MESSAGE_LENGTH_MAX = 200
EXCERPT_LENGTH_MAX = 80
_MAY_BE_SECRET = re.compile(r"[@=]|pass|secret|token|key|credential", re.IGNORECASE)


def excerpt(response: str) -> str:
    """Return the start of a server's response as one line; "" if it might contain a secret."""
    text = bounded_message(response)
    if _MAY_BE_SECRET.search(text[: 2 * EXCERPT_LENGTH_MAX]):
        return ""
    return text if len(text) <= EXCERPT_LENGTH_MAX else text[: EXCERPT_LENGTH_MAX - 1] + "…"


def bounded_message(text: str) -> str:
    """Return the text as one printable line of at most `MESSAGE_LENGTH_MAX` characters."""
    line = text[: MESSAGE_LENGTH_MAX * 2]
    if not line.isprintable():
        line = "".join(c if c.isprintable() else " " for c in line)
    line = " ".join(line.split())
    return line if len(line) <= MESSAGE_LENGTH_MAX else line[: MESSAGE_LENGTH_MAX - 1] + "…"
