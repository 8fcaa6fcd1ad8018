"""Forms that drain, force or clear a server in all its names, with one command. No I/O."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from dnslb.api import messages
from dnslb.api.servers import server_id
from dnslbctl.console.forms.base import Command, Field
from dnslbctl.console.forms.overrides import DURATION, REASON, build_force_fields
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
    context: RenderContext

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        subject = f"site:{self.site}" if values.get("which") == "site" else self.server
        return ({"kind": values.get("kind", self.kind), "subjects": [subject]},)

    def describe_target(self, model: ViewModel) -> tuple[Line, ...]:
        if (server := model.servers.find(self.server)) is None:
            return (text_line(f"{record_value(self.server)} is no longer in any name"),)
        return (server_line(server, self.context),)


def build_server_form(command: str, server: messages.Server, context: RenderContext) -> ServerForm:
    """Build the form for the command "drain", "force" or "clear"."""
    site = server["sites"][0] if len(server["sites"]) == 1 else ""
    fields: tuple[Field, ...] = ()
    if command == "force":
        fields = build_force_fields(suggests_down=server["state"] == "up")
    elif command == "drain":
        fields = (REASON, DURATION)
    if site and command != "force":
        scopes = (("server", "this server"), ("site", f"all of site {sanitize(site)}"))
        fields = (*fields, Field("which", "scope", "server", choices=scopes))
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
        context=context,
    )
