"""Turns ``ack`` into a stored acknowledgement.

The controller knows no incidents, and the leader does not know those that are local to another
member. The member that receives the command therefore checks the id (`control.command_intake`).
"""

from dnslb.decide.commands.context import CommandContext, require_one_argument, require_reason
from dnslb.decide.state.store_client import AcceptedCommand
from dnslb.decide.status.explanations import format_time
from dnslb.model.acknowledgements import ACK_DEFAULT_S
from dnslb.model.current_time import Now
from dnslb.model.operator_commands import Command
from dnslb.model.state.stored_state import update_rows
from dnslb.model.windows import Window


def acknowledge(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    """Accept an acknowledgement, which replaces any earlier one of the incident."""
    incident_id = require_one_argument(command, "the id of one incident")
    end_wall = command.expires_wall or now.wall + ACK_DEFAULT_S
    ack = Window("ack", incident_id, "", require_reason(command), command.by, now.wall, end_wall)
    rows: dict[str, Window | None] = {
        key: None
        for key, window in context.operator.windows.items()
        if (window.kind, window.subject) == ("ack", incident_id)
    }
    rows[ack.key] = ack
    message = (
        f"incident {incident_id} acknowledged; no reminders until {format_time(end_wall)}, unless "
        "it gets worse"
    )
    return AcceptedCommand((update_rows(windows=rows),), message)
