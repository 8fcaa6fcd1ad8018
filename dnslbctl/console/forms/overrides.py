"""Forms for the drain, force, pause, resume and sync commands. No I/O."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from dnslb.api.text import and_more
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
from dnslbctl.console.forms.scope import NO_SCOPE, EndpointScope, endpoint_scope
from dnslbctl.render.changes import summarize_address_diff
from dnslbctl.state.balancer_model import EndpointRow, RowKey
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.display_terms import describe_override
from dnslbctl.text.output import Line, count, format_expiry, sanitize

REASON = Field("reason", "reason", hint="INC-1234 disk swap")
DURATION = Field("for", "duration", "2h", "30m, 2h, 1d, forever")
START = Field("at", "start", hint="now, or 23:00Z", shares_row=True)
DRAIN_FIELDS = (REASON, DURATION, START)
FORCE_CHOICES = (("force-down", "down: treat as failed"), ("force-up", "up: treat as healthy"))
_LIST_ITEMS_MAX = 5


@dataclass(frozen=True)
class EndpointForm(PreviewedForm):
    """The form that drains or forces an endpoint, which may be removed while the form is open."""

    key: RowKey = ("", "")
    scope: EndpointScope = NO_SCOPE
    override_label: str = "already has an override"
    """What the form calls the endpoint's current override."""

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        return (self.scope.command(values.get("kind", "drain"), values),)

    def describe_target(self, model: ViewModel) -> tuple[Line, ...]:
        """Describe the endpoint's current state, and its override."""
        lb = self.key[0]
        name = model.display_name(self.key)
        if (row := model.find_endpoint(self.key)) is None:
            return ()
        tone = {"up": "ok", "down": "bad"}.get(row.state, "warn")
        state_line: Line = [
            (sanitize(name), "bold"),
            (f" of {sanitize(lb)}, now ", ""),
            (row.state, tone),
            (f", {model.describe_dns_state(lb, row)}", ""),
        ]
        if row.override is None:
            return state_line, *self.scope.lines()
        summary = sanitize(describe_override(row.override, model.timestamp))
        override_line: Line = [(f"{self.override_label}: ", ""), (summary, "held")]
        return state_line, override_line, *self.scope.lines()


def build_drain_form(key: RowKey, row: EndpointRow, model: ViewModel) -> EndpointForm:
    scope = endpoint_scope(key, model)._replace(site=row.site or "")
    return EndpointForm(
        "Drain",
        fields=(*DRAIN_FIELDS, *scope.fields()),
        submit_label="Drain",
        is_risky=True,
        expiry_phrase="the drain expires",
        key=key,
        scope=scope,
    )


@dataclass(frozen=True)
class DrainSiteForm(PreviewedForm):
    expiry_phrase: str = "the drain expires"
    site: str = ""

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        return ({"kind": "drain", "subjects": [f"site:{self.site}"]},)


def build_drain_site_form(site: str) -> DrainSiteForm:
    """Build the form that drains a whole site, opened from an alert about that site."""
    target: tuple[Line, ...] = ([(f"site {sanitize(site)}", "bold")],)
    return DrainSiteForm("Drain", target, DRAIN_FIELDS, "Drain", is_risky=True, site=site)


def build_force_fields(*, suggests_down: bool) -> tuple[Field, ...]:
    """Return the fields of a force. Forcing up is never preselected: it can publish a failure."""
    state_field = Field(
        "kind", "state", "force-down" if suggests_down else "", choices=FORCE_CHOICES
    )
    return state_field, REASON, Field("for", "duration", "1h", "30m, 2h, 1d, forever")


def build_force_form(
    key: RowKey, row: EndpointRow, model: ViewModel, *, is_whole_name: bool = False
) -> EndpointForm:
    scope = endpoint_scope(key, model)
    suggests_down = row.state == "up" and not is_whole_name
    return EndpointForm(
        "Force",
        fields=(*build_force_fields(suggests_down=suggests_down), *scope.fields()),
        submit_label="Force",
        is_risky=True,
        expiry_phrase="the override expires",
        key=key,
        scope=scope,
        override_label="replaces the override",
    )


class PauseForm(Form):
    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        scope = values["scope"]
        reason = values["reason"]
        duration = parse_duration(values["for"])
        effect_text = f"DNS updates stop for {sanitize(scope)}" if scope else "all DNS updates stop"
        effects = [
            text_line(f"{effect_text}; health checks continue"),
            warning_line("no failover while paused: failed endpoints STAY in DNS"),
        ]
        if open_changes := [c for c in model.changes if c["state"] in ("pending", "applying")]:
            effects.append(text_line(f"{count(len(open_changes), 'change')} currently in progress"))
        effects += describe_expiry(duration, model, "the pause expires")
        subjects = [scope] if scope else []
        cli_line = format_command_line("pause", *subjects, reason=reason, **{"for": duration.text})
        request = command_request("pause", subjects, reason=reason, for_seconds=duration.seconds)
        is_endless = duration.seconds is None and not duration.error
        input_error = duration.error or ("" if reason else REASON_REQUIRED_MESSAGE)
        return FormEvaluation(
            cli_line, request, tuple(effects), input_error, needs_confirmation=is_endless
        )


def build_pause_form(scopes: tuple[tuple[str, str], ...]) -> PauseForm:
    fields = (
        Field("scope", "scope", "", choices=scopes, skips_focus=len(scopes) == 1),
        Field("reason", "reason", hint="INC-1234 data centre move"),
        Field("for", "duration", "30m", "30m, 2h, 1d, forever"),
    )
    return PauseForm("Pause DNS updates", (), fields, "Pause", is_risky=True)


class ResumeForm(Form):
    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        scope = values.get("scope", "*")
        pauses = model.status["pauses"]
        subjects = [] if scope in ("*", "") else [scope]
        cli_line = format_command_line("resume", *subjects)
        request = command_request("resume", subjects)
        if not any(scope in ("*", pause["scope"]) for pause in pauses):
            return FormEvaluation(cli_line, request, blocker="DNS updates are no longer paused")
        effects = [text_line("this lifts all pauses")] if scope == "" else []
        return FormEvaluation(cli_line, request, (*effects, *_describe_pending_changes(model)))


def _describe_pending_changes(model: ViewModel) -> list[Line]:
    """List the pending changes that may be written when DNS updates resume.

    Some of them may still wait for other reasons.
    """
    open_changes = [c for c in model.changes if c["state"] == "pending"]
    if not open_changes:
        return [text_line("no changes are pending")]
    lines = [text_line(f"{count(len(open_changes), 'pending change')} may be applied immediately:")]
    lines += [
        text_line(f"  {sanitize(c['name'])} {c['type']} {sanitize(summarize_address_diff(c))}")
        for c in open_changes[:_LIST_ITEMS_MAX]
    ]
    if overflow_note := and_more(len(open_changes) - _LIST_ITEMS_MAX, "  "):
        lines.append(text_line(overflow_note))
    return lines


def build_resume_form(model: ViewModel) -> ResumeForm:
    pauses = model.status["pauses"]
    target_lines: list[Line] = []
    for p in pauses[:_LIST_ITEMS_MAX]:
        expiry = format_expiry(p["expires_at"], model.timestamp)
        scope = sanitize(p["scope"]) or "everything"
        detail = f" by {sanitize(p['by'])}, {expiry}: {sanitize(p['reason'])}"
        target_lines.append([(scope, "held"), (detail, "")])
    choices = tuple((p["scope"], p["scope"] or "everything") for p in pauses)
    fields = (Field("scope", "scope", "*", choices=(("*", "all pauses"), *choices)),)
    if len(pauses) == 1:
        fields = (Field("scope", "scope", choices[0][0], choices=choices),)
    return ResumeForm("Resume DNS updates", tuple(target_lines), fields, "Resume")


class SyncForm(Form):
    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        zone = values["zone"]
        subjects = [zone] if zone else []
        effects = [
            text_line(f"reads {sanitize(zone) or 'every zone'} from the provider now"),
            text_line("records changed outside dnslb are handled as --drift specifies"),
        ]
        cli_line = format_command_line("sync", *subjects)
        return FormEvaluation(cli_line, command_request("sync", subjects), tuple(effects))


def build_sync_form(model: ViewModel) -> SyncForm:
    zones = tuple((zone["name"], sanitize(zone["name"])) for zone in model.status["zones"][:20])
    fields = (Field("zone", "zone", "", choices=(("", "all zones"), *zones)),)
    return SyncForm("Sync with the provider", (), fields, "Sync")
