"""Forms that drain, force or clear several endpoints or servers at once. No I/O.

Endpoints for which the daemon would refuse the command are skipped, and the rest are applied.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from dnslbctl.console.forms.base import Command, FormEvaluation
from dnslbctl.console.forms.overrides import DRAIN_FIELDS, build_force_fields
from dnslbctl.console.forms.preview import PreviewedForm, build_row_request
from dnslbctl.console.forms.servers import with_ended_overrides
from dnslbctl.state.balancer_model import RowKey
from dnslbctl.state.server_index import ServerKey
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Line, address_list, count


@dataclass(frozen=True)
class BulkOverrideForm(PreviewedForm):
    """The form that applies one kind of override to several endpoints."""

    row_keys: tuple[RowKey, ...] = ()
    """The selected endpoints; some may be removed while the form is open."""
    server_by_key: Mapping[RowKey, str] = field(default_factory=dict)
    """The name of each endpoint's server, if it has one."""
    kind: str = ""
    """The command to send, such as "drain".

    It is ignored if the form lets the user choose one in a "kind" field.
    """

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        """Return one command per endpoint or named server, in the order of the daemon's preview."""
        kind = values.get("kind", self.kind)
        lb_names = [*dict.fromkeys(lb for lb, _ in self.row_keys)]
        keys = sorted(self.row_keys, key=lambda key: lb_names.index(key[0]))
        targets = dict.fromkeys((lb, self.server_by_key.get((lb, id_), id_)) for lb, id_ in keys)
        return [{"kind": kind, "subjects": [subject], "lb": lb} for lb, subject in targets]

    def describe_target(self, model: ViewModel) -> tuple[Line, ...]:
        lb_names = [lb for lb, id_ in self.row_keys if model.find_endpoint((lb, id_)) is not None]
        names_text = f" of {count(len({*lb_names}), 'name')}"
        return ([(count(len(lb_names), "endpoint"), "bold"), (names_text, "")],)

    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        evaluation = super().evaluate(values, model)
        return replace(evaluation, cli_line="") if evaluation.blocker else evaluation

    def build_request(
        self, values: Mapping[str, str], commands: Sequence[Command], forced: Sequence[Command]
    ) -> FormEvaluation:
        """Build a separate request for each endpoint or server."""
        requests = [
            build_row_request(values, command, is_confirmed=command in forced)
            for command in commands
        ]
        suffix = f"\n# and the same for {len(requests) - 1} more" if len(requests) > 1 else ""
        row_requests = tuple(row_request for row_request, _ in requests)
        return FormEvaluation(requests[0][1] + suffix, row_requests[0].request, parts=row_requests)


@dataclass(frozen=True)
class BulkServerForm(BulkOverrideForm):
    """The form that applies one kind of override to several servers, each in all its names."""

    servers: tuple[str, ...] = ()

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        kind = values.get("kind", self.kind)
        return [{"kind": kind, "subjects": [server]} for server in self.servers]

    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        evaluation = super().evaluate(values, model)
        if self.kind == "clear":
            return with_ended_overrides(evaluation, self.servers, model)
        return evaluation

    def describe_target(self, model: ViewModel) -> tuple[Line, ...]:
        servers_text = f": {address_list(self.servers, 3)}"
        return ([(count(len(self.servers), "server"), "bold"), (servers_text, "")],)


def build_bulk_form(
    command: str,
    keys: Sequence[RowKey | ServerKey],
    model: ViewModel,
    *,
    is_whole_name: bool = False,
) -> BulkOverrideForm:
    """Build the form for the command "drain", "force" or "clear".

    With `is_whole_name`, forcing down is not preselected, because it would take the name down.
    """
    servers = tuple(key.server for key in keys if isinstance(key, ServerKey))
    label = command.capitalize()
    noun = "overrides" if command == "clear" else "servers" if servers else "endpoints"
    force_fields = build_force_fields(suggests_down=not is_whole_name)
    fields = {"drain": DRAIN_FIELDS, "force": force_fields, "clear": ()}
    make_form = partial(BulkServerForm, servers=servers) if servers else BulkOverrideForm
    rows = {key: model.find_endpoint(key) for key in keys if isinstance(key, tuple)}
    names = model.servers.server_by_address
    return make_form(
        f"{label} {noun}",
        fields=fields[command],
        submit_label=label,
        is_risky=command != "clear",
        expiry_phrase=f"the {'drains' if command == 'drain' else 'overrides'} expire",
        row_keys=tuple(rows),
        server_by_key={k: names[r.address] for k, r in rows.items() if r and r.address in names},
        kind=command,
    )
