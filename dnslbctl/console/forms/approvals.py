"""Forms that approve or drop held changes, and release names removed from the configuration. No
I/O.

An approval applies only to the exact change that was shown: its id is a digest of the content, so
any other change has another id.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from dnslb.api import messages
from dnslb.api.alert_kinds import Kind
from dnslbctl.console.forms.base import (
    Command,
    Field,
    FormEvaluation,
    command_request,
    format_command_line,
)
from dnslbctl.console.forms.preview import PreviewedForm, text_line
from dnslbctl.pages.changes import difference_lines, record_heading
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Line, count, sanitize

HELD_FAILBACK_KIND = Kind.HELD_RETURN
"""The kind of alert for recovered addresses that need approval to be published again."""
CHANGE_IDS_MAX = 100
"""The maximum number of change ids in one command."""


@dataclass(frozen=True)
class ApprovalForm(PreviewedForm):
    """The form that approves or drops one or more held changes."""

    ids: tuple[str, ...] = ()
    """The ids of the held changes, starting with the one that the form was opened for.

    For a failback, these are the sites or load balancers whose addresses await approval.
    """

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        ids = self.ids[:1] if values.get("which") == "one" else self.ids
        return [{"kind": values["act"], "subjects": [id_]} for id_ in ids]

    def build_request(
        self, values: Mapping[str, str], commands: Sequence[Command], forced: Sequence[Command]
    ) -> FormEvaluation:
        """Combine all selected changes into a single request."""
        kind = values["act"]
        ids = [command["subjects"][0] for command in commands]
        return FormEvaluation(format_command_line(kind, *ids), command_request(kind, ids))


_ACTION_CHOICES = (("drop", "drop: keep DNS as is"), ("approve", "approve: update DNS"))


def build_bulk_approval_form(summary: str, held_changes: Sequence[messages.Change]) -> ApprovalForm:
    """Build the form for exactly these held changes. `summary` is the alert's text, if any."""
    title = f"Review {count(len(held_changes), 'held change')}"
    target_lines = (text_line(sanitize(summary)),) if summary else ()
    fields = (Field("act", "action", "drop", choices=_ACTION_CHOICES),)
    ids = tuple(change["id"] for change in held_changes)
    return ApprovalForm(title, target_lines, fields, is_risky=True, ids=ids)


def build_approval_form(change: messages.Change, model: ViewModel) -> ApprovalForm:
    """Build the form for one held change, with an option to include all others."""
    other_ids = [c["id"] for c in model.changes if c["state"] == "held" and c["id"] != change["id"]]
    ids = (change["id"], *other_ids[: CHANGE_IDS_MAX - 1])
    reason_line: Line = [(sanitize(change["reason"]), "")]
    target_lines = (record_heading(change), *difference_lines(change), reason_line)
    fields = [Field("act", "action", "drop", choices=_ACTION_CHOICES)]
    if len(ids) > 1:
        scopes = (("one", "this change"), ("all", f"all {len(ids)} held changes"))
        fields.insert(0, Field("which", "scope", "one", choices=scopes))
    return ApprovalForm("Review a held change", target_lines, tuple(fields), is_risky=True, ids=ids)


def build_republish_form(alert: messages.Attention) -> ApprovalForm:
    """Build the form for the recovered addresses of an alert's sites or load balancers."""
    choices = (("approve", "approve: publish them again"), ("drop", "drop: keep DNS as is"))
    target_lines = (text_line(sanitize(alert["sentence"])),)
    fields = (Field("act", "action", "approve", choices=choices),)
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
    fields = (Field("records", "records", "keep", choices=choices),)
    return ReleaseForm("Release a name", target_lines, fields, "Release", is_risky=True, name=name)
