"""The console's commands: each finds its target from the selected row and opens a form.

Every command is sent through a form, and no form opens while the console is disconnected.
"""

from __future__ import annotations

import asyncio
import os
import shlex
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from rich.text import Text
from textual.app import App

from dnslb.api import messages
from dnslbctl.client import Failed, Unreached, quote
from dnslbctl.console import background
from dnslbctl.console.feed import StateFeed
from dnslbctl.console.forms import active_overrides, approvals, bulk, membership, overrides, submit
from dnslbctl.console.forms.base import Form, FormEvaluation
from dnslbctl.console.forms.preview import UNKNOWN_PREVIEW, commands_per_choice, preview_cache_key
from dnslbctl.console.panes.multiselect import MARKED_MAX
from dnslbctl.console.panes.pane_lists import PaneManager
from dnslbctl.console.panes.selection import SelectionResolver
from dnslbctl.console.recovery_advice import RecoveryAdvisor
from dnslbctl.console.rows import (
    CLEAR_LABEL,
    EXTEND_LABEL,
    RELEASE_LABEL,
    RESUME_LABEL,
    SYNC_LABEL,
    TROUBLESHOOT_LABEL,
    RowFormatter,
)
from dnslbctl.console.screens.form import FetchDefault, FormScreen
from dnslbctl.console.screens.page import FetchPage, TextPageScreen
from dnslbctl.console.screens.recovery_commands import RecoveryCommandsScreen
from dnslbctl.console.terminal.styles import TextStyler
from dnslbctl.pages.alerts import rejected_change_ids
from dnslbctl.pages.overrides import overrides_page
from dnslbctl.pages.why import why_page
from dnslbctl.state.viewmodel import EndpointRow, RowKey
from dnslbctl.text.output import Line, Terminal, sanitize

PALETTE_COMMANDS = (
    (
        "drain",
        "Drain the endpoint, or extend or clear its drain",
        "dnslbctl drain ENDPOINT --reason R",
    ),
    ("force", "Force the endpoint up or down", "dnslbctl force-up|force-down ENDPOINT"),
    ("clear", "Clear the endpoint's override", "dnslbctl clear ENDPOINT"),
    ("pause", "Pause DNS updates", "dnslbctl pause [NAME|ZONE] --reason R"),
    ("resume", "Resume DNS updates", "dnslbctl resume [NAME|ZONE]"),
    ("decide", "Approve or drop a held change", "dnslbctl approve|drop ID"),
    ("repair", "Troubleshoot the selected alert", "shows shell commands to copy"),
    ("release", "Release a name that is no longer configured or declared", "dnslbctl release NAME"),
    ("sync", "Sync with the provider now", "dnslbctl sync [ZONE]"),
    ("why", "Explain this name's DNS records", "dnslbctl why NAME"),
    ("overrides", "List active overrides", "dnslbctl overrides"),
    ("add_voter", "Add a voter", "dnslbctl raft add-voter ID ADDRESS"),
    ("add_nonvoter", "Add a non-voter", "dnslbctl raft add-nonvoter ID ADDRESS"),
    ("demote", "Demote the voter", "dnslbctl raft demote-voter ID"),
    ("remove", "Remove the member", "dnslbctl raft remove-server ID"),
    ("transfer", "Transfer leadership", "dnslbctl raft leadership-transfer"),
    ("snapshot", "Take a snapshot", "dnslbctl raft snapshot"),
)
"""The entries of the command palette: action name, title and equivalent shell command."""

PREVIEW_TIMEOUT_S = 1.0
"""Seconds to wait for the daemon's preview of a command.

After that, the command's form opens without the preview.
"""
READ_ONLY_MESSAGE = "this console is read-only; restart it without --read-only to run commands"
_OFFLINE_MESSAGE = "commands are disabled: no connection to the daemon ({reason})"


class CommandActions:
    """Opens the form or page of each command, and keeps the open form current."""

    def __init__(
        self,
        app: App[None],
        feed: StateFeed,
        pane_lists: PaneManager,
        formatter: RowFormatter,
        styler: TextStyler,
        repaint: Callable[[], None],
        notify: Callable[[str], None],
        *,
        read_only: bool,
    ) -> None:
        self._app = app
        self._feed = feed
        self._model = feed.model
        self._lists = pane_lists
        self._selection = SelectionResolver(pane_lists, formatter)
        self._formatter = formatter
        self._styler = styler
        self._repaint = repaint
        self._notify = notify
        self._read_only = read_only
        self._is_fetching_preview = self._is_preview_outdated = False

    def _check_can_send_commands(self) -> bool:
        """Return whether commands can be sent now; if not, show the reason."""
        if self._read_only:
            self._notify(READ_ONLY_MESSAGE)
        elif self._feed.offline:
            self._notify(_OFFLINE_MESSAGE.format(reason=self._feed.offline))
        else:
            return True
        return False

    # ---------------------------------------------------------------------------------------- forms

    def evaluate_form(self, form: Form, values: dict[str, str]) -> FormEvaluation:
        """Evaluate a form, and block it if the console is disconnected or there is no leader."""
        result = form.evaluate(values, self._model)
        status = self._model.status
        if self._feed.offline:
            reason = _OFFLINE_MESSAGE.format(reason=self._feed.offline)
        elif form.needs_leader and status["leader"] is None and not status["dry_run"]:
            reason = membership.explain_no_leader(self._model)
        else:
            return result
        return replace(result, blocker=f"{reason}. Your input is kept, so you can submit it later")

    async def send(self, evaluation: FormEvaluation) -> Sequence[submit.Outcome]:
        """Send a form's command once, unmark the rows for which it succeeded, and return the
        outcomes.
        """
        outcomes = await submit.send(self._feed.connection, evaluation)
        succeeded_keys = [outcome.row_key for outcome in outcomes if outcome.is_success]
        for marks in self._lists.marks.values():
            marks.unmark(succeeded_keys)
        self._repaint()
        return outcomes

    async def open_form(self, form: Form, fetch_default: FetchDefault | None = None) -> None:
        """Open a form, and return only once it is mounted, so that the next keys go to it."""
        if self._read_only:
            self._notify(READ_ONLY_MESSAGE)
            return
        self._model.previews.clear()
        # A timeout is harmless, because the form requests the preview again once it is open.
        with suppress(TimeoutError):
            await asyncio.wait_for(self.fetch_previews(form), PREVIEW_TIMEOUT_S)
        screen = FormScreen(form, self._styler, self.evaluate_form, self.send, fetch_default)
        await self._app.push_screen(screen)

    async def fetch_previews(self, form: Form) -> None:
        """Fetch the daemon's preview for each choice that the form offers, and cache it."""
        commands = [*commands_per_choice(form)]
        if not commands:
            return
        try:
            previews = (await self._feed.connection.post("/preview", {"orders": commands})).value
        except Unreached:
            return  # Show no error, because the banner already reports the lost connection.
        except Failed:
            previews = [UNKNOWN_PREVIEW] * len(commands)
        self._model.previews.update(zip(map(preview_cache_key, commands), previews, strict=True))

    def refresh_preview(self, screen: FormScreen) -> None:
        """Refresh the open form's preview after a state change.

        At most one request is in flight; a change that arrives meanwhile triggers another
        afterwards.
        """

        async def fetch_until_current() -> None:
            while self._is_preview_outdated:
                self._is_preview_outdated = False
                await self.fetch_previews(screen.form)
                screen.reevaluate()
            self._is_fetching_preview = False

        self._is_preview_outdated = True
        if not self._is_fetching_preview:
            self._is_fetching_preview = True
            background.spawn(self._app, fetch_until_current)

    async def _open_endpoint_form(
        self,
        make_single_form: Callable[[RowKey, EndpointRow], Form | str],
        make_bulk_form: Callable[[Sequence[RowKey]], Form],
    ) -> None:
        """Open the form for one endpoint or for several, depending on the selection.

        `make_single_form` returns either the form or a message that explains why there is none.
        """
        if not self._check_can_send_commands():
            return
        keys = self._selection.target_endpoints()
        row = self._model.find_endpoint(keys[0]) if len(keys) == 1 else None
        if len(keys) > MARKED_MAX:
            self._notify(f"{len(keys)} endpoints selected; the limit is {MARKED_MAX} per command")
        elif len(keys) > 1:
            await self.open_form(make_bulk_form(keys))
        elif row is None:
            self._notify("select an endpoint first (press 2 for Endpoints)")
        elif isinstance(form := make_single_form(keys[0], row), str):
            self._notify(form)
        else:
            await self.open_form(form)

    async def action_drain(self) -> None:
        def make_single_form(key: RowKey, row: EndpointRow) -> Form:
            if (drain := row.override) and drain["kind"] == "drain" and "node" not in drain:
                return active_overrides.active_drain_form(key, drain, self._model)
            return overrides.build_drain_form(key, row)

        if (site := self._selection.site()) and self._selection.endpoint() is None:
            if self._check_can_send_commands():
                await self.open_form(overrides.build_drain_site_form(site))
            return
        await self._open_endpoint_form(make_single_form, bulk.build_bulk_drain_form)

    async def action_force(self) -> None:
        await self._open_endpoint_form(overrides.build_force_form, bulk.build_bulk_force_form)

    async def action_clear(self) -> None:
        def make_single_form(key: RowKey, row: EndpointRow) -> Form | str:
            if row.override is None:
                return "this endpoint has no override to clear"
            if node := row.override.get("node"):
                return (
                    "this endpoint is drained because its Kubernetes node is cordoned or being "
                    f"removed; to end a cordon, run kubectl uncordon {sanitize(node)}"
                )
            return active_overrides.build_clear_form(key, row.override, self._model)

        await self._open_endpoint_form(make_single_form, bulk.build_bulk_clear_form)

    async def action_pause(self) -> None:
        if not self._check_can_send_commands():
            return
        if self._model.status["pauses"]:
            await self.open_form(overrides.build_resume_form(self._model))
            return
        name = self._selection.balancer_name()
        scopes = [("", "everything")]
        if name is not None and name in self._model.lbs:
            zone = self._model.lbs[name].head["zone"]
            scopes += [(scope, sanitize(scope)) for scope in dict.fromkeys((name, zone)) if scope]
        await self.open_form(overrides.build_pause_form(tuple(scopes)))

    async def action_resume(self) -> None:
        if self._check_can_send_commands():
            if self._model.status["pauses"]:
                await self.open_form(overrides.build_resume_form(self._model))
            else:
                self._notify("DNS updates are not paused")

    async def action_decide(self) -> None:
        """Open the form or page that resolves the selected alert or held change (the `x` key)."""
        if self._feed.offline:
            await self.action_repair()
            return
        alert = self._selection.alert()
        handlers = {
            RELEASE_LABEL: self.action_release,
            RESUME_LABEL: self.action_resume,
            CLEAR_LABEL: self.action_clear,
            EXTEND_LABEL: self.action_drain,
            SYNC_LABEL: self.action_sync,
            TROUBLESHOOT_LABEL: self.action_repair,
        }
        if alert is not None and (handler := handlers.get(self._formatter.action_label(alert))):
            await handler()
            return
        if alert is not None and alert["kind"] == approvals.HELD_FAILBACK_KIND:
            await self.open_form(approvals.build_republish_form(alert))
            return
        if alert is not None:
            changes = self._model.held_changes_of_alert(alert)
        else:
            marks = self._lists.marks["changes"].keys if self._lists.active == "changes" else {}
            changes = self._held_changes(marks) or self._held_changes([self._selection.row_key()])
        holds = [c for c in self._model.changes if c["state"] == "held"]
        if len(changes) > 1:
            title = "" if alert is None else alert["sentence"]
            await self.open_form(approvals.build_bulk_approval_form(title, changes))
        elif not changes and (self._lists.active in ("now", "changes") or not holds):
            self._notify(
                "the selected row has no held change" if holds else "no change is awaiting approval"
            )
        else:
            await self.open_form(approvals.build_approval_form((changes or holds)[0], self._model))

    def _held_changes(self, keys: Iterable[object]) -> list[messages.Change]:
        return [change for key in keys if (change := self._model.held_change(str(key)))]

    async def action_repair(self) -> None:
        """Show shell commands that help to fix the selected alert, or to restart an unreachable
        daemon.
        """
        advisor = RecoveryAdvisor(self._model, in_k8s="KUBERNETES_SERVICE_HOST" in os.environ)
        if self._feed.offline:
            texts = [self._feed.offline]
            steps = advisor.daemon_restart_steps(self._feed.connection.host)
        elif (alert := self._selection.alert()) is not None:
            texts = [alert["sentence"], alert["next"]]
            steps = advisor.steps_for(alert)
        else:
            self._notify("select an alert first (press 1 for alerts)")
            return
        lines: list[Line] = [[(sanitize(text), "")] for text in texts]
        await self._app.push_screen(RecoveryCommandsScreen(self._styler, lines, steps, self.copy))

    def copy(self, text: str) -> None:
        self._app.copy_to_clipboard(text)
        # Terminals do not acknowledge a clipboard request, and many ignore it.
        self._notify(f"sent to the clipboard (needs a terminal with OSC 52): {sanitize(text)}")

    async def action_release(self) -> None:
        if not self._check_can_send_commands():
            return
        alert = self._selection.alert()
        released_names = self._model.status["released"]
        if alert is not None and alert["subject"] in released_names:
            await self.open_form(approvals.build_release_form(alert["subject"]))
        elif released_names:
            await self.open_form(approvals.build_release_form(released_names[0]))
        else:
            self._notify("nothing to release: no name is left over from an earlier configuration")

    async def action_sync(self) -> None:
        if self._check_can_send_commands():
            await self.open_form(overrides.build_sync_form(self._model))

    # -------------------------------------------------------------------------------------- members

    def _check_can_change_membership(self) -> bool:
        """Return whether membership commands can be sent now; if not, show the reason."""
        if not self._check_can_send_commands():
            return False
        if (election := self._model.status["election"]) != "raft":
            self._notify(membership.NOT_RAFT_MESSAGE.format(election=election))
            return False
        return True

    async def _fetch_configuration_index(self) -> tuple[str, str] | None:
        """Fetch the current Raft configuration index as a default for the form's index field.

        The daemon then rejects the command if someone else changes the membership in the meantime.
        """
        body = {"command": "get_configuration", "arguments": []}
        try:
            reply = await self._feed.connection.post(membership.RAFT_PATH, body)
        except Failed:
            # The index could not be fetched, so the form keeps its default of 0, which makes the
            # command unconditional.
            return None
        return membership.PREVIOUS_INDEX, str(reply.value["values"]["index"])

    async def action_add_voter(self) -> None:
        await self._open_add_member_form("add_voter")

    async def action_add_nonvoter(self) -> None:
        await self._open_add_member_form("add_nonvoter")

    async def _open_add_member_form(self, command: str) -> None:
        if self._check_can_change_membership():
            form = membership.build_add_member_form(self._model, command)
            await self.open_form(form, self._fetch_configuration_index)

    async def action_demote(self) -> None:
        await self._open_demote_or_remove_form("demote_voter")

    async def action_remove(self) -> None:
        await self._open_demote_or_remove_form("remove_server")

    async def _open_demote_or_remove_form(self, name: str) -> None:
        if not self._check_can_change_membership():
            return
        if (member := self._selection.member()) is None:
            self._notify("select a member first (press 3 for Members)")
        else:
            form = membership.demote_or_remove_form(member, name)
            await self.open_form(form, self._fetch_configuration_index)

    async def action_transfer(self) -> None:
        if self._check_can_change_membership():
            member = self._selection.member()
            voters = membership.leader_candidates(self._model)
            if not voters:
                self._notify(
                    "cannot transfer leadership: no other voter is reachable (press 3 for Members)"
                )
                return
            await self.open_form(membership.transfer_form(voters, member["id"] if member else ""))

    async def action_snapshot(self) -> None:
        if self._check_can_change_membership():
            await self.open_form(membership.build_snapshot_form())

    # --------------------------------------------------------------------------------- explanations

    async def action_why(self) -> None:
        if (name := self._selection.balancer_name()) is None:
            self._notify("select a load balancer, endpoint or change first")
            return

        async def fetch_page(width: int) -> Text:
            reply = await self._feed.connection.get(f"/why/{quote(name)}")
            rejected = rejected_change_ids(self._model.status)
            render_page = partial(why_page, reply.value, reply.at, rejected=rejected)
            return self._render_cli_page(render_page, width)

        await self.open_page(f"$ dnslbctl why {shlex.quote(sanitize(name))}", fetch_page)

    async def open_page(self, title: str, fetch_page: FetchPage) -> None:
        await self._app.push_screen(TextPageScreen(self._styler.to_displayable(title), fetch_page))

    async def action_overrides(self) -> None:
        async def fetch_page(width: int) -> Text:
            reply = await self._feed.connection.get("/overrides")
            return self._render_cli_page(partial(overrides_page, reply.value, reply.at), width)

        await self.open_page("$ dnslbctl overrides", fetch_page)

    def _render_cli_page(self, render_page: Callable[[Terminal], list[str]], width: int) -> Text:
        """Render a page exactly as the corresponding `dnslbctl` command prints it."""
        terminal = Terminal(width=width, colour=self._styler.colour, unicode=self._styler.unicode)
        return Text.from_ansi(self._styler.to_displayable("\n".join(render_page(terminal))))
