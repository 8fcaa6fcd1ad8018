"""Forms that drain, force or clear a server in all its names, with one command. No I/O."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from dnslb.api import messages
from dnslb.api.servers import server_id
from dnslbctl.console.forms.base import Command, Field, FormEvaluation
from dnslbctl.console.forms.overrides import DRAIN_FIELDS, build_force_fields
from dnslbctl.console.forms.preview import PreviewedForm, text_line, warning_line
from dnslbctl.render.servers import server_line
from dnslbctl.state.server_overrides import overrides_by_server
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.display_terms import (
    OVERRIDE_LABELS,
    RenderContext,
    format_attribution,
    override_target,
)
from dnslbctl.text.output import Line, count, record_value, sanitize

_OVERRIDES_SHOWN_MAX = 4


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

    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        evaluation = super().evaluate(values, model)
        if self.kind == "clear" and values.get("which", "server") == "server":
            return with_ended_overrides(evaluation, [self.server], model)
        return evaluation

    def describe_target(self, model: ViewModel) -> tuple[Line, ...]:
        if (server := model.servers.find(self.server)) is None:
            return (text_line(f"{record_value(self.server)} is no longer in any name"),)
        return (server_line(server, self.context),)


def with_ended_overrides(
    evaluation: FormEvaluation, servers: Sequence[str], model: ViewModel
) -> FormEvaluation:
    """Begin a clear's effects with the overrides that it ends, since a row shows only one."""
    entries = [entry for entry in model.overrides if _is_for(entry, servers, model)]
    overrides = overrides_by_server(entries, model.servers.server_by_address)
    texts = [*dict.fromkeys(map(_describe_override, overrides))]
    if not texts:
        return evaluation
    lines = [text_line(f"this ends the override: {texts[0]}")]
    if len(texts) > 1:
        lines = [warning_line(f"this ends {count(len(texts), 'override')}:")]
        lines += [text_line(f"  {text}") for text in texts[:_OVERRIDES_SHOWN_MAX]]
        if omitted := texts[_OVERRIDES_SHOWN_MAX:]:
            lines.append(text_line(f"  and {len(omitted)} more; see dnslbctl overrides"))
        lines.append(text_line("to end only one, run dnslbctl clear with its --reason", "dim"))
    return replace(evaluation, effects=(*lines, *evaluation.effects))


def _is_for(entry: messages.StandingOrder, servers: Sequence[str], model: ViewModel) -> bool:
    if entry["kind"] not in OVERRIDE_LABELS:
        return False
    row = model.find_endpoint((entry["lb"] or "", entry["endpoint"] or ""))
    subjects = (entry.get("server_name"), entry["subject"], row.address if row else None)
    return any(subject in servers for subject in subjects)


def _describe_override(entry: messages.StandingOrder) -> str:
    target = override_target(entry).partition(" (")[0]
    return sanitize(f"{entry['kind']} of {target} {format_attribution(entry)}")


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
