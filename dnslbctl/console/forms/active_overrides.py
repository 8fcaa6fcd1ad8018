"""Forms that clear an existing override on an endpoint or site, or extend a drain. No I/O.

The daemon keeps one override per endpoint and per site, so a second drain replaces the first.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from dnslb.api import messages
from dnslb.api.codec import from_time
from dnslbctl.console.forms.base import (
    Command,
    Field,
    Form,
    FormEvaluation,
    command_request,
    format_command_line,
    parse_duration,
)
from dnslbctl.console.forms.preview import (
    REASON_REQUIRED_MESSAGE,
    PreviewedForm,
    describe_expiry,
    text_line,
    warning_line,
)
from dnslbctl.state.viewmodel import RowKey, ViewModel
from dnslbctl.text.display_terms import describe_override
from dnslbctl.text.output import Line, clock, sanitize

EXTENSION_FIELDS = frozenset({"for", "reason"})
"""The fields that apply only when a drain is extended."""


@dataclass(frozen=True)
class ClearOverrideForm(PreviewedForm):
    """The form that clears the override on an endpoint or site."""

    subject: str = ""
    """An endpoint of `lb`, or "site:NAME"."""
    lb: str | None = None

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        command: Command = {"kind": "clear", "subjects": [self.subject]}
        return (command if self.lb is None else {**command, "lb": self.lb},)


def build_clear_form(key: RowKey, override: messages.EndpointOverride, model: ViewModel) -> Form:
    target_lines = _describe_override(key, override, model)
    if site := override.get("site"):
        return ClearOverrideForm("Clear", target_lines, (), "Clear", subject=f"site:{site}")
    subject = override.get("subject", key[1])
    return ClearOverrideForm("Clear", target_lines, (), "Clear", subject=subject, lb=key[0])


def _describe_override(
    key: RowKey, override: messages.EndpointOverride, model: ViewModel
) -> tuple[Line, Line]:
    reason = f": {sanitize(override['reason'])}"
    summary: Line = [(sanitize(describe_override(override, model.timestamp)), "held"), (reason, "")]
    if site := override.get("site"):
        return [(f"site {sanitize(site)}", "bold")], summary
    return [(sanitize(model.display_name(key)), "bold"), (f" of {sanitize(key[0])}", "")], summary


@dataclass(frozen=True)
class ActiveDrainForm(Form):
    """The form for an existing drain, which either clears or extends it."""

    subject: str = ""
    lb: str | None = None
    clearing_form: Form | None = None
    """The form to delegate to when the user chooses to clear the drain."""

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        """Return the commands to preview: none for an extension, which does not change DNS."""
        if self.clearing_form is None or values["act"] != "clear":
            return ()
        return self.clearing_form.preview_commands({})

    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        if self.clearing_form is not None and values["act"] == "clear":
            return replace(self.clearing_form.evaluate({}, model), hidden_names=EXTENSION_FIELDS)
        subject = self.subject
        lb = self.lb
        reason = values["reason"]
        duration = parse_duration(values["for"])
        options = {"lb": lb, "reason": reason}
        cli_line = format_command_line("drain", subject, **options, **{"for": duration.text})
        request = command_request("drain", [subject], **options, for_seconds=duration.seconds)
        drain = find_drain(model, subject, lb)
        if drain is None:
            blocker = "the drain is no longer active; close this form and press d to drain again"
            return FormEvaluation(cli_line, request, blocker=blocker)
        effects = describe_expiry(duration, model, "the drain expires")
        if (end := drain["expires_at"]) is None:
            effects.append(text_line("the current drain has no expiry"))
        else:
            effects.append(text_line(f"the current drain expires at {clock(end, model.timestamp)}"))
            if duration.seconds is not None and model.now_s() + duration.seconds < from_time(end):
                warning = "this shortens the drain, because the new duration starts now"
                effects.append(warning_line(warning))
        input_error = duration.error or ("" if reason else REASON_REQUIRED_MESSAGE)
        return FormEvaluation(cli_line, request, tuple(effects), input_error)


def find_drain(model: ViewModel, subject: str, lb: str | None) -> messages.StandingOrder | None:
    """Return the active drain of an endpoint or site, if any.

    With `lb` None, look for a site drain that covers all load balancers.
    """
    for override in model.overrides:
        if (override["kind"], override["subject"], override["lb"]) == ("drain", subject, lb):
            return override
    return None


def active_drain_form(key: RowKey, override: messages.EndpointOverride, model: ViewModel) -> Form:
    """Build the form that clears or extends an endpoint's drain."""
    site = override.get("site")
    subject = f"site:{site}" if site else override.get("subject", key[1])
    drain = find_drain(model, subject, key[0]) or find_drain(model, subject, None)
    delegate = build_clear_form(key, override, model)
    # The drain's details arrive with the daemon's next event. Until then, the form can clear the
    # drain but not extend it.
    if drain is None:
        return delegate
    choices = (("clear", "clear the drain"), ("drain", "extend the drain"))
    fields = (
        Field("act", "action", "clear", choices=choices),
        Field("for", "duration", "2h", "from now: 30m, 2h, 1d, forever"),
        Field("reason", "reason", override["reason"]),
    )
    return ActiveDrainForm(
        "Drained", delegate.target, fields, subject=subject, lb=drain["lb"], clearing_form=delegate
    )
