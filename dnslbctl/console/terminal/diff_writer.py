"""Reduces terminal output to the cells that changed.

Textual repaints whole widgets with full colour codes, which is about 20 kB/s on a large idle
screen. That saturates a slow link and delays keys.
"""

import re
import signal
from collections.abc import Iterator, Sequence
from types import FrameType

from rich.cells import cell_len, get_character_cell_size
from textual.drivers.linux_driver import LinuxDriver
from textual.events import Resize
from textual.message import Message

from dnslbctl.console.terminal.escape_sequences import EscapeSequenceBuffer

_TOKEN_PATTERN = re.compile(
    r"\x1b\[(?P<style>[\d;]*)m|\x1b\[(?P<row>\d+);(?P<column>\d+)H|(?P<line>\r?\n)"
    r"|(?P<mode>\x1b\[[?<>=][\d;]*\$?[a-z]|\x1b\](?!8;)[^\x07\x1b]*\x07)"
    r"|(?P<text>[^\x00-\x1f\x7f]+)"
)
"""Matches the terminal output that this module understands.

Mode changes, pointer shapes (OSC 22) and clipboard writes (OSC 52) affect no cell and pass through.
Hyperlinks (OSC 8) do affect cells, so they do not match.
"""
_ALTERNATE_SCREEN_PREFIX = "\x1b[?1049"
_RESENT_CELLS_MAX = 8
"""The longest run of unchanged cells that is resent, since a cursor move would cost as much."""

type _Cell = tuple[str, str]
"""One screen cell: its style and its character."""


class ShadowScreen:
    """A shadow copy of the terminal's screen, used to drop redundant output.

    `size` is the terminal's (columns, lines). Output that cannot be parsed is passed through
    unchanged and invalidates the copy, which is then rebuilt from later writes.
    """

    def __init__(self, size: tuple[int, int]) -> None:
        self.is_in_sync = False
        """Whether the copy still matches the terminal. Any thread may set this to False."""
        self.size = size
        self._cells_by_row: dict[int, list[_Cell | None]] = {}
        self._cursor = 0, 0

    def filter_unchanged(self, data: str) -> str:
        """Return only the parts of `data` that change the screen.

        If `data` cannot be fully parsed, return it unchanged and invalidate the copy.
        """
        if not self.is_in_sync or _ALTERNATE_SCREEN_PREFIX in data:
            self.is_in_sync = True
            self._cells_by_row.clear()
            self._cursor = 0, 0
        tokens = [*_TOKEN_PATTERN.finditer(data)]
        texts_and_moves = (token for token in tokens if token["text"] or token["column"])
        is_positioned = next((token.lastgroup == "column" for token in texts_and_moves), True)
        if not is_positioned or sum(len(token[0]) for token in tokens) != len(data):
            self.is_in_sync = False
            return data
        return "".join(self._diff_output(tokens))

    def _diff_output(self, tokens: Sequence[re.Match[str]]) -> Iterator[str]:
        style = sent_style = ""
        row, column = self._cursor
        for token in tokens:
            match token.lastgroup:
                case "style":
                    style = token["style"].lstrip("0")
                case "column":
                    row = int(token["row"])
                    column = int(token["column"])
                case "line":
                    row = row + 1
                    column = 1
                case "text":
                    text = token["text"]
                    for start, end in self._changed_ranges(row, column, style, text):
                        if self._cursor != (row, column + start):
                            yield f"\x1b[{row};{column + start}H"
                        if style != sent_style:
                            yield f"\x1b[0;{style}m" if style else "\x1b[m"
                            sent_style = style
                        yield text[start:end]
                        self._cursor = row, column + cell_len(text[:end])
                    column += cell_len(text)
                    if column > self.size[0] + 1 or row > self.size[1]:
                        # This text lies outside the screen, so it was laid out before the terminal
                        # was resized, and its real position is unknown.
                        self.is_in_sync = False
                case _:
                    yield token[0]
        if sent_style:
            yield "\x1b[m"
        if self._cursor != (row, column):
            yield f"\x1b[{row};{column}H"
            self._cursor = row, column

    def _changed_ranges(
        self, row: int, column: int, style: str, text: str
    ) -> Iterator[tuple[int, int]]:
        """Record `text` in the shadow copy, and yield the (start, end) of each changed part."""
        row_cells = self._cells_by_row.setdefault(row, [])
        row_cells += [None] * (column + cell_len(text) - len(row_cells))
        span = slice(column, column + cell_len(text))
        if not text.isascii() and any(get_character_cell_size(char) != 1 for char in text):
            row_cells[span] = [None] * cell_len(text)
            yield 0, len(text)
            return
        old_cells = row_cells[span]
        cells = [(style, character) for character in text]
        if old_cells == cells:
            return
        row_cells[span] = cells
        changed_indexes = [i for i, cell in enumerate(cells) if cell != old_cells[i]]
        run_start = run_end = changed_indexes[0]
        for i in changed_indexes:
            if i > run_end + _RESENT_CELLS_MAX:
                yield run_start, run_end + 1
                run_start = i
            run_end = i
        yield run_start, run_end + 1


class DiffingDriver(LinuxDriver):
    """A Textual terminal driver that writes only changed cells and reassembles split arrow keys."""

    def write(self, data: str) -> None:
        if changed_data := self._shadow_screen.filter_unchanged(data):
            super().write(changed_data)

    def start_application_mode(self) -> None:
        self._shadow_screen = ShadowScreen(self._get_terminal_size())
        self._escape_buffer = EscapeSequenceBuffer(super().process_message)
        super().start_application_mode()  # type: ignore[no-untyped-call]
        previous_handler = signal.getsignal(signal.SIGWINCH)

        def on_resize(signum: int, frame: FrameType | None) -> None:
            self._shadow_screen.size = self._get_terminal_size()
            self._shadow_screen.is_in_sync = False
            if callable(previous_handler):
                previous_handler(signum, frame)

        signal.signal(signal.SIGWINCH, on_resize)

    def process_message(self, message: Message) -> None:
        """Forward an input message, and invalidate the screen copy if it reports a resize."""
        if isinstance(message, Resize):
            self._shadow_screen.is_in_sync = False
        self._escape_buffer.feed(message)
