"""Groups endpoints that failed at about the same time into outages, across all names.

The operator then gets one alert per outage instead of one per effect. Updates are incremental,
because thousands of names can fail within a second. The result is deterministic.
"""

from __future__ import annotations

import math
from bisect import bisect, insort
from collections import Counter
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from heapq import nsmallest
from itertools import chain, count, islice
from operator import attrgetter
from typing import Literal, NamedTuple

from dnslb.api import legacy_text
from dnslb.decide import explanations
from dnslb.decide.alerts.wording import published_suffix
from dnslb.decide.held_changes import HeldChange
from dnslb.model.decision_settings import Settings
from dnslb.model.records import RRsetKey
from dnslb.model.status import (
    MORE,
    NO_FACTS,
    OUTAGE,
    AlertFacts,
    DownAddress,
    LoadBalancerView,
    Severity,
    StatusAlert,
    worst_severity,
)

OUTAGE_GAP_S = 10.0
"""A failure within this many seconds of an outage's latest failure joins that outage."""
OUTAGE_SPAN_S_MAX = 60.0
"""A failure more than this many seconds after an outage began starts a new outage."""
_APPROVE_IDS_MAX = 100
"""The maximum number of change ids that one ``dnslbctl approve`` command accepts."""
_NAMES_SHOWN_MAX = 3
"""The maximum number of load balancers that an outage alert lists or describes one by one."""
_OUTAGE_ALERTS_MAX = 100
"""The maximum number of outages that get a summary alert, newest first.

Older outages appear only as the alerts of the load balancers that they affect.
"""
_FLAP_LOOKUP_ENDPOINTS_MAX = 100
"""The size of the largest load balancer whose endpoint views are built to look up flapping."""
_first = attrgetter("first_mono")

DnsStatus = Literal[
    "withdrawn", "published", "served", "all-down", "min-published", "recovery", "absent", "unknown"
]
"""What happened in DNS to a failed address.

"absent" means that it was not published when it failed. "unknown" means that the name's records
have not been read. An address that dnslb keeps in DNS on purpose has the reason as its status
instead of "published". "served" means that the provider no longer has the address, but a name
server is known to return it.
"""
_KEPT_BY_RULE: Mapping[str, DnsStatus] = {
    "keep": "all-down",
    "all": "all-down",
    "min-published": "min-published",
    "recovery": "recovery",
}
_WHY_PUBLISHED: Mapping[str, str] = {
    "published": "",
    "served": ", because a name server returns outdated records",
    "all-down": " as a last resort",
    "min-published": " to satisfy min-published",
    "recovery": " to spread the load after a total outage",
}
"""The statuses of addresses that are still in DNS, each with the phrase that explains it."""
_STATUS_ORDER = ("withdrawn", "held", "rejected", *_WHY_PUBLISHED, "absent", "unknown")
"""The order in which an outage alert reports the DNS statuses."""

Blocker = Callable[[LoadBalancerView], str]
"""Returns why a load balancer's records cannot be updated now, as a clause; "" if they can."""


class _FailedAddress(NamedTuple):
    """A failed address of one load balancer, and the outage that it belongs to."""

    outage: _Outage
    was_published: bool
    """Whether the address was in DNS when it failed."""
    endpoints: int


class _AddressStatus(NamedTuple):
    """A failed address with its DNS status, its site and its number of endpoints."""

    fate: DnsStatus
    site: str
    address: str
    endpoints: int


@dataclass(eq=False, slots=True)
class _Outage:
    """A group of addresses that failed at about the same time, with running totals."""

    subject: str
    first_mono: float
    """The time of the first failure; -inf if the addresses were down from startup."""
    newest_mono: float
    """The time of the latest failure."""
    names: dict[str, list[_AddressStatus]] = field(default_factory=dict)
    """The failed addresses of each load balancer."""
    fates: dict[str, int] = field(default_factory=dict)
    """The number of failed endpoints by DNS status."""
    sites: dict[str, int] = field(default_factory=dict)
    """The number of failed endpoints by site."""
    addresses: dict[str, int] = field(default_factory=dict)
    """The number of failed endpoints by address."""
    down: dict[str, None] = field(default_factory=dict)
    """The affected load balancers that have no healthy endpoint left, as an ordered set."""

    def put(self, name: str, losses: list[_AddressStatus], *, down: bool) -> None:
        """Replace the failed addresses of the load balancer ``name``, and update the totals."""
        self._count(self.names.pop(name, ()), -1)
        self._count(losses, 1)
        self.down.pop(name, None)
        if losses:
            self.names[name] = losses
            if down:
                self.down[name] = None

    def _count(self, losses: Iterable[_AddressStatus], sign: int) -> None:
        for fate, site, address, endpoints in losses:
            _add_count(self.fates, fate, sign * endpoints)
            _add_count(self.sites, site, sign * endpoints)
            _add_count(self.addresses, address, sign * endpoints)

    @property
    def endpoints(self) -> int:
        return sum(self.fates.values())

    def restricted_to(self, names: Iterable[str]) -> _Outage:
        """Return a copy that has only the failed addresses of the load balancers ``names``."""
        part = _Outage(self.subject, self.first_mono, self.newest_mono)
        for name in names:
            part.put(name, self.names[name], down=name in self.down)
        return part

    def covers_time(self, mono: float) -> bool:
        """Return whether a failure at time ``mono`` is close enough to belong to this outage."""
        latest = min(self.newest_mono + OUTAGE_GAP_S, self.first_mono + OUTAGE_SPAN_S_MAX)
        return self.first_mono - OUTAGE_GAP_S <= mono <= latest


def _add_count(counts: dict[str, int], key: str, number: int) -> None:
    """Add to a counter, deleting it at zero so that ``len(counts)`` counts only present keys."""
    if left := counts.get(key, 0) + number:
        counts[key] = left
    else:
        del counts[key]


@dataclass(slots=True)
class _HeldWithdrawals:
    """The withdrawals of one outage that the withdrawal limit holds."""

    ids: list[str] = field(default_factory=list)
    """The ids of the changes that await approval."""
    changes: Counter[str] = field(default_factory=Counter)
    """For each load balancer, the number of changes that await approval."""
    held: Counter[str] = field(default_factory=Counter)
    """For each load balancer, the number of endpoints whose withdrawal awaits approval."""
    rejected: Counter[str] = field(default_factory=Counter)
    """For each load balancer, the number of endpoints whose withdrawal an operator rejected."""


_NOTHING_HELD = _HeldWithdrawals()


class OutageGrouper:
    """Tracks all failed addresses, assigns each to an outage, and builds the outage alerts."""

    def __init__(self) -> None:
        # Incremented on every change, so that callers can cache the alerts.
        self.revision = 0
        self._failed_addresses: dict[str, dict[str, _FailedAddress]] = {}
        self._views: dict[str, LoadBalancerView] = {}
        self._endpoint_count = 0
        self._outages: list[_Outage] = []
        """The current outages, sorted by the time of their first failure."""
        self._subjects: set[str] = set()
        self._served: dict[str, dict[str, set[str]]] = {}
        """By zone and name, the addresses that name servers return while one of them lags."""

    def put_served(self, zone: str, answered: Iterable[tuple[RRsetKey, Iterable[str]]]) -> None:
        """Record what a zone's name servers return for the RRsets on which one of them lags."""
        before = self._served.pop(zone, {})
        served: dict[str, set[str]] = {}
        for key, addresses in answered:
            served.setdefault(key.name, set()).update(addresses)
        if served:
            self._served[zone] = served
        for name in before | served:
            if name in self._failed_addresses and before.get(name) != served.get(name):
                self._regroup(name, self._views[name])

    def put(self, name: str, view: LoadBalancerView | None) -> None:
        """Update the failed addresses of a load balancer, or remove it if ``view`` is None."""
        before = self._views.pop(name, None)
        if view is not None:
            self._views[name] = view
        if _change_key(before) == _change_key(view):
            return
        self._endpoint_count += (0 if view is None else view.total) - (
            0 if before is None else before.total
        )
        self._regroup(name, view)

    def _regroup(self, name: str, view: LoadBalancerView | None) -> None:
        """Assign a load balancer's failed addresses to outages, each with its DNS status."""
        self.revision += 1
        deaths = () if view is None else view.deaths
        served = () if view is None else self._served.get(view.zone or "", {}).get(name, ())
        known = self._failed_addresses.pop(name, {})
        dead: dict[str, _FailedAddress] = {}
        losses: dict[_Outage, list[_AddressStatus]] = {}
        for death in deaths:
            one = known.get(death.address)
            if one is not None and one.outage.covers_time(death.at_mono):
                outage, was_published = one.outage, one.was_published
            else:
                outage, was_published = self._find_or_create_outage(name, death), death.published
            dead[death.address] = _FailedAddress(outage, was_published, death.endpoints)
            fate = _dns_status(death, view, served, was_published=was_published)
            loss = _AddressStatus(fate, death.site, death.address, death.endpoints)
            losses.setdefault(outage, []).append(loss)
        if dead:
            self._failed_addresses[name] = dead
        is_down = view is not None and view.state == "down"
        for outage in dict.fromkeys([*(one.outage for one in known.values()), *losses]):
            outage.put(name, losses.get(outage, []), down=is_down)
            if not outage.names:
                self._outages.remove(outage)
                self._subjects.remove(outage.subject)

    def _find_or_create_outage(self, name: str, death: DownAddress) -> _Outage:
        """Return the outage that a failed address belongs to, creating one if necessary."""
        mono = death.at_mono
        if place := bisect(self._outages, mono + OUTAGE_GAP_S, key=_first):
            outage = self._outages[place - 1]
            if outage.covers_time(mono):
                outage.newest_mono = max(outage.newest_mono, mono)
                return outage
        subject = next(
            s for s in _subject_candidates(name, death.address) if s not in self._subjects
        )
        outage = _Outage(subject, mono, mono)
        self._subjects.add(subject)
        insort(self._outages, outage, key=_first)
        return outage

    # ------------------------------------------------------------------------------ what is told

    def add_outage_alerts(
        self,
        rows: Iterable[StatusAlert],
        held: Mapping[str, HeldChange],
        settings: Settings,
        blocker: Blocker,
    ) -> list[StatusAlert]:
        """Return the alerts in ``rows``, preceded by one alert for each of the newest outages.

        Alerts that are effects of an outage are marked as part of it, and the outage gets the
        highest of their severities. So is an outage that a later outage's alert fully describes.
        ``held`` has the held changes by id.
        """
        waiting = self._held_by_outage(held.values())
        newest = [*islice(reversed(self._outages), _OUTAGE_ALERTS_MAX)]
        outages = [
            self._build_alert(outage, waiting.get(outage, _NOTHING_HELD), settings, blocker)
            for outage in newest
        ]
        # An outage with held withdrawals stays apart, because its alert has the approve command.
        covered_by = {o.subject: self._covering_outage(o) for o in newest if o not in waiting}
        severities: dict[str, Severity] = {one.subject: "info" for one in outages}
        parts: dict[str, set[str | None]] = {}
        listed = []
        for row in rows:
            subject = self._causing_outage(row, held)
            of_kind = parts.setdefault(row.kind, set())
            if row.subject == MORE and len(of_kind) == 1:
                (subject,) = of_kind
            subject = subject if subject in severities else None
            of_kind.add(subject)
            if subject is not None:
                row = row._replace(part_of=covered_by.get(subject) or subject)  # noqa: PLW2901
                severities[subject] = worst_severity((severities[subject], row.severity))
            listed.append(row)
        outages = [
            one._replace(severity=severities[one.subject], part_of=covered_by.get(one.subject))
            for one in outages
        ]
        return [*outages, *listed]

    def _covering_outage(self, outage: _Outage) -> str | None:
        """Return the subject of the later outage that took down all names of this one, or None."""
        if len(outage.down) < len(outage.names) or self._names_shared(outage) != [*outage.down]:
            return None
        subjects = {self._newest_outage(name) for name in outage.down}
        return subjects.pop() if len(subjects) == 1 and outage.subject not in subjects else None

    def _names_shared(self, outage: _Outage) -> list[str]:
        """Return the outage's names that are down and also have failures in other outages."""
        return [n for n in outage.down if len(outage.names[n]) < len(self._failed_addresses[n])]

    def _as_reported(self, outage: _Outage) -> _Outage:
        """Return the failures that an outage's alert describes.

        Only the newest outage of a name reports that it is down, and then includes the name's
        earlier failures.
        """
        if not (shared := self._names_shared(outage)):
            return outage
        reported = outage.restricted_to(outage.names)
        for name in shared:
            if self._newest_outage(name) != outage.subject:
                del reported.down[name]
                continue
            outages = dict.fromkeys(one.outage for one in self._failed_addresses[name].values())
            reported.put(name, [loss for one in outages for loss in one.names[name]], down=True)
            reported.newest_mono = reported.first_mono  # Its duration omits the earlier failures.
        return reported

    def _causing_outage(self, row: StatusAlert, held: Mapping[str, HeldChange]) -> str | None:
        """Return the subject of the outage that caused this alert, or None."""
        match row.kind:
            case "all-down" | "degraded" | "family-down":
                return self._newest_outage(row.subject)
            case "site-down" | "site-degraded":
                return next(
                    (o.subject for o in reversed(self._outages) if row.subject in o.sites), None
                )
            case "held-withdrawal":
                question = held.get(row.subject)
                return question and self._newest_outage(question.lb, question.addresses)
        return None

    def _newest_outage(self, name: str, addresses: Collection[str] = ()) -> str | None:
        """Return the subject of the newest outage that affects the load balancer ``name``.

        If ``addresses`` is not empty, only outages of those addresses count.
        """
        dead = self._failed_addresses.get(name, {})
        found = [one.outage for a, one in dead.items() if not addresses or a in addresses]
        return max(found, key=_first).subject if found else None

    def _held_by_outage(self, held: Iterable[HeldChange]) -> dict[_Outage, _HeldWithdrawals]:
        """Return, for each outage, its withdrawals that await approval or were rejected."""
        waiting: dict[_Outage, _HeldWithdrawals] = {}
        for question in held:
            if question.kind != "withdrawal":
                continue
            dead = self._failed_addresses.get(question.lb, {})
            for one in [dead[a] for a in question.addresses if a in dead]:
                ours = waiting.setdefault(one.outage, _HeldWithdrawals())
                if question.dropped_by is not None:
                    ours.rejected[question.lb] += one.endpoints
                    continue
                if not ours.ids or ours.ids[-1] != question.id:
                    ours.ids.append(question.id)
                    ours.changes[question.lb] += 1
                ours.held[question.lb] += one.endpoints
        return waiting

    def _build_alert(
        self, outage: _Outage, waiting: _HeldWithdrawals, settings: Settings, blocker: Blocker
    ) -> StatusAlert:
        """Build an outage's alert, key facts first because narrow terminals truncate it."""
        outage = self._as_reported(outage)
        text = _OutageText(outage, self._views, waiting, blocker)
        mentioned = _shown_names(outage.down or outage.names)
        link = ". There is"
        if len(outage.names) == 1:
            sentence, link = text.of_one_name(_describe_limit(waiting, settings)), ";"
        elif len(outage.names) <= _NAMES_SHOWN_MAX:
            sentence = text.of_few_names()
            mentioned += sorted(outage.names)
        else:
            sentence = text.of_many_names(self._endpoint_count)
        if halved := [name for name in outage.names if self._views[name].families_lost]:
            lost = self._views[halved[0]].families_lost
            halved = [name for name in halved if self._views[name].families_lost == lost]
            sentence += f"{link} no healthy {lost[0]} address for {_list_names(halved)}"
        next_step, facts = _next_step(outage, waiting)
        facts = facts._replace(names=tuple(dict.fromkeys([*mentioned, *_shown_names(halved)])))
        return StatusAlert.new("info", OUTAGE, outage.subject, sentence, next_step, facts)


@dataclass(frozen=True, slots=True)
class _OutageText:
    """Words the alert of one outage. The more names it affects, the less is said about each."""

    outage: _Outage
    views: Mapping[str, LoadBalancerView]
    waiting: _HeldWithdrawals
    blocker: Blocker

    def of_one_name(self, limit: str) -> str:
        """Describe the outage of a single load balancer, with the DNS status of every endpoint."""
        outage = self.outage
        (name,) = outage.names
        view = self.views[name]
        failed = self._failures(outage, where="" if outage.down else f" in {name}")
        took_s = outage.newest_mono - outage.first_mono
        if len(outage.addresses) > 1 and took_s > OUTAGE_GAP_S:
            failed += f" within {math.ceil(took_s)} s"
        counts = self._count_by_status(outage)
        if len(counts) == 1:
            text = failed + self._status(outage, limit)
        else:
            cause, held = self._cause(outage), self._held_changes(outage) + limit
            text = f"{failed}; " + _join(
                [_describe_status_of_some(*one, held, cause) for one in counts.items()]
            )
        if outage.down:
            is_in_dns = not outage.fates.keys().isdisjoint(_WHY_PUBLISHED)
            return f"{name} is down: {text}{'' if is_in_dns else published_suffix(view)}"
        if view.living:
            return f"{text}; {view.living} of {view.total} endpoints healthy"
        return f"{text}; no other endpoint is known to be healthy"

    def of_few_names(self) -> str:
        """Give each load balancer a sentence, which those in the same situation share."""
        outage = self.outage
        groups: dict[object, list[str]] = {}
        for name in sorted(outage.names, key=lambda name: (name not in outage.down, name)):
            own = outage.restricted_to([name])
            statuses = (*self._count_by_status(own), self._cause(own))
            addresses = None if own.down else frozenset(own.addresses)
            groups.setdefault((statuses, addresses), []).append(name)
        sentences: list[str] = []
        for names in groups.values():
            part, listed = outage.restricted_to(names), _list_names(names)
            head = where = ""
            if part.down:
                head = f"{listed} {explanations.is_or_are(names)} down: "
            elif outage.down and self._is_degraded_by_withdrawal(part):
                what = f"{part.endpoints} endpoints were"
                if _is_of_one_address(part):
                    what = f"{next(iter(part.addresses)).removesuffix('.')} was"
                verb = explanations.is_or_are(names)
                sentences.append(f"{listed} {verb} degraded ({what} withdrawn)")
                continue
            elif len(groups) > 1:
                head = f"{'In' if sentences else 'in'} {listed}, "
            else:
                where = f" in {listed}"
            sentences.append(head + self._failures(part, where=where) + self._status(part))
        return ". ".join(sentences)

    def of_many_names(self, endpoint_count: int) -> str:
        """Summarize the outage with totals; ``endpoint_count`` covers all load balancers."""
        outage, down = self.outage, self.outage.down
        if len(down) == len(outage.names):
            return f"{_list_names(down)} are down: {self._failures(outage)}{self._status(outage)}"
        text = self._failures(outage, total=endpoint_count) + self._status(outage)
        if not down:
            return f"{text}. This affects {_list_names(outage.names)}"
        verb = explanations.is_or_are(down)
        return f"{_list_names(down)} {verb} down, and more names are affected. In total, {text}"

    def _is_degraded_by_withdrawal(self, part: _Outage) -> bool:
        """Return whether all failed addresses were withdrawn, and all names are only degraded."""
        states = {self.views[name].state for name in part.names}
        return states == {"degraded"} and part.fates.keys() == {"withdrawn"}

    def _held_changes(self, part: _Outage) -> str:
        """Return `` in N changes`` if the held withdrawals do not have one change each."""
        held = self.waiting.held
        changes = sum(self.waiting.changes[name] for name in held if name in part.names)
        if changes == sum(number for name, number in held.items() if name in part.names):
            return ""
        return f" in {explanations.plural(changes, 'change')}"

    def _failures(self, part: _Outage, *, where: str = "", total: int = 0) -> str:
        """Say which endpoints failed, of ``total`` or else of those of the affected names."""
        is_seen = part.first_mono > -math.inf
        address, name = next(iter(part.addresses)), next(iter(part.names))
        if _is_of_one_address(part):
            verb = "failed" if is_seen else "has been down since checks began"
            if len(part.names) == 1 and _is_flapping(address, self.views[name]):
                verb = "failed again"
            return f"{address.removesuffix('.')}{where} {verb}"
        total = total or sum(self.views[name].total for name in part.names)
        some = f"{part.endpoints} of {total}"
        if part.endpoints == total:
            some = "both" if total == 2 else f"all {total}"
        if len(part.addresses) == 1:
            where += f" (all at {address.removesuffix('.')})"
        elif len(part.sites) == 1 and (site := next(iter(part.sites))):
            where += f" (all at site {site})"
        verb = "failed" if is_seen else "have been down since checks began"
        return f"{some} endpoints{where} {verb}"

    def _status(self, part: _Outage, limit: str = " (withdrawal limit exceeded)") -> str:
        """Return the rest of a sentence about failures, e.g. `` and were withdrawn from DNS``.

        If the endpoints differ in their DNS status, only the most important one is reported.
        """
        counts, cause = self._count_by_status(part), self._cause(part)
        if len(counts) == 1:
            (status,) = counts
            return _describe_common_status(status, limit, cause, is_one=_is_of_one_address(part))
        limit = self._held_changes(part) + limit
        for status in ("held", "rejected"):
            if status in counts:
                return f"; {_describe_status_of_some(status, counts[status], limit, cause)}"
        if not (in_dns := [status for status in counts if status in _WHY_PUBLISHED]):
            return "; some may still be in DNS" if "unknown" in counts else " and are not in DNS"
        number = sum(counts[status] for status in in_dns)
        why = (_WHY_PUBLISHED[in_dns[0]] or cause) if len(in_dns) == 1 else ""
        some = f"{'at least ' if 'unknown' in counts else ''}{number} of them"
        return f"; {some} {'is' if number == 1 else 'are'} still in DNS{why}"

    def _count_by_status(self, part: _Outage) -> dict[str, int]:
        """Return the number of failed endpoints with each DNS status, in `_STATUS_ORDER`."""
        counts = Counter(part.fates)
        for status, by_name in (("held", self.waiting.held), ("rejected", self.waiting.rejected)):
            counts[status] = sum(number for name, number in by_name.items() if name in part.names)
            counts["published"] -= counts[status]
        found = [(status, counts[status]) for status in _STATUS_ORDER if counts[status] > 0]
        return dict(found[:1] if _is_of_one_address(part) else found)

    def _cause(self, part: _Outage) -> str:
        """Return why the pending withdrawals wait, if all of them wait for the same reason."""
        if "published" not in part.fates:
            return ""
        shared = ""
        for name, losses in part.names.items():
            if pending := {one.address for one in losses if one.fate == "published"}:
                view = self.views[name]
                # An address that is still desired would stay in DNS regardless.
                cause = self.blocker(view) if pending.isdisjoint(view.desired) else ""
                if not cause or shared not in ("", cause):
                    return ""
                shared = cause
        return f", because {shared}"


def _is_of_one_address(part: _Outage) -> bool:
    """Return whether a sentence is about a single address, rather than a number of endpoints."""
    return len(part.addresses) == 1 and len(part.names) <= _NAMES_SHOWN_MAX


def _is_flapping(address: str, view: LoadBalancerView) -> bool:
    """Return whether the address has recently failed soon after a recovery."""
    return view.total <= _FLAP_LOOKUP_ENDPOINTS_MAX and any(
        one.flaps for one in view.endpoints if one.endpoint.address == address
    )


def _shown_names(names: Collection[str]) -> list[str]:
    """Return the names that an alert lists, sorted so that its text is stable."""
    return nsmallest(_NAMES_SHOWN_MAX, names)


def _list_names(names: Collection[str]) -> str:
    """List the first few load balancers and count the rest, e.g. ``a, b, c and 2 other names``."""
    shown = _shown_names(names)
    if more := len(names) - len(shown):
        shown.append(explanations.plural(more, "other name"))
    return _join(shown)


def _subject_candidates(name: str, address: str) -> Iterator[str]:
    """Yield possible alert subjects for a new outage, in order of preference.

    They name the first failed address, so the subject stays the same when the outage grows.
    """
    of = f"{address} of {name}"
    return chain((address, of), (f"{of} ({number})" for number in count(2)))


def _change_key(view: LoadBalancerView | None) -> tuple[object, ...]:
    """Return the parts of a load balancer's status that outage alerts depend on.

    Callers compare two results to find out whether the alerts need an update.
    """
    if view is None:
        return ()
    counts = (view.living, view.total, view.state)
    dns = (view.published, view.desired, view.rule, view.unserved, view.families_lost)
    return (view.deaths, *counts, view.deaths and dns)


def _dns_status(
    death: DownAddress,
    view: LoadBalancerView | None,
    served: Container[str],
    *,
    was_published: bool,
) -> DnsStatus:
    if view is None or view.published is None:
        return "unknown"
    if not death.published:
        if death.address in served:
            return "served"
        return "withdrawn" if was_published else "absent"
    if view.rule in _KEPT_BY_RULE and death.address in view.desired:
        return _KEPT_BY_RULE[view.rule]
    return "published"


def _describe_common_status(status: str, limit: str, cause: str, *, is_one: bool) -> str:
    """Describe the DNS status that all failed endpoints share."""
    was, is_, its = ("was", "is", "its") if is_one else ("were", "are", "their")
    if status == "unknown":
        return ""
    if status == "all-down" and not is_one:
        return "; their addresses stay in DNS as a last resort"
    return {
        "withdrawn": f" and {was} withdrawn from DNS",
        "held": f", but {its} withdrawal is held for approval{limit}",
        "rejected": f" but {is_} still in DNS, because an operator rejected {its} withdrawal",
        "absent": f" and {is_} not in DNS",
    }.get(status) or f" but {is_} still in DNS{_WHY_PUBLISHED[status] or cause}"


def _describe_status_of_some(status: str, endpoints: int, limit: str, cause: str) -> str:
    """Describe the DNS status of some of the failed endpoints."""
    was, is_ = ("was", "is") if endpoints == 1 else ("were", "are")
    return {
        "withdrawn": f"{endpoints} {was} withdrawn from DNS",
        "held": f"{explanations.plural(endpoints, 'withdrawal')} {is_} held for approval{limit}",
        "rejected": f"{explanations.plural(endpoints, 'withdrawal')} {was} rejected by an operator",
        "published": f"{endpoints} {is_} still in DNS{cause}",
        "served": f"{endpoints} {is_} still returned by a name server",
        "absent": f"{endpoints} {is_} not in DNS",
        "unknown": f"{endpoints} may be in DNS (records not read yet)",
    }.get(status) or f"{endpoints} {is_} kept in DNS{_WHY_PUBLISHED[status]}"


def _join(clauses: list[str]) -> str:
    return " and ".join(filter(None, (", ".join(clauses[:-1]), clauses[-1])))


def _describe_limit(waiting: _HeldWithdrawals, settings: Settings) -> str:
    """Return the global withdrawal limit as a suffix for an alert, such as " (limit 50% per
    minute)".

    Returns "" if any load balancer with a held withdrawal has a limit of its own.
    """
    guard = settings.guard
    shares = {settings.by_name[n].policy.max_withdraw for n in waiting.held}
    if shares != {1.0}:
        return ""
    window = "per minute" if guard.window_s == 60 else f"per {guard.window_s:g} s"
    return f" (limit {guard.max_withdraw_total * 100:g}% {window})"


def _next_step(outage: _Outage, waiting: _HeldWithdrawals) -> tuple[str, AlertFacts]:
    """Return the advice for an outage alert, as text and in machine-readable form.

    The advice is to approve the outage's held changes if it has any, and otherwise to investigate.
    """
    if waiting.ids:
        ids, more = waiting.ids[:_APPROVE_IDS_MAX], len(waiting.ids) - _APPROVE_IDS_MAX
        same = ids[0] if len(ids) == 1 else "with the same ids"
        approve = legacy_text.approve_step(ids, f"otherwise dnslbctl drop {same}")
        step = f"if the failures are real, run {approve}"
        return (
            f"{step}; {more} more held {'change also needs' if more == 1 else 'changes also need'} "
            "a decision"
        ) if more > 0 else step, AlertFacts(held=tuple(ids))
    names = [*(outage.down or outage.names)]
    if len(names) == 1:
        return f"dnslbctl why {names[0]}", AlertFacts(name=names[0])
    return "dnslbctl endpoints --state down", NO_FACTS
