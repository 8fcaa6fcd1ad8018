"""The status that the control API, the metrics and the console show; immutable.

It has instants, not ages. The view of a load balancer is the same object until something in it
changes, so that `is` shows what is new.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from itertools import chain, compress, repeat
from operator import is_not
from typing import Literal, NamedTuple

from dnslb.model.health import Report, Verdict, VerdictState
from dnslb.model.instant import Now
from dnslb.model.lease import Lease
from dnslb.model.loadbalancer import Endpoint, MonitorList
from dnslb.model.names import plain_name, ways_to_say
from dnslb.model.operator_commands import OperatorState, Override, Pause, scopes_over
from dnslb.model.readiness import Blocker
from dnslb.model.recent_votes import RecentVotes
from dnslb.model.records import Cause, Lag, RRsetKey

Severity = Literal["critical", "warning", "info"]
SEVERITIES: tuple[Severity, ...] = ("critical", "warning", "info")
"""The worst first."""
OUTAGE = "outage"
"""The kind of the attention row about endpoints that died together."""
DRIFT_RESTORED = "drift-restored"
"""The kind of the attention row about a foreign edit that the leader put right."""
NO_PROVIDER = "no-provider"
"""The kind of the attention row that says that nothing is published."""
NOT_READY = "not-ready"
"""The kind of the alert about names that could not fail over."""
MORE = "more"
"""The subject of the attention row that stands for those of its kind that are not listed."""
LoadBalancerState = Literal["healthy", "degraded", "down", "unknown"]
ChangeState = Literal["pending", "held", "applying", "applied", "published", "failed", "superseded"]


class AlertFacts(NamedTuple):
    """What programs need to know about an alert beyond its kind and subject."""

    held: tuple[str, ...] = ()
    """The arguments of the ``approve`` command in the next step."""
    name: str = ""
    """The load balancer that the next step refers to, if the subject is something else."""
    names: tuple[str, ...] = ()
    """The load balancers that an outage alert mentions."""
    server: str = ""
    """Host and port of the DNS server that does not respond."""
    command: str = ""
    """The command to run on another member."""
    provider_error: str = ""
    """The provider's error, verbatim. It is opaque, and only links alerts with the same cause."""


NO_FACTS = AlertFacts()
DNS_SERVER = "the DNS server"
"""The subject of the ``server-silent`` alert. Subjects are stored identifiers, not prose."""


class Attention(NamedTuple):
    """Something that people should know: a sentence that they can act on, and the next step.
    ``since_wall``: since when it has been true, once the row is listed. ``part_of``: the subject of
    the row that tells people of this one, too. ``status --check`` counts critical and warning rows
    only."""

    severity: Severity
    kind: str
    subject: str
    since_wall: float
    sentence: str
    next: str
    part_of: str | None = None
    facts: AlertFacts | None = NO_FACTS
    """None if only the text is known: the alert comes from an older leader or from the journal."""

    @classmethod
    def new(
        cls,
        severity: Severity,
        kind: str,
        subject: str,
        sentence: str,
        next_step: str,
        facts: AlertFacts = NO_FACTS,
    ) -> Attention:
        """For a list that finds out since when it has been true."""
        return cls(severity, kind, subject, 0.0, sentence, next_step, facts=facts)


def worst(severities: Iterable[Severity]) -> Severity:
    return min(severities, key=SEVERITIES.index)


def urgency(row: Attention) -> tuple[object, ...]:
    """Sorts rows: the worst first, then the oldest; of mere information, what died comes first."""
    is_minor = row.severity == "info" and row.kind != OUTAGE
    rank = SEVERITIES.index(row.severity)
    return (rank, is_minor, row.since_wall, row.part_of is not None, row.kind, row.subject)


class LogEntry(NamedTuple):
    """One line of the event log; ``fields`` are plain values, free of secrets."""

    at_wall: float
    kind: str
    message: str
    fields: Mapping[str, object]


class EndpointView(NamedTuple):
    """``since_wall``: when the verdict last changed. ``counts_as``: after damping and overrides.

    ``monitor_index`` finds the agents' votes in their reports; None when not in the list.
    ``settles_wall``: when ``counts_as`` will follow the verdict, if that stands; None if it does.
    ``asks``: the page of a plain address as visitors know it. ``others``: the indexes of its other
    monitors.
    """

    endpoint: Endpoint
    verdict: Verdict
    counts_as: Literal["living", "dead", "unknown", "drained"]
    since_wall: float
    override: Override | None
    published: bool
    flaps: int
    reason: str
    monitor_index: int | None
    settles_wall: float | None = None
    asks: str = ""
    others: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class Decision:
    """What a load balancer's set was decided to be, and why."""

    at_wall: float
    desired: tuple[str, ...]
    rule: str
    sentence: str


class SiteCounts(NamedTuple):
    """Addresses at one site. ``dead``: by the agents' verdicts alone."""

    total: int = 0
    living: int = 0
    dead: int = 0
    published: int = 0


class SiteView(NamedTuple):
    """One site in ``names`` load balancers. ``override``: an order on it in all of them."""

    name: str
    names: int
    counts: SiteCounts
    override: Override | None


class Death(NamedTuple):
    """An address that the agents' verdicts alone call dead. ``endpoints``: how many publish it.
    ``at_mono``: when it last lived; -inf: never since it is watched. ``published``: in DNS."""

    address: str
    site: str
    endpoints: int
    at_mono: float
    published: bool


@dataclass(frozen=True, eq=False)
class LoadBalancerView:
    """``published``: what the provider holds as last read or written; None while never read.

    ``living`` of ``total`` endpoints count as living. ``disputed``: endpoints on which fresh
    agents contradict each other without a majority. ``history``: earlier decisions, newest last,
    bounded. ``ttl`` (seconds) is that of the records in DNS; as configured, like
    ``min_published``, where there are none. The endpoints' views are
    drawn from ``draw`` when somebody first looks at them: of ten thousand that turn at once, few
    are ever looked at.
    ``families_lost``: "IPv4" or "IPv6" where all of its addresses are dead and only the other one
    is in DNS. ``awaited``: new addresses that have had no verdict for too long, while others that
    left the configuration stay for them. ``unserved``: nobody finds what is published here, as
    ``sentence`` says. ``deaths``: addresses that the agents' verdicts alone call dead, ``dead``:
    how many endpoints they have. ``down_since``: all addresses with the verdict "down", whatever
    people ordered, and when it came (wall). ``sites``: as far as they are configured. ``sources``:
    places where endpoints are found that the configuration does not list.
    """

    name: str
    zone: str | None
    state: LoadBalancerState
    living: int
    total: int
    disputed: tuple[str, ...]
    desired: tuple[str, ...]
    published: tuple[str, ...] | None
    rule: str
    sentence: str
    frozen: str | None
    history: tuple[Decision, ...]
    ttl: int
    min_published: int
    draw: Callable[[], tuple[EndpointView, ...]] = field(repr=False)
    families_lost: tuple[str, ...] = ()
    awaited: tuple[str, ...] = ()
    unserved: bool = False
    dead: int = 0
    sites: Mapping[str, SiteCounts] = field(default_factory=dict)
    sources: tuple[str, ...] = ()
    deaths: tuple[Death, ...] = ()
    down_since: Mapping[str, float] = field(default_factory=dict)
    ttl_is_minimum: bool = False
    """Whether the provider stored ``ttl`` when dnslb asked for a lower one."""

    @cached_property
    def endpoints(self) -> tuple[EndpointView, ...]:
        """In the order of the configuration; the same objects at each look."""
        drawn = self.draw()
        # What it was drawn from includes the votes on all other endpoints.
        object.__setattr__(self, "draw", lambda: drawn)
        return drawn


def renewed(
    views: Mapping[str, LoadBalancerView], before: Mapping[str, LoadBalancerView]
) -> list[LoadBalancerView]:
    """Those of ``views`` that are not in ``before``, in their order."""
    # Both are mostly in the same order. So thousands that did not change are passed over without a
    # look-up of each.
    is_other = map(is_not, views.values(), chain(before.values(), repeat(None)))
    found = compress(views.values(), is_other)
    return [view for view in found if before.get(view.name) is not view]


@dataclass(frozen=True, slots=True)
class AgentView:
    """``seen_mono``: when it last saw anything, on our monotonic clock; None: never. ``votes``:
    those that count now, by monitor of the status; b"" if none does. ``is_disregarded``: its
    reports arrive, but do not count, as ``sentence`` says."""

    name: str
    fresh: bool
    suspect: bool
    seen_mono: float | None
    report: Report | None
    healthy: int
    skew_s: float | None
    sentence: str
    votes: bytes = b""
    is_disregarded: bool = False


@dataclass(frozen=True, slots=True)
class ZoneView:
    """``blocked``: why nothing is written now (back-off, pause, refused), or None. ``error``: what
    the newest of ``failures`` in a row said, at ``failed_wall``; ``refused``: the only names that
    it concerns, none where it concerns all. ``lagging``, ``unasked``, ``unverified``: how
    publication goes, as in `records.Sighting`. ``provider``: the name of the provider that it
    belongs to, where there are several. ``is_verified``: whether some name servers must answer.
    ``is_answered``: those that can be asked have answered all that stands in the zone.
    ``answered``: the addresses that people get at names where a server answers others. ``silent``:
    no name server gives an answer that counts. ``unsure``: names with a write whose result is not
    known, so that they may soon have other records."""

    name: str
    last_read_wall: float | None
    last_success_wall: float | None
    in_flight: bool
    failures: int
    error: str | None
    blocked: str | None
    lagging: tuple[Lag, ...] = ()
    unasked: tuple[str, ...] = ()
    unverified: str | None = None
    failed_wall: float | None = None
    refused: tuple[str, ...] = ()
    provider: str = ""
    is_verified: bool = True
    is_answered: bool = False
    answered: Mapping[RRsetKey, tuple[str, ...]] = field(default_factory=dict)
    silent: bool = False
    unsure: frozenset[str] = frozenset()
    proxied: frozenset[str] = frozenset()
    """See `ZoneReading.proxied`."""
    not_serving: tuple[str, ...] = ()
    """See `Sighting.not_serving`."""
    blockers: Mapping[RRsetKey, Blocker] = field(default_factory=dict)
    """The RRsets that failed the last readiness check."""

    @property
    def is_observed(self) -> bool:
        """Whether at least one name server was asked, and answered."""
        return self.unverified is None and not self.silent


@dataclass(frozen=True, slots=True)
class ChangeView:
    """One change to one RRset through its life; wall instants. ``dropped``: held, and a person
    decided to leave it. ``ttl_before``: of what stood there (seconds)."""

    id: str
    zone: str
    key: RRsetKey
    before: tuple[str, ...]
    after: tuple[str, ...]
    ttl: int
    reason: str
    cause: Cause
    state: ChangeState
    created_wall: float
    plan_id: str | None = None
    not_before_wall: float | None = None
    attempts: int = 0
    error: str | None = None
    applied_wall: float | None = None
    published_wall: float | None = None
    decided_to_applied_s: float | None = None
    dropped: bool = False
    ttl_before: int = 0
    failed_to_applied_s: float | None = None
    """From the first failed check of an address that it withdraws; None if it is no failover."""

    @property
    def failover_s(self) -> float | None:
        """Return the time from the first failed check until the name servers answered the change.

        Until they do, or if none is queried, the time ends when the provider accepted it."""
        if self.failed_to_applied_s is None or self.applied_wall is None:
            return None
        return self.failed_to_applied_s + max(0.0, self.ended_wall - self.applied_wall)

    @property
    def cached_until_wall(self) -> float | None:
        """Return when the previous answer expires from the resolvers' caches, once applied."""
        is_replaced = self.applied_wall is not None and self.before
        return self.ended_wall + self.ttl_before if is_replaced else None

    @property
    def ended_wall(self) -> float:
        """When its state last changed, as far as that is known."""
        return self.published_wall or self.applied_wall or self.created_wall

    @property
    def is_serial_increment(self) -> bool:
        """Whether the RRset is rewritten unchanged, only to increment the zone's serial."""
        return self.cause == "drift" and (self.before, self.ttl_before) == (self.after, self.ttl)

    @property
    def is_elsewhere(self) -> bool:
        """Whether another instance wrote it, and only the stored state tells of it."""
        return self.state == "applied" and self.plan_id is None


@dataclass(frozen=True, slots=True)
class Status:
    """``gate``: why no write may go out yet (cold start, waiting out a predecessor), or None."""

    revision: int
    at: Now
    monitors: MonitorList
    loadbalancers: Mapping[str, LoadBalancerView]
    agents: tuple[AgentView, ...]
    zones: Mapping[str, ZoneView]
    changes: tuple[ChangeView, ...]
    lease: Lease | None
    gate: str | None
    operator: OperatorState
    released: tuple[str, ...]
    attention: tuple[Attention, ...]
    dry_run: bool
    counters: Mapping[str, float]
    """Monotonic totals since the start, by name: writes, failures, withdrawals held, ..."""
    verdicts: Mapping[VerdictState, int] | None = None
    """How many monitors have each verdict; None while nobody has counted."""
    sites: tuple[SiteView, ...] = ()
    recent: RecentVotes = field(default_factory=RecentVotes, repr=False)

    def provider_of(self, name: str) -> str:
        """Of a zone or load balancer; "" if it has no name, or the zone is not known."""
        view = self.loadbalancers.get(name)
        zone = self.zones.get(name if view is None else view.zone or "")
        return "" if zone is None else zone.provider

    def meant(self, said: str, names: Iterable[str]) -> list[str]:
        """Those of these zones or load balancers that an operator means; a plain name stands for
        all its providers."""
        plain = plain_name(said)
        alike = (name for name in names if plain_name(name) == plain)
        return [name for name in alike if said in ways_to_say(name, self.provider_of(name))]

    def pauses_on(self, zone: str | None, lb: str) -> list[Pause]:
        """The widest first."""
        pauses = self.operator.pauses
        scopes = scopes_over(self.provider_of(zone or ""), zone, lb) if pauses else ()
        return [pauses[scope] for scope in dict.fromkeys(scopes) if scope in pauses]

    @property
    def paused(self) -> bool:
        return bool(self.operator.pauses)
