"""Lists what keeps a drained server from being safe to stop. No I/O.

This is the only place that decides it. The views show the first objection, and ``drain --wait``
ends when only those remain that it accepts.

An objection can return, after a new query, another change in the zone, or a clear of another
server.
"""

import math
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

from dnslb.api.server_names import server_list
from dnslb.api.text import join_limited, plural
from dnslb.daemon.commands.propagation.served import describe_lagging_servers, name_server_gap
from dnslb.daemon.commands.propagation.steered_caches import unverified_steering_notes
from dnslb.daemon.commands.propagation.waiter import Obstacle
from dnslb.daemon.commands.routes.affected_records import Record
from dnslb.daemon.commands.routes.cname_site_checks import Finding, Findings, list_names
from dnslb.daemon.commands.routes.server_comparison import names_that_need
from dnslb.daemon.commands.safe_to_stop.propagation_wait import describe_undrained_cname
from dnslb.model.balancers.single_server import describe_single_server_names
from dnslb.model.cname import is_cname_target
from dnslb.model.current_time import Now
from dnslb.model.operator_commands import OperatorState, Override
from dnslb.model.views.drain_progress import DrainProgress
from dnslb.model.views.status import ControllerStatus

RESPONSE_AGE_S_MAX = 60.0
"""An older response of the name servers does not show that a server may be stopped."""
_NAMES_SHOWN_MAX = 2
_NEEDING_NAMES_SHOWN_MAX = 3
_UNCONFIRMED_TEXT = "the name servers have not confirmed the withdrawal"


class Ground(Enum):
    """The kind of an objection."""

    NOT_LEADER = auto()
    IN_DNS = auto()  # or about to return to it
    NOT_DRAINED = auto()  # a name may select the address at any time
    NEEDED = auto()  # the server would end a name's outage
    NOT_SERVED = auto()  # the status does not show that the name servers have the withdrawal
    UNCHECKED = auto()  # a remaining server has not been checked since it was cleared
    CNAMES_UNCHECKED = auto()
    UNCONFIRMED = auto()  # a name server contradicts the status, or must be queried first
    OLD_RESPONSES = auto()
    NEEDED_BY_CNAME = auto()
    EXPIRES = auto()  # the drain ends before the caches have expired
    UNVERIFIABLE = auto()  # no amount of waiting would tell
    CACHED = auto()


class Objection(NamedTuple):
    """A reason not to stop a server."""

    ground: Ground
    progress: DrainProgress
    """What the views show if this is the first objection."""


NOT_LEADER = Objection(
    Ground.NOT_LEADER, DrainProgress(doubt="this instance does not write to DNS")
)


@dataclass(frozen=True, slots=True, kw_only=True)
class StopFacts:
    """The known state of drained addresses at one moment."""

    status: ControllerStatus
    now: Now
    addresses: Sequence[str]
    records: Sequence[Record]
    """All records that lead to the addresses, or to their machine."""
    skipped_names: Sequence[str]
    """The names that keep the server, because they have no other. ``records`` lacks them."""
    cached_s: float
    """For how much longer resolvers may return a record; infinite if that is not known."""
    is_query_due: bool
    response_age_s: float
    """The age of the name servers' last responses; 0 while the TTL runs."""
    obstacles: Sequence[Obstacle]
    cname_findings: Findings
    has_all_cname_findings: bool
    unknown_ttl_notes: Sequence[str]
    unresolved_targets: Sequence[str]
    """The CNAME targets that cannot be looked up."""
    awaited_addresses: Callable[[str], Collection[str]]
    """Returns the cleared addresses on which a name has yet to be checked."""


def find_objections(facts: StopFacts) -> Iterator[Objection]:
    """Yield the objections, the most serious one first. Without any, the server is safe to stop."""
    if facts.status.lease is None:
        yield NOT_LEADER
    yield from _record_objections(facts)
    if need := _describe_need(facts):
        yield Objection(Ground.NEEDED, DrainProgress(blocker=need))
    yield from _propagation_objections(facts)
    # While the server is needed, no check of the others can make it safe to stop.
    if not need and (unchecked := describe_unchecked(facts)):
        yield Objection(Ground.UNCHECKED, DrainProgress(pending=unchecked))
    yield from _evidence_objections(facts)
    if facts.unknown_ttl_notes:
        yield Objection(Ground.UNVERIFIABLE, DrainProgress(doubt=facts.unknown_ttl_notes[0]))
    if _first_expiry(facts) <= facts.now.wall + facts.cached_s:
        text = "the drain expires too soon; extend it"
        yield Objection(Ground.EXPIRES, DrainProgress(blocker=text))
    if doubt := next(_find_doubts(facts), None):
        yield Objection(Ground.UNVERIFIABLE, DrainProgress(cached_s=facts.cached_s, doubt=doubt))
    if facts.cached_s:
        yield Objection(Ground.CACHED, DrainProgress(cached_s=facts.cached_s))


def _record_objections(facts: StopFacts) -> Iterator[Objection]:
    """Yield why clients get the server from DNS, or may get it again at any time."""
    records = facts.records
    published = [record for record in records if record.is_published]
    if names := [record.name for record in published if record.address in facts.addresses]:
        yield Objection(Ground.IN_DNS, DrainProgress(blocker=f"still in DNS for {_list(names)}"))
    elif published:
        text = _describe_other_route(facts.status, published)
        yield Objection(Ground.IN_DNS, DrainProgress(blocker=text))
    if names := [record.name for record in records if _may_be_selected(record)]:
        yield Objection(Ground.NOT_DRAINED, DrainProgress(blocker=f"not drained in {_list(names)}"))
    if names := [record.name for record in records if record.is_wanted]:
        text = f"about to return to DNS for {_list(names)}"
        yield Objection(Ground.IN_DNS, DrainProgress(blocker=text))


def _propagation_objections(facts: StopFacts) -> Iterator[Objection]:
    """Yield why the status does not show when the TTL began."""
    if names := [record.name for record in facts.records if record.is_published is None]:
        text = f"the records of {_list(names)} have not been read"
        yield Objection(Ground.NOT_SERVED, DrainProgress(doubt=text))
    if facts.cached_s == math.inf:
        text = next(describe_lagging_servers(facts.status, facts.records), _UNCONFIRMED_TEXT)
        yield Objection(Ground.NOT_SERVED, DrainProgress(pending=text))


def _evidence_objections(facts: StopFacts) -> Iterator[Objection]:
    """Yield what the leader's own queries and checks have found, or have yet to find."""
    if not facts.has_all_cname_findings:
        text = "the CNAMEs that lead to its names are being checked"
        yield Objection(Ground.CNAMES_UNCHECKED, DrainProgress(pending=text))
    for sentence, subject in facts.obstacles:
        progress = DrainProgress(pending=sentence, pending_subject=subject)
        yield Objection(Ground.UNCONFIRMED, progress)
    if facts.is_query_due:
        yield Objection(Ground.UNCONFIRMED, DrainProgress(pending=_UNCONFIRMED_TEXT))
    if facts.response_age_s > RESPONSE_AGE_S_MAX:
        yield Objection(Ground.OLD_RESPONSES, DrainProgress(pending=_UNCONFIRMED_TEXT))
    if names := list_names(facts.cname_findings, Finding.HARMED):
        text = f"the checks of {names} (CNAME) pass on it, but fail without it; clear the drain"
        yield Objection(Ground.NEEDED_BY_CNAME, DrainProgress(blocker=text))


def _describe_need(facts: StopFacts) -> str:
    """Return which names need the drained server, by its latest checks; "" if none does."""
    checked = (r for r in facts.records if r.address not in facts.awaited_addresses(r.name))
    if not (names := names_that_need(checked)):
        return ""
    names_text = join_limited(names, _NEEDING_NAMES_SHOWN_MAX)
    return f"it is needed to end the outage of {names_text}; clear the drain"


def describe_unchecked(facts: StopFacts) -> str:
    """Return which checks must finish before the drained server may stop; "" if none.

    Those of a drained address count only where it seems to be needed, as it may fail too.
    """
    records = [record for record in facts.records if record.endpoints]
    needing_names = set(names_that_need(records))
    lb_views = {record.name: record.lb_view for record in records if record.lb_view}
    pairs = {
        (name, address)
        for name, lb_view in lb_views.items()
        for address in facts.awaited_addresses(name)
        if address in lb_view.addresses
        if address not in lb_view.excluded or name in needing_names
    }
    if not pairs:
        return ""
    servers = server_list(sorted({a for _, a in pairs}), facts.status.server_by_address, 3)
    return f"{plural(len({name for name, _ in pairs}), 'name')} still to check on {servers}"


def _first_expiry(facts: StopFacts) -> float:
    """Return when the first of the drained endpoints may return to DNS."""
    overrides = (view.override for record in facts.records for view in record.endpoints)
    return min((_last_expiry(o, facts.status.operator) for o in overrides if o), default=math.inf)


def _last_expiry(override: Override, operator: OperatorState) -> float:
    """Return when an override, and all that would then keep its endpoint out, have expired."""
    hidden = (o for o in operator.stack_of(override.key)[1:] if o.kind != "force-up")
    return max(o.expires_wall or math.inf for o in (override, *hidden))


def _describe_other_route(status: ControllerStatus, published: list[Record]) -> str:
    """Describe the first of the records that lead to a machine without the drained address."""
    first = published[0]
    if advice := describe_undrained_cname(status, first):
        return advice
    names = _list([record.name for record in published if record.address == first.address])
    if is_cname_target(first.address) or first.is_listed:
        return f"{first.address.removesuffix('.')} leads to it, and is still in DNS for {names}"
    return f"{first.address} may be its former address, and is still in DNS for {names}"


def _may_be_selected(record: Record) -> bool:
    """Return whether nothing keeps the name from publishing the address, such as a standby."""
    kinds = {view.override.kind for view in record.endpoints if view.override}
    return bool(record.endpoints) and kinds.isdisjoint(("drain", "force-down"))


def _find_doubts(facts: StopFacts) -> Iterator[str]:
    """Yield what dnslb cannot verify, however long it waits."""
    status = facts.status
    if facts.skipped_names:
        yield describe_single_server_names(facts.skipped_names, "it")
    if names := list_names(facts.cname_findings, Finding.WORKS_NOWHERE, Finding.UNCHECKED):
        yield f"the leader's checks of {names} (CNAME) have not passed on a remaining server"
    for record in facts.records:
        zone = status.zones.get(record.zone)
        if zone and record.name not in zone.proxied_lbs and (gap := name_server_gap(zone)):
            yield gap
    yield from unverified_steering_notes(status, (record.name for record in facts.records))
    for target in facts.unresolved_targets:
        yield f"the CNAME target {target.removesuffix('.')} cannot be looked up, and may lead to it"


def _list(names: list[str]) -> str:
    return join_limited(sorted(set(names)), _NAMES_SHOWN_MAX)
