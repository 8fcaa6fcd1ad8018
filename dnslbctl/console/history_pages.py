"""Opens the pages about the past: incidents, their timelines, outages, and the servers' uptime."""

from collections.abc import Awaitable, Callable
from functools import partial

from rich.text import Text
from textual.app import App

from dnslb.api import messages
from dnslbctl.client import Failed, Reply, query, quote
from dnslbctl.console.feed import StateFeed
from dnslbctl.console.panes import details
from dnslbctl.console.rows import RowFormatter
from dnslbctl.console.screens.incidents import IncidentsScreen
from dnslbctl.console.screens.page import TextPageScreen
from dnslbctl.console.screens.uptime import ReportScreen, UptimeScreen
from dnslbctl.console.terminal.styles import TextStyler
from dnslbctl.render.incidents import timeline_page
from dnslbctl.render.report import report_page
from dnslbctl.render.server_availability import server_availability_page
from dnslbctl.text.output import Terminal, paragraph, record_value, sanitize


class HistoryPages:
    """The pages that the daemon computes from its journal. None of them sends a command."""

    def __init__(
        self,
        app: App[None],
        feed: StateFeed,
        formatter: RowFormatter,
        styler: TextStyler,
        clock: Callable[[], float],
        open_ack_form: Callable[[str], Awaitable[None]],
    ) -> None:
        self._app = app
        self._connection = feed.connection
        self._formatter = formatter
        self._styler = styler
        self._clock = clock
        self._open_ack_form = open_ack_form

    async def action_incidents(self) -> None:
        screen = IncidentsScreen(
            self._styler,
            self._clock,
            self._connection.get,
            self._open_timeline,
            self.open_server,
            self._open_ack_form,
        )
        await self._app.push_screen(screen)

    async def _open_timeline(self, incident: messages.IncidentRecord) -> None:
        # An id can recur, so the start selects the occurrence.
        target = f"/incidents/{quote(incident['id'])}{query(since=incident['since'])}"

        async def fetch_page(width: int, *, should_fold: bool = True) -> Text:
            reply = await self._connection.get(target)
            return self._render(reply, partial(timeline_page, should_fold=should_fold), width)

        title = self._styler.to_displayable(f"$ dnslbctl incidents {sanitize(incident['id'])}")
        fetch_expanded = partial(fetch_page, should_fold=False)
        await self._app.push_screen(
            TextPageScreen(title, fetch_page, is_wide=True, fetch_expanded=fetch_expanded)
        )

    async def action_report(self) -> None:
        async def fetch_page(since: str, width: int) -> Text:
            reply = await self._connection.get(f"/report{query(since=since)}")
            return self._render(reply, partial(report_page, should_fold=True), width)

        await self._app.push_screen(ReportScreen("$ dnslbctl report --since", fetch_page))

    async def action_uptime(self) -> None:
        title = "$ dnslbctl availability --by server --since"
        await self._app.push_screen(UptimeScreen(title, self._fetch_uptime))

    async def open_server(self, server: str) -> None:
        """Show a server's state, followed by its uptime."""

        async def fetch_page(since: str, width: int) -> Text:
            text = self._styler.text(details.server_details(self._formatter, server, is_page=True))
            try:
                uptime = await self._fetch_uptime(since, width, server)
            except Failed as error:
                uptime = Text(f"The uptime is unavailable: {sanitize(str(error))}")
            return Text("\n\n").join([text, uptime])

        title = self._styler.to_displayable(f"Server {record_value(server)}, last")
        await self._app.push_screen(UptimeScreen(title, fetch_page))

    async def _fetch_uptime(self, since: str, width: int, server: str | None = None) -> Text:
        reply = await self._connection.get(
            f"/availability/servers{query(since=since, called=server, group='1')}"
        )
        return self._render(reply, server_availability_page, width)

    def _render(self, reply: Reply, render_page: Callable[..., list[str]], width: int) -> Text:
        """Render a page as `dnslbctl` prints it, with any warning about missing history."""

        def render_lines(terminal: Terminal) -> list[str]:
            warning = ["", *paragraph(f"Note: {reply.missing}", terminal)] if reply.missing else []
            return [*render_page(reply.value, reply.at, terminal), *warning]

        return self._styler.command_page(render_lines, width)
