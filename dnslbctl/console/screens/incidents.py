"""The modal list of open and past incidents, and of the other failures of servers."""

from collections.abc import Awaitable, Callable, Hashable, Sequence
from typing import ClassVar

from textual import on
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Vertical

from dnslb.api import messages
from dnslb.api.codec import time_key
from dnslbctl.client import Failed, Reply
from dnslbctl.console import background
from dnslbctl.console.screens.base import OverlayScreen
from dnslbctl.console.terminal.styles import TextStyler
from dnslbctl.console.widgets.column_layout import ColumnLayout
from dnslbctl.console.widgets.rowlist import CursorMoved, HeadingClicked, RowList, RowOpened
from dnslbctl.console.widgets.styled_text import StyledText
from dnslbctl.render.incidents import NO_INCIDENTS_TEXT, failure_cells, incident_cells
from dnslbctl.state.routine_failures import RoutineFailure, routine_failures
from dnslbctl.text.output import Line, Span, sanitize

_COLUMNS = (
    ColumnLayout("start UTC", 11),
    ColumnLayout("duration", 13),
    ColumnLayout("severity", 8),
    ColumnLayout("clients", 9),
    ColumnLayout("cause", 0, is_prose=True),
)
_FAILURES_NOTE = "Rows without a severity are other failures, such as routine failovers."


class IncidentsScreen(OverlayScreen):
    """The list, open incidents first and then the newest.

    `fetch` sends a GET request. Enter calls `open_timeline`, or for a failure `open_server`.
    The key A replaces the list with the form that `open_ack_form` opens for an incident's id.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape,q,i", "dismiss", priority=True),
        Binding("A", "acknowledge", priority=True),
    ]

    def __init__(
        self,
        styler: TextStyler,
        clock: Callable[[], float],
        fetch: Callable[[str], Awaitable[Reply]],
        open_timeline: Callable[[messages.IncidentRecord], Awaitable[None]],
        open_server: Callable[[str], Awaitable[None]],
        open_ack_form: Callable[[str], Awaitable[None]],
    ) -> None:
        super().__init__()
        self._fetch = fetch
        self._open_timeline = open_timeline
        self._open_server = open_server
        self._open_ack_form = open_ack_form
        self._incidents: Sequence[messages.IncidentRecord] = ()
        self._fetched_at = ""
        self._rows = RowList(self._cells, lambda _: _COLUMNS, styler, clock=clock, name="incidents")
        self._rows.wraps_text = True
        self._rows.empty_text = "loading..."
        self._note = StyledText(styler, name="note")

    def compose(self) -> ComposeResult:
        with Vertical(classes="page wide list") as box:
            box.border_title = "Incidents and failures of the last 7 days"
            box.border_subtitle = "enter shows the details; A acknowledges; esc closes"
            yield self._rows
            yield self._note

    def on_mount(self) -> None:
        self.set_focus(self._rows)
        background.spawn(self, self._load)

    async def _load(self) -> None:
        """Show the incidents, and then add the other failures, which take longer to compute."""
        notes: list[Line] = []
        try:
            reply = await self._fetch("/incidents")
            self._incidents = reply.value
            self._fetched_at = reply.at
            self._show_rows(())
            notes += [[(f"Note: {sanitize(reply.missing)}", "warn")]] if reply.missing else []
            servers = (await self._fetch("/availability/servers")).value
        except Failed as error:
            subject = "The other failures" if self._fetched_at else "The incidents"
            notes.append([(f"{subject} are unavailable: {sanitize(str(error))}", "bad")])
        else:
            failures = routine_failures(servers, self._incidents)
            notes += [[(_FAILURES_NOTE, "dim")]] if failures else []
            self._show_rows(failures)
        self._rows.empty_text = NO_INCIDENTS_TEXT if self._fetched_at else ""
        self._rows.repaint_changed()
        self._note.show(notes)

    def _show_rows(self, failures: Sequence[RoutineFailure]) -> None:
        """List the rows. The key of an incident is its index, and a failure is its own key."""
        ranks: dict[Hashable, tuple[bool, float]] = {
            index: (incident["state"] == "open", time_key(incident["since"]))
            for index, incident in enumerate(self._incidents)
        }
        ranks |= {failure: (False, time_key(failure.since)) for failure in failures}
        self._rows.show_rows(sorted(ranks, key=ranks.__getitem__, reverse=True), by_user=True)

    def _cells(self, key: int | RoutineFailure) -> Sequence[Span]:
        if isinstance(key, RoutineFailure):
            since = key.since
            cells = failure_cells(key, self._fetched_at)
        else:
            since = self._incidents[key]["since"]
            cells = incident_cells(self._incidents[key], self._fetched_at)
        return [(sanitize(f"{since[5:10]} {since[11:16]}"), ""), *cells[1:]]

    @on(CursorMoved)
    @on(HeadingClicked)
    async def _on_list_event(self, event: CursorMoved | HeadingClicked) -> None:
        event.stop()  # The application would take it for an event of a pane.
        if not isinstance(event, RowOpened) or self.app.screen is not self:
            return
        if isinstance(event.key, RoutineFailure):
            await self._open_server(event.key.server)
        elif isinstance(event.key, int):
            await self._open_timeline(self._incidents[event.key])

    async def action_acknowledge(self) -> None:
        key = self._rows.key
        if not isinstance(key, int) or self._incidents[key]["state"] != "open":
            self.notify("only an open incident can be acknowledged")
            return
        self.dismiss()  # The list would be outdated after the command.
        await self._open_ack_form(self._incidents[key]["id"])

    async def action_dismiss(self, result: None = None) -> None:
        self.dismiss(result)
