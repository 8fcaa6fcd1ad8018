"""DNS records: as read from a provider, planned changes to them, and the results of writes."""

from __future__ import annotations

import hashlib
import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Literal, NamedTuple

from dnslb.errors import InvalidValue, PlanRefused
from dnslb.model.fingerprint import fingerprint, record
from dnslb.model.lease import FencingToken
from dnslb.model.loadbalancer import rtype_of
from dnslb.model.names import is_within
from dnslb.model.rate_limit import CallLimits
from dnslb.model.readiness import Blocker
from dnslb.model.wildcards import Wildcard


class RRsetKey(NamedTuple):
    """Owner name (normalised) and type of an RRset."""

    name: str
    rtype: str

    def __str__(self) -> str:
        return f"{self.name} {self.rtype}"

    def fingerprint(self) -> str:
        """Return the text that the ids of plans and changes hash."""
        return record("RRsetKey", {"name": self.name, "rtype": self.rtype})


@dataclass(frozen=True, slots=True)
class RRset:
    """Addresses in canonical form, sorted; ``basis`` is the provider's own opaque memory of what
    it read, handed back with a write so that it can compare."""

    key: RRsetKey
    ttl: int
    values: tuple[str, ...]
    basis: object = field(default=None, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class ZoneReading:
    """The RRsets of type A and AAAA, and the CNAMEs (name → target), at ``names`` in ``zone``. One
    that is missing is *known* to be absent: a provider that is not sure raises an error.

    ``hidden``: names that the server answers from another zone. Whether records stand at them in
    this zone is unknown. ``basis``: the provider's memory of the zone as a whole (a file's digest,
    a serial). ``marker``: the token in the marker, where the reading ``shows_marker``; None where
    that tells nobody's. ``serial_fell``: the zone had a higher serial before, so secondaries ignore
    this version until a write raises the serial.
    """

    zone: str
    names: frozenset[str]
    rrsets: Mapping[RRsetKey, RRset]
    cnames: Mapping[str, str] = field(default_factory=dict)
    basis: object = field(default=None, compare=False, repr=False)
    hidden: frozenset[str] = frozenset()
    shows_marker: bool = False
    marker: FencingToken | None = None
    serial_fell: bool = False
    blockers: Mapping[RRsetKey, Blocker] = field(default_factory=dict)
    """The result of the readiness check: the RRsets at ``names`` that could not fail over."""
    wildcards: Mapping[str, Wildcard] = field(default_factory=dict)
    """For each of ``names`` that does not exist, the wildcard that answers for it, if one does."""
    proxied: frozenset[str] = frozenset()
    """The names for which the name servers return the service's proxy, so that no DNS query can
    verify their records."""
    calls: int = 1
    """What this reading took from the provider's `Capabilities.call_limits`."""
    needs_test_write: bool = False
    """The provider asks for a change that `Change.renews` an RRset, to test its servers."""


_HALF = 1 << 31
_WHOLE = 1 << 32


def steps(before: int, after: int) -> int:
    """By how much the zone serial ``after`` is ahead of ``before``; negative if it is behind.
    Serials have 32 bits and wrap around (RFC 1982). Two that are half the range apart have no
    order; they count as behind, so that nobody waits for them."""
    ahead = (after - before) % _WHOLE
    return ahead if ahead < _HALF else ahead - _WHOLE


def is_newer(serial: int, than: int) -> bool:
    return steps(than, serial) > 0


Cause = Literal["health", "operator", "configuration", "drift", "release"]


@dataclass(frozen=True, slots=True)
class Change:
    """One RRset from ``before`` (None: absent) to ``after`` (None: removed).

    ``empties_because``: why the RRset may vanish; a change that empties one without is refused.
    ``renews``: the RRset is written as it stands, only to raise the serial of its zone or as a
    test write.
    """

    key: RRsetKey
    before: RRset | None
    after: RRset | None
    reason: str
    cause: Cause
    empties_because: str | None = None
    renews: bool = False
    proxied: bool = False
    """The name was behind the service's proxy, so this new RRset must be as well."""

    @property
    def added(self) -> tuple[str, ...]:
        return _minus(self.after, self.before)

    @property
    def withdrawn(self) -> tuple[str, ...]:
        return _minus(self.before, self.after)

    def has_led_to(self, standing: RRset | None) -> bool:
        """Whether ``standing`` has the addresses that this leaves, and is not as it was before."""
        values = standing.values if standing else ()
        return values == (self.after.values if self.after else ()) and standing != self.before


def _minus(left: RRset | None, right: RRset | None) -> tuple[str, ...]:
    gone = set(right.values) if right else set()
    return tuple(v for v in (left.values if left else ()) if v not in gone)


@dataclass(frozen=True)
class Plan:
    """Changes to ``zone`` that are written together. ``term``: that of the lease it was made under.
    ``basis``: that of the `ZoneReading`, for providers that compare zones as a whole.
    ``made_boot``: when it was made, on the boot clock; infinite if that is not known."""

    zone: str
    changes: tuple[Change, ...]
    term: int
    basis: object = None
    made_boot: float = field(default=math.inf, compare=False, repr=False)

    @cached_property
    def id(self) -> str:
        """Eight hexadecimal digits; the same changes have the same id."""
        digest = hashlib.blake2b(self.zone.encode(), digest_size=4)
        for change in self.changes:
            before, after = change.before, change.after
            shown = (change.key, before and before.values, after and (after.ttl, after.values))
            digest.update(fingerprint(shown).encode())
        return digest.hexdigest()

    def check(self, owned: Collection[str]) -> None:
        """A last check before sending. Raises `PlanRefused` unless all changes are to owned names
        within the zone, have valid addresses, and empty nothing without a reason."""
        keys = [change.key for change in self.changes]
        if len(set(keys)) != len(keys):
            raise PlanRefused(f"the plan for {self.zone} names an RRset twice")
        for change in self.changes:
            self._check_change(change, owned)

    def _check_change(self, change: Change, owned: Collection[str]) -> None:
        key = change.key
        if key.name not in owned:
            raise PlanRefused(f"the plan for {self.zone} touches {key}, which is not ours")
        if not is_within(key.name, self.zone):
            raise PlanRefused(f"the plan for {self.zone} touches {key}, which lies outside it")
        if key.rtype not in ("A", "AAAA"):
            raise PlanRefused(f"the plan for {self.zone} touches {key}, which holds no addresses")
        if change.before == change.after and not change.renews:
            raise PlanRefused(f"the plan for {self.zone} changes nothing at {key}")
        if change.after is None:
            if not change.empties_because:
                raise PlanRefused(f"the plan for {self.zone} would empty {key} without a reason")
        elif not change.after.values or any(rtype_of(v) != key.rtype for v in change.after.values):
            raise PlanRefused(f"the plan for {self.zone} has values that do not fit {key}")


FailureKind = Literal["temporary", "refused", "conflict", "unknown", "unmarked", "fenced", "gated"]


@dataclass(frozen=True, slots=True)
class Receipt:
    """A provider accepted a plan. ``rrsets``: the new records, with their new ``basis``; ``basis``:
    that of the zone. ``notices``: what went wrong beside it (a reload command), never fatal."""

    rrsets: tuple[RRset, ...] = ()
    basis: object = None
    notices: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class TakeBack:
    """The provider accepted a change that the name servers refuse. ``undo``: restores what they
    serve."""

    undo: Plan
    sentence: str


@dataclass(frozen=True, slots=True)
class Failure:
    """Why a read or write failed. ``gated``: not sent, since the lease may have been lost.
    ``unmarked``: the marker of the zone must be written again first.

    ``jitter``: a random number in [0, 1) for the back-off, from the worker, since the controller is
    deterministic. ``refused_s_max``: see `Capabilities`.
    """

    kind: FailureKind
    sentence: str
    retry_after_s: float | None = None
    jitter: float = 0.5
    refused_s_max: float | None = None
    silent_server: str = ""
    """See `ProviderError.silent_server`."""


@dataclass(frozen=True, slots=True)
class WriteOutcome:
    plan: Plan
    result: Receipt | Failure
    took_s: float = 0.0


@dataclass(frozen=True, slots=True)
class ReadOutcome:
    zone: str
    result: ZoneReading | Failure


class Serials(NamedTuple):
    """Of one zone: the serial that a server ``answers``, and the ``newest`` one, which is ``at``
    another server, or in the zone file."""

    answers: int
    newest: int
    at: str


class ServerSerial(NamedTuple):
    """Which serial of a zone a name server answers. ``serial`` None: there was no answer that
    counts. ``sentence`` continues after ``server``, its name for people. ``speaks``: there was any
    answer."""

    server: str
    address: str
    serial: int | None
    sentence: str
    speaks: bool = True


class ServedText(NamedTuple):
    """The TXT records that one authoritative server returns for a name."""

    serial: int
    """Of the zone at that server."""
    texts: tuple[str, ...]
    is_guessed: bool
    """The server is not in `-verify-servers`, so it may have another zone of the same name."""


LOAD_S_MIN = 90.0
"""The least time that a server gets to load a zone file by itself. CoreDNS looks once a minute."""


class Expected(NamedTuple):
    """An RRset that all name servers should answer: as the provider accepted it (None: removed),
    with the plan and the time. Without a plan: as it was read after the lease began."""

    key: RRsetKey
    rrset: RRset | None
    plan_id: str | None
    applied_mono: float
    applied_wall: float

    def is_met_by(self, values: Collection[str], ttl: int) -> bool:
        """Whether an answer with these addresses, in canonical form and any order, is as expected.
        A lower TTL is, too: some servers count it down."""
        if self.rrset is None:
            return not values
        return ttl <= self.rrset.ttl and frozenset(values) == frozenset(self.rrset.values)


@dataclass(frozen=True, slots=True)
class Lag:
    """One server that does not answer yet what was applied.

    ``server``: for people, ``ns1.example.org (192.0.2.53)``. ``silent``: it gives no answer that
    counts, ``sentence`` says what happens instead; else it answers something else. ``names``: of
    the ``count`` RRsets that are missing there the first few. ``since_wall``: since when the
    oldest of them should be there. ``overdue``: for longer than `-verify-timeout`.
    ``other_view``: it answers as the primary does without the key, so it may show this machine
    another view. ``serials``: None while nobody has compared them. ``is_fault``: whether a person
    has to act once it is ``overdue``. ``is_here``: it runs on this machine, where no other server
    has it either. ``rcode``: of a silent server that answers, but nothing that counts.
    """

    server: str
    silent: bool
    sentence: str
    names: tuple[str, ...]
    count: int
    since_wall: float
    overdue: bool
    other_view: bool = False
    serials: Serials | None = None
    is_fault: bool = True
    is_here: bool = False
    rcode: str = ""


class Seen(NamedTuple):
    """All servers that are asked answer this, ``took_s`` seconds after it was applied."""

    expected: Expected
    took_s: float


@dataclass(frozen=True, slots=True)
class Sighting:
    """What the name servers of ``zone`` answer. ``seen``: what is new; the rest is the present
    state.

    ``unverified``: why no server can be asked. ``unasked``: servers that cannot be reached from
    this machine, and why; the result is about the others. ``answered``: the addresses that people
    get at names where a server lags, from all servers together; at most `ANSWERED_MAX` names.
    ``silent``: no server gives an answer that counts, so nobody knows what people get.
    """

    zone: str
    seen: tuple[Seen, ...] = ()
    lagging: tuple[Lag, ...] = ()
    unverified: str | None = None
    unasked: tuple[str, ...] = ()
    answered: tuple[tuple[RRsetKey, tuple[str, ...]], ...] = ()
    silent: bool = False
    not_serving: tuple[str, ...] = ()
    """The entries of ``unasked`` whose servers respond, but do not serve the zone."""


ANSWERED_MAX = 100


PAUSE_S_MAX = 1.0
"""Between two writes to one zone, unless `-zone-sync-interval-upload` says otherwise."""


@dataclass(frozen=True, slots=True)
class Capabilities:
    """What a provider can do. The rest of dnslb uses this instead of the kind of provider.

    ``fenced``: every write compares the fencing token, at the instant of writing. ``marked``:
    a marker holds the token, and is taken before a zone is read. ``shared``: other instances can
    write the same zones. ``batch_max``: changes in one write. ``ttl_min``: seconds.
    ``calls_per_s``: the budget, None without one. ``write_s_max``: the longest a write can still
    be under way after its sender died. ``verifiable``: authoritative servers can be asked what
    they answer. ``pause_s``: between two writes to one zone, at least; it grows to `PAUSE_S_MAX`
    while changes go on. ``refused_s_max``: what was refused is tried again within this time, where
    asking costs little.
    """

    fenced: bool = False
    marked: bool = False
    shared: bool = False
    batch_max: int = 1000
    ttl_min: int = 1
    calls_per_s: float | None = None
    write_s_max: float = 0.0
    verifiable: bool = False
    pause_s: float = 1.0
    refused_s_max: float | None = None
    call_limits: CallLimits | None = None
    """The service's rate limits, of which routine calls use at most half; None without any."""
    probes_rrsets: bool = False
    """A reading checks the permission for each RRset, also for those that do not exist yet."""

    def __post_init__(self) -> None:
        if self.fenced and not self.marked:
            raise InvalidValue("a provider that compares the fencing token keeps a marker")
