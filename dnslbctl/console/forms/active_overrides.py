"""Forms that clear an existing override on an endpoint or site, or extend a drain. No I/O.

A second drain replaces the first only if it has the same reason.
"""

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
from dnslbctl.console.forms.overrides import EndpointForm
from dnslbctl.console.forms.preview import (
    REASON_REQUIRED_MESSAGE,
    PreviewedForm,
    describe_expiry,
    text_line,
    warning_line,
)
from dnslbctl.console.forms.scope import NO_SCOPE, EndpointScope, endpoint_scope
from dnslbctl.state.balancer_model import RowKey
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.display_terms import describe_override
from dnslbctl.text.output import Line, clock, sanitize

EXTENSION_FIELDS = frozenset({"for", "reason"})
"""The fields that apply only when a drain is extended."""
_SERVER_SCOPES = ("server", "server-in-name")


@dataclass(frozen=True)
class ClearOverrideForm(PreviewedForm):
    """The form that clears the override on an endpoint or site."""

    scope: EndpointScope = NO_SCOPE
    reason: str = ""
    """The reason of the only override to end; "" to end all."""

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        command = self.scope.command("clear", values)
        return ({**command, "reason": self.reason} if self.reason else command,)


def build_clear_form(
    key: RowKey, override: messages.EndpointOverride, model: ViewModel
) -> ClearOverrideForm:
    if site := override["site"]:
        scope = EndpointScope(f"site:{site}")
    else:
        scope = endpoint_scope(key, model)._replace(subject=override.get("subject", key[1]))
    target_lines = (*_describe_override(key, override, model), *scope.lines())
    # The form shows only the force, so it must not end the drain beneath it.
    reason = override["reason"] if override.get("over_drain") else ""
    return ClearOverrideForm(
        "Clear", target_lines, scope.fields(), "Clear", scope=scope, reason=reason
    )


def _describe_override(
    key: RowKey, override: messages.EndpointOverride, model: ViewModel
) -> tuple[Line, Line]:
    reason = f": {sanitize(override['reason'])}"
    summary: Line = [(sanitize(describe_override(override, model.timestamp)), "held"), (reason, "")]
    if site := override["site"]:
        return [(f"site {sanitize(site)}", "bold")], summary
    return [(sanitize(model.display_name(key)), "bold"), (f" of {sanitize(key[0])}", "")], summary


@dataclass(frozen=True)
class ActiveDrainForm(Form):
    """The form for an existing drain, which either clears or extends it."""

    subject: str = ""
    lb: str | None = None
    server_form: Form | None = None
    """The form to delegate to when the user extends the drain to the whole server."""
    clearing_form: Form | None = None
    """The form to delegate to when the user chooses to clear the drain."""

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        """Return the commands to preview: none for a mere extension, which does not change DNS."""
        if self.clearing_form is not None and values["act"] == "clear":
            return self.clearing_form.preview_commands(values)
        if self.server_form is not None and values.get("which") in _SERVER_SCOPES:
            return self.server_form.preview_commands(values)
        return ()

    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        if self.clearing_form is not None and values["act"] == "clear":
            clear_values = {name: values[name] for name in values.keys() - EXTENSION_FIELDS}
            evaluation = self.clearing_form.evaluate(clear_values, model)
            return replace(evaluation, hidden_names=EXTENSION_FIELDS)
        if self.server_form is not None and values.get("which") in _SERVER_SCOPES:
            return self.server_form.evaluate(values, model)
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
        if reason.strip() not in ("", drain["reason"]):
            effects.append(warning_line("another reason adds a second drain; the first one stays"))
        elif (end := drain["expires_at"]) is None:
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
    checks = model.lbs[lb].checks_of((lb, subject)) if lb is not None and lb in model.lbs else []
    subjects = {subject, *(check.id for check in checks)}
    for override in model.overrides:
        if (override["kind"], override["lb"]) == ("drain", lb) and override["subject"] in subjects:
            return override
    return None


def active_drain_form(key: RowKey, override: messages.EndpointOverride, model: ViewModel) -> Form:
    """Build the form that clears or extends an endpoint's drain."""
    site = override["site"]
    subject = f"site:{site}" if site else override.get("subject", key[1])
    drain = find_drain(model, subject, key[0]) or find_drain(model, subject, None)
    delegate = build_clear_form(key, override, model)
    # The drain's details arrive with the daemon's next event. Until then, the form can clear the
    # drain but not extend it.
    if drain is None:
        return delegate
    choices = (("clear", "clear the drain"), ("drain", "extend the drain"))
    fields = (
        Field("act", "action", choices=choices),
        Field("for", "duration", "2h", "from now: 30m, 2h, 1d, forever"),
        Field("reason", "reason", override["reason"]),
        *delegate.fields,
    )
    server_form = EndpointForm("", expiry_phrase="the drain expires", key=key, scope=delegate.scope)
    return ActiveDrainForm(
        "Drained",
        delegate.target,
        fields,
        subject=subject,
        lb=drain["lb"],
        server_form=server_form,
        clearing_form=delegate,
    )
