"""A modal page of text, used for help, details and the daemon's explanations."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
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

FetchPage = Callable[[int], Awaitable[Text]]


class TextPageScreen(OverlayScreen):
    """A scrollable modal page. `fetch_text` returns its text for a width, or raises `Failed`."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape,q,question_mark,enter", "dismiss", priority=True),
        Binding("down,j", "scroll(1)", show=False),
        Binding("up,k", "scroll(-1)", show=False),
    ]

    def __init__(self, title: str, fetch_text: FetchPage) -> None:
        super().__init__()
        self._title = title
        self._fetch_text = fetch_text

    def compose(self) -> ComposeResult:
        with VerticalScroll(classes="page") as box:
            # Wrap the title in `Content`, because Textual parses a plain string as markup.
            box.border_title = Content(self._title)
            box.border_subtitle = "esc closes"
            yield Static("loading...", id="text", markup=False)

    def on_mount(self) -> None:
        self.set_focus(self.query_one(VerticalScroll))
        self.call_after_refresh(self._start_loading)

    def _start_loading(self) -> None:
        background.spawn(self, self._load_text)

    async def _load_text(self) -> None:
        box = self.query_one(VerticalScroll)
        try:
            text = await self._fetch_text(max(box.scrollable_content_region.width, 20))
        except Failed as error:
            text = Text(sanitize(str(error)))
        # The query finds no widget if the page was closed during the fetch.
        for widget in self.query("#text").results(Static):
            widget.update(text)

    def action_scroll(self, line_delta: int) -> None:
        self.query_one(VerticalScroll).scroll_relative(y=line_delta, animate=False)

    async def action_dismiss(self, result: None = None) -> None:
        self.dismiss(result)
