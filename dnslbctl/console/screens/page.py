"""A modal page of text, used for help, details and the daemon's explanations."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import ClassVar

from rich.text import Text
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import VerticalScroll
from textual.content import Content
from textual.widgets import Static

from dnslbctl.client import Failed
from dnslbctl.console import background
from dnslbctl.console.screens.base import OverlayScreen
from dnslbctl.text.output import sanitize

type FetchPage = Callable[[int], Awaitable[Text]]


class TextPageScreen(OverlayScreen):
    """A scrollable modal page. `fetch_text` returns its text for a width, or raises `Failed`.

    If the text has folded lines, `fetch_expanded` returns it without folding. With `is_wide`, the
    page takes the screen's whole width.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape,q,question_mark,enter", "dismiss", priority=True),
        Binding("down,j", "scroll(1)", show=False),
        Binding("up,k", "scroll(-1)", show=False),
        Binding("right", "expand(True)", priority=True),
        Binding("left", "expand(False)", priority=True),
    ]
    KEY_HINT: ClassVar[str] = "esc closes"

    def __init__(
        self,
        title: str,
        fetch_text: FetchPage,
        *,
        is_wide: bool = False,
        fetch_expanded: FetchPage | None = None,
    ) -> None:
        super().__init__()
        self._title = title
        self._fetch_text = fetch_text
        self._fetch_expanded = fetch_expanded
        self._is_wide = is_wide

    def compose(self) -> ComposeResult:
        with VerticalScroll(classes="page wide" if self._is_wide else "page") as box:
            # Wrap the title in `Content`, because Textual parses a plain string as markup.
            box.border_title = Content(self._title)
            expand_hint = "right expands, left folds; " if self._fetch_expanded else ""
            box.border_subtitle = expand_hint + self.KEY_HINT
            yield Static("loading...", id="text", markup=False)

    def on_mount(self) -> None:
        self.set_focus(self.query_one(VerticalScroll))
        self.call_after_refresh(self._start_loading, self._fetch_text)

    def action_expand(self, should_expand: bool) -> None:
        if self._fetch_expanded is not None:
            self._start_loading(self._fetch_expanded if should_expand else self._fetch_text)

    def replace_page(self, title: str, fetch_text: FetchPage) -> None:
        """Show another page, without leaving the old text below the new title meanwhile."""
        self.query_one(VerticalScroll).border_title = Content(title)
        self.query_one("#text", Static).update("loading...")
        self._start_loading(fetch_text)

    def _start_loading(self, fetch_text: FetchPage) -> None:
        background.spawn(self, partial(self._load_text, fetch_text), "page")

    async def _load_text(self, fetch_text: FetchPage) -> None:
        box = self.query_one(VerticalScroll)
        try:
            text = await fetch_text(max(box.scrollable_content_region.width, 20))
        except Failed as error:
            text = Text(sanitize(str(error)))
        # The query finds no widget if the page was closed during the fetch.
        for widget in self.query("#text").results(Static):
            widget.update(text)

    def action_scroll(self, line_delta: int) -> None:
        self.query_one(VerticalScroll).scroll_relative(y=line_delta, animate=False)

    async def action_dismiss(self, result: None = None) -> None:
        self.dismiss(result)
