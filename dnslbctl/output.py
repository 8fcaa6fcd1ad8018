"""Text for people: marks, colours, durations, tables that fit the terminal; pure.

Text from outside is escaped. Marks and words carry the meaning, colour only helps. Identifiers are
never cut.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from dnslb.api.codec import from_time
from dnslb.api.text import JOINERS

Span = tuple[str, str]
"""A text and its *tone*, which is the name of a meaning: "bad", "held", "dim" and others."""
Line = Sequence[Span]
Cell = str | Span

_CODES = {"ok": "32", "bad": "1;31", "warn": "33", "held": "33", "dim": "2", "bold": "1"}
"""How a terminal shows a tone that it can show; the console has more of them (`console.styles`)."""
_MARKS = {
    "good": ("✓", "+"),
    "bad": ("✗", "x"),
    "warn": ("▲", "!"),
    "unknown": ("?", "?"),
    "info": ("·", "-"),
    "held": ("‖", "="),
    "to": ("→", "->"),
    "dot": ("·", "|"),
    "folded": ("▸", ">"),
    "open": ("▾", "v"),
}
_FLEXIBLE_MIN = 28


class Terminal:
    """What standard output can show; ``width`` None: as wide as the text; ``light``: its ground."""

    def __init__(
        self, *, width: int | None, colour: bool, unicode: bool, light: bool = False
    ) -> None:
        self.width = width
        self.colour = colour
        self.unicode = unicode
        self.light = light

    @classmethod
    def of(
        cls, environ: Mapping[str, str], *, columns: int | None, encoding: str | None
    ) -> Terminal:
        """``columns``: of the terminal, None when there is none; ``encoding``: of the output."""
        dumb = environ.get("TERM") == "dumb"
        utf8 = (encoding or "").lower().replace("-", "").startswith("utf")
        return cls(
            width=columns,
            colour=columns is not None and not dumb and not environ.get("NO_COLOR"),
            unicode=utf8 and environ.get("DNSLB_ASCII") != "1" and not _is_ascii(environ),
            light=_is_light(environ),
        )

    def paint(self, text: str, tone: str) -> str:
        code = _CODES.get(tone) if self.colour and text else None
        return f"\x1b[{code}m{text}\x1b[0m" if code else text

    def mark(self, name: str) -> str:
        fancy, plain_ = _MARKS[name]
        return fancy if self.unicode else plain_


def _is_ascii(environ: Mapping[str, str]) -> bool:
    """Whether a person chose the locale C. Python then writes UTF-8 all the same, and sets LC_CTYPE
    to C.UTF-8 itself (PEP 538)."""
    ctype = environ.get("LC_CTYPE", "")
    own = "" if ctype == "C.UTF-8" else ctype
    return (environ.get("LC_ALL") or own or environ.get("LANG")) in ("C", "POSIX")


def _is_light(environ: Mapping[str, str]) -> bool:
    """Some terminals say the number of the colour behind their text: 7 and 15 are light."""
    if chosen := environ.get("DNSLB_THEME"):
        return chosen.lower() == "light"
    return environ.get("COLORFGBG", "").rpartition(";")[2] in ("7", "15")


def plain(value: object) -> str:
    """``value`` as text that a terminal prints as it stands: control characters, bidirectional
    overrides and the like appear as escapes."""
    text = value if isinstance(value, str) else str(value)
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() or c in JOINERS else _escaped(c) for c in text)


def _escaped(character: str) -> str:
    code = ord(character)
    return f"\\x{code:02x}" if code < 256 else f"\\u{code:04x}"


def duration(seconds: float | None) -> str:
    """``4m12s``, ``3h04m``, ``2d04h``: two units are enough for people."""
    if seconds is None:
        return "never"
    if seconds < 10:
        return f"{max(seconds, 0.0):.1f}s"
    whole = int(seconds)
    if whole < 60:
        return f"{whole}s"
    if whole < 3600:
        return f"{whole // 60}m{whole % 60:02}s"
    if whole < 86400:
        return f"{whole // 3600}h{whole % 3600 // 60:02}m"
    return f"{whole // 86400}d{whole % 86400 // 3600:02}h"


def brief(seconds: float) -> str:
    """One unit is enough in a list: ``42s``, ``12m``, ``3h``, ``2d``."""
    whole = max(int(seconds), 0)
    if whole < 100:
        return f"{whole}s"
    if whole < 6000:
        return f"{whole // 60}m"
    return f"{whole // 3600}h" if whole < 172_800 else f"{whole // 86400}d"


def milliseconds(seconds: float | None) -> str:
    """``0.4 ms``, ``12 ms``, ``1250 ms``; nothing where it is not known."""
    if seconds is None:
        return ""
    ms = seconds * 1000
    return f"{ms:.1f} ms" if ms < 9.95 else f"{ms:.0f} ms"


def since(then: str | None, at: str) -> str:
    """How long ago ``then`` was, seen from ``at``; both as they came over the wire."""
    return "-" if then is None else duration(from_time(at) - from_time(then))


def until(then: str | None, at: str) -> str:
    """``for 1h20m more``, or ``without end``. An order can hold beyond its end, until the daemon
    knows that its clock is right."""
    if then is None:
        return "without end"
    left_s = from_time(then) - from_time(at)
    return f"for {duration(left_s)} more" if left_s > 0 else "past its end"


def clock(when: str | None, at: str = "") -> str:
    """The time of day, with the date in front unless it is that of ``at``."""
    if when is None:
        return "-"
    day, time = plain(when[:10]), plain(when[11:19])
    return f"{time}Z" if day == at[:10] else f"{day} {time}Z"


def count(number: int, noun: str, plural: str = "") -> str:
    """``1 endpoint``, ``3 endpoints``."""
    return f"{number:,} {noun if number == 1 else plural or noun + 's'}"


def addresses(values: Sequence[str] | None, shown_max: int | None = None) -> str:
    if values is None:
        return "not known yet"
    if not values:
        return "nothing"
    more = len(values) - (shown_max or len(values))
    return ", ".join(map(plain, values[:shown_max])) + (f" and {more} more" if more > 0 else "")


def text_of(line: Line) -> str:
    return "".join(text for text, _ in line)


def cells_wide(text: str) -> int:
    """How many terminal cells ``text`` takes."""
    if text.isascii():
        return len(text)
    from unicodedata import combining, east_asian_width  # noqa: PLC0415 - rarely needed

    shown = (c for c in text if c not in JOINERS)
    return sum(0 if combining(c) else 1 + (east_asian_width(c) in "WF") for c in shown)


def wrap(text: str, width: int) -> list[str]:
    """``text`` in lines of at most ``width`` cells; a longer word has a line of its own."""
    lines: list[str] = []
    line = ""
    for word in text.split():
        longer = f"{line} {word}" if line else word
        if line and cells_wide(longer) > width:
            lines.append(line)
            line = word
        else:
            line = longer
    return [*lines, line] if line or not lines else lines


def paragraph(text: str, terminal: Terminal, indent: int = 0, first: str = "") -> list[str]:
    """Lines of ``text``, indented; ``first`` stands in front of the first one."""
    text = plain(text)
    width = (terminal.width or 10**9) - indent
    lines = wrap(text, max(width, 20)) if terminal.width else [text]
    return [
        (first or " " * indent) + line if i == 0 else " " * indent + line
        for i, line in enumerate(lines)
    ]


def table(
    header: Sequence[str],
    rows: Iterable[Sequence[Cell]],
    terminal: Terminal,
    *,
    indent: int = 0,
    right: Sequence[int] = (),
    optional: int | None = None,
) -> list[str]:
    """Aligned columns; the last one is prose and is wrapped to what is left of the width.

    ``right``: columns aligned to the right. A cell is text, or text and its tone. An empty
    header line is left out, and so is the ``optional`` column where nothing stands in it.
    """
    laid = [[_cell(cell) for cell in row] for row in rows]
    titles = [(title, "bold") for title in header]
    if optional is not None and not any(row[optional][0] for row in laid):
        for row in (titles, *laid):
            del row[optional]
        right = [i - (i > optional) for i in right if i != optional]
    every = [titles, *laid] if any(header) else laid
    fixed = max((len(row) for row in every), default=1) - 1
    widths = [max(cells_wide(row[i][0]) for row in every) for i in range(fixed)]
    used = indent + sum(widths) + 2 * fixed
    left = (terminal.width - used) if terminal.width else 10**9
    if titles and left < _FLEXIBLE_MIN:
        prose_widths = [cells_wide(row[fixed][0]) for row in laid if row[fixed][0]]
        if not prose_widths or max(*prose_widths, cells_wide(titles[-1][0])) > left:
            titles[-1] = ("", "")  # its column stands below the others
    lines: list[str] = []
    for row in every:
        start = " " * indent
        for i in range(fixed):
            text, tone = row[i]
            space = " " * (widths[i] - cells_wide(text))
            painted = terminal.paint(text, tone)
            start += (space + painted if i in right else painted + space) + "  "
        text, tone = row[fixed]
        if left >= _FLEXIBLE_MIN or cells_wide(text) <= left:
            prose = wrap(text, left) if terminal.width else [text]
            margin = " " * used
        else:  # no room beside the columns: below them
            prose = ["", *wrap(text, max((terminal.width or 80) - indent - 4, 20))]
            margin = " " * (indent + 4)
        lines.append((start + terminal.paint(prose[0], tone)).rstrip())
        lines.extend(margin + terminal.paint(line, tone) for line in prose[1:] if line)
    return lines


def _cell(cell: Cell) -> Span:
    text, tone = (cell, "") if isinstance(cell, str) else cell
    return plain(text), tone
