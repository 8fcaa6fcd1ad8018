"""Saves the screen as a text file, for pasting into an incident channel."""

import os

from textual.screen import Screen

from dnslb.api.codec import to_time

_BORDER_TO_SPACE = str.maketrans(dict.fromkeys("│┃╭╮╰╯", " "))


def screen_text(screen: Screen[object]) -> str:
    """Return the screen's text, without the vertical borders of panes."""
    strips = screen._compositor.render_strips(screen.size)
    return "".join(f"{strip.text.translate(_BORDER_TO_SPACE).rstrip()}\n" for strip in strips)


def save(text: str, wall_s: float) -> str:
    """Write `text` to a new timestamped file in the current directory, and return its path.

    Raises OSError if the file exists or cannot be written.
    """
    timestamp = to_time(wall_s)[:19].replace(":", "")
    path = os.path.abspath(f"dnslb-{timestamp}Z.txt")
    with open(path, "x", encoding="utf-8") as file:
        file.write(text)
    return path
