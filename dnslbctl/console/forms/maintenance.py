"""The form that starts, schedules, ends or cancels the maintenance of names. No I/O."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from dnslb.api import messages
from dnslb.api.codec import from_time
from dnslb.api.text import join_limited
from dnslb.api.window_text import format_window_time
from dnslbctl.console.forms.base import (
    Command,
    Field,
    Form,
    FormEvaluation,
    OverrideDuration,
    command_request,
    format_command_line,
    parse_duration,
    parse_start,
)
from dnslbctl.console.forms.overrides import START
from dnslbctl.console.forms.preview import (
    LOADING_PREVIEW,
    REASON_REQUIRED_MESSAGE,
    describe_expiry,
    effect_line,
    preview_cache_key,
    text_line,
)
from dnslbctl.render.maintenance import describe_window
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Line, clock, sanitize

_START, _END = "start", "end"
"""Two values of the field "act". Any other is the start time of the window to cancel."""
_START_FIELDS = (
    Field("reason", "reason", hint="database upgrade"),
    Field("for", "duration", "2h", "30m, 2h, 1d"),
    START,
)
_CANCELLATIONS_MAX = 2
_NAMES_SHOWN_MAX = 3


@dataclass(frozen=True)
class MaintenanceForm(Form):
    """The form for ``names``. It sends one command for all of them."""

    names: tuple[str, ...] = ()

    def preview_commands(self, values: Mapping[str, str]) -> Sequence[Command]:
        action = values.get("act", _START)
        if action not in (_START, _END):
            return ()  # A cancellation changes nothing now.
        kind = "maintenance" if action == _START else "end-maintenance"
        return [{"kind": kind, "subjects": [name]} for name in self.names]

    def describe_target(self, model: ViewModel) -> tuple[Line, ...]:
        lines: list[Line] = [[(sanitize(join_limited(self.names, _NAMES_SHOWN_MAX)), "bold")]]
        if len(self.names) == 1 and (window := _window_of(self.names[0], model)):
            lines.append([("maintenance ", ""), (describe_window(window, model.timestamp), "held")])
        return tuple(lines)

    def evaluate(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        action = values.get("act", _START)
        draft = self._start(values, model) if action == _START else self._end(action)
        draft = replace(draft, target=self.describe_target(model))
        if not (commands := self.preview_commands(values)):
            return draft
        if (preview := model.previews.get(preview_cache_key(commands))) is None:
            return replace(draft, input_error=LOADING_PREVIEW)
        effects = (*map(effect_line, preview["effects"]), *draft.effects)
        blocker = sanitize(preview["forbids"] or "")
        needs_confirmation = preview["confirm"] and not blocker
        return replace(
            draft, effects=effects, blocker=blocker, needs_confirmation=needs_confirmation
        )

    def _start(self, values: Mapping[str, str], model: ViewModel) -> FormEvaluation:
        reason = values["reason"]
        start = parse_start(values["at"], model.now_s())
        duration = parse_duration(values["for"])
        if duration.seconds is None:
            duration = OverrideDuration(error="enter a duration, such as 30m or 2h")
        starts_at = start.text or None
        options = {"reason": reason, "for": duration.text, "at": starts_at}
        request = command_request(
            "maintenance",
            [*self.names],
            reason=reason,
            for_seconds=duration.seconds,
            starts_at=starts_at,
        )
        phrase = "the maintenance ends"
        if starts_at:
            phrase = f"the maintenance starts at {clock(starts_at, model.timestamp)}, and ends"
        return FormEvaluation(
            format_command_line("maintenance", *self.names, **options),
            request,
            tuple(describe_expiry(duration, model, phrase, start.wall)),
            duration.error or start.error or ("" if reason else REASON_REQUIRED_MESSAGE),
        )

    def _end(self, action: str) -> FormEvaluation:
        starts_at = None if action == _END else action
        return FormEvaluation(
            format_command_line("maintenance", *self.names, "--end", at=starts_at),
            command_request("end-maintenance", [*self.names], starts_at=starts_at),
            (text_line("downtime at that time will raise its usual alerts"),) if starts_at else (),
            hidden_names=frozenset(field.name for field in _START_FIELDS),
        )


def _window_of(name: str, model: ViewModel) -> messages.Maintenance | None:
    return model.lbs[name].head.get("maintenance") if name in model.lbs else None


def _action_choices(names: Sequence[str], model: ViewModel) -> list[tuple[str, str]]:
    """Return what can be done about the names' existing windows."""
    now_s = model.now_s()
    subjects = {name.partition("@")[0] for name in names}
    entries = (
        e for e in model.overrides if e["kind"] == "maintenance" and e["subject"] in subjects
    )
    starts = {entry["starts_at"]: from_time(entry["starts_at"]) for entry in entries}
    choices = [(_END, "end it")] if any(wall <= now_s for wall in starts.values()) else []
    cancellations = [
        (text, f"cancel {format_window_time(wall, now_s)}")
        for text, wall in starts.items()
        if wall > now_s
    ]
    return [*choices, *cancellations[:_CANCELLATIONS_MAX]]


def build_maintenance_form(names: Sequence[str], model: ViewModel) -> MaintenanceForm:
    """Build the form. If the names have windows, the user first chooses what to do."""
    fields: tuple[Field, ...] = _START_FIELDS
    if choices := _action_choices(names, model):
        fields = (Field("act", "action", choices=(*choices, (_START, "add a window"))), *fields)
    return MaintenanceForm("Maintenance", (), fields, names=tuple(names))
