"""The members of a cluster as operators see them, and commands to them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

Role = Literal["leader", "follower", "candidate", "waiting", "standby", "removed", "dry-run"]
Suffrage = Literal["voter", "nonvoter", "staging"]


class Backup(NamedTuple):
    """A member's replicated state, to be restored elsewhere."""

    data: bytes
    """The content of a state file."""
    stale: str | None
    """Why it may lack acknowledged changes; None if a quorum has confirmed that it has all."""


class MemberAnswers(NamedTuple):
    """What the other members said, by their ids. ``silent``: why the others could not be asked."""

    answers: dict[str, bytes]
    silent: dict[str, str]


@dataclass(frozen=True, slots=True)
class MemberView:
    """``last_contact_s``, ``match_index``, ``lag``: as the leader reports them. For the leader
    itself, ``last_contact_s`` counts from when it was last heard here. ``reached``: whether the
    member takes part, as the leader says; without a leader, whether it is heard here; None:
    unknown."""

    id: str
    address: str
    suffrage: Suffrage
    role: Role
    is_self: bool
    version: str
    config_digest: str = ""
    last_contact_s: float | None = None
    match_index: int | None = None
    lag: int | None = None
    reached: bool | None = None


@dataclass(frozen=True, slots=True)
class ClusterView:
    """``leader`` is (id, address) or None while none is known. ``cluster_id`` None: there is no
    cluster, or this instance waits to be added to one."""

    role: Role
    term: int | None
    leader: tuple[str, str] | None
    members: tuple[MemberView, ...]
    cluster_id: str | None = None


@dataclass(frozen=True, slots=True)
class ClusterCommand:
    """A raft command with its arguments as written; ``by``: who asked. ``background``: the reply is
    a token, with which the result can be fetched later."""

    name: str
    arguments: tuple[str, ...]
    by: str
    background: bool = False


@dataclass(frozen=True, slots=True)
class ClusterReply:
    """The reply as lines for people, and as values for programs."""

    lines: tuple[str, ...]
    values: Mapping[str, object] = field(default_factory=dict)
