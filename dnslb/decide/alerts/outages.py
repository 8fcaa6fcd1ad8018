"""Finds endpoints that died together, over all names, so that people see one outage and not each
of its effects.

Deterministic. The work follows what changed, since thousands of names may die in one second.
"""

from __future__ import annotations

import math
from bisect import bisect, insort
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import chain, count, islice
from operator import attrgetter
from typing import Literal, NamedTuple

from dnslb.decide import phrases
from dnslb.decide.approvals import Question
from dnslb.model.decision_settings import Settings
from dnslb.model.status import (
    MORE,
    OUTAGE,
    Attention,
    Death,
    LoadBalancerView,
    Severity,
    worst,
)

TOGETHER_S = 10.0
"""What dies so soon after the last one belongs to the same outage."""
LASTS_S_MAX = 60.0
"""What dies later after the first one begins another outage."""
_APPROVED_MAX = 100
"""So many ids one command takes."""
_NAMED_MAX = 2
_TOLD_MAX = 100
"""Of older outages people see the effects."""
_first = attrgetter("first_mono")

Fate = Literal["withdrawn", "still in DNS", "not in DNS", "DNS state unknown"]
"""Not in DNS: it was not there when it failed. Unknown: the name's records have not been read."""


class _Dead(NamedTuple):
    """An address of one name. ``was_published``: when it died."""

    outage: _Outage
    was_published: bool
    endpoints: int


class _Loss(NamedTuple):
    """What became of the endpoints of one address."""

    fate: Fate
    site: str
    address: str
    endpoints: int


@dataclass(eq=False, slots=True)
class _Outage:
    """``first_mono``, ``newest_mono``: when endpoints of it died; -inf: before they were watched.
    ``names``: what it took, by name, then the sums in endpoints. ``down``: those of which nothing
    lives."""

    subject: str
    first_mono: float
    newest_mono: float
    names: dict[str, list[_Loss]] = field(default_factory=dict)
    fates: dict[str, int] = field(default_factory=dict)
    sites: dict[str, int] = field(default_factory=dict)
    addresses: dict[str, int] = field(default_factory=dict)
    down: dict[str, None] = field(default_factory=dict)

    def put(self, name: str, losses: list[_Loss], *, down: bool) -> None:
        """Replaces what it took of ``name``."""
        self._count(self.names.pop(name, ()), -1)
        self._count(losses, 1)
        self.down.pop(name, None)
        if losses:
            self.names[name] = losses
            if down:
                self.down[name] = None

    def _count(self, losses: Iterable[_Loss], sign: int) -> None:
        for fate, site, address, endpoints in losses:
            _add(self.fates, fate, sign * endpoints)
            _add(self.sites, site, sign * endpoints)
            _add(self.addresses, address, sign * endpoints)

    @property
    def endpoints(self) -> int:
        return sum(self.fates.values())

    def may_have(self, mono: float) -> bool:
        """Whether what died then belongs to it."""
        latest = min(self.newest_mono + TOGETHER_S, self.first_mono + LASTS_S_MAX)
        return self.first_mono - TOGETHER_S <= mono <= latest


def _add(counts: dict[str, int], key: str, number: int) -> None:
    """Keeps no zeros, so that the length says how many there are."""
    if left := counts.get(key, 0) + number:
        counts[key] = left
    else:
        del counts[key]


@dataclass(slots=True)
class _Waiting:
    """What waits for a person in one outage: ids, names and endpoints."""

    ids: list[str] = field(default_factory=list)
    names: set[str] = field(default_factory=set)
    endpoints: int = 0


_NOTHING_WAITS = _Waiting()


class DeathBook:
    """All dead addresses, by the outage that took them. ``revision`` grows with each change."""

    def __init__(self) -> None:
        self.revision = 0
        self._dead: dict[str, dict[str, _Dead]] = {}
        self._views: dict[str, LoadBalancerView] = {}
        self._total = 0
        self._outages: list[_Outage] = []
        """By the first death."""
        self._subjects: set[str] = set()

    def put(self, name: str, view: LoadBalancerView | None) -> None:
        """Replaces what is known of a load balancer; None: it left the configuration."""
        before = self._views.pop(name, None)
        if view is not None:
            self._views[name] = view
        if _basis(before) == _basis(view):
            return
        self.revision += 1
        self._total += (0 if view is None else view.total) - (0 if before is None else before.total)
        deaths = () if view is None else view.deaths
        is_read = view is not None and view.published is not None
        known = self._dead.pop(name, {})
        dead: dict[str, _Dead] = {}
        losses: dict[_Outage, list[_Loss]] = {}
        for death in deaths:
            one = known.get(death.address)
            if one is not None and one.outage.may_have(death.at_mono):
                outage, was_published = one.outage, one.was_published
            else:
                outage, was_published = self._outage_of(name, death), death.published
            dead[death.address] = _Dead(outage, was_published, death.endpoints)
            fate = _fate(death, was_published=was_published) if is_read else "DNS state unknown"
            loss = _Loss(fate, death.site, death.address, death.endpoints)
            losses.setdefault(outage, []).append(loss)
        if dead:
            self._dead[name] = dead
        is_down = view is not None and view.state == "down"
        for outage in dict.fromkeys([*(one.outage for one in known.values()), *losses]):
            outage.put(name, losses.get(outage, []), down=is_down)
            if not outage.names:
                self._outages.remove(outage)
                self._subjects.remove(outage.subject)

    def _outage_of(self, name: str, death: Death) -> _Outage:
        """The one that it belongs to, or a new one."""
        mono = death.at_mono
        if place := bisect(self._outages, mono + TOGETHER_S, key=_first):
            outage = self._outages[place - 1]
            if outage.may_have(mono):
                outage.newest_mono = max(outage.newest_mono, mono)
                return outage
        subject = next(s for s in _subjects(name, death.address) if s not in self._subjects)
        outage = _Outage(subject, mono, mono)
        self._subjects.add(subject)
        insort(self._outages, outage, key=_first)
        return outage

    # ------------------------------------------------------------------------------ what is told

    def with_outages(
        self, rows: Iterable[Attention], held: Mapping[str, Question], settings: Settings
    ) -> list[Attention]:
        """Adds one row for each of the newest outages, which is as severe as the worst of its
        effects among ``rows``. ``held``: what waits for a person, by id."""
        waiting = self._waiting_in(held.values())
        outages = [
            self._to_row(outage, waiting.get(outage, _NOTHING_WAITS), settings)
            for outage in islice(reversed(self._outages), _TOLD_MAX)
        ]
        severities: dict[str, Severity] = {one.subject: "info" for one in outages}
        parts: dict[str, set[str | None]] = {}
        listed = []
        for row in rows:
            subject = self._told_by(row, held)
            of_kind = parts.setdefault(row.kind, set())
            if row.subject == MORE and len(of_kind) == 1:
                (subject,) = of_kind
            subject = subject if subject in severities else None
            of_kind.add(subject)
            if subject is not None:
                row = row._replace(part_of=subject)  # noqa: PLW2901
                severities[subject] = worst((severities[subject], row.severity))
            listed.append(row)
        return [*(one._replace(severity=severities[one.subject]) for one in outages), *listed]

    def _told_by(self, row: Attention, held: Mapping[str, Question]) -> str | None:
        """The subject of the outage of which this row shows an effect."""
        match row.kind:
            case "all-down" | "degraded" | "family-down":
                return self._newest_of(row.subject)
            case "site-down" | "site-degraded":
                return next(
                    (o.subject for o in reversed(self._outages) if row.subject in o.sites), None
                )
            case "held-withdrawal":
                question = held.get(row.subject)
                return question and self._newest_of(question.lb, question.addresses)
        return None

    def _newest_of(self, name: str, addresses: Collection[str] = ()) -> str | None:
        """The subject of the newest outage that took any of these addresses of ``name``, or of all
        its addresses."""
        dead = self._dead.get(name, {})
        found = [one.outage for a, one in dead.items() if not addresses or a in addresses]
        return max(found, key=_first).subject if found else None

    def _waiting_in(self, held: Iterable[Question]) -> dict[_Outage, _Waiting]:
        waiting: dict[_Outage, _Waiting] = {}
        for question in held:
            if question.kind != "withdrawal" or question.dropped_by is not None:
                continue
            dead = self._dead.get(question.lb, {})
            for one in [dead[a] for a in question.addresses if a in dead]:
                ours = waiting.setdefault(one.outage, _Waiting())
                if not ours.ids or ours.ids[-1] != question.id:
                    ours.ids.append(question.id)
                ours.names.add(question.lb)
                ours.endpoints += one.endpoints
        return waiting

    def _to_row(self, outage: _Outage, waiting: _Waiting, settings: Settings) -> Attention:
        """What matters most comes first, since a narrow terminal cuts the rest off."""
        what = self._what(outage)
        became = ", ".join(_became(outage, waiting, _limit(waiting, settings)))
        name, down = next(iter(outage.names)), [*outage.down]
        if len(outage.names) > 1:
            sentence = f"{what}: {became}"
            if len(down) == 1:
                sentence = f"{what}, {down[0]} is down: {became}"
            elif down:
                which = phrases.listed(down, _NAMED_MAX)
                sentence = f"{what}, {len(down)} names are down: {became}; down: {which}"
        elif down:
            sentence = f"{name} is down: {what}, {became}"
            if "still in DNS" not in outage.fates:
                shown = phrases.published(self._views[name].published)
                sentence += f"; in DNS now: {shown}"
        else:
            view = self._views[name]
            sentence = f"{what}: {became}, {view.living} of {view.total} live"
        if halved := [name for name in outage.names if self._views[name].families_lost]:
            (family,) = self._views[halved[0]].families_lost
            sentence += f"; no {family} address lives of {phrases.listed(halved, _NAMED_MAX)}"
        next_step = _next(outage, waiting)
        return Attention.new("info", OUTAGE, outage.subject, sentence, next_step)

    def _what(self, outage: _Outage) -> str:
        """``12 of 40 endpoints died at once, all at site fra``."""
        seen, names = outage.first_mono > -math.inf, len(outage.names)
        name, total = next(iter(outage.names)), self._total
        where = ""
        if names == 1:
            total = self._views[name].total
            where = "" if outage.down else f" of {name}"
        if len(outage.addresses) == 1:
            (address,) = outage.addresses
            where = where if names == 1 else f" in {names} names"
            return f"{address}{where} {'died' if seen else 'was dead from the start'}"
        text = f"{outage.endpoints} of {total} endpoints{where} "
        took_s = outage.newest_mono - outage.first_mono if seen else 0.0
        died = "died at once" if took_s <= TOGETHER_S else f"died within {math.ceil(took_s)} s"
        text += died if seen else "were dead from the start"
        site = next(iter(outage.sites)) if len(outage.sites) == 1 else ""
        return f"{text}, all at site {site}" if site else text


def _subjects(name: str, address: str) -> Iterator[str]:
    """By what an outage may be called, best first: by whom it began with, since it can grow."""
    of = f"{address} of {name}"
    return chain((address, of), (f"{of} ({number})" for number in count(2)))


def _basis(view: LoadBalancerView | None) -> tuple[object, ...]:
    """What counts of it here."""
    if view is None:
        return ()
    counts = (view.living, view.total, view.state)
    return (view.deaths, *counts, view.deaths and (view.published, view.families_lost))


def _fate(death: Death, *, was_published: bool) -> Fate:
    if death.published:
        return "still in DNS"
    return "withdrawn" if was_published else "not in DNS"


def _became(outage: _Outage, waiting: _Waiting, limit: str) -> Iterator[str]:
    """``20 withdrawn``, ``6 held (limit 50 % a minute)``; without numbers if all are alike."""
    fates = {
        "withdrawn": outage.fates.get("withdrawn", 0),
        f"held{limit}": waiting.endpoints,
        "still in DNS": outage.fates.get("still in DNS", 0) - waiting.endpoints,
        "not in DNS": outage.fates.get("not in DNS", 0),
        "DNS state unknown": outage.fates.get("DNS state unknown", 0),
    }
    for words, endpoints in fates.items():
        if endpoints > 0:
            yield words if endpoints == outage.endpoints else f"{endpoints} {words}"


def _limit(waiting: _Waiting, settings: Settings) -> str:
    """Which share may leave DNS within what time, where it is the same for all that is held."""
    guard = settings.guard
    shares = {settings.by_name[n].policy.max_withdraw for n in waiting.names}
    if shares != {1.0}:
        return ""
    window = "a minute" if guard.window_s == 60 else f"in {guard.window_s:g} s"
    return f" (limit {guard.max_withdraw_total * 100:g} % {window})"


def _next(outage: _Outage, waiting: _Waiting) -> str:
    if waiting.ids:
        ids, more = waiting.ids[:_APPROVED_MAX], len(waiting.ids) - _APPROVED_MAX
        it = "it" if len(ids) == 1 else "them"
        step = f"dnslbctl approve {' '.join(ids)}, or drop to leave {it}"
        return f"{step}; then {more} more" if more > 0 else step
    names = [*(outage.down or outage.names)]
    return f"dnslbctl why {names[0]}" if len(names) == 1 else "dnslbctl endpoints --state down"
