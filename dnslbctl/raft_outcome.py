"""One-line summaries of successful Raft membership commands, for users at a terminal."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import TYPE_CHECKING

from dnslbctl.client import Client, Deadline, Failed
from dnslbctl.output import count
from dnslbctl.quorum import quorum, voters_of

if TYPE_CHECKING:
    from dnslb.api import messages

    Members = Mapping[str, messages.Member]

CATCH_UP_S = 1.0
"""How long to wait for the member list to show a change; a follower learns of it a bit later."""
_POLL_S = 0.1
_RESULTING_SUFFRAGE: Mapping[str, tuple[str | None, ...]] = {
    "add_voter": ("voter",),
    "add_nonvoter": ("nonvoter",),
    "demote_voter": ("nonvoter",),
    "remove_server": (None,),
}
MEMBERSHIP_COMMANDS = frozenset(_RESULTING_SUFFRAGE)


def fetch_members(client: Client) -> Members | None:
    """Return the members by id, or None on an error, which must not fail the command itself."""
    try:
        return {member["id"]: member for member in client.get("/members").value}
    except Failed:
        return None


def summarize_change(client: Client, command: str, id_: str, before: Members | None) -> str:
    """Describe a membership change that succeeded, with the resulting voters and quorum.

    If the member list does not show the change in time, no numbers are given.
    """
    deadline = Deadline(CATCH_UP_S)
    while before and (after := fetch_members(client)):
        member = after.get(id_)
        if (member["suffrage"] if member else None) in _RESULTING_SUFFRAGE[command]:
            voters = len(voters_of([*after.values()]))
            change = _describe(before.get(id_), member)
            return f"{id_} {change}: {count(voters, 'voter')}, quorum {quorum(voters)}"
        if deadline.left_s <= 0:
            break
        time.sleep(_POLL_S)
    return f"{command} {id_} succeeded; see dnslbctl members"


def _describe(old: messages.Member | None, new: messages.Member | None) -> str:
    if new is None:
        return "removed from the cluster" if old else "was already removed"
    role = "a voter" if new["suffrage"] == "voter" else "a non-voter"
    if old is None:
        return f"added as {role}"
    if old["suffrage"] != new["suffrage"]:
        return f"demoted to {role}" if old["suffrage"] == "voter" else f"promoted to {role}"
    if old["address"] != new["address"]:
        return f"moved to {new['address']}"
    return f"is already {role}"
