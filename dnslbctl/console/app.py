"""The console application: follows the daemon's event stream and handles keys.

It repaints at most a few times per second. While disconnected, it marks the data as stale and
disables all commands.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Hashable, Iterable, Sequence
from contextlib import aclosing
from functools import partial
from inspect import isawaitable
from typing import Any, ClassVar

from rich.text import Text
from textual import on
from textual.app import SystemCommand
from textual.binding import Binding, BindingType
from textual.command import CommandPalette
from textual.driver import Driver
from textual.drivers.linux_driver import LinuxDriver
from textual.events import DescendantFocus
from textual.notifications import Notify, SeverityLevel
from textual.screen import Screen
from textual.timer import Timer
from textual.widgets import Input
from textual.worker import WorkerFailed

from dnslbctl.client import Broken, Failed, query
from dnslbctl.console import background
from dnslbctl.console.actions import READ_ONLY
from dnslbctl.console.help import help_text
from dnslbctl.console.pane_layout import PAINT_S, PaneLayout
from dnslbctl.console.panes import details, row_filter_sort
from dnslbctl.console.screens.page import Page
from dnslbctl.console.screens.recovery_commands import RecoveryCommandsScreen
from dnslbctl.console.terminal import screen_export
from dnslbctl.console.terminal.diff_writer import DiffingDriver
from dnslbctl.console.terminal.toast_race_workaround import ToastNotification
from dnslbctl.console.widgets.rowlist import CursorMoved, HeadingClicked, RowList, RowOpened
from dnslbctl.state.viewmodel import Key
from dnslbctl.text.output import sanitize

AGES_S = 1.0
"""Seconds between repaints that keep the displayed ages current."""
RETRY_S, RETRY_S_MAX = 0.25, 4.0
VOTES_AFTER_S, VOTES_EVERY_S = 0.15, 2.0

_KEYS = {
    "question_mark": "help",
    "slash": "filter",
    "colon": "palette",
    "q": "quit",
    "z": "zoom",
    "s": "sort",
    "y": "copy",
    "e": "save",
    "space": "mark",
    "v": "mark_range",
    "d": "drain",
    "f": "force",
    "c": "clear",
    "p": "pause",
    "x": "decide",
    "S": "sync",
    "w": "why",
    "a": "add_voter",
    "n": "add_nonvoter",
    "t": "transfer",
    "m": "demote",
    "r": "remove",
}


def _ordered_binding(key: str, action: str) -> Binding:
    """Create a key binding whose action finishes before the next key is handled.

    Over a slow link, keys arrive in bursts. Handling them strictly in order ensures that each one
    reaches the row or form it was meant for.
    """
    return Binding(key, f"key({action})", priority=True)


class Console(PaneLayout):
    """The interactive console, which runs until the user quits."""

    ENABLE_COMMAND_PALETTE = True
    BINDINGS: ClassVar[list[BindingType]] = [
        *(
            _ordered_binding(str(i), f"'pane', '{pane}'")
            for i, pane in enumerate(row_filter_sort.PANES, 1)
        ),
        *(_ordered_binding(key, f"'{action}'") for key, action in _KEYS.items()),
        _ordered_binding("left", "'fold', True"),
        _ordered_binding("right", "'fold', False"),
        Binding("ctrl+p", "palette", priority=True),
        Binding("enter", "keep_filter", priority=True),
        Binding("escape", "leave", priority=True),
        Binding("tab", "next_pane(1)", priority=True),
        Binding("shift+tab", "next_pane(-1)", priority=True),
        Binding("ctrl+c", "interrupt", priority=True),
        Binding("ctrl+z", "suspend_process", priority=True),
    ]

    crash: BaseException | None = None
    """The exception that ended the console, or None after a normal exit."""
    _votes_timer: Timer | None = None

    def get_driver_class(self) -> type[Driver]:
        found = super().get_driver_class()
        return DiffingDriver if found is LinuxDriver else found

    def start(self) -> None:
        if not self.is_headless:
            for number in (signal.SIGTERM, signal.SIGHUP):
                asyncio.get_running_loop().add_signal_handler(number, self.exit)
        # After ctrl+z and fg the terminal is blank, but Textual only redraws what changed.
        self.app_resume_signal.subscribe(self, lambda _: self.refresh())
        background.start(self, self._follow_event_stream, "follow")
        self.set_interval(AGES_S, self.paint)
        self.set_interval(VOTES_EVERY_S, self._refresh_votes)

    def _fatal_error(self) -> None:
        # Bypass Textual's error handler, which prints the local variables of every frame; they may
        # contain secrets.
        failed = self._exception
        self.crash = failed.error if isinstance(failed, WorkerFailed) else failed
        self._close_messages_no_wait()

    def notify(
        self,
        message: str,
        *,
        title: str = "",
        severity: SeverityLevel = "information",
        timeout: float | None = None,
        markup: bool = True,
    ) -> None:
        """Show a toast as Textual does, but with a `ToastNotification`."""
        timeout = self.NOTIFICATION_TIMEOUT if timeout is None else timeout
        self.post_message(Notify(ToastNotification(message, title, severity, timeout, markup)))

    def check_action(self, action: str, parameters: tuple[object, ...]) -> bool | None:
        """Disable the main screen's keys while a form, a page or the filter input is open."""
        if len(self.screen_stack) > 1:
            saves = parameters == ("save",) and isinstance(
                self.screen, Page | RecoveryCommandsScreen
            )
            return saves or action not in _MAIN_SCREEN_ACTIONS
        return action != ("key" if isinstance(self.focused, Input) else "keep_filter")

    def action_interrupt(self) -> None:
        """Quit from any screen. Unlike `q`, ctrl+c is never text for a form or a filter."""
        self.exit()

    async def action_key(self, action: str, *parameters: object) -> None:
        """Run a key's action, unless the selected row changed just before the key was pressed."""
        if action in _ROW_ACTIONS and self._panes[self.active].rows.has_jumped():
            self._notify_once(
                "the selection just moved to another row; check it and press the key again"
            )
            return
        done = getattr(self, f"action_{action}")(*parameters)
        if isawaitable(done):
            await done

    # --------------------------------------------------------------------------------- following

    async def _follow_event_stream(self) -> None:
        """Apply the daemon's event stream forever, reconnecting with exponential backoff."""
        delay = RETRY_S
        while True:
            try:
                async with aclosing(self.client.watch()) as events:
                    async for event in events:
                        self._apply_event(event)
                        delay = RETRY_S
            except Failed as error:
                self._set_disconnected(str(error))
                self.client.switch_to_next_daemon()
            await asyncio.sleep(delay)
            delay = min(delay * 2, RETRY_S_MAX)

    def _apply_event(self, event: dict[str, Any]) -> None:
        """Apply one event to the view model, and schedule a repaint."""
        first = not self.picture.known
        try:
            changed = self.picture.apply(event)
        except (LookupError, TypeError, ValueError, AttributeError) as error:
            raise Broken(self.client.path, "sent a malformed event") from error
        self._heard_at = self._clock()
        if "row" in event:
            self.rows.forget_events()
        self._changed |= changed
        returned, self.offline = bool(self.offline), ""
        if first or returned or "names" in changed or "agents" in changed:
            self.lay_out()
        elif self._clock() - self._painted_at >= PAINT_S:
            self.paint()
        elif not self._paint_due:
            self._paint_due = True
            self.set_timer(PAINT_S, self.paint)

    def _set_disconnected(self, why: str) -> None:
        self.offline = why
        self.paint()

    # -------------------------------------------------------------------------------- navigation

    def selected_key(self) -> Hashable | None:
        return self._panes[self.active].rows.key

    def action_pane(self, name: str) -> None:
        self.active = name
        self._reset_cursor_if_resolved(name)
        self._arrange()
        self._base.set_focus(self._panes[name].rows)

    def action_next_pane(self, by: int) -> None:
        place = row_filter_sort.PANES.index(self.active) + by
        self.action_pane(row_filter_sort.PANES[place % len(row_filter_sort.PANES)])

    @on(DescendantFocus)
    def _follow_focus(self) -> None:
        # This event may be outdated, so read the current focus instead.
        widget = self._base.focused
        if isinstance(widget, RowList) and widget.id and widget.id != self.active:
            self.active = widget.id
            self._arrange()

    def action_zoom(self) -> None:
        self._zoomed = not self._zoomed
        self._arrange()

    def action_mark(self) -> None:
        """Toggle the mark on the selected row, or on all endpoints of the selected load balancer.

        The cursor then moves down, so the key can be held. In panes without marks, this pages down.
        """
        rows, marks = self._panes[self.active].rows, self.marks.get(self.active)
        key = rows.key
        if marks is None or self.read_only:
            rows.action_page(1)
        elif self.active == "endpoints" and isinstance(key, str):
            if key in self.rows.folded:
                # Expand the load balancer, so that its marked endpoints are visible.
                self.action_fold(False)
            marks.toggle([one for one in self.endpoints_of(key) if marks.can(one)])
        elif key is not None and marks.can(key):
            marks.toggle([key])
            rows.action_move(1)
        elif key is not None:
            self._notify_once("only held changes can be marked")
        self._show_marks()

    def action_mark_range(self) -> None:
        """Mark all rows between the last marked row and the selected one."""
        rows, marks = self._panes[self.active].rows, self.marks.get(self.active)
        if marks is not None and rows.key is not None and not self.read_only:
            marks.mark_range(rows.keys, rows.key)
            self._show_marks()

    def _show_marks(self) -> None:
        self._panes[self.active].rows.repaint_changed()
        self._paint_subtitle(self.active)
        self._paint_keys()

    def endpoints_of(self, name: str) -> Sequence[Key]:
        listed = [key for key in self._panes["endpoints"].rows.keys if isinstance(key, tuple)]
        found = [key for key in listed if key[0] == name]
        balancer = self.picture.lbs.get(name)
        return found or ([] if balancer is None else balancer.ordered)

    def action_sort(self) -> None:
        """Switch the active pane to its next sort order."""
        if sorts := [*row_filter_sort.SORTS.get(self.active, ())]:
            at = sorts.index(self._sorts[self.active])
            self._sorts[self.active] = sorts[(at + 1) % len(sorts)]
            self._rebuild_list(self.active)

    @on(HeadingClicked)
    def _sort_by(self, event: HeadingClicked) -> None:
        pane = str(event.rows.id)
        for sort, column in row_filter_sort.SORTS.get(pane, {}).items():
            if column == event.column:
                self._sorts[pane] = sort
                self._rebuild_list(pane)

    def action_fold(self, fold: bool) -> None:
        key = self.selected_key()
        if self.active != "endpoints" or key is None:
            return
        name = key[0] if isinstance(key, tuple) else str(key)
        (self.rows.folded.add if fold else self.rows.folded.discard)(name)
        rows = self._panes["endpoints"].rows
        rows.select(name)
        self._rebuild_list("endpoints")

    def _rebuild_list(self, pane: str) -> None:
        if self.picture.known:
            self._outdated.discard(pane)
            self._panes[pane].rows.show(self._keys_of(pane), asked=True)
            self._paint_subtitle(pane)

    def action_copy(self) -> None:
        """Copy the selected row's address or other identifier to the clipboard."""
        if (text := self._text_to_copy()) is not None:
            self.copy(text)

    def action_save(self) -> None:
        """Save the screen to a text file, so that it can be shared."""
        if self.read_only or not self.picture.known:
            self._notify_once(
                READ_ONLY if self.read_only else "nothing to save: no data received yet"
            )
            return
        now_s = self.picture.now_s(self._clock() - self._heard_at)
        try:
            path = screen_export.save(screen_export.text_of(self.screen), now_s)
        except OSError as error:
            self._notify_once(f"cannot save the screen in {os.getcwd()}: {error.strerror}")
        else:
            self._notify_once(f"saved as {sanitize(path)}")

    def _text_to_copy(self) -> str | None:
        """Return the text that the copy key takes from the selected row."""
        if (found := self._selected_endpoint()) is not None:
            return found[1].address
        if (member := self._selected_member()) is not None:
            return member["address"] or member["id"]
        key, about = self.selected_key(), self._selected_alert()
        if self.active == "events" and isinstance(key, int):
            return str((self.rows.event_of(key) or {}).get("message", ""))
        named = key if about is None else about["subject"]
        if (change := self.picture.newest_changes.get(str(named))) is not None:
            both = {*change["before"]} & {*change["after"]}
            return " ".join(v for v in (*change["before"], *change["after"]) if v not in both)
        return None if named is None else str(named)

    # ------------------------------------------------------------------------------------ filter

    def action_filter(self) -> None:
        self._show_filter(True)
        words = self._base.query_one("#words", Input)
        words.value = self._words.get(self.active, "")
        self._base.set_focus(words)

    def _show_filter(self, is_shown: bool) -> None:
        """Show or hide the filter input. It replaces the key bar, so no pane changes size."""
        self._base.query_one("#filter").set_class(is_shown, "shown")
        self._bars["keys"].display = not is_shown

    @on(Input.Changed, "#words")
    def _filter_changed(self, event: Input.Changed) -> None:
        if self._base.query_one("#filter").has_class("shown"):
            self._words[self.active] = event.value.strip()
            self._rebuild_list(self.active)

    async def action_keep_filter(self) -> None:
        """Apply the filter and close its input, after waiting for keys that are still queued."""
        words = self._base.query_one("#words", Input)
        are_read = asyncio.Event()
        words.call_later(are_read.set)
        await are_read.wait()
        self._words[self.active] = words.value.strip()
        self._rebuild_list(self.active)
        self._show_filter(False)
        self._base.set_focus(self._panes[self.active].rows)

    def action_leave(self) -> None:
        """Clear the active pane's filter or, if it has none, its marks (the escape key)."""
        self._show_filter(False)
        if self._words.pop(self.active, ""):
            self._rebuild_list(self.active)
        elif marks := self.marks.get(self.active):
            marks.unmark([*marks.keys])
            self._show_marks()
        self._base.set_focus(self._panes[self.active].rows)

    # ----------------------------------------------------------------------------------- details

    @on(CursorMoved)
    def _on_cursor_moved(self, event: CursorMoved) -> None:
        if not self.picture.known:
            return
        self._paint_details()
        self._paint_keys()
        if event.rows.id == "endpoints":
            if self._votes_timer is not None:
                self._votes_timer.stop()
            self._votes_timer = self.set_timer(VOTES_AFTER_S, self._refresh_votes)

    def _refresh_votes(self) -> None:
        """Fetch the agents' detailed votes on the selected endpoint, if its details are visible."""
        pane = self._panes["endpoints"]
        key = pane.rows.key
        shown = pane.detail.display and self._is_visible("endpoints")
        if shown and isinstance(key, tuple) and not self.offline:
            background.start(self, partial(self._show_votes, key), "votes")

    async def _show_votes(self, key: tuple[str, str]) -> None:
        votes = await self._fetch_votes(key)
        if votes is not None and self._panes["endpoints"].rows.key == key:
            self._votes = (key, votes)
            self._paint_details()

    async def _fetch_votes(self, key: tuple[str, str]) -> details.Votes | None:
        try:
            reply = await self.client.get("/endpoints" + query(lb=key[0], called=key[1]))
        except Failed:
            # Ignore the error: the pane still shows the votes, only without the agents' messages.
            return None
        row = self.picture.find(key)
        for one in reply.value:
            if row is not None and one["address"] == row.address:
                return one["votes"]  # type: ignore[no-any-return]
        return None

    @on(RowOpened)
    async def _on_row_opened(self, event: RowOpened) -> None:
        key: Any = event.key
        match event.rows.id:
            case "now":
                await self._jump_to_alert_subject(key)
            case "endpoints" if isinstance(key, str):
                self.action_fold(key not in self.rows.folded)
            case "endpoints":
                await self._open_endpoint(key)
            case pane:
                title = f"{pane}"
                await self._open_lines(
                    title.capitalize().removesuffix("s"), self._page_of(str(pane), key)
                )

    async def _jump_to_alert_subject(self, key: tuple[str, str]) -> None:
        """Jump from an alert to the change, endpoint, load balancer or member that it refers to."""
        subject = key[1]
        if self.picture.held_change(subject) is not None:
            self._jump_to_row("changes", subject, key)
        elif key[0] == "outage":
            # An outage's subject starts with the address that failed first.
            self._jump_to_row("endpoints", self.picture.at_address(subject.split()[0]), key)
        elif self._balancer_name() is not None:
            await self.action_why()
        elif (found := self._selected_endpoint()) is not None:
            self._jump_to_row("endpoints", found[0], key)
        elif (member := self._selected_member()) is not None:
            self._jump_to_row("members", member["id"], key)
        else:
            await self._open_lines("Alert", details.alert_details(self.rows, key))

    def _jump_to_row(self, pane: str, row: Hashable, need: tuple[str, str]) -> None:
        """Select a row in another pane, and remember which alert led there."""
        about = self.rows.find_alert(need)
        self.action_pane(pane)
        if self._panes[pane].rows.select(row) and about is not None:
            self._led_to[pane] = (row, need, about["since"])

    def _reset_cursor_if_resolved(self, pane: str) -> None:
        """Move the cursor to the most urgent row if the alert that the user jumped from has
        resolved.

        This is called only when the user enters the pane. Moving the cursor in the active pane
        could make the next key act on the wrong row.
        """
        row, need, since = self._led_to.pop(pane, (None, ("", ""), ""))
        rows = self._panes[pane].rows
        if row is None or rows.key != row:
            return
        about = self.rows.find_alert(need)
        if about is None or about["since"] != since:
            rows.action_edge(last=False)
        else:
            self._led_to[pane] = (row, need, since)

    async def _open_lines(self, title: str, lines: Iterable[Any]) -> None:
        text = self.ink.text(lines)

        async def fetch(_: int) -> Text:
            return text

        await self.open_page(title, fetch)

    async def _open_endpoint(self, key: tuple[str, str]) -> None:
        async def fetch(_: int) -> Text:
            votes = await self._fetch_votes(key)
            return self.ink.text(
                details.endpoint_details(self.rows, key, votes or details.NO_VOTES)
            )

        await self.open_page("Endpoint", fetch)

    async def action_palette(self) -> None:
        if len(self.screen_stack) == 1:
            await self.push_screen(CommandPalette(placeholder="search commands and panes"))

    async def action_help(self) -> None:
        async def fetch(_: int) -> Text:
            return help_text(self.ink)

        await self.open_page("Help", fetch)

    def get_system_commands(self, screen: Screen[object]) -> Iterable[SystemCommand]:
        yield from super().get_system_commands(screen)
        for pane in row_filter_sort.PANES:
            title = f"Show {pane.capitalize()}"
            yield SystemCommand(title, "", lambda pane=pane: self.action_pane(pane))
        yield SystemCommand("Save the screen as text", "", self.action_save)
        yield SystemCommand("Help", "keys and symbols", self.action_help)
        yield SystemCommand("Quit", "", self.action_quit)


_ROW_ACTIONS = frozenset(
    {"drain", "force", "clear", "demote", "remove", "transfer", "mark", "mark_range"}
)
"""Actions that are refused if an update has just moved another row under the cursor.

The `x` key is not among them: it only opens advice or a form, and is needed exactly when alerts
change quickly.
"""
_MAIN_SCREEN_ACTIONS = frozenset(
    {"key", "command_palette", "leave", "keep_filter", "next_pane", *_KEYS.values(), "pane", "fold"}
)
"""Actions of the main screen, which are disabled while a form or page is open."""
