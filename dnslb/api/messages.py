"""The shapes that travel over the control socket, as types without behaviour.

The commands of `dnslbctl` import this module under ``TYPE_CHECKING`` only, because creating its
classes would slow down every start.

Keys that stand here never go and never change their meaning; times are RFC 3339 UTC,
durations are seconds. Instants end in ``_at``, or are ``since`` and ``at``.
"""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

Vote = Literal["up", "down", "unknown"]
LoadBalancerState = Literal["healthy", "degraded", "down", "unknown"]


class About(TypedDict, total=False):
    """What an attention row is about, as far as a program can act on it. ``held``: what its next
    step approves or drops. ``name``: the load balancer to ask `Why` of. ``names``: those that an
    outage took. ``server``: host and port of the DNS server that is silent. ``command``: what is to
    be run at another member."""

    held: list[str]
    name: str
    names: list[str]
    server: str
    command: str


class Attention(TypedDict):
    """``part_of``: the subject of the row that tells of this one, too; null or absent: none.
    ``about``: absent only from daemons up to 0.2.0."""

    severity: Literal["critical", "warning", "info"]
    kind: str
    subject: str
    since: str
    sentence: str
    next: str
    part_of: NotRequired[str | None]
    about: NotRequired[About]


class Leader(TypedDict):
    id: str
    address: str


class LoadBalancerCounts(TypedDict):
    total: int
    healthy: int
    degraded: int
    down: int
    unknown: int


class EndpointCounts(TypedDict):
    """``living``: those that count as living, after damping and overrides."""

    total: int
    living: int


class LoadBalancerSummary(TypedDict):
    """``frozen``: why its evaluation was given up, or null. ``published`` null: never read."""

    name: str
    zone: str | None
    state: LoadBalancerState
    published: list[str] | None
    desired: list[str]
    endpoints: EndpointCounts
    rule: str
    sentence: str
    frozen: str | None


class Agent(TypedDict):
    """``age_seconds`` null: nothing was ever heard. ``skew_seconds``: its clock against ours."""

    name: str
    fresh: bool
    suspect: bool
    age_seconds: float | None
    seen_at: str | None
    healthy: int
    skew_seconds: float | None
    sentence: str


class LaggingServer(TypedDict):
    """A server that does not answer yet what was applied ``since`` then. ``silent``: it gives no
    answer that counts. ``names``: the first few of the ``count`` RRsets that are missing there.
    ``overdue``: for longer than -verify-timeout."""

    server: str
    silent: bool
    sentence: str
    names: list[str]
    count: int
    since: str
    overdue: bool


class Zone(TypedDict):
    """``blocked``: why nothing is written now, or null. ``unasked``: servers that cannot be
    asked from here, and why. ``unverified``: why nobody can say whether changes are published.
    ``provider``: the name of its table; "" if there is only one. ``not_serving``: those of
    ``unasked`` that answer, and do not serve the zone."""

    name: str
    last_read_at: str | None
    last_success_at: str | None
    in_flight: bool
    failures: int
    error: str | None
    blocked: str | None
    lagging: list[LaggingServer]
    unasked: list[str]
    unverified: str | None
    provider: NotRequired[str]
    not_serving: NotRequired[list[str]]


class Site(TypedDict):
    """``override``: of the whole site in all ``names``, or null."""

    name: str
    names: int
    addresses: EndpointCounts
    published_addresses: int
    override: EndpointOverride | None


class Pause(TypedDict):
    """``scope``: "" for everything, else a zone or a load balancer."""

    scope: str
    reason: str
    by: str
    created_at: str
    expires_at: str | None


DnsState = Literal["answered", "unanswered", "unasked", "unwritten", "unknown"]


class DeadName(TypedDict):
    name: str
    addresses: list[str]
    since: str


class DeadInDns(TypedDict):
    """Addresses with the verdict "down" that DNS answers, by what the name servers said; if none
    says anything (``observed`` false), by what was written. ``since``: when the first of them died;
    null if there is none. ``of``: at most twenty of the ``names``, the oldest first."""

    addresses: int
    names: int
    since: str | None
    observed: bool
    of: list[DeadName]


class Answers(TypedDict):
    """``dns``: "answered" if all name servers that can be asked answer what dnslb wrote;
    "unanswered" if one does not; "unasked" if of some zone nobody can be asked; "unwritten" if
    something is still to be read or written; "unknown" to an instance that does not write.
    ``asked_zones``: of how many zones somebody could be asked."""

    dns: DnsState
    dead_in_dns: DeadInDns
    asked_zones: NotRequired[int]


class Status(TypedDict):
    """``gate``: why no write may go out yet, or null. ``troubled``: load balancers that are not
    healthy, worst first, at most twenty. ``cluster_id`` null: this instance stands alone.
    ``overrides``: what people ordered on endpoints and sites, the oldest first, at most twenty of
    ``overrides_total``. ``dns``, ``dead_in_dns``, ``asked_zones``: as in `Answers`."""

    instance_id: str
    owner_id: str | None
    version: str
    election: str
    role: Literal["leader", "follower", "candidate", "waiting", "standby", "removed", "dry-run"]
    leader: Leader | None
    term: int | None
    provider: str | None
    fenced: bool
    paused: bool
    dry_run: bool
    uptime_seconds: float
    port: int
    loadbalancers: LoadBalancerCounts
    pending_changes: int
    held_changes: int
    stale: bool
    attention: list[Attention]
    at: str
    revision: int
    cluster_id: str | None
    socket: str
    endpoints: EndpointCounts
    published_addresses: int
    unread_names: int
    troubled: list[LoadBalancerSummary]
    agents: list[Agent]
    zones: list[Zone]
    pauses: list[Pause]
    gate: str | None
    released: list[str]
    sites: list[Site]
    dns: NotRequired[DnsState]
    dead_in_dns: NotRequired[DeadInDns]
    asked_zones: NotRequired[int]
    overrides: NotRequired[list[StandingOrder]]
    overrides_total: NotRequired[int]


class Member(TypedDict):
    id: str
    address: str
    suffrage: Literal["voter", "nonvoter", "staging"]
    role: str
    self: bool
    last_contact_seconds: float | None
    match_index: int | None
    lag: int | None
    reached: bool | None
    version: str
    config_digest: str


class EndpointOverride(TypedDict):
    """``site``: the name of the site, if the order is on all of it; else null."""

    kind: Literal["drain", "force-up", "force-down"]
    reason: str
    by: str
    expires_at: str | None
    site: str | None


class AgentVote(TypedDict):
    """What counts of an agent: one without a fresh report votes unknown. ``round_trip_seconds``:
    of the answer to its last check, and its HTTP ``status`` if it was good, known only of the agent
    in the instance that answers.
    ``history``: as in `Endpoint`, of this agent alone."""

    vote: Vote
    age_seconds: float | None
    message: str
    history: NotRequired[str]
    round_trip_seconds: NotRequired[float]
    status: NotRequired[int]


class Endpoint(TypedDict):
    """``counts_as``: what the verdict comes to after damping and overrides. ``site`` null: none is
    configured. ``history``: a character for each of the last fifteen minutes, the present one last:
    9 if all agents said "up", 0 if all said "down", 1 to 8 between, ? if nobody knew.
    ``settles_at``: when ``counts_as`` will follow ``state``, if that stands; null if it does.
    ``asks``: the page that is asked for as visitors do, where only the address is configured."""

    lb: str
    endpoint: str
    address: str
    state: Vote
    override: EndpointOverride | None
    published: bool
    since: str
    votes: dict[str, AgentVote]
    reason: str
    counts_as: Literal["living", "dead", "unknown", "drained"]
    priority: int
    flaps: int
    site: str | None
    history: str
    settles_at: str | None
    asks: NotRequired[str]
    unread: NotRequired[bool]
    """Present if the name's records have not been read, so that ``published`` says nothing."""


class Change(TypedDict):
    id: str
    zone: str
    name: str
    type: str
    before: list[str]
    after: list[str]
    ttl: int
    reason: str
    state: Literal["pending", "held", "applying", "applied", "published", "failed", "superseded"]
    created_at: str
    not_before: str | None
    attempts: int
    error: str | None
    applied_at: str | None
    published_at: str | None
    cause: str
    plan_id: str | None
    failover_seconds: NotRequired[float | None]
    """From the first failed check until the address left DNS; null if this is no failover."""
    cached_until: NotRequired[str | None]
    """Until when resolvers may return ``before``; null if it is not applied."""
    serial_only: NotRequired[bool]
    """Present and true if the record is rewritten unchanged to increment the zone's serial."""


class Availability(TypedDict):
    """``endpoint`` null: the name as a whole. ``available``: the share of the time in which its
    state was known. ``withdrawal_seconds``: the median from the verdict "down" until the change of
    DNS was accepted. ``covers_since``: when its state was first known."""

    lb: str
    endpoint: str | None
    address: str | None
    available: float | None
    up_seconds: float
    down_seconds: float
    unknown_seconds: float
    outages: int
    longest_outage_seconds: float
    withdrawal_seconds: float | None
    covers_since: str | None


class StandingOrder(TypedDict):
    """What a person said and what is still in force. ``lb`` and ``endpoint`` are null where the
    order is about something else: ``subject`` always says what."""

    kind: Literal["drain", "force-up", "force-down", "pause", "approve", "drop", "delete"]
    subject: str
    lb: str | None
    endpoint: str | None
    reason: str
    by: str
    created_at: str
    expires_at: str | None


class PastDecision(TypedDict):
    at: str
    desired: list[str]
    rule: str
    sentence: str


class Why(TypedDict):
    """``at``: the moment it speaks of. Without a journal, ``endpoints`` is empty for one in the
    past, and ``published`` is what the changes still in memory say. ``provider``: as in `Zone`.
    ``sources``: where endpoints are found that the configuration does not list. ``answered``: what
    all name servers together answer, where that differs from ``published``. ``alone``: what to call
    it in a command, where ``name`` would mean other providers, too."""

    name: str
    published: list[str] | None
    desired: list[str]
    rule: str
    endpoints: list[Endpoint]
    term: int | None
    plan_id: str | None
    sentence: str
    at: str
    zone: str | None
    state: LoadBalancerState
    frozen: str | None
    gate: str | None
    pauses: list[Pause]
    changes: list[Change]
    history: list[PastDecision]
    provider: NotRequired[str]
    sources: NotRequired[list[str]]
    answered: NotRequired[list[str]]
    alone: NotRequired[str]
    blockers: NotRequired[list[str]]
    """Each reason why the name cannot fail over, with its fix; missing if none is known."""


class CommandRequest(TypedDict):
    """``for_seconds`` and ``expires_at`` exclude each other; neither: without end. ``wait``: with
    drain and clear, the answer comes when DNS answers so, or is a refusal after ``timeout``."""

    kind: str
    subjects: NotRequired[list[str]]
    reason: NotRequired[str]
    lb: NotRequired[str | None]
    expires_at: NotRequired[str | None]
    for_seconds: NotRequired[float | None]
    insist: NotRequired[bool]
    delete: NotRequired[bool]
    timeout: NotRequired[float]
    wait: NotRequired[bool]


class PreviewRequest(TypedDict):
    """``orders``: lists of commands of one kind that would be given together, each on one subject.
    Reasons and lengths may be left out."""

    orders: list[list[CommandRequest]]


class Effect(TypedDict):
    """``name``: the load balancer or record that it is about, where there are several. ``warns``: a
    person should think about it. ``lists``: it lists what the effect before it is about."""

    text: str
    name: NotRequired[str]
    warns: NotRequired[bool]
    lists: NotRequired[bool]


class Preview(TypedDict):
    """What one list of commands would do now. ``forbids``: why it can do nothing, or null.
    ``confirm``: it lowers safety, so a person should confirm it. By their place in the list:
    ``left_out`` are commands that would be refused, ``insist`` those that need that field."""

    effects: list[Effect]
    forbids: str | None
    confirm: bool
    left_out: list[int]
    insist: list[int]


class CommandReply(TypedDict):
    ok: bool
    sentences: list[str]


class ClusterRequest(TypedDict):
    command: str
    arguments: NotRequired[list[str]]


class ClusterReply(TypedDict):
    lines: list[str]
    values: dict[str, object]


class Error(TypedDict):
    """``kind`` is "no-leader" where trying again later may help, else "refused", "bad-request",
    "not-found" or "busy"; over the network also "denied", "control-socket" (``socket``: which)
    and "not-leader" (``leader``: whom to ask)."""

    error: str
    kind: str
    socket: NotRequired[str]
    leader: NotRequired[Leader]


WatchRow = list[object]
"""One endpoint of the watch stream: the fields of `WATCH_ROW`, in that order."""

WATCH_ROW = (
    "endpoint",
    "address",
    "state",
    "counts_as",
    "published",
    "since",
    "votes",
    "override",
    "priority",
    "flaps",
    "reason",
    "site",
    "history_from",
    "history",
    "settles_at",
)
"""``votes`` is one letter for each agent, in the order of ``agents``: u up, d down, ? unknown.
``history``: a character for each minute, as in `Endpoint`, from the minute ``history_from`` on,
which is counted from 1970. The last one holds until the row comes again."""


class WatchLoadBalancer(TypedDict):
    """``rows``: all of its endpoints; absent in a delta when the list itself did not change."""

    zone: str | None
    state: LoadBalancerState
    published: list[str] | None
    desired: list[str]
    rule: str
    sentence: str
    frozen: str | None
    ttl: int
    min_published: int
    sources: NotRequired[list[str]]
    rows: NotRequired[list[WatchRow]]


class WatchDelta(TypedDict):
    """What changed since ``seq`` - 1; absent keys did not. ``rows``: load balancer → index as
    text → row. ``status`` comes without ``agents``, which stand beside it."""

    seq: int
    at: str
    status: NotRequired[Status]
    agents: NotRequired[list[Agent]]
    members: NotRequired[list[Member]]
    changes: NotRequired[list[Change]]
    orders: NotRequired[list[StandingOrder]]
    lbs: NotRequired[dict[str, WatchLoadBalancer]]
    rows: NotRequired[dict[str, dict[str, WatchRow]]]
    gone: NotRequired[list[str]]
    events: NotRequired[list[dict[str, object]]]
