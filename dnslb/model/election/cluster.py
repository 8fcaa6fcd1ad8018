"""Cluster membership as shown to operators, and the commands that manage it."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from msgspec import Struct

type Role = Literal["leader", "follower", "candidate", "waiting", "standby", "removed", "dry-run"]
type Suffrage = Literal["voter", "nonvoter", "staging"]


class Backup(NamedTuple):
    """A member's replicated state, to be restored elsewhere."""

    data: bytes
    """The content of a state file."""
    stale_reason: str | None
    """Why the backup may lack acknowledged changes; None if a quorum confirmed that it is current.
    """


class MemberResponses(NamedTuple):
    """The results of a request that was sent to all other cluster members."""

    answers: dict[str, bytes]
    """The response of each member that replied, by member id."""
    errors: dict[str, str]
    """The error for each member that could not be queried, by member id."""


@dataclass(frozen=True, slots=True)
class MemberView:
    """The status of one cluster member. The replication fields are as reported by the leader."""

    id: str
    address: str
    suffrage: Suffrage
    role: Role
    is_self: bool
    version: str
    config_digest: str = ""
    last_contact_s: float | None = None
    """The seconds since the leader last heard from this member.

    In the leader's own entry, this is the time since this instance last heard from the leader.
    """
    match_index: int | None = None
    lag: int | None = None
    reached: bool | None = None
    """Whether the member is reachable from the leader; None if unknown.

    While there is no leader, this tells whether the member is reachable from this instance.
    """


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The status of the cluster as seen by this instance."""

    role: Role
    term: int | None
    leader: tuple[str, str] | None
    """The leader's (id, address); None while no leader is known."""
    members: tuple[MemberView, ...]
    cluster_id: str | None = None
    """The cluster's id; None if there is no cluster, or this instance is waiting to join one."""


class ClusterCommand(Struct, frozen=True, forbid_unknown_fields=True):
    """A cluster management (``dnslbctl raft``) command with its unparsed arguments."""

    name: str
    arguments: tuple[str, ...]
    by: str
    """The user who issued the command."""
    background: bool = False
    """Whether to reply at once with a token with which the result can be fetched later."""


@dataclass(frozen=True, slots=True)
class ClusterReply:
    """The reply to a cluster command, both as lines of text and as machine-readable values."""

    lines: tuple[str, ...]
    values: Mapping[str, object] = field(default_factory=dict)
