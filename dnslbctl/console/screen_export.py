"""Saves what is on the screen as text, for the channel of an incident."""

from __future__ import annotations

import os

from textual.screen import Screen

from dnslb.api.codec import to_time

_FRAMES = str.maketrans(dict.fromkeys("│┃╭╮╰╯", " "))


def text_of(screen: Screen[object]) -> str:
    """Its lines as they stand, without the sides of frames."""
    strips = screen._compositor.render_strips(screen.size)
    return "".join(f"{strip.text.translate(_FRAMES).rstrip()}\n" for strip in strips)


def save(text: str, wall_s: float) -> str:
    """Writes a new file in the current directory, and returns its path. Raises OSError."""
    when = to_time(wall_s)[:19].replace(":", "")
    path = os.path.abspath(f"dnslb-{when}Z.txt")
    with open(path, "x", encoding="utf-8") as file:
        file.write(text)
    return path
