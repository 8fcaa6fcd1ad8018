"""The pages with the uptime of servers and the outage report, whose period a key selects."""

from collections.abc import Awaitable, Callable
from functools import partial
from itertools import cycle
from typing import ClassVar

from rich.text import Text
from textual.binding import Binding, BindingType

from dnslbctl.console.screens.page import TextPageScreen


class UptimeScreen(TextPageScreen):
    """Shows the last week, day or hour. `fetch_period` takes a value of ``--since`` and a width."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("u", "next_period", priority=True)]
    KEY_HINT = "u changes the period (week, day, hour); esc closes"
    PERIODS: ClassVar[tuple[str, ...]] = ("7d", "24h", "1h")

    def __init__(
        self, title_prefix: str, fetch_period: Callable[[str, int], Awaitable[Text]]
    ) -> None:
        pages = cycle(
            (f"{title_prefix} {since}", partial(fetch_period, since)) for since in self.PERIODS
        )
        super().__init__(*next(pages), is_wide=True)
        self._pages = pages

    def action_next_period(self) -> None:
        self.replace_page(*next(self._pages))


class ReportScreen(UptimeScreen):
    """Shows the last week, month or year of the outage report."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("o", "next_period", priority=True)]
    KEY_HINT = "o changes the period (week, month, year); esc closes"
    PERIODS = ("7d", "30d", "365d")
