"""Base classes for the main screen and for modal screens, tuned for fast repaints."""

from collections.abc import Iterable
from functools import lru_cache

from rich.console import RenderableType
from rich.segment import Segment
from rich.style import Style
from textual.color import Color
from textual.reactive import Reactive
from textual.renderables.background_screen import BackgroundScreen
from textual.screen import ModalScreen, Screen
from textual.widget import Widget


class BaseScreen(Screen[object]):
    """A screen that is not repainted as a whole when the focus moves.

    Textual's default repaint doubles the cost of a key at 200 x 60. Widgets that show the focus
    repaint themselves.
    """

    focused: Reactive[Widget | None] = Reactive(None, repaint=False)


class OverlayScreen(ModalScreen[None]):
    """The base of forms and pages, which are shown over the dimmed panes."""

    def render(self) -> RenderableType:
        renderable = super().render()
        if isinstance(renderable, BackgroundScreen):
            return DimmedBackground(renderable.screen, renderable.color)
        return renderable


class DimmedBackground(BackgroundScreen):
    """A dimmed background that caches blended styles.

    Textual blends the colours of each segment separately, although thousands of segments share a
    few styles.
    """

    @classmethod
    def process_segments(cls, segments: Iterable[Segment], color: Color) -> Iterable[Segment]:
        return [
            segment if segment.control else Segment(segment.text, _dim_style(segment.style, color))
            for segment in segments
        ]


@lru_cache(maxsize=1024)
def _dim_style(style: Style | None, color: Color) -> Style | None:
    (segment,) = BackgroundScreen.process_segments([Segment("", style)], color)
    return segment.style
