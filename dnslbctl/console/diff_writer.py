"""Sends the terminal only the cells that differ from what it shows.

Textual paints whole widgets, and names the colours of each piece: some 20 kB a second in a large
terminal while nothing happens. A slow line does not carry that, and keys wait behind it.
"""

from __future__ import annotations

import re
import signal
from collections.abc import Iterator, Sequence
from types import FrameType

from rich.cells import cell_len, get_character_cell_size
from textual.drivers.linux_driver import LinuxDriver
from textual.events import Resize
from textual.message import Message

from dnslbctl.console.escape_sequences import Pieces

_TOKEN = re.compile(
    r"\x1b\[(?P<style>[\d;]*)m|\x1b\[(?P<row>\d+);(?P<column>\d+)H|(?P<line>\r?\n)"
    r"|(?P<mode>\x1b\[[?<>=][\d;]*\$?[a-z]|\x1b\](?!8;)[^\x07\x1b]*\x07)"
    r"|(?P<text>[^\x00-\x1f\x7f]+)"
)
"""Modes, the mouse pointer and the clipboard (OSC 22 and 52) change no cell; links (OSC 8) do."""
_OTHER_SCREEN = "\x1b[?1049"
_BRIDGED_MAX = 8
"""As many cells that are the same cost no more than to move past them."""

_Cell = tuple[str, str]
"""Its style and its character."""


class Painted:
    """What the terminal shows, as far as that is known. ``size``: its columns and lines."""

    def __init__(self, size: tuple[int, int]) -> None:
        self.is_known = False
        """Whether nobody else has changed it. Any thread may set it to False."""
        self.size = size
        self._rows: dict[int, list[_Cell | None]] = {}
        self._cursor = 0, 0

    def reduced(self, data: str) -> str:
        """The part of ``data`` that changes something. If not all of ``data`` is understood, all
        of it, and nothing is known then."""
        if not self.is_known or _OTHER_SCREEN in data:
            self.is_known = True
            self._rows.clear()
            self._cursor = 0, 0
        tokens = [*_TOKEN.finditer(data)]
        placed = next((t.lastgroup == "column" for t in tokens if t["text"] or t["column"]), True)
        if not placed or sum(len(token[0]) for token in tokens) != len(data):
            self.is_known = False
            return data
        return "".join(self._changes(tokens))

    def _changes(self, tokens: Sequence[re.Match[str]]) -> Iterator[str]:
        style = sent_style = ""
        row, column = self._cursor
        for token in tokens:
            match token.lastgroup:
                case "style":
                    style = token["style"].lstrip("0")
                case "column":
                    row, column = int(token["row"]), int(token["column"])
                case "line":
                    row, column = row + 1, 1
                case "text":
                    text = token["text"]
                    for first, end in self._differing(row, column, style, text):
                        if self._cursor != (row, column + first):
                            yield f"\x1b[{row};{column + first}H"
                        if style != sent_style:
                            yield f"\x1b[0;{style}m" if style else "\x1b[m"
                            sent_style = style
                        yield text[first:end]
                        self._cursor = row, column + cell_len(text[:end])
                    column += cell_len(text)
                    if column > self.size[0] + 1 or row > self.size[1]:
                        # Drawn before a change of size was known: it now stands somewhere else.
                        self.is_known = False
                case _:
                    yield token[0]
        if sent_style:
            yield "\x1b[m"
        if self._cursor != (row, column):
            yield f"\x1b[{row};{column}H"
            self._cursor = row, column

    def _differing(self, row: int, column: int, style: str, text: str) -> Iterator[tuple[int, int]]:
        """The parts of ``text`` that the terminal lacks: where each begins and ends."""
        known = self._rows.setdefault(row, [])
        known += [None] * (column + cell_len(text) - len(known))
        here = slice(column, column + cell_len(text))
        if not text.isascii() and any(get_character_cell_size(one) != 1 for one in text):
            known[here] = [None] * cell_len(text)
            yield 0, len(text)
            return
        before, cells = known[here], [(style, character) for character in text]
        if before == cells:
            return
        known[here] = cells
        differ = [i for i, cell in enumerate(cells) if cell != before[i]]
        first = last = differ[0]
        for i in differ:
            if i > last + _BRIDGED_MAX:
                yield first, last + 1
                first = i
            last = i
        yield first, last + 1


class ThriftyDriver(LinuxDriver):
    """Textual's own, which writes less."""

    def write(self, data: str) -> None:
        if less := self._painted.reduced(data):
            super().write(less)

    def start_application_mode(self) -> None:
        self._painted = Painted(self._get_terminal_size())
        self._pieces = Pieces(super().process_message)
        super().start_application_mode()  # type: ignore[no-untyped-call]
        told = signal.getsignal(signal.SIGWINCH)

        def forget(number: int, frame: FrameType | None) -> None:
            self._painted.size = self._get_terminal_size()
            self._painted.is_known = False
            if callable(told):
                told(number, frame)

        signal.signal(signal.SIGWINCH, forget)

    def process_message(self, message: Message) -> None:
        """Some terminals tell their new size by a message."""
        if isinstance(message, Resize):
            self._painted.is_known = False
        self._pieces.take(message)
