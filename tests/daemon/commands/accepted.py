"""Creates the procedure of a command that the controller has accepted."""

import math

from dnslb.daemon.commands.outcome import AddressesByLb
from dnslb.daemon.commands.procedures.base import Procedure
from dnslb.daemon.commands.submit import PROCEDURES
from dnslb.decide.events_and_actions import RespondToCommand
from dnslb.model.current_time import Now
from dnslb.model.operator_commands import Command
from tests.doubles.operations import NOW_WALL


def accepted(
    command: Command,
    response: RespondToCommand,
    old_dns: AddressesByLb = frozendict(),
    *,
    timeout_s: float = math.inf,
) -> Procedure:
    """Return a procedure without services, for the steps that only read a status."""
    procedure = PROCEDURES[command.kind](None, command, Now(0.0, 0.0, NOW_WALL), timeout_s)
    procedure.old_dns = old_dns
    procedure.take_response(response)
    return procedure
