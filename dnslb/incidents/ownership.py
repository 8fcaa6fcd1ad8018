"""Decides by an incident's kind and id which instances know it, and builds the shared ids.

An incident normally gets an id that only its sender knows. If several instances may send the same
incident, each derives a *shared id* from its kind, so that a pager shows it once.

Each member sends the alerts about itself (rule 10 of `paging.md`). The exceptions are
`member-unready`, `provider-unreachable` and the certificate alerts, which a Raft leader fetches and
sends. Their incidents stay open while that member is disconnected.

If the members have no leader, or cannot reach the Kubernetes Lease, each of them sends that
incident under a shared id (rule 11). A later incident of that kind may have the same id again. With
a Lease, the next leader resolves such an incident.

A follower cannot tell why a failed address is still in DNS. If it opens an incident because no
leader lasts, that stays open until the address recovers or is known to be withdrawn, or until a
leader takes the incident over.

A follower may already have sent the shared id when a new leader raises the same alert. If the
incident opens within 47 s of the election, the leader therefore uses the shared id too, even if the
name already has a warning with another id.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal

from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.incidents.problems import digest
from dnslb.model.state.notified_incidents import Incident

type Origin = Literal["local", "leaderless", "stand-in", "stranded"]
"""Why an incident is in an instance's own log; see the states in `dnslb.incidents.tracker`."""

GUARANTEE_KINDS = (Kind.FAILOVER_BLOCKED, Kind.ALL_DOWN, Kind.FAMILY_DOWN)
"""The kinds whose critical alerts must reach an operator even without a leader to send them."""
_NO_LEADER_KINDS = (Kind.RAFT_NO_LEADER, Kind.KUBERNETES_STATE, Kind.LEASE_STUCK)
"""The kinds during which no term begins, so that the last one tells two incidents apart."""
_NO_TERM_KINDS = (Kind.RAFT_SLOW, Kind.RESIGNED, Kind.LEASE_STATE, Kind.KUBERNETES)
"""The kinds during which the term keeps changing, or a new instance cannot read it."""
_LEADERLESS_KINDS = (*_NO_LEADER_KINDS, *_NO_TERM_KINDS)
LEASE_RISK_KINDS = frozenset((*_LEADERLESS_KINDS, Kind.RAFT_WAITING, Kind.RAFT_COPY))
"""An instance that has one of these alerts cannot count on holding the lease."""
REPLICA_SHARED_KINDS = (Kind.KUBERNETES, Kind.LEASE_STATE, Kind.LEASE_STUCK)
"""The kinds that the other replicas, and this one's replacement, report under the same id."""
CUT_OFF_KINDS = (Kind.RAFT_NO_LEADER, *REPLICA_SHARED_KINDS)
"""A follower that has one of these alerts may not know the cluster's incidents."""


@dataclass(frozen=True, slots=True)
class Ownership:
    """The rules of one installation."""

    polls_members: bool
    """Whether the leader learns of the members' alerts that have `Entry.is_polled`."""
    owner_id: str
    """Identifies the installation."""
    get_term: Callable[[], int | None]
    """Returns the last term that this instance knows of."""

    def is_always_own(self, kind: str, severity: str) -> bool:
        """Return whether an instance reports an alert itself, whether or not it leads."""
        entry = entry_of(kind)
        if entry.owner == "member":
            return not (entry.is_polled and self.polls_members)
        return severity == "critical" and kind in LEASE_RISK_KINDS

    def origin(self, incident: Incident) -> Origin:
        """Classify an incident of the own log, by stored fields, which a restart keeps."""
        has_shared_id = self.has_shared_id(incident)
        if self.is_always_own(incident.kind, incident.severity):
            return "leaderless" if has_shared_id or incident.kind in _LEADERLESS_KINDS else "local"
        return "stand-in" if has_shared_id else "stranded"

    def shared_id(self, kind: str) -> str:
        """Return a kind's shared id. Members may differ in whether they sum up a name's outage."""
        return digest(self.owner_id, Kind.ALL_DOWN if kind == Kind.OUTAGE else kind)

    def has_shared_id(self, incident: Incident) -> bool:
        """Return whether every instance gives an incident its id, whatever the term."""
        return incident.id == self.shared_id(incident.kind)

    def leaderless_id(self, kind: str) -> str:
        """Return the shared id of an alert that may mean that there is no leader; otherwise ""."""
        if kind in _NO_LEADER_KINDS:
            return digest(self.owner_id, kind, self.get_term())
        return self.shared_id(kind) if kind in _NO_TERM_KINDS else ""
