"""The quorum rules of a Raft cluster. The leader enforces them, and dnslbctl previews with them."""

from collections.abc import Collection


def majority(voter_count: int) -> int:
    """Return the quorum size for a cluster with this many voters."""
    return voter_count // 2 + 1


def why_not_electable(voters: Collection[str], reachable_ids: Collection[str]) -> str | None:
    """Return why these voters could not elect a leader, or None if a quorum of them is up."""
    quorum = majority(len(voters))
    up_ids = sorted(set(voters) & set(reachable_ids))
    if len(up_ids) >= quorum:
        return None
    return (
        f"after this change, the cluster would have {len(voters)} voters with a quorum of "
        f"{quorum}, but only {len(up_ids)} can be reached ({', '.join(up_ids) or 'none'}), so no "
        "leader could be elected. First start the other voters, or remove those that are "
        "permanently lost."
    )


def why_cannot_leave(
    member_id: str, voters: Collection[str], reachable_ids: Collection[str]
) -> str | None:
    """Return why a member may be neither removed nor demoted, or None if it may."""
    if remaining_voters := set(voters) - {member_id}:
        return why_not_electable(remaining_voters, reachable_ids)
    return f"{member_id} is the only voter; without it, no leader could be elected."
