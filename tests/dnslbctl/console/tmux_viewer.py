"""Runs the console in a small and a large tmux terminal, and checks what they show.

``python tests/dnslbctl/console/screenshots.py --incidents DIRECTORY`` saves its screens.
"""

import io
import os
import time
from pathlib import Path

from rich.console import Console
from rich.terminal_theme import DEFAULT_TERMINAL_THEME, SVG_EXPORT_THEME
from rich.text import Text

from tests.dnslbctl.console.tmux import Tmux
from tests.patience import poll_attempts

SMALL_TERMINAL_SIZE, LARGE_TERMINAL_SIZE = (80, 24), (200, 60)
SCREENSHOT_DIR_VAR, THEME_VAR = "DNSLB_TEST_PICTURES", "DNSLB_TEST_LOOK"
"""The variables for the screenshot directory (none are taken without it) and for the theme."""
THEME_ENVIRONS: dict[str, dict[str, str]] = {
    "colour": {},
    "mono": {"NO_COLOR": "1"},
    "light": {"DNSLB_THEME": "light"},
}
ESCAPE_DELAY_S = 0.5
"""Slightly longer than the console waits for the rest of an escape sequence."""
REPAINT_WAIT_S = 1.0
"""The time for the panes to repaint after a resize. Only screenshots need to wait for it."""
_OVERLAY_MARKERS = ("esc closes", " Cancel ", " Close ")
"""Every form and page contains one of these texts."""


class TmuxViewer:
    """The console in two terminals. ``name`` is used for the screenshots."""

    def __init__(self, tmux: Tmux, name: str) -> None:
        self.tmux = tmux
        self._name = name
        self._screen_count = 0

    def wait_for_text(self, *texts: str) -> None:
        """Assert that all these texts are visible in both terminals."""
        self._screen_count += 1
        for size in (LARGE_TERMINAL_SIZE, SMALL_TERMINAL_SIZE):
            self.resize(*size)
            self.tmux.wait_text(*texts)
            self._save_screenshot(size)

    def resize(self, width: int, height: int) -> None:
        """Resize the terminal, and wait until the header fills the new width."""
        self.tmux.resize(width, height)
        self.tmux.wait_until(lambda screen: len(screen.partition("\n")[0].rstrip()) == width - 1)

    def press_and_wait_for_text(self, key: str, *texts: str) -> None:
        """Press one key, and assert that all these texts appear."""
        self.tmux.send_keys(key)
        self.wait_for_text(*texts)

    def close_overlay(self) -> None:
        """Close the open form or page.

        The console may read Escape and a following key as one key, and it repaints the background
        first, so checking the screen once is not enough.
        """
        self.tmux.wait_until(_has_overlay)
        for is_time_left in poll_attempts():
            self.tmux.send_keys("Escape")
            self.tmux.wait_until(lambda screen: not _has_overlay(screen))
            time.sleep(ESCAPE_DELAY_S)
            if not _has_overlay(self.tmux.screen):
                break
            assert is_time_left, self.tmux.screen

    def _save_screenshot(self, size: tuple[int, int]) -> None:
        if (directory := os.environ.get(SCREENSHOT_DIR_VAR)) is None:
            return
        time.sleep(REPAINT_WAIT_S)
        width, height = size
        recording_console = Console(width=width, height=height, record=True, file=io.StringIO())
        recording_console.print(
            Text.from_ansi(self.tmux.coloured_screen.rstrip("\n")), no_wrap=True, crop=True
        )
        path = Path(directory, f"{self._name}-{self._screen_count}-{width}x{height}.svg")
        theme = DEFAULT_TERMINAL_THEME if _theme_name() == "light" else SVG_EXPORT_THEME
        path.write_text(recording_console.export_svg(title=path.stem, theme=theme))


def _has_overlay(screen: str) -> bool:
    return any(marker in screen for marker in _OVERLAY_MARKERS)


def _theme_name() -> str:
    return os.environ.get(THEME_VAR, "colour")


def theme_environ() -> dict[str, str]:
    """Return the environment that selects the screenshots' theme."""
    return THEME_ENVIRONS[_theme_name()]
