"""The console's commands: each finds its target from the selected row and opens a form.

Every command is sent through a form, and no form opens while the console is disconnected.
"""

from __future__ import annotations

import asyncio
import os
import shlex
from collections.abc import Hashable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from rich.text import Text
from textual.app import App, SystemCommand
from textual.screen import Screen

from dnslb.api.alert_kinds import entry_of
from dnslbctl.client import Failed, Unreached, quote
from dnslbctl.console.forms import active_overrides, approvals, bulk, membership, overrides, submit
from dnslbctl.console.forms.base import Form, FormEvaluation
from dnslbctl.console.forms.preview import UNKNOWN, commands_per_choice, preview_cache_key
from dnslbctl.console.panes.multiselect import MARKED_MAX
from dnslbctl.console.recovery_advice import RecoveryAdvisor
from dnslbctl.console.rows import CLEAR, PROLONG, RELEASE, REPAIR, RESUME, SYNC
from dnslbctl.console.screens.form import FormScreen, Propose
from dnslbctl.console.screens.page import Fetch, Page
from dnslbctl.console.screens.recovery_commands import RecoveryCommandsScreen
from dnslbctl.pages.alerts import rejected_change_ids
from dnslbctl.pages.overrides import overrides_page
from dnslbctl.pages.why import why_page
from dnslbctl.text.output import Terminal, sanitize

if TYPE_CHECKING:
    from collections.abc import Callable

    from dnslb.api import messages
    from dnslbctl.console.connection import DaemonConnection
    from dnslbctl.console.panes.multiselect import MarkedRows
    from dnslbctl.console.rows import RowFormatter
    from dnslbctl.console.terminal.styles import TextStyler
    from dnslbctl.state.viewmodel import EndpointRow, Key, ViewModel
    from dnslbctl.text.output import Line

PALETTE = (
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
    ("release", "Release a name that was removed from the configuration", "dnslbctl release NAME"),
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
READ_ONLY = "this console is read-only; restart it without --read-only to run commands"


class CommandActions(App[None]):
    """The base class of the console that implements its commands; subclasses do the display."""

    client: DaemonConnection
    picture: ViewModel
    rows: RowFormatter
    ink: TextStyler
    active: str
    """The name of the pane that has the focus."""
    offline: str
    """Why the console is disconnected from the daemon; empty while it is connected."""
    marks: dict[str, MarkedRows]
    """The marked rows of each pane that supports multiple selection."""
    read_only: bool
    _clock: Callable[[], float]
    _said: tuple[str, float] = ("", 0.0)
    """The last notification shown, and when."""

    def selected_key(self) -> Hashable | None:
        """Return the key of the selected row in the active pane."""
        return None

    def paint(self) -> None:
        """Repaint whatever has changed. Implemented by subclasses."""

    # ---------------------------------------------------------------------------------- targets

    def _notify_once(self, sentence: str) -> None:
        """Show a notification, unless the same one is still visible.

        Otherwise holding a key down would fill the screen with copies.
        """
        now = self._clock()
        said, at = self._said
        if said == sentence and now - at < self.NOTIFICATION_TIMEOUT:
            return
        self._said = (sentence, now)
        self.notify(self.ink.displayable(sentence), severity="warning", markup=False)

    def _check_can_send_commands(self) -> bool:
        """Return whether commands can be sent now; if not, show the reason."""
        if self.read_only:
            self._notify_once(READ_ONLY)
        elif self.offline:
            self._notify_once(
                f"commands are disabled: no connection to the daemon ({self.offline})"
            )
        else:
            return True
        return False

    def _selected_alert(self) -> messages.Attention | None:
        """Return the selected alert, or None if the alerts pane is not active."""
        key = self.selected_key()
        return (
            self.rows.find_alert(key) if self.active == "now" and isinstance(key, tuple) else None
        )

    def _selected_endpoint(self) -> tuple[Key, EndpointRow] | None:
        """Return the selected endpoint, or the endpoint that the selected alert refers to."""
        key = self.selected_key()
        if self.active == "endpoints" and isinstance(key, tuple):
            row = self.picture.find(key)
            return None if row is None else (key, row)
        if (about := self._selected_alert()) is not None:
            for name in self.picture.lbs:
                if row := self.picture.find((name, about["subject"])):
                    return (name, about["subject"]), row
            site = self._selected_site()
            return self._endpoint_under_site_override(f"site:{site}" if site else about["subject"])
        return None

    def _target_endpoints(self) -> Sequence[Key]:
        """Return the endpoints that a command applies to.

        These are the marked endpoints, or else those of the selected load balancer, or else the
        selected one.
        """
        if self.active == "endpoints":
            if marked := self.marks["endpoints"].keys:
                return [key for key in marked if isinstance(key, tuple)]
            if isinstance(name := self.selected_key(), str):
                return self.endpoints_of(name)
        found = self._selected_endpoint()
        return [] if found is None else [found[0]]

    def endpoints_of(self, name: str) -> Sequence[Key]:
        """Return the listed endpoints of a load balancer, or all of them if it is collapsed."""
        return []

    def _selected_site(self) -> str:
        """Return the site that the selected alert refers to, or "" if there is none."""
        about = self._selected_alert()
        return (
            about["subject"]
            if about is not None and entry_of(about["kind"]).scope == "site"
            else ""
        )

    def _endpoint_under_site_override(self, subject: str) -> tuple[Key, EndpointRow] | None:
        """Return one endpoint that the site override `subject` ("site:NAME") covers.

        It does not matter which, because a form opened for it acts on the whole site.
        """
        return next(
            (
                ((name, row.id), row)
                for name, balancer in self.picture.lbs.items()
                for row in balancer.rows
                if row.override is not None and f"site:{row.override.get('site')}" == subject
            ),
            None,
        )

    def _balancer_name(self) -> str | None:
        """Return the name of the load balancer that the selected row refers to."""
        key = self.selected_key()
        match self.active:
            case "endpoints":
                if key is None:
                    return None
                return str(key[0]) if isinstance(key, tuple) else str(key)
            case "changes":
                change = self.picture.newest_changes.get(str(key))
                return None if change is None else change["name"]
            case "now" if (about := self._selected_alert()) is not None:
                held = self.picture.held_changes_of_alert(about)
                return held[0]["name"] if held else about["about"].get("name")
            case "events":
                event = self.rows.event_of(key) if isinstance(key, int) else None
                said = [str(value) for value in (event or {}).values()]
                return next((name for name in said if name in self.picture.lbs), None)
            case _:
                return None

    def _selected_member(self) -> messages.Member | None:
        """Return the selected member, or the member that the selected alert refers to."""
        about = self._selected_alert()
        if self.active != "members" and about is None:
            return None
        key = self.selected_key() if about is None else about["subject"]
        return next((m for m in self.picture.members if m["id"] == key), None)

    # ------------------------------------------------------------------------------------ forms

    def evaluate_form(self, form: Form, values: dict[str, str]) -> FormEvaluation:
        """Evaluate a form, and block it if the console is disconnected or there is no leader."""
        found, status = form.evaluate(values, self.picture), self.picture.status
        if self.offline:
            why = f"commands are disabled: no connection to the daemon ({self.offline})"
        elif form.needs_leader and status["leader"] is None and not status["dry_run"]:
            why = membership.explain_no_leader(self.picture)
        else:
            return found
        return replace(found, forbids=f"{why}. Your input is kept, so you can submit it later")

    async def send(self, judgement: FormEvaluation) -> Sequence[submit.Outcome]:
        """Send a form's command once, unmark the rows for which it succeeded, and return the
        outcomes.
        """
        outcomes = await submit.send(self.client, judgement)
        done = [one.about for one in outcomes if one.is_good]
        for marks in self.marks.values():
            marks.unmark(done)
        self.paint()
        return outcomes

    async def open_form(self, form: Form, propose: Propose | None = None) -> None:
        """Open a form, and return only once it is mounted, so that the next keys go to it."""
        if self.read_only:
            self._notify_once(READ_ONLY)
            return
        self.picture.foretold.clear()
        # A timeout is harmless, because the form requests the preview again once it is open.
        with suppress(TimeoutError):
            await asyncio.wait_for(self.fetch_previews(form), PREVIEW_TIMEOUT_S)
        await self.push_screen(FormScreen(form, self.ink, self.evaluate_form, self.send, propose))

    async def fetch_previews(self, form: Form) -> None:
        """Fetch the daemon's preview for each choice that the form offers, and cache it."""
        orders = [*commands_per_choice(form)]
        if not orders:
            return
        try:
            told = (await self.client.post("/preview", {"orders": orders})).value
        except Unreached:
            return  # Show no error, because the banner already reports the lost connection.
        except Failed:
            told = [UNKNOWN] * len(orders)
        self.picture.foretold.update(zip(map(preview_cache_key, orders), told, strict=True))

    async def _open_for_endpoints(
        self,
        of_one: Callable[[Key, EndpointRow], Form | str],
        of_several: Callable[[Sequence[Key]], Form],
    ) -> None:
        """Open the form for one endpoint or for several, depending on the selection.

        `of_one` returns either the form or a message that explains why there is none.
        """
        if not self._check_can_send_commands():
            return
        keys = self._target_endpoints()
        row = self.picture.find(keys[0]) if len(keys) == 1 else None
        if len(keys) > MARKED_MAX:
            self._notify_once(
                f"{len(keys)} endpoints selected; the limit is {MARKED_MAX} per command"
            )
        elif len(keys) > 1:
            await self.open_form(of_several(keys))
        elif row is None:
            self._notify_once("select an endpoint first (press 2 for Endpoints)")
        elif isinstance(form := of_one(keys[0], row), str):
            self._notify_once(form)
        else:
            await self.open_form(form)

    async def action_drain(self) -> None:
        def of_one(key: Key, row: EndpointRow) -> Form:
            if (order := row.override) and order["kind"] == "drain" and "node" not in order:
                return active_overrides.active_drain_form(key, order, self.picture)
            return overrides.drain_form(key, row)

        if (site := self._selected_site()) and self._selected_endpoint() is None:
            if self._check_can_send_commands():
                await self.open_form(overrides.drain_site_form(site))
            return
        await self._open_for_endpoints(of_one, bulk.drain_form)

    async def action_force(self) -> None:
        await self._open_for_endpoints(overrides.force_form, bulk.force_form)

    async def action_clear(self) -> None:
        def of_one(key: Key, row: EndpointRow) -> Form | str:
            if row.override is None:
                return "this endpoint has no override to clear"
            if node := row.override.get("node"):
                return (
                    "this endpoint is drained because its Kubernetes node is cordoned or being "
                    f"removed; to end a cordon, run kubectl uncordon {sanitize(node)}"
                )
            return active_overrides.clear_form(key, row.override, self.picture)

        await self._open_for_endpoints(of_one, bulk.clear_form)

    async def action_pause(self) -> None:
        if not self._check_can_send_commands():
            return
        if self.picture.status["pauses"]:
            await self.open_form(overrides.resume_form(self.picture))
            return
        name = self._balancer_name()
        scopes = [("", "everything")]
        if name is not None and name in self.picture.lbs:
            zone = self.picture.lbs[name].head["zone"]
            scopes += [(scope, sanitize(scope)) for scope in dict.fromkeys((name, zone)) if scope]
        await self.open_form(overrides.pause_form(tuple(scopes)))

    async def action_resume(self) -> None:
        if self._check_can_send_commands():
            if self.picture.status["pauses"]:
                await self.open_form(overrides.resume_form(self.picture))
            else:
                self._notify_once("DNS updates are not paused")

    async def action_decide(self) -> None:
        """Open the form or page that resolves the selected alert or held change (the `x` key)."""
        if self.offline:
            await self.action_repair()
            return
        about = self._selected_alert()
        others = {
            RELEASE: self.action_release,
            RESUME: self.action_resume,
            CLEAR: self.action_clear,
            PROLONG: self.action_drain,
            SYNC: self.action_sync,
            REPAIR: self.action_repair,
        }
        if about is not None and (other := others.get(self.rows.action_label(about))) is not None:
            await other()
            return
        if about is not None and about["kind"] == approvals.RETURN:
            await self.open_form(approvals.republish_form(about))
            return
        if about is not None:
            asked = self.picture.held_changes_of_alert(about)
        else:
            marked = self.marks["changes"].keys if self.active == "changes" else {}
            asked = self._held_changes(marked) or self._held_changes([self.selected_key()])
        held = [c for c in self.picture.changes if c["state"] == "held"]
        if len(asked) > 1:
            title = "" if about is None else about["sentence"]
            await self.open_form(approvals.bulk_approval_form(title, asked))
        elif not asked and (self.active in ("now", "changes") or not held):
            self._notify_once(
                "the selected row has no held change" if held else "no change is awaiting approval"
            )
        else:
            await self.open_form(approvals.approval_form((asked or held)[0], self.picture))

    def _held_changes(self, keys: Iterable[object]) -> list[messages.Change]:
        return [change for key in keys if (change := self.picture.held_change(str(key)))]

    async def action_repair(self) -> None:
        """Show shell commands that help to fix the selected alert, or to restart an unreachable
        daemon.
        """
        remedies = RecoveryAdvisor(self.picture, in_pods="KUBERNETES_SERVICE_HOST" in os.environ)
        if self.offline:
            said, steps = [self.offline], remedies.daemon_restart_steps(self.client.host)
        elif (about := self._selected_alert()) is not None:
            said, steps = [about["sentence"], about["next"]], remedies.steps_for(about)
        else:
            self._notify_once("select an alert first (press 1 for alerts)")
            return
        lines: list[Line] = [[(sanitize(sentence), "")] for sentence in said]
        await self.push_screen(RecoveryCommandsScreen(self.ink, lines, steps, self.copy))

    def copy(self, text: str) -> None:
        self.copy_to_clipboard(text)
        # Terminals do not acknowledge a clipboard request, and many ignore it.
        self._notify_once(f"sent to the clipboard (needs a terminal with OSC 52): {sanitize(text)}")

    async def action_release(self) -> None:
        if not self._check_can_send_commands():
            return
        about = self._selected_alert()
        released = self.picture.status["released"]
        if about is not None and about["subject"] in released:
            await self.open_form(approvals.release_form(about["subject"]))
        elif released:
            await self.open_form(approvals.release_form(released[0]))
        else:
            self._notify_once(
                "nothing to release: no name is left over from an earlier configuration"
            )

    async def action_sync(self) -> None:
        if self._check_can_send_commands():
            await self.open_form(overrides.sync_form(self.picture))

    # ---------------------------------------------------------------------------------- members

    def _check_can_change_membership(self) -> bool:
        """Return whether membership commands can be sent now; if not, show the reason."""
        if not self._check_can_send_commands():
            return False
        if (election := self.picture.status["election"]) != "raft":
            self._notify_once(membership.NOT_RAFT.format(election=election))
            return False
        return True

    async def _fetch_configuration_index(self) -> tuple[str, str] | None:
        """Fetch the current Raft configuration index as a default for the form's index field.

        The daemon then rejects the command if someone else changes the membership in the meantime.
        """
        asked = {"command": "get_configuration", "arguments": []}
        try:
            index = str((await self.client.post(membership.TARGET, asked)).value["values"]["index"])
        except Failed:
            # The index could not be fetched, so the form keeps its default of 0, which makes the
            # command unconditional.
            return None
        return membership.PREVIOUS, index

    async def action_add_voter(self) -> None:
        if self._check_can_change_membership():
            await self.open_form(
                membership.add_member_form(self.picture, "add_voter"),
                self._fetch_configuration_index,
            )

    async def action_add_nonvoter(self) -> None:
        if self._check_can_change_membership():
            await self.open_form(
                membership.add_member_form(self.picture, "add_nonvoter"),
                self._fetch_configuration_index,
            )

    async def action_demote(self) -> None:
        await self._open_removal_form("demote_voter")

    async def action_remove(self) -> None:
        await self._open_removal_form("remove_server")

    async def _open_removal_form(self, name: str) -> None:
        if not self._check_can_change_membership():
            return
        if (member := self._selected_member()) is None:
            self._notify_once("select a member first (press 3 for Members)")
        else:
            await self.open_form(
                membership.demote_or_remove_form(member, name), self._fetch_configuration_index
            )

    async def action_transfer(self) -> None:
        if self._check_can_change_membership():
            member, able = self._selected_member(), membership.leader_candidates(self.picture)
            if not able:
                self._notify_once(
                    "cannot transfer leadership: no other voter is reachable (press 3 for Members)"
                )
                return
            await self.open_form(membership.transfer_form(able, member["id"] if member else ""))

    async def action_snapshot(self) -> None:
        if self._check_can_change_membership():
            await self.open_form(membership.snapshot_form())

    # ------------------------------------------------------------------------------ explanations

    async def action_why(self) -> None:
        if (name := self._balancer_name()) is None:
            self._notify_once("select a load balancer, endpoint or change first")
            return

        async def fetch(width: int) -> Text:
            reply = await self.client.get(f"/why/{quote(name)}")
            rejected = rejected_change_ids(self.picture.status)
            return self._render_cli_page(
                lambda terminal: why_page(reply.value, reply.at, terminal, rejected=rejected), width
            )

        await self.open_page(f"$ dnslbctl why {shlex.quote(sanitize(name))}", fetch)

    async def open_page(self, title: str, fetch: Fetch) -> None:
        await self.push_screen(Page(self.ink.displayable(title), fetch))

    async def action_overrides(self) -> None:
        async def fetch(width: int) -> Text:
            reply = await self.client.get("/overrides")
            return self._render_cli_page(lambda t: overrides_page(reply.value, reply.at, t), width)

        await self.open_page("$ dnslbctl overrides", fetch)

    def _render_cli_page(self, page: Callable[[Terminal], list[str]], width: int) -> Text:
        """Render a page exactly as the corresponding `dnslbctl` command prints it."""
        terminal = Terminal(width=width, colour=self.ink.colour, unicode=self.ink.unicode)
        return Text.from_ansi(self.ink.displayable("\n".join(page(terminal))))

    def get_system_commands(self, screen: Screen[object]) -> Iterable[SystemCommand]:
        for name, title, verb in PALETTE:
            yield SystemCommand(title, verb, getattr(self, f"action_{name}"))
