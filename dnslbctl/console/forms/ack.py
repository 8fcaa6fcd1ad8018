"""The form that acknowledges an open incident. No I/O."""

from collections.abc import Mapping, Sequence

from dnslb.api import messages
from dnslbctl.console.forms.base import (
    Field,
    Form,
    FormEvaluation,
    OverrideDuration,
    command_request,
    format_command_line,
    parse_duration,
)
from dnslbctl.console.forms.preview import (
    REASON_REQUIRED_MESSAGE,
    describe_expiry,
    text_line,
    warning_line,
)
from dnslbctl.render.incidents import describe_ack
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import sanitize


class AckForm(Form):
    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        incident_id = values["incident"]
        reason = values["reason"]
        duration = parse_duration(values["for"])
        if duration.seconds is None:
            duration = OverrideDuration(error="enter a duration, such as 30m or 8h")
        cli_line = format_command_line("ack", incident_id, reason=reason, **{"for": duration.text})
        request = command_request("ack", [incident_id], reason=reason, for_seconds=duration.seconds)
        incident = next((i for i in model.status["incidents"] if i["id"] == incident_id), None)
        if incident is None:
            return FormEvaluation(cli_line, request, blocker="the incident has resolved")
        effects = [
            text_line("reminders stop; you are still notified if it gets worse or resolves"),
            *describe_expiry(duration, model, "the acknowledgement expires"),
        ]
        if "ack" in incident:
            effects.append(
                warning_line(f"already {describe_ack(incident['ack'], model.timestamp)}")
            )
        input_error = duration.error or ("" if reason else REASON_REQUIRED_MESSAGE)
        target = (text_line(sanitize(incident["title"])),)
        return FormEvaluation(cli_line, request, tuple(effects), input_error, target=target)


def build_ack_form(incidents: Sequence[messages.Incident]) -> AckForm:
    """Build the form for one of these incidents; the first is preselected."""
    choices = tuple((incident["id"], sanitize(incident["id"])) for incident in incidents)
    fields = (
        Field("incident", "incident", choices[0][0], choices=choices, skips_focus=True),
        Field("reason", "reason", hint="INC-1234 restoring the database"),
        Field("for", "duration", "8h", "30m, 8h, 1d"),
    )
    return AckForm("Acknowledge an incident", (), fields, "Acknowledge")
