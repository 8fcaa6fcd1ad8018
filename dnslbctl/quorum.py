"""Quorum arithmetic: which voters are reachable, and how many more may fail. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dnslb.api import messages


def is_lost(member: messages.Member) -> bool:
    return not member["self"] and member.get("reached") is False


def is_unseen(member: messages.Member) -> bool:
    """Neither known to be reached nor to be lost: it counts as neither."""
    return not member["self"] and member.get("reached") is None  # a daemon of before does not say


def voters_of(members: Sequence[messages.Member]) -> list[messages.Member]:
    return [member for member in members if member["suffrage"] == "voter"]


def quorum(voters: int) -> int:
    return voters // 2 + 1


def spare_of(voters: int, reached: int, status: messages.Status) -> int:
    """How many of the voters that are ``reached`` may be lost; below 0, so many are missing. None
    may where the leader says so: it knows who reaches whom."""
    spare = reached - quorum(voters)
    is_told = any(row["kind"] == "raft-no-reserve" for row in status["attention"])
    return min(spare, 0) if is_told else spare
