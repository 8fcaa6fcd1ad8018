"""Forms that drain, force or clear several endpoints at once. No I/O.

Endpoints for which the daemon would refuse the command are skipped, and the rest are applied.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from dnslbctl.console.forms.base import Command, Field, FormEvaluation
from dnslbctl.console.forms.overrides import DURATION, KINDS, REASON
from dnslbctl.console.forms.preview import PreviewedForm, build_row_request
from dnslbctl.state.viewmodel import Key, ViewModel
from dnslbctl.text.output import Line, count


@dataclass(frozen=True)
class BulkOverrideForm(PreviewedForm):
    """The form that applies one kind of override to several endpoints."""

    keys: tuple[Key, ...] = ()
    """The selected endpoints; some may be removed while the form is open."""
    kind: str = ""
    """The command to send, such as "drain".

    It is ignored if the form lets the user choose one in a "kind" field.
    """

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        """Return one command per endpoint, grouped by load balancer like the daemon's preview."""
        kind = values.get("kind", self.kind)
        names = [*dict.fromkeys(lb for lb, _ in self.keys)]
        keys = sorted(self.keys, key=lambda key: names.index(key[0]))
        return [{"kind": kind, "subjects": [id_], "lb": lb} for lb, id_ in keys]

    def describe_target(self, model: ViewModel) -> tuple[Line, ...]:
        lb_names = [lb for lb, id_ in self.keys if model.find((lb, id_)) is not None]
        names = f" of {count(len({*lb_names}), 'name')}"
        return ([(count(len(lb_names), "endpoint"), "bold"), (names, "")],)

    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        evaluation = super().evaluate(values, model)
        return replace(evaluation, cli_line="") if evaluation.blocker else evaluation

    def build_request(
        self, values: Mapping[str, str], commands: Sequence[Command], forced: Sequence[Command]
    ) -> FormEvaluation:
        """Build a separate request for each endpoint."""
        requests = [
            build_row_request(values, command, insist=command in forced) for command in commands
        ]
        suffix = f"\n# and the same for {len(requests) - 1} more" if len(requests) > 1 else ""
        parts = tuple(part for part, _ in requests)
        return FormEvaluation(requests[0][1] + suffix, parts[0].request, parts=parts)


def drain_form(keys: Sequence[Key]) -> BulkOverrideForm:
    fields = (REASON, DURATION)
    return BulkOverrideForm(
        *("Drain endpoints", (), fields, "Drain"),
        is_risky=True,
        on_expiry="the drains expire",
        keys=tuple(keys),
        kind="drain",
    )


def force_form(keys: Sequence[Key]) -> BulkOverrideForm:
    fields = (
        Field("kind", "state", "force-down", choices=KINDS),
        REASON,
        Field("for", "duration", "1h", "30m, 2h, 1d, forever"),
    )
    return BulkOverrideForm(
        *("Force endpoints", (), fields, "Force"),
        is_risky=True,
        on_expiry="the overrides expire",
        keys=tuple(keys),
    )


def clear_form(keys: Sequence[Key]) -> BulkOverrideForm:
    return BulkOverrideForm("Clear overrides", (), (), "Clear", keys=tuple(keys), kind="clear")
