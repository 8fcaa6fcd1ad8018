"""Forms that drain, force or clear a server in all its names, with one command. No I/O."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from dnslb.api import messages
from dnslb.api.servers import server_id
from dnslbctl.console.forms.base import Command, Field
from dnslbctl.console.forms.overrides import DRAIN_FIELDS, build_force_fields
from dnslbctl.console.forms.preview import PreviewedForm, text_line
from dnslbctl.render.servers import server_line
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.display_terms import RenderContext
from dnslbctl.text.output import Line, record_value, sanitize


@dataclass(frozen=True, kw_only=True)
class ServerForm(PreviewedForm):
    """The form that sends the command `kind`, or the chosen one, for a server or its site."""

    server: str
    kind: str = ""
    site: str = ""
    scheduled_drain: messages.ScheduledDrain | None = None
    """The drain that a clear can cancel instead."""
    context: RenderContext

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        if values.get("which") == "scheduled" and (drain := self.scheduled_drain) is not None:
            return (_cancel_command(drain),)
        subject = f"site:{self.site}" if values.get("which") == "site" else self.server
        return ({"kind": values.get("kind", self.kind), "subjects": [subject]},)

    def describe_target(self, model: ViewModel) -> tuple[Line, ...]:
        if (server := model.servers.find(self.server)) is None:
            return (text_line(f"{record_value(self.server)} is no longer in any name"),)
        return (server_line(server, self.context),)


def _cancel_command(drain: messages.ScheduledDrain) -> Command:
    return {
        "kind": "clear",
        "subjects": [drain["subject"]],
        "lb": drain["lb"],
        "reason": drain["reason"],
        "starts_at": drain["starts_at"],
    }


def build_server_form(command: str, server: messages.Server, context: RenderContext) -> ServerForm:
    """Build the form for the command "drain", "force" or "clear"."""
    site = server["sites"][0] if len(server["sites"]) == 1 else ""
    fields: tuple[Field, ...] = ()
    if command == "force":
        fields = build_force_fields(suggests_down=server["state"] == "up")
    elif command == "drain":
        fields = DRAIN_FIELDS
    scopes = [("server", "this server")]
    if site and command != "force":
        scopes.append(("site", f"all of site {sanitize(site)}"))
    drain = server.get("scheduled_drain") if command == "clear" else None
    if drain is not None:
        scopes.append(("scheduled", "its scheduled drain"))
    if scopes[1:]:
        default = "scheduled" if drain is not None and not server["overrides"] else "server"
        fields = (*fields, Field("which", "scope", default, choices=tuple(scopes)))
    label = command.capitalize()
    return ServerForm(
        f"{label} a server",
        fields=fields,
        submit_label=label,
        is_risky=command != "clear",
        expiry_phrase=f"the {'drain' if command == 'drain' else 'override'} expires",
        server=server_id(server),
        kind=command,
        site=site,
        scheduled_drain=drain,
        context=context,
    )
