"""The help page (the `?` key), which explains the keys and status symbols."""

from __future__ import annotations

from rich.text import Text

from dnslbctl import sparkline
from dnslbctl.console.styles import Ink

_SEE = (
    ("1 2 3 4 5", "Now, Endpoints, Members, Changes, Events"),
    ("tab  z", "next pane; one pane, or all of them"),
    ("j k g G", "move; g: to the worst row, where the cursor stays"),
    ("enter", "details; in Now: to the thing itself"),
    ("w", "why is this name as it is"),
    ("/  esc", "filter: all words must occur; esc clears it"),
    ("s", "sort: problems, names, newest; or click a heading"),
    ("left right", "fold, unfold"),
    ("y  e", "copy the address; save the screen as a text file"),
    (":  ctrl+p", "everything by name"),
    ("ctrl+z  q", "to the shell and back; quit"),
)
_ACT = (
    ("x", "do what the row asks for, or show the commands for it"),
    ("d  f  c", "drain, prolong or put back; force up or down; clear"),
    ("space  v", "mark a row, or all up to here, for d f c x"),
    ("p", "pause DNS changes, or resume them"),
    ("S", "compare with the provider now"),
    ("a  n", "add a voter, a non-voter"),
    ("t  m  r", "transfer leadership; demote; remove"),
)
_MARKS = (
    ("good", "ok", "up, done"),
    ("bad", "bad", "down, failed, critical"),
    ("warn", "warn", "degraded, warning, catching up"),
    ("held", "held", "held: waits for you; drained, forced"),
    ("unknown", "warn", "unknown: not down, so it stays as it is"),
)
_SIGNS = {
    "good": ("✓", "+"),
    "bad": ("✗", "x"),
    "warn": ("▲", "!"),
    "held": ("‖", "="),
    "unknown": ("?", "?"),
}


def help_text(ink: Ink) -> Text:
    text = Text()
    _section(text, ink, "See", _SEE)
    _section(text, ink, "Act: each first shows what follows, and the dnslbctl verb", _ACT)
    text.append("Marks\n", ink.style("bold"))
    for name, tone, meaning in _MARKS:
        sign = _SIGNS[name][0 if ink.unicode else 1]
        text.append(f"  {sign}           ", ink.style(tone))
        text.append(f"{meaning}\n")
    strip = sparkline.health((1, 0.5, 0, None), ink.unicode)
    text.append(f"  {strip:12}", ink.style("warn"))
    text.append("how many said down, minute by minute; the last one: nobody knew")
    return text


def _section(text: Text, ink: Ink, title: str, rows: tuple[tuple[str, str], ...]) -> None:
    text.append(f"{title}\n", ink.style("bold"))
    for keys, meaning in rows:
        text.append(f"  {keys:12}", ink.style("key"))
        text.append(f"{meaning}\n")
