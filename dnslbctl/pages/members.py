"""Renders the members of a cluster and its failure tolerance. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dnslbctl.output import Cell, Line, Terminal, count, duration, plain, table
from dnslbctl.quorum import is_lost, is_unseen, quorum, spare_of, voters_of

if TYPE_CHECKING:
    from dnslb.api import messages


def borne(members: Sequence[messages.Member], status: messages.Status) -> Line:
    """Summarize how many voters are up, the quorum, and the resulting failure tolerance."""
    voters = voters_of(members)
    if not voters:
        return [("no voter is known", "warn")]
    lost, unseen = sum(map(is_lost, voters)), sum(map(is_unseen, voters))
    spare = spare_of(len(voters), len(voters) - lost - unseen, status)
    text = f"{count(len(voters), 'voter')}, {quorum(len(voters))} must agree"
    text += f", {lost} lost" if lost else ""
    text += f", {unseen} not seen" if unseen else ""
    follows, tone = f"{spare} more may be lost" if lost or unseen else f"{spare} may be lost", ""
    if spare < 0 <= spare + unseen:
        follows, tone = "whether a leader can be elected is not known", "warn"
    elif spare < 0:
        follows, tone = "no leader can be elected, and DNS stays as it is", "bad"
    elif not spare:
        follows, tone = "none may be lost", "warn"
    return [(f"{text}: ", ""), (follows, tone)]


def members_page(members: Sequence[messages.Member], terminal: Terminal) -> list[str]:
    rows = [
        (
            f"{member['id']} (here)" if member["self"] else member["id"],
            member["role"],
            member["suffrage"],
            "-" if member["self"] else _heard(member),
            "-" if member["lag"] is None else f"{member['lag']:,}",
            member["version"],
            member["config_digest"][:8],
            member["address"],
        )
        for member in members
    ]
    header = ("MEMBER", "ROLE", "SUFFRAGE", "HEARD", "BEHIND", "VERSION", "CONFIG", "ADDRESS")
    return table(header, rows, terminal, right=(3, 4))


def _heard(member: messages.Member) -> Cell:
    reached = member.get("reached", True)  # older daemons omit this field
    # `reached` is None if there is no leader, or no contact since it was elected.
    age_s = member["last_contact_seconds"]
    heard = "not seen" if reached is None else "" if age_s is None else duration(age_s)
    if reached is False:
        return (f"{heard}, lost" if heard else "lost", "bad")
    return heard or "-"


def cluster_line(members: Sequence[messages.Member], status: messages.Status) -> Line:
    """Summarize the cluster's redundancy in one line, for any kind of election."""
    if status["election"] == "raft":
        return borne(members, status)
    if status["election"] != "k8s":
        return [("alone: nobody takes over when this instance ends; DNS then stays", "dim")]
    if status["leader"] is None:
        return [("nobody is known to hold the Lease", "bad")]
    return [("the Lease is held by ", "dim"), (plain(status["leader"]["id"]), "bold")]


def member_lines(member: messages.Member) -> list[Line]:
    """Render a member's address, version and configuration digest for the details pane."""
    shown = (
        ("address", member["address"]),
        ("version", member["version"]),
        ("config", member["config_digest"]),
    )
    lines: list[Line] = [[(plain(member["id"]), "bold"), (f"  {member['role']}", "dim")]]
    return [
        *lines,
        *([(f"{what}  ", "dim"), (plain(said) or "not known", "")] for what, said in shown),
    ]
