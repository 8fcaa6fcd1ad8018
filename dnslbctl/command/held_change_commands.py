"""Runs `approve` and `drop`, whose ids may have become obsolete since a page listed them."""

from __future__ import annotations

from dnslb.api.text import describe_obsolete_ids
from dnslbctl.client import Failed, Refused
from dnslbctl.command.command_request import send_command, show_reply
from dnslbctl.connection.session import CommandSession


def run_held_change_command(session: CommandSession) -> int:
    """Approve or reject the given changes that are still held, and fail if any is not.

    The daemon refuses a whole command for one obsolete id, so the others are sent again.
    """
    subjects = [*dict.fromkeys(session.call.arguments)]
    obsolete_ids: list[str] = []
    while subjects:
        try:
            show_reply(session, send_command(session, session.call.command, subjects))
            break
        except Refused as refusal:
            named_ids = [s for s in subjects if describe_obsolete_ids([s]) in str(refusal)]
            if not named_ids:
                raise
            obsolete_ids += named_ids
            subjects.remove(named_ids[0])
    if obsolete_ids:
        raise Failed(describe_obsolete_ids(obsolete_ids))
    return 0
