"""Defines the console's dark and light Textual themes. Text styles are in `styles`."""

from textual.theme import Theme

from dnslbctl.console.terminal.styles import DARK_PALETTE, LIGHT_PALETTE, Palette

PALETTES_BY_THEME_NAME = {"dnslb-dark": DARK_PALETTE, "dnslb-light": LIGHT_PALETTE}


def theme_name_of(palette: Palette) -> str:
    return next(name for name, candidate in PALETTES_BY_THEME_NAME.items() if candidate is palette)


def css_variables(palette: Palette) -> dict[str, str]:
    """Return the custom CSS variables that app.tcss uses."""
    return {
        "muted": palette.muted,
        "quiet": palette.border,
        "field": palette.field,
        "cursor-ground": palette.cursor_background,
    }


def build_themes() -> list[Theme]:
    return [
        Theme(
            name,
            primary=palette.blue,
            secondary=palette.purple,
            accent=palette.blue,
            success=palette.blue,
            warning=palette.orange,
            error=palette.vermilion,
            background=palette.background,
            surface=palette.surface,
            panel=palette.panel,
            foreground=palette.foreground,
            dark=palette is DARK_PALETTE,
            variables=css_variables(palette),
        )
        for name, palette in PALETTES_BY_THEME_NAME.items()
    ]
