"""Computes the daemon's command previews without running a daemon."""

from collections.abc import Mapping

from dnslb.api import messages
from dnslb.api.codec import encode
from dnslb.control import command_preview
from dnslb.control.request_parsing import parse_preview_request
from dnslb.model.operator_commands import Command
from dnslb.model.views.status import ControllerStatus
from tests.decide.controller_sim import ControllerSim
from tests.doubles.forecasts import forecast_from_status, forecast_in
from tests.doubles.operations import NOW


def _parse(requests: tuple[Mapping[str, object], ...]) -> list[Command]:
    (commands,) = parse_preview_request(encode({"orders": [requests]}), NOW.wall)
    return commands


def preview_in(sim: ControllerSim, *requests: Mapping[str, object]) -> messages.Preview:
    """Return a controller's preview of commands that are given together."""
    commands = _parse(requests)
    return command_preview.build_preview(commands, forecast_in(sim, commands))


def build_preview(status: ControllerStatus, *requests: Mapping[str, object]) -> messages.Preview:
    """Return the preview of commands that are given together, for a status that a test made up."""
    commands = _parse(requests)
    return command_preview.build_preview(commands, forecast_from_status(status, commands))
