"""Decides whether a forecast is certain enough to refuse several drains in advance. No I/O."""

from collections.abc import Sequence

from dnslb.api import messages
from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.operator_commands import Command
from dnslb.model.views.command_forecast import CommandForecast
from dnslb.model.views.drain_progress import has_first_results
from dnslb.model.views.status import ControllerStatus


def find_drain_refusal(
    commands: Sequence[Command], forecast: CommandForecast, status: ControllerStatus
) -> messages.PreviewRefusal | None:
    """Return the first refusal among several drains; None if there is none, or it is uncertain.

    ``status`` dates from before the forecast. Unlike a forecast, a drain waits for first results.
    """
    is_batch = len(commands) > 1 and commands[0].kind == "drain"
    if not (is_batch and status.lease and forecast.is_leader) or forecast.skipped_name_count:
        return None
    for position, (command, outcome) in enumerate(zip(commands, forecast.commands, strict=True)):
        if not has_first_results(status, normalize_selector(command.subjects[0])):
            return None
        if outcome.refusal:
            return {"position": position, "sentence": outcome.refusal}
    return None
