"""Maps the console's semantic tones (ok, warn, bad...) to text styles.

Symbols and words carry the meaning, and colour only supports it. The colours follow the Okabe-Ito
palette, which is distinguishable with all common kinds of colour blindness.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from rich.style import Style
from rich.text import Text

from dnslbctl.text.output import Line, Terminal


@dataclass(frozen=True, slots=True)
class Palette:
    """The colours of one theme, each as `#rrggbb`."""

    background: str
    surface: str
    panel: str
    cursor_background: str
    field: str
    foreground: str
    muted: str
    """The colour of secondary text."""
    border: str
    """The colour of borders and disabled keys."""
    blue: str
    orange: str
    vermilion: str
    purple: str


DARK_PALETTE = Palette(
    background="#0f1318",
    surface="#141a21",
    panel="#1e2731",
    cursor_background="#17344a",
    field="#0f1318",
    foreground="#d7dde4",
    muted="#96a3b0",
    border="#3d4a57",
    blue="#56b4e9",
    orange="#e69f00",
    vermilion="#ff7043",
    purple="#d78fb8",
)
LIGHT_PALETTE = Palette(
    background="#f4f6f8",
    surface="#ffffff",
    panel="#e3e9ef",
    cursor_background="#cfe5f7",
    field="#edf1f5",
    foreground="#1b232b",
    muted="#5a6672",
    border="#b3bec9",
    blue="#0063a3",
    orange="#855400",
    vermilion="#b83200",
    purple="#8c3a68",
)


def _colour_styles(palette: Palette) -> dict[str, str]:
    return {
        "": "",
        "ok": palette.blue,
        "warn": f"bold {palette.orange}",
        "bad": f"bold {palette.vermilion}",
        "held": f"bold {palette.purple}",
        "dim": palette.muted,
        "aside": palette.muted,
        "bold": "bold",
        "head": f"bold {palette.muted}",
        "key": f"bold {palette.blue}",
        "off": palette.border,
    }


_MONOCHROME_STYLES = {
    "": "",
    "ok": "",
    "warn": "bold",
    "bad": "bold reverse",
    "held": "bold underline",
    "dim": "dim",
    "aside": "dim",
    "bold": "bold",
    "head": "bold dim",
    "key": "bold",
    "off": "dim",
}
"""The style of each tone when colours are disabled."""


class TextStyler:
    """Styles text for the terminal's capabilities: colour or monochrome, Unicode or ASCII."""

    def __init__(self, *, colour: bool, unicode: bool, light: bool = False) -> None:
        self.colour = colour
        self.unicode = unicode
        # The mark at the end of text that is cut.
        self.ellipsis = "…" if unicode else ">"
        self.set_palette(LIGHT_PALETTE if light else DARK_PALETTE)

    def set_palette(self, palette: Palette) -> None:
        self.palette = palette
        style_by_tone = _colour_styles(palette) if self.colour else _MONOCHROME_STYLES
        self._styles_by_tone = {tone: Style.parse(text) for tone, text in style_by_tone.items()}

    def cursor_style(self) -> Style:
        """Return the style of the selected row in the focused list."""
        if not self.colour:
            return Style(reverse=True)
        return Style(bgcolor=self.palette.cursor_background, bold=True)

    def style(self, tone: str) -> Style:
        return self._styles_by_tone[tone]

    def to_displayable(self, text: str) -> str:
        """Return `text`, converted to ASCII if the terminal does not support Unicode."""
        if self.unicode or text.isascii():
            return text
        return text.replace("→", "->").encode("ascii", "backslashreplace").decode()

    def text(self, lines: Iterable[Line]) -> Text:
        """Join lines of toned spans into one Rich text."""
        text = Text()
        for index, line in enumerate(lines):
            if index:
                text.append("\n")
            for span_text, tone in line:
                text.append(self.to_displayable(span_text), self._styles_by_tone[tone])
        return text

    def command_page(self, render_page: Callable[[Terminal], list[str]], width: int) -> Text:
        """Render a page exactly as the corresponding `dnslbctl` command prints it."""
        terminal = Terminal(width=width, colour=self.colour, unicode=self.unicode)
        return Text.from_ansi(self.to_displayable("\n".join(render_page(terminal))))

    def badge(self, tone: str) -> Style:
        """Return a badge style that uses the tone's colour as the background."""
        return self._styles_by_tone[tone] + Style(reverse=True, bold=True)
