"""Counts the votes of the agents: which reports are fresh, and what the majority says.

More than half of all configured agents must agree. A silent agent has no vote; it never means
"down" (`safety.md` 4.1, 4.2).
"""

from __future__ import annotations

import re
from collections import Counter, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, reduce
from operator import or_
from typing import NamedTuple

from dnslb.decide.first_failures import FirstFailures, first_failure
from dnslb.model.decision_settings import Settings
from dnslb.model.health import DOWN, UNKNOWN, UP, VOTE_WORDS, Report, Verdict
from dnslb.model.instant import Now
from dnslb.model.loadbalancer import Monitor, MonitorList
from dnslb.model.reason import Reason
from dnslb.model.status import AgentView

SKEW_S_MAX = 10.0
_SKEW_SAMPLES = 32
_ON_THE_WAY_S = 1.0


def fresh_until(report: Report, skew_s: float | None, age_s_max: float) -> float:
    """The monotonic instant at which ``report`` stops counting.

    It is bounded by its arrival, unless it was found in a store, and by the sender's ``Time``,
    corrected by the clock skew, if there is one. Once its agent is cut off, it does not count.
    """
    if report.cut_off:
        return float("-inf")
    by_arrival = report.seen_mono + age_s_max
    if report.sent_wall is None:
        return by_arrival
    if skew_s is not None and abs(skew_s) > SKEW_S_MAX:
        return float("-inf")
    age_s = report.arrived_wall - report.sent_wall - (skew_s or 0.0)
    if report.stored and age_s < -SKEW_S_MAX:
        return float("-inf")
    by_time = report.arrived_mono - age_s + age_s_max
    return by_time if report.stored else min(by_arrival, by_time)


def _seen_mono(report: Report, skew_s: float | None) -> float:
    """When the agent saw this, on our monotonic clock. A report from a store is as old as its
    ``Time`` says."""
    if not report.stored or report.sent_wall is None:
        return report.seen_mono
    age_s = report.arrived_wall - report.sent_wall - (skew_s or 0.0)
    return report.arrived_mono - max(0.0, age_s)


def _follows(report: Report, kept: Report | None) -> bool:
    """Whether a report from a store is at least as new as ``kept``, by their ``Time``. That has
    whole seconds, so by our clock the newer one can look older."""
    return (
        report.stored
        and kept is not None
        and report.sent_wall is not None
        and kept.sent_wall is not None
        and report.sent_wall >= kept.sent_wall
        and report.arrived_mono >= kept.arrived_mono
    )


@dataclass(slots=True)
class _Agent:
    """``proven``: its votes before those that are in doubt until ``doubted_until_mono``.
    ``is_unsure``: the last check of each anchor that it sees has failed, or has no answer yet.
    ``is_back``: it saw no anchor when these began."""

    report: Report | None = None
    seen_mono: float = float("-inf")
    until_mono: float = float("-inf")
    complete_mono: float = float("-inf")
    skews: deque[float] = field(default_factory=lambda: deque(maxlen=_SKEW_SAMPLES))
    fresh: bool = False
    suspect: bool = False
    sees_nothing: bool = False
    blind: bool = False
    votes: bytes = b""
    votes_list: MonitorList | None = None
    is_unsure: bool = False
    is_back: bool = False
    proven: bytes = b""
    doubted_until_mono: float = float("-inf")
    failures: FirstFailures = field(default_factory=FirstFailures)

    @property
    def skew_s(self) -> float | None:
        return min(self.skews) if self.skews else None

    def note_skew(self, sample_s: float) -> None:
        """A report can be late for many reasons. If it arrives before it was sent, the sender's
        clock is ahead; when that is corrected, the older samples are void."""
        if sample_s >= -SKEW_S_MAX and self.skews and min(self.skews) < -SKEW_S_MAX:
            self.skews.clear()
        self.skews.append(sample_s)


_VARYING = re.compile(r"\d{4,}")
"""Errors of the Go program name the port from which it asked. That is another one each time."""


def _without_ports(reason: Reason) -> Reason:
    return reason._replace(detail=_VARYING.sub("", reason.detail))


class VoteDetails(NamedTuple):
    """Who voted what, for the sentences. ``fresh``: of each fresh agent its votes in the order of
    ``monitors``, and its report."""

    monitors: MonitorList
    fresh: tuple[tuple[bytes, Report], ...]

    def failures(self, index: int) -> list[Reason | None]:
        """Return the failure seen by each agent that has tried this monitor; None if it is up."""
        found = [(v[index], _reason(report, self.monitors, index)) for v, report in self.fresh]
        return [
            None if vote == UP else reason
            for vote, reason in found
            if vote != UNKNOWN or (reason is not None and reason.kind == "not-checked")
        ]

    def why_down(self, index: int) -> Reason | None:
        """Return the first reason that an agent gives for voting this monitor down."""
        for votes, report in self.fresh:
            if votes[index] == DOWN and (reason := _reason(report, self.monitors, index)):
                return reason
        return None


class Agents:
    """The newest report of each configured agent and what it is worth at an instant."""

    def __init__(self) -> None:
        self._agents: dict[str, _Agent] = {}
        self._age_s_max = 45.0
        self._monitors = MonitorList()
        self._anchors: tuple[int, ...] = ()
        self._anchors_checked_s = 0.0
        self._no_endpoints: list[int] = []
        self._compared: dict[str, bytes] = {}
        self._refreshed_mono = float("-inf")
        self._reworded: set[Monitor] = set()

    def configure(self, settings: Settings) -> None:
        """Forgets agents that left the configuration, and maps votes to the new monitor list."""
        has_anchors = bool(settings.anchors)
        self._agents = {
            name: self._agents.get(name) or _Agent(blind=has_anchors) for name in settings.agents
        }
        self._age_s_max = settings.report_max_age_s
        if settings.monitors != self._monitors:
            for agent in self._agents.values():
                agent.doubted_until_mono = float("-inf")
        self._monitors = settings.monitors
        self._anchors = tuple(self._monitors.index_of[anchor] for anchor in settings.anchors)
        self._anchors_checked_s = max(
            (a.interval_s + a.fall * a.timeout_s + _ON_THE_WAY_S for a in settings.anchors),
            default=0.0,
        )
        checked = {e.monitor for lb in settings.loadbalancers for e in lb.endpoints if has_anchors}
        self._no_endpoints = [
            self._monitors.index_of[anchor] for anchor in settings.anchors if anchor not in checked
        ]
        for agent in self._agents.values():
            agent.blind = agent.blind and has_anchors
            if agent.report is not None:
                agent.until_mono = fresh_until(agent.report, agent.skew_s, self._age_s_max)
                self._look_at_anchors(agent)

    def add_report(self, report: Report) -> bool:
        """Keeps the report if its agent is configured and no newer one is known; says whether."""
        agent = self._agents.get(report.agent)
        if agent is None:
            return False
        seen_mono = _seen_mono(report, agent.skew_s)
        # Once the agent is heard again, it first repeats its newest report.
        is_back = agent.report is not None and agent.report.cut_off
        if seen_mono < agent.seen_mono and not is_back and not _follows(report, agent.report):
            return False
        if report.sent_wall is not None and not report.stored and report.age_s == 0.0:
            agent.note_skew(report.arrived_wall - report.sent_wall)
        self._note_reworded(agent.report, report)
        agent.failures.add_report(report, seen_mono)
        knows_before = self._anchors and agent.report is not None and not agent.blind
        before = self._votes_of(agent) if knows_before else None
        agent.report, agent.seen_mono = report, max(seen_mono, agent.seen_mono)
        agent.votes_list = None
        agent.until_mono = fresh_until(report, agent.skew_s, self._age_s_max)
        self._look_at_anchors(agent)
        if self._anchors:
            self._doubt(agent, before, report.arrived_mono)
        if report.complete and report.arrived_mono < agent.until_mono and not agent.blind:
            agent.complete_mono = report.arrived_mono
        return True

    def _note_reworded(self, before: Report | None, report: Report) -> None:
        if before is None or before.reasons == report.reasons:
            return
        if before.monitors is not report.monitors:
            return  # The votes against the new list are counted anew.
        for index, reason in report.reasons.items():
            earlier = before.reasons.get(index)
            if earlier == reason or not report.votes[index] == before.votes[index] == DOWN:
                continue
            if earlier is None or _without_ports(earlier) != _without_ports(reason):
                self._reworded.add(report.monitors.monitors[index])

    def first_failure_mono(self, monitor: Monitor) -> float | None:
        """Return the first failed check of a monitor that a majority of the agents sees fail."""
        fresh = (agent.failures for agent in self._agents.values() if agent.fresh)
        return first_failure(fresh, monitor, len(self._agents) // 2 + 1)

    def pop_reworded(self) -> list[int]:
        """Monitors that fail for another reason than at the last call, with the same votes."""
        places = [self._monitors.index_of.get(monitor) for monitor in self._reworded]
        self._reworded.clear()
        return sorted(place for place in places if place is not None)

    def refresh(self, now: Now) -> tuple[list[bytes], list[str]]:
        """The votes that count now, and a sentence for each agent whose reports began or ceased to
        count since the last call."""
        self._refreshed_mono = now.mono
        votes: list[bytes] = []
        turned: list[str] = []
        for name, agent in self._agents.items():
            fresh = agent.report is not None and now.mono < agent.until_mono and not agent.blind
            if fresh != agent.fresh:
                agent.fresh = fresh
                turned.append(_sentence(name, agent))
            if fresh:
                votes.append(self._votes_of(agent))
        self._mark_suspects()
        if any(a.fresh and now.mono < a.doubted_until_mono for a in self._agents.values()):
            votes = self._without_doubted(now)
        return votes, turned

    def _doubt(self, agent: _Agent, before: bytes | None, now_mono: float) -> None:
        """An agent that loses its network can miss an endpoint before it misses its anchors, and
        see an anchor again before the endpoints. ``before``: its last votes; None: it saw no
        anchor."""
        until_mono = now_mono + self._anchors_checked_s
        if before is None:
            agent.proven, agent.is_back = bytes(len(self._monitors)), True
            agent.doubted_until_mono = until_mono
        elif _as_number(self._votes_of(agent), _IS_DOWN) & ~_as_number(before, _IS_DOWN):
            if now_mono >= agent.doubted_until_mono:
                agent.proven, agent.is_back = before, False
            agent.doubted_until_mono = until_mono

    def _without_doubted(self, now: Now) -> list[bytes]:
        """New failures do not count until the anchors were checked since, if another agent sees
        the endpoint live, if the anchors give no answer now, or if they gave none until now."""
        fresh = [agent for agent in self._agents.values() if agent.fresh]
        ups = reduce(or_, (_as_number(agent.votes, _IS_UP) for agent in fresh), 0)
        votes = []
        for agent in fresh:
            doubted = 0
            if now.mono < agent.doubted_until_mono:
                new = _as_number(agent.votes, _IS_DOWN) & ~_as_number(agent.proven, _IS_DOWN)
                doubted = new if agent.is_unsure or agent.is_back else new & ups
            number = int.from_bytes(agent.votes) ^ doubted * (DOWN ^ UNKNOWN)
            votes.append(number.to_bytes(len(agent.votes)))
        return votes

    def _look_at_anchors(self, agent: _Agent) -> None:
        """An agent that reaches none of them would call every endpoint dead. If it has not checked
        them yet, nothing changes: right after a reload nobody has."""
        if self._anchors:
            votes = self._votes_of(agent)
            seen = {votes[index] for index in self._anchors}
            if seen != {UNKNOWN}:
                agent.blind = UP not in seen
            report = agent.report
            agent.is_unsure = report is not None and all(
                votes[index] != UP or _reason(report, self._monitors, index)
                for index in self._anchors
            )

    def _votes_of(self, agent: _Agent) -> bytes:
        """The agent's votes against the list in force, by monitor where its list was another."""
        assert agent.report is not None
        if agent.votes_list is not self._monitors:
            agent.votes = _votes_against(agent.report, self._monitors)
            agent.votes_list = self._monitors
        return agent.votes

    def _mark_suspects(self) -> None:
        """An agent is suspect if it sees everything down while others do not, or is the only one
        that sees most endpoints down: probably its own network is broken."""
        votes = {name: agent.votes for name, agent in self._agents.items() if agent.fresh}
        if votes == self._compared:
            return
        self._compared = votes
        fresh = [agent for agent in self._agents.values() if agent.fresh]
        sees_life = [agent for agent in fresh if UP in agent.votes]
        ups, downs = (_places(votes.values(), table) for table in (_IS_UP, _IS_DOWN))
        for i, agent in enumerate(fresh):
            dead = agent.votes.count(DOWN)
            agent.sees_nothing = bool(sees_life and agent not in sees_life and dead > 1)
            alone = downs[i] & _any_but(ups, i) & ~_any_but(downs, i)
            voted = dead + agent.votes.count(UP)
            agent.suspect = agent.sees_nothing or (dead > 1 and alone.bit_count() * 2 > voted)

    def void_rounds(self) -> None:
        """After a stall of our event loop: full rounds from before do not count any more."""
        for agent in self._agents.values():
            agent.complete_mono = float("-inf")

    def rounds_since(self, since_mono: float) -> int:
        """How many agents have reported a full round of checks at or after this instant."""
        return sum(agent.complete_mono >= since_mono for agent in self._agents.values())

    def next_expiry(self) -> float | None:
        """The earliest instant at which a fresh agent falls silent, or its doubted votes count."""
        fresh = [agent for agent in self._agents.values() if agent.fresh]
        doubts = [agent.doubted_until_mono for agent in fresh]
        pending = [at for at in doubts if at > self._refreshed_mono]
        return min([*(agent.until_mono for agent in fresh), *pending], default=None)

    def views(self) -> tuple[AgentView, ...]:
        return tuple(self._view(name, agent) for name, agent in self._agents.items())

    def _view(self, name: str, agent: _Agent) -> AgentView:
        report = agent.report
        return AgentView(
            name=name,
            fresh=agent.fresh,
            suspect=agent.suspect and agent.fresh,
            seen_mono=report.seen_mono if report else None,
            report=report,
            healthy=self._count_healthy(agent.votes) if agent.fresh else 0,
            skew_s=agent.skew_s,
            sentence=_sentence(name, agent),
            votes=self._votes_of(agent) if agent.fresh else b"",
            is_disregarded=agent.blind or abs(agent.skew_s or 0.0) > SKEW_S_MAX,
        )

    def _count_healthy(self, votes: bytes) -> int:
        """Anchors are not counted, unless they are endpoints, too."""
        return votes.count(UP) - sum(votes[index] == UP for index in self._no_endpoints)

    def count(self, votes: Iterable[bytes]) -> VoteCount:
        """``votes``: as `refresh` returned them."""
        counted = count_votes(votes, len(self._monitors), len(self._agents))
        return replace(counted, details=self.details())

    def details(self) -> VoteDetails:
        """The fresh reports of this moment, as an immutable value."""
        fresh = [(a.votes, a.report) for a in self._agents.values() if a.fresh and a.report]
        return VoteDetails(self._monitors, tuple(fresh))


def _reason(report: Report, monitors: MonitorList, index: int) -> Reason | None:
    """Return the agent's reason for a monitor, given its index in ``monitors``."""
    place: int | None = index
    if report.monitors is not monitors:
        place = report.monitors.index_of.get(monitors.monitors[index])
    return None if place is None else report.reasons.get(place)


def _places(votes: Iterable[bytes], table: bytes) -> list[int]:
    """For each agent a number with a bit set wherever its vote is in ``table``. A loop over ten
    thousand monitors would be too slow."""
    return [_as_number(each, table) for each in votes]


def _as_number(votes: bytes, table: bytes) -> int:
    return int.from_bytes(votes.translate(table))


def _any_but(places: Sequence[int], own: int) -> int:
    others = (place for i, place in enumerate(places) if i != own)
    return reduce(or_, others, 0)


def _votes_against(report: Report, monitors: MonitorList) -> bytes:
    """``report``'s votes in the order of ``monitors``; unknown where it says nothing."""
    if report.monitors is monitors or report.monitors == monitors:
        return report.votes
    theirs = report.monitors.index_of
    places = (theirs.get(monitor) for monitor in monitors.monitors)
    return bytes(UNKNOWN if place is None else report.votes[place] for place in places)


def _sentence(name: str, agent: _Agent) -> str:
    skew = agent.skew_s
    if skew is not None and abs(skew) > SKEW_S_MAX:
        return (
            f"the clock behind {name}'s reports is {abs(skew):.0f} s "
            f"{'behind' if skew > 0 else 'ahead of'} ours, so none of them counts"
        )
    if agent.report is None:
        return f"{name} has not reported yet"
    if agent.blind:
        return f"{name} sees none of its anchors, so it has no vote"
    if not agent.fresh:
        return _why_not_fresh(name, agent.report, agent)
    if agent.suspect:
        what = "sees everything down while others do not"
        if not agent.sees_nothing:
            what = "alone sees most endpoints down, which others see up"
        return f"{name} {what}: {_why_down(agent.report) or 'its own network may be broken'}"
    return f"{name} reports"


def _why_down(report: Report) -> str:
    """What it says of most of its endpoints that are down."""
    said = [one for index, one in report.reasons.items() if report.votes[index] == DOWN]
    return "".join(str(one) for one, _ in Counter(said).most_common(1))


def _why_not_fresh(name: str, report: Report, agent: _Agent) -> str:
    if report.sent_wall is None or agent.until_mono > report.arrived_mono:
        return f"{name} is silent, so it has no vote"
    # Its reports arrive, so "silent" would mislead.
    age_s = report.arrived_wall - report.sent_wall - (agent.skew_s or 0.0)
    when = f"{age_s:.0f} s old when it came" if age_s > 0 else f"dated {-age_s:.0f} s ahead"
    return f"the newest report of {name} was {when}, so it has no vote"


_IS_UP = bytes(vote == UP for vote in range(256))
_IS_DOWN = bytes(vote == DOWN for vote in range(256))
_NOT_ZERO = re.compile(rb"[^\0]")


@dataclass(frozen=True, slots=True)
class VoteCount:
    """Per monitor, in the order of the list: the state (a vote byte) and both counts."""

    states: bytes = b""
    ups: bytes = b""
    downs: bytes = b""
    agents: int = 0
    details: VoteDetails = field(default=VoteDetails(MonitorList(), ()), repr=False, compare=False)

    def verdict(self, index: int) -> Verdict:
        return _verdict(self.states[index], self.ups[index], self.downs[index], self.agents)

    def changed_since(self, older: VoteCount) -> Iterable[int]:
        """Indexes whose state or counts differ; all of them if the monitor list changed."""
        if len(older.states) != len(self.states) or older.agents != self.agents:
            return range(len(self.states))
        if older.ups == self.ups and older.downs == self.downs:
            return ()
        # As numbers, since a loop over ten thousand monitors would be too slow.
        differs = int.from_bytes(self.ups) ^ int.from_bytes(older.ups)
        differs |= int.from_bytes(self.downs) ^ int.from_bytes(older.downs)
        return [found.start() for found in _NOT_ZERO.finditer(differs.to_bytes(len(self.states)))]


@cache
def _verdict(state: int, ups: int, downs: int, agents: int) -> Verdict:
    return Verdict(VOTE_WORDS[state], ups, downs, agents - ups - downs)


@cache
def _by_majority(vote: int, agents: int) -> bytes:
    """Translates the number of agents with this vote to the state that follows from it."""
    return bytes(vote if count * 2 > agents else UNKNOWN for count in range(256))


def count_votes(votes: Iterable[bytes], size: int, agents: int) -> VoteCount:
    """``votes``: those of fresh agents only, each ``size`` bytes. ``agents``: all configured.

    Votes are one byte per monitor, so whole reports are added as big integers: 10,000 endpoints of
    five agents take some hundred microseconds. A byte cannot overflow, since there are fewer than
    100 agents (`settings.AGENTS_MAX`).
    """
    ups = downs = 0
    for one in votes:
        ups += int.from_bytes(one.translate(_IS_UP), "little")
        downs += int.from_bytes(one.translate(_IS_DOWN), "little")
    up_lanes, down_lanes = ups.to_bytes(size, "little"), downs.to_bytes(size, "little")
    up_states = int.from_bytes(up_lanes.translate(_by_majority(UP, agents)), "little")
    down_states = int.from_bytes(down_lanes.translate(_by_majority(DOWN, agents)), "little")
    states = (up_states | down_states).to_bytes(size, "little")
    return VoteCount(states, up_lanes, down_lanes, agents)
