"""Terminal text formatting: symbols, colours, durations and tables. No I/O.

Untrusted text is escaped. Symbols and words carry the meaning, so colour is optional. Identifiers
are never truncated.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
lazy from re import sub
lazy from unicodedata import combining, east_asian_width

from dnslb.api.codec import from_time
from dnslb.api.text import JOINERS, and_more, plural
from dnslbctl.text.local_time import to_local

type Span = tuple[str, str]
"""A piece of text and its tone, which is a semantic style name such as "bad" or "dim"."""
type Line = Sequence[Span]
type Cell = str | Span

_ANSI_CODES = {
    "ok": "32",
    "bad": "1;31",
    "warn": "33",
    "held": "33",
    "dim": "2",
    "bold": "1",
    "maintenance": "36",
}
"""The ANSI code of each tone that commands use; the console has more (`console.styles`)."""
_SYMBOLS = {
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
"""Each symbol in Unicode and in ASCII."""
_LAST_COLUMN_WIDTH_MIN = 28
_COMMAND_PATTERN = r"(?<=run )dnslbctl (?:'[^']*'|[^;,.]|[,.](?! ))*"
"""A suggested command, up to the end of its clause."""


class Terminal:
    """The capabilities of the output device: width, colour and Unicode."""

    def __init__(
        self, *, width: int | None, colour: bool, unicode: bool, light: bool = False
    ) -> None:
        # The width in columns, or None if lines should not be wrapped.
        self.width = width
        self.has_colour = colour
        self.unicode = unicode
        # Whether the background is light.
        self.is_light_theme = light

    @classmethod
    def detect(
        cls, environ: Mapping[str, str], *, width: int | None, encoding: str | None
    ) -> Terminal:
        """Detect the capabilities from the environment and the output's encoding.

        `width` is the terminal's width, or None if the output is not a terminal.
        """
        is_dumb = environ.get("TERM") == "dumb"
        is_utf8 = (encoding or "").lower().replace("-", "").startswith("utf")
        return cls(
            width=width,
            colour=width is not None and not is_dumb and not environ.get("NO_COLOR"),
            unicode=is_utf8 and environ.get("DNSLB_ASCII") != "1" and not _is_ascii_locale(environ),
            light=_is_light_theme(environ),
        )

    def paint(self, text: str, tone: str) -> str:
        code = _ANSI_CODES.get(tone) if self.has_colour and text else None
        return f"\x1b[{code}m{text}\x1b[0m" if code else text

    def symbol(self, name: str) -> str:
        symbol, ascii_symbol = _SYMBOLS[name]
        return symbol if self.unicode else ascii_symbol


def _is_ascii_locale(environ: Mapping[str, str]) -> bool:
    """Return whether the user selected the C or POSIX locale.

    The output encoding does not show this: Python then still writes UTF-8, and sets LC_CTYPE to
    C.UTF-8 itself (PEP 538).
    """
    ctype = environ.get("LC_CTYPE", "")
    explicit_ctype = "" if ctype == "C.UTF-8" else ctype
    return (environ.get("LC_ALL") or explicit_ctype or environ.get("LANG")) in ("C", "POSIX")


def _is_light_theme(environ: Mapping[str, str]) -> bool:
    """Return whether the background is light, according to DNSLB_THEME or COLORFGBG.

    Some terminals put the background's colour number in COLORFGBG; 7 and 15 are light.
    """
    if theme := environ.get("DNSLB_THEME"):
        return theme.lower() == "light"
    return environ.get("COLORFGBG", "").rpartition(";")[2] in ("7", "15")


def sanitize(value: object) -> str:
    """Return `value` as text that is safe to print to a terminal.

    Control characters, bidirectional overrides and other unprintable characters are escaped.
    """
    text = value if isinstance(value, str) else str(value)
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() or c in JOINERS else _escape(c) for c in text)


def _escape(character: str) -> str:
    code_point = ord(character)
    return f"\\x{code_point:02x}" if code_point < 256 else f"\\u{code_point:04x}"


def duration_text(seconds: float | None) -> str:
    """Format a duration with at most two units, such as `4m12s`, `3h04m` or `2d04h`."""
    if seconds is None:
        return "never"
    if seconds < 10:
        return f"{max(seconds, 0.0):.1f}s"
    whole_s = int(seconds)
    if whole_s < 60:
        return f"{whole_s}s"
    if whole_s < 3600:
        return f"{whole_s // 60}m{whole_s % 60:02}s"
    if whole_s < 86400:
        return f"{whole_s // 3600}h{whole_s % 3600 // 60:02}m"
    return f"{whole_s // 86400}d{whole_s % 86400 // 3600:02}h"


def short_duration(seconds: float) -> str:
    """Format a duration with one unit, rounded down, such as `42s`, `12m`, `3h` or `2d`."""
    whole_s = max(int(seconds), 0)
    if whole_s < 100:
        return f"{whole_s}s"
    if whole_s < 6000:
        return f"{whole_s // 60}m"
    return f"{whole_s // 3600}h" if whole_s < 172_800 else f"{whole_s // 86400}d"


def format_time_left(seconds: float) -> str:
    """Format a countdown, with two units where `short_duration` would show 1h59m as `1h`."""
    return short_duration(seconds) if seconds < 100 else duration_text(seconds)


def format_ms(seconds: float | None) -> str:
    """Format a duration in milliseconds, such as `0.4 ms` or `12 ms`; None gives ""."""
    if seconds is None:
        return ""
    ms = seconds * 1000
    return f"{ms:.1f} ms" if ms < 9.95 else f"{ms:.0f} ms"


def age_of(timestamp: str | None, now: str) -> str:
    """Format the time elapsed between two RFC 3339 timestamps; "-" if `timestamp` is None."""
    return "-" if timestamp is None else duration_text(from_time(now) - from_time(timestamp))


def format_expiry(expires_at: str | None, now: str) -> str:
    """Describe when an override expires, relative to the daemon's time `now`.

    An override can outlast its expiry time, until the daemon trusts its clock after a start.
    """
    if expires_at is None:
        return "no expiry"
    left_s = from_time(expires_at) - from_time(now)
    return f"expires in {duration_text(left_s)}" if left_s > 0 else "expired, not yet lifted"


def clock(timestamp: str | None, now: str = "") -> str:
    """Format a timestamp as a time of day, adding the date if it differs from that of `now`.

    The result is in UTC, unless `now` has an offset, which selects this machine's time zone.
    """
    if timestamp is None:
        return "-"
    if not (now or timestamp).endswith("Z"):
        timestamp = to_local(timestamp)
    day = sanitize(timestamp[:10])
    time = sanitize(timestamp[11:19] + ("Z" if timestamp.endswith("Z") else timestamp[-6:]))
    return time if day == now[:10] else f"{day} {time}"


def count(number: int, noun: str, plural_noun: str = "") -> str:
    """Format a number with thousands separators and its noun, such as `1,200 endpoints`."""
    return plural(number, noun, plural_noun, grouped=True)


def address_list(values: Sequence[str] | None, shown_max: int | None = None) -> str:
    """Format a list of addresses, showing at most `shown_max`; None means unknown."""
    if values is None:
        return "unknown"
    if not values:
        return "none"
    extra_count = len(values) - (shown_max or len(values))
    return ", ".join(map(record_value, values[:shown_max])) + and_more(extra_count)


def record_value(value: str) -> str:
    """Format an address or a CNAME target, without the target's trailing dot."""
    return sanitize(value.removesuffix("."))


def text_of(line: Line) -> str:
    return "".join(text for text, _ in line)


def display_width(text: str) -> int:
    """Return the display width of `text` in terminal cells."""
    if text.isascii():
        return len(text)
    return _non_ascii_width(text)


@lru_cache(maxsize=1024)  # A table repeats the same few cells with symbols.
def _non_ascii_width(text: str) -> int:
    visible_chars = (c for c in text if c not in JOINERS)
    return sum(0 if combining(c) else 1 + (east_asian_width(c) in "WF") for c in visible_chars)


def wrap(text: str, width: int) -> list[str]:
    """Wrap `text` into lines of at most `width` cells; a longer word gets its own line."""
    lines: list[str] = []
    line = ""
    for word in text.split():
        candidate = f"{line} {word}" if line else word
        if line and display_width(candidate) > width:
            lines.append(line)
            line = word
        else:
            line = candidate
    return [*lines, line] if line or not lines else lines


def paragraph(text: str, terminal: Terminal, indent: int = 0, first_prefix: str = "") -> list[str]:
    """Escape, wrap and indent `text`; `first_prefix` replaces the indentation of the first line."""
    text = sanitize(text)
    width = (terminal.width or 10**9) - indent
    first_line, *extra_lines = wrap(text, max(width, 20)) if terminal.width else [text]
    margin = " " * indent
    return [(first_prefix or margin) + first_line, *(margin + line for line in extra_lines)]


def wrap_message(text: str, width: int | None) -> list[str]:
    """Escape a line of a reply or an error, and wrap it between words if it exceeds `width`.

    A suggested command stays on one line, because a pasted half could do something else.
    """
    text = sanitize(text)
    if width is None or display_width(text) <= width:
        return [text]
    margin = " " * (len(text) - len(text.lstrip()))
    # Escaped text has no NUL, so that can stand for the spaces within a command.
    text = sub(_COMMAND_PATTERN, lambda command: command[0].replace(" ", "\0"), text)
    return [margin + line.replace("\0", " ") for line in wrap(text, width - len(margin))]


def table(
    header: Sequence[str],
    rows: Iterable[Sequence[Cell]],
    terminal: Terminal,
    *,
    indent: int = 0,
    right: Sequence[int] = (),
    optional_column: int | None = None,
) -> list[str]:
    """Lay out rows as aligned columns, wrapping the last column to the remaining width.

    A cell is a string or a `Span`. `right` lists the right-aligned columns. An all-empty header is
    omitted, and so is `optional_column` if all its cells are empty.
    """
    cell_rows = [list(map(_to_span, row)) for row in rows]
    titles = [(title, "bold") for title in header]
    if optional_column is not None and not any(row[optional_column][0] for row in cell_rows):
        for row in (titles, *cell_rows):
            del row[optional_column]
        right = [i - (i > optional_column) for i in right if i != optional_column]
    all_rows = [titles, *cell_rows] if any(header) else cell_rows
    fixed_count = max(map(len, all_rows), default=1) - 1
    widths = [max(display_width(row[i][0]) for row in all_rows) for i in range(fixed_count)]
    used = indent + sum(widths) + 2 * fixed_count
    left = (terminal.width - used) if terminal.width else 10**9
    if titles and left < _LAST_COLUMN_WIDTH_MIN:
        texts = [row[fixed_count][0] for row in cell_rows]
        if not any(texts) or max(map(display_width, [*texts, titles[-1][0]])) > left:
            # Omit the title of the last column, because its text is printed below each row.
            titles[-1] = ("", "")
    lines: list[str] = []
    for row in all_rows:
        prefix = " " * indent + _align_cells(row, widths, right, terminal)
        lines += _row_lines(prefix, row[fixed_count], terminal, col=used, room=left, indent=indent)
    return lines


def _align_cells(row: Line, widths: Sequence[int], right: Sequence[int], terminal: Terminal) -> str:
    """Pad the leading cells of a table row to ``widths``, each followed by the column gap."""
    line = ""
    for i, width in enumerate(widths):
        text, tone = row[i]
        padding = " " * (width - display_width(text))
        styled_text = terminal.paint(text, tone)
        line += (padding + styled_text if i in right else styled_text + padding) + "  "
    return line


def _row_lines(
    prefix: str, last_cell: Span, terminal: Terminal, *, col: int, room: int, indent: int
) -> Iterator[str]:
    """Yield a table row: ``prefix``, which is ``col`` columns wide, and the wrapped last cell."""
    text, tone = last_cell
    if room >= _LAST_COLUMN_WIDTH_MIN or display_width(text) <= room:
        text_lines = wrap(text, room) if terminal.width else [text]
        margin = " " * col
    else:  # The last column does not fit beside the others, so print it below them.
        text_lines = ["", *wrap(text, max((terminal.width or 80) - indent - 4, 20))]
        margin = " " * (indent + 4)
    yield (prefix + terminal.paint(text_lines[0], tone)).rstrip()
    yield from (margin + terminal.paint(line, tone) for line in text_lines[1:] if line)


def _to_span(cell: Cell) -> Span:
    text, tone = (cell, "") if isinstance(cell, str) else cell
    return sanitize(text), tone
