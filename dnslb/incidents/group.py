"""One open incident with its alerts, as `IncidentLog` keeps it in memory. No I/O."""

import math
from collections.abc import Iterator, Mapping, Sequence, Set as AbstractSet
from dataclasses import dataclass, field, replace

from msgspec import UNSET

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.incidents.matched.parts import MatchedParts
from dnslb.incidents.problems import Problem, fires
from dnslb.incidents.receipts import Receipts
from dnslb.incidents.relapses import Relapses
from dnslb.model.state.notified_incidents import Incident, UnsentAlert
from dnslb.model.views.status import Severity

DOWN_NAME_KINDS = (Kind.ALL_DOWN, Kind.UNSTABLE)
"""The kinds that, if critical, report a name without a healthy address."""
ESCALATION = ("warning", "critical")
"""The severities before and after a warning becomes a page."""


@dataclass(slots=True, eq=False)
class AlertGroup:
    """An incident, with what is kept only in memory."""

    incident: Incident
    members: dict[AlertKey, Severity] = field(default_factory=dict)
    """All its alerts, each with its highest severity."""
    evidence: dict[str, float] = field(default_factory=dict)
    """The evidence of its causes, and when one of its alerts last showed each."""
    undelivered: dict[AlertKey, tuple[Problem, float]] = field(default_factory=dict)
    """While a message is due, its problems and the wall-clock time when each was last seen."""
    inherited_unsent: tuple[UnsentAlert, ...] = ()
    """While a message is due, the root causes that an earlier sender could not deliver."""
    first_suspects: frozenset[str] = frozenset()
    """The `Problem.suspects` when it opened, which are no reason to send it again."""
    receipts: Receipts = field(default_factory=Receipts)
    """What some receivers have accepted, but not yet all."""
    detected_mono: float = 0.0
    """If it was restored, when this instance will have had time to detect all its alerts again."""
    rang_mono: float = -math.inf
    """When it last opened or worsened on this instance; see `dnslb.incidents.intake`."""
    has_ended_since_ringing: bool = False
    """Whether all its alerts were gone at some time after `rang_mono`."""
    has_found_failing_servers: bool = False
    """Whether `Incident.failing_servers` was set at some time after `rang_mono`."""
    lost_addresses: AbstractSet[str] = frozenset()
    """Its failed addresses that were down in most of their names when it opened."""
    relapses: Relapses = field(default_factory=Relapses)
    """Which of its names have recovered, and failed again."""
    spread_mono: float = -math.inf
    """When it last took in a name that keeps going down."""
    unknown_names: set[str] = field(default_factory=set)
    """The names whose failover it has reported as blocked, because all their health was unknown."""
    notified_names: set[str] = field(default_factory=set)
    """The names of the alerts that it had when it paged, unlike those that joined silently."""
    replaced_keys: AbstractSet[AlertKey] = frozenset()
    """Its warnings that now fire only for other addresses than `Incident.addresses`."""
    last_true_wall: float = 0.0
    """If it has such addresses, when one of its alerts was last neither gone nor replaced."""
    may_have_shared_id: bool = True
    """Whether its id may derive from its kind, which then must not change."""
    parts: MatchedParts = field(init=False)
    """What the receivers with ``match`` know of it."""

    def __post_init__(self) -> None:
        self.parts = MatchedParts(self.incident)

    @property
    def decisive_keys(self) -> list[AlertKey]:
        """The alerts that keep it open: for a page, only the critical ones."""
        severities = (self.incident.severity, "critical")
        return [key for key, severity in self.members.items() if severity in severities]

    @property
    def critical_keys(self) -> Iterator[AlertKey]:
        return (key for key, severity in self.members.items() if severity == "critical")

    @property
    def failure_keys(self) -> list[AlertKey]:
        """Its critical alerts about the failed servers of a name."""
        return [key for key in self.critical_keys if Kind.OUTAGE.entry in entry_of(key.kind).causes]

    @property
    def failing_names(self) -> set[str]:
        """The names whose failed servers it has paged for."""
        return {key.name for key in self.failure_keys}

    def firing(self, problems: Mapping[AlertKey, Problem]) -> list[Problem]:
        """Return those of the current ``problems`` that are its own."""
        return [problems[key] for key in self.members if key in problems]

    def is_firing(self, problems: Mapping[AlertKey, Problem]) -> bool:
        """Return whether one of its alerts fires with the incident's severity."""
        return any(fires(problems, key, self.incident.severity) for key in self.members)

    def further_failures(
        self, names: AbstractSet[str], due: Sequence[Problem], firing: Sequence[Problem]
    ) -> list[Problem]:
        """Return the ``due`` problems that continue its outage of ``names``.

        ``firing`` are its own problems. A name that failed over cleanly from the first servers has
        no alert in the incident. It counts too if all its failed servers belong to ``names``.
        """
        servers = {server for p in (*firing, *due) if p.name in names for server in p.servers}
        further = []
        for problem in due:
            shares_cause = not problem.evidence.isdisjoint(self.evidence)
            has_same_servers = shares_cause and problem.addresses <= servers
            if problem.is_server_failure and (problem.name in names or has_same_servers):
                further.append(problem)
        return further

    def has_cause_of(self, problem: Problem) -> bool:
        """Return False for an alert with a new root cause, which is notified by itself."""
        return problem.root in self.members

    def ring(self, mono: float) -> None:
        self.rang_mono = mono
        self.has_ended_since_ringing = False
        self.has_found_failing_servers = False

    def worsen(self, mono: float) -> None:
        self.ring(mono)
        self.update(affects_clients=True, has_worsened=True, unsent=self.incident.unsent + 1)

    def forget_undelivered(self) -> None:
        self.undelivered.clear()
        self.inherited_unsent = ()
        self.update(unsent_alerts=())

    def store_parts(self) -> None:
        """Copy ``parts`` into the incident, which is what outlasts this process."""
        if (matches := self.parts.stored or UNSET) != self.incident.matches:
            self.update(matches=matches)

    def update(self, **changes: object) -> None:
        self.incident = replace(self.incident, **changes)  # type: ignore[arg-type]
