"""Forms that approve or drop held changes, and release names removed from the configuration. No
I/O.

An approval applies only to the exact change that was shown: its id is a digest of the content, so
any other change has another id.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from dnslb.api import messages
from dnslb.api.alert_kinds import Kind
from dnslb.api.approval_advice import (
    IDS_PER_COMMAND_MAX,
    SUGGESTED_ARGUMENTS_MAX,
    approve_withdrawals_command,
)
from dnslb.api.server_names import (
    group_by_server,
    server_list,
)
from dnslbctl.console.forms.base import (
    Command,
    Field,
    FormEvaluation,
    RowRequest,
    command_request,
    format_command_line,
)
from dnslbctl.console.forms.preview import PreviewedForm, text_line, warning_line
from dnslbctl.render.changes import difference_lines, record_heading
from dnslbctl.state.held_withdrawals import (
    allows_bulk_approval,
    describe_effects,
    held_withdrawals,
    id_batches,
    removed_addresses,
)
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Line, address_list, count, sanitize

HELD_FAILBACK_KIND = Kind.HELD_RETURN
"""The kind of alert for recovered addresses that need approval to be published again."""
_ACTION_FIELD = Field(
    "act", "action", choices=(("approve", "approve: update DNS"), ("drop", "drop: keep DNS as is"))
)
_LISTED_MAX = 5


@dataclass(frozen=True)
class ApprovalForm(PreviewedForm):
    """The form that approves or drops one or more held changes."""

    ids: tuple[str, ...] = ()
    """The ids of the held changes, starting with the one that the form was opened for.

    For a failback, these are the sites or load balancers whose addresses await approval.
    """

    def _selected_ids(self, values: Mapping[str, str]) -> tuple[str, ...]:
        return self.ids[:1] if values.get("which") == "one" else self.ids

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        """Return a command for each id, or none if the daemon cannot preview that many."""
        ids = self._selected_ids(values)
        if len(ids) > IDS_PER_COMMAND_MAX:
            return ()
        return [{"kind": values["act"], "subjects": [id_]} for id_ in ids]

    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        ids = {*self._selected_ids(values)}
        changes = [change for change in model.held_changes() if change["id"] in ids]
        if len(ids) > IDS_PER_COMMAND_MAX:
            evaluation = _evaluate_batches(values["act"], changes, len(ids), model)
        else:
            evaluation = super().evaluate(values, model)
        if values["act"] == "drop":
            return _with_rejection_warning(evaluation, changes, model)
        if len(ids) > SUGGESTED_ARGUMENTS_MAX:
            return replace(evaluation, cli_line=_withdrawals_command(changes, model))
        return evaluation

    def build_request(
        self, values: Mapping[str, str], commands: Sequence[Command], forced: Sequence[Command]
    ) -> FormEvaluation:
        """Combine all selected changes into a single request."""
        kind = values["act"]
        ids = [command["subjects"][0] for command in commands]
        cli_line = format_command_line(kind, *ids) if len(ids) <= SUGGESTED_ARGUMENTS_MAX else ""
        return FormEvaluation(cli_line, command_request(kind, ids))


def _evaluate_batches(
    kind: str, changes: Sequence[messages.Change], shown_count: int, model: ViewModel
) -> FormEvaluation:
    """Evaluate a decision that needs several requests; `changes` are those that are still held."""
    if not changes:
        return FormEvaluation("", command_request(kind, []), blocker="none of these is still held")
    parts = tuple(
        RowRequest(count(len(ids), "change"), command_request(kind, ids))
        for ids in id_batches([change["id"] for change in changes])
    )
    effects = [text_line("DNS stays as it is for these records")]
    if kind == "approve":
        effects = [
            text_line(f"DNS is updated for {count(len(changes), 'record')}"),
            warning_line("approving overrides the safety check that held these changes"),
        ]
        if emptied_names := [change["name"] for change in changes if not change["after"]]:
            effects.append(warning_line(f"records of {address_list(emptied_names, 3)} are deleted"))
        if model.status["pauses"]:
            effects.append(warning_line("paused names are not updated until you resume them"))
    if obsolete_count := shown_count - len(changes):
        effects.append(warning_line(f"skipped: {obsolete_count:,} that are no longer held"))
    return FormEvaluation("", parts[0].request, (*effects,), needs_confirmation=True, parts=parts)


def _with_rejection_warning(
    evaluation: FormEvaluation, changes: Sequence[messages.Change], model: ViewModel
) -> FormEvaluation:
    """Warn and require a confirmation if rejecting the changes leaves withdrawals undone."""
    failures = [(c["name"], kept) for c in changes if (kept := _withdrawn_by(c, model))]
    if evaluation.blocker or not failures:
        return evaluation
    addresses = sorted({address for _, failed in failures for address in failed})
    names = sorted({name for name, _ in failures})
    names_text = count(len(names), "name") if names[1:] else sanitize(names[0])
    servers_text = sanitize(server_list(addresses, model.servers.server_by_address, _LISTED_MAX))
    warnings = (
        f"clients will keep getting {servers_text} for {names_text}",
        "rejecting a change ends its alert, although nothing is fixed",
    )
    effects = (*map(warning_line, warnings), *evaluation.effects)
    return replace(evaluation, effects=effects, needs_confirmation=True)


def _withdrawn_by(change: messages.Change, model: ViewModel) -> set[str]:
    """Return what a held withdrawal removes, or the failed addresses that another change does."""
    if change.get("hold") == "withdrawal":
        return removed_addresses(change)
    balancer = model.lbs.get(change["name"])
    rows = () if balancer is None else balancer.rows
    failed = {row.address for row in rows if row.state == "down" or row.counts_as == "dead"}
    return removed_addresses(change) & failed


def _withdrawals_command(changes: Sequence[messages.Change], model: ViewModel) -> str:
    """Return the `approve --withdrawals` that selects exactly these changes, or "" if none does."""
    addresses = removed_addresses(*changes)
    servers = group_by_server(addresses, model.servers.server_by_address)
    addresses.update(*map(model.servers.addresses_of, servers))
    listed_addresses = addresses if len(servers) <= SUGGESTED_ARGUMENTS_MAX else None
    selection = filter(allows_bulk_approval, held_withdrawals(model.changes, listed_addresses))
    if not changes or {c["id"] for c in selection} != {c["id"] for c in changes}:
        return ""
    return sanitize(approve_withdrawals_command(servers))


def build_bulk_approval_form(
    held_changes: Sequence[messages.Change], model: ViewModel
) -> ApprovalForm:
    """Build the form for exactly these held changes, summed up by their effect."""
    title = f"Review {count(len(held_changes), 'held change')}"
    target_lines: list[Line] = []
    for text, names in describe_effects(held_changes, model.servers.server_by_address):
        target_lines += [text_line(text, "bold"), text_line(f"  {names}", "dim")]
    ids = tuple(change["id"] for change in held_changes)
    return ApprovalForm(title, (*target_lines,), (_ACTION_FIELD,), is_risky=True, ids=ids)


def build_approval_form(change: messages.Change, model: ViewModel) -> ApprovalForm:
    """Build the form for one held change, with an option to include all others."""
    ids = (change["id"], *(c["id"] for c in model.held_changes() if c["id"] != change["id"]))
    reason_line: Line = [(sanitize(change["reason"]), "")]
    target_lines = (record_heading(change), *difference_lines(change), reason_line)
    fields = [_ACTION_FIELD]
    # Beyond that limit, the form could not show what the others do.
    if 1 < len(ids) <= IDS_PER_COMMAND_MAX:
        scopes = (("one", "this change"), ("all", f"all {len(ids)} held changes"))
        fields.insert(0, Field("which", "scope", "one", choices=scopes))
    else:
        ids = ids[:1]
    return ApprovalForm("Review a held change", target_lines, tuple(fields), is_risky=True, ids=ids)


def build_republish_form(alert: messages.Attention) -> ApprovalForm:
    """Build the form for the recovered addresses of an alert's sites or load balancers."""
    choices = (("approve", "approve: publish them again"), ("drop", "drop: keep DNS as is"))
    target_lines = (text_line(sanitize(alert["sentence"])),)
    fields = (Field("act", "action", choices=choices),)
    ids = tuple(alert["about"].get("held") or [alert["subject"]])
    return ApprovalForm("Review recovered addresses", target_lines, fields, ids=ids)


@dataclass(frozen=True)
class ReleaseForm(PreviewedForm):
    """The form that releases a name removed from the configuration, optionally deleting its
    records.
    """

    name: str = ""

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        command: Command = {"kind": "release", "subjects": [self.name]}
        return ({**command, "delete": True} if values["records"] == "delete" else command,)


def build_release_form(name: str) -> ReleaseForm:
    choices = (("keep", "keep its records"), ("delete", "delete its records"))
    explanation = " is no longer configured; its records are still in DNS"
    target_lines: tuple[Line, ...] = ([(sanitize(name), "bold"), (explanation, "")],)
    fields = (Field("records", "action", choices=choices),)
    return ReleaseForm("Release a name", target_lines, fields, "Release", is_risky=True, name=name)
