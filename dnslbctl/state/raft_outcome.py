"""One-line summaries of successful Raft membership commands, for users at a terminal."""

import time
from collections.abc import Mapping, Sequence

from dnslb.api.quorum import majority
from dnslbctl.client import Client, Deadline, Failed
from dnslbctl.state.quorum import voters_of
from dnslbctl.text.output import count
lazy from dnslb.api import messages

type MembersById = Mapping[str, messages.Member]

CATCH_UP_TIMEOUT_S = 1.0
"""How long to wait for the member list to show a change; a follower learns of it a bit later."""
_POLL_INTERVAL_S = 0.1
MEMBERSHIP_COMMANDS = frozenset({"add_voter", "add_nonvoter", "demote_voter", "remove_server"})


def fetch_members(client: Client) -> MembersById | None:
    """Return the members by id, or None on an error, which must not fail the command itself."""
    try:
        return {member["id"]: member for member in client.get("/members").value}
    except Failed:
        return None


def summarize_member_change(
    client: Client, command: str, arguments: Sequence[str], old_members_by_id: MembersById | None
) -> str:
    """Describe a membership command that succeeded, with the resulting voters and quorum.

    If the member list does not show the result in time, no numbers are given.
    """
    name = arguments[0]
    deadline = Deadline(CATCH_UP_TIMEOUT_S)
    while old_members_by_id and (new_members_by_id := fetch_members(client)):
        if _is_applied(command, arguments, new_members_by_id.get(name)):
            n_voters = len(voters_of([*new_members_by_id.values()]))
            outcome = _describe_change(old_members_by_id.get(name), new_members_by_id.get(name))
            return f"{name} {outcome} ({count(n_voters, 'voter')}, quorum {majority(n_voters)})"
        if deadline.left_s <= 0:
            break
        time.sleep(_POLL_INTERVAL_S)
    if command == "remove_server" and name in (old_members_by_id or ()):
        # A member that has removed itself no longer learns the new membership.
        return f"{name} was removed from the cluster; run dnslbctl members on another member"
    return f"{command} {name} succeeded; see dnslbctl members"


def _is_applied(command: str, arguments: Sequence[str], member: messages.Member | None) -> bool:
    """Return whether the member's entry, or its absence, is what the command leads to."""
    if member is None:
        return command in ("remove_server", "demote_voter")
    if command in ("add_voter", "add_nonvoter"):
        # add_nonvoter never demotes a voter.
        has_role = command == "add_nonvoter" or member["suffrage"] == "voter"
        return has_role and member["address"] == arguments[1]
    return command == "demote_voter" and member["suffrage"] != "voter"


def _describe_change(old_member: messages.Member | None, new_member: messages.Member | None) -> str:
    if new_member is None:
        return "was removed from the cluster" if old_member else "is not a member; nothing changed"
    role = "a voter" if new_member["suffrage"] == "voter" else "a non-voter"
    if old_member is None:
        return f"was added as {role}"
    if old_member["suffrage"] != new_member["suffrage"]:
        return f"was {'demoted' if old_member['suffrage'] == 'voter' else 'promoted'} to {role}"
    if old_member["address"] != new_member["address"]:
        return f"was moved to {new_member['address']}"
    return f"is already {role}; nothing changed"
