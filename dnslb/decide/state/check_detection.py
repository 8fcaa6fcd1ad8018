"""Derives auto-detected checks from the agents' reports (`model.auto_checks`).

A detected check takes effect only once it is stored, so that every leader uses the same one.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from dnslb.decide.balancer import Balancer
from dnslb.decide.events import Commit
from dnslb.decide.phrases import WAY_TO_THE_STORE
from dnslb.decide.state.store import Store
from dnslb.decide.votes import VoteDetails
from dnslb.model.auto_checks import (
    Known,
    Seen,
    Way,
    Ways,
    agreed,
    checked_by,
    is_common,
    is_weaker,
    learn,
    living_by,
    next_step,
    seen_by,
    told,
)
from dnslb.model.decision_settings import Settings
from dnslb.model.instant import Now
from dnslb.model.loadbalancer import HTTP_PROTOCOLS, LoadBalancer
from dnslb.model.reason import Reason
from dnslb.model.stored_state import RecordWays

RELEARN_S = 30.0
"""How long all servers must be down and respond differently before their check is replaced."""
_RETRY_S = 5.0
_NAMES_AT_ONCE = 100
_NAMES_A_SECOND = 500.0


class Note(NamedTuple):
    """A problem with a name's auto-detected check, and the next step for the operator."""

    sentence: str
    step: str


class Learning:
    """Detects which health check suits each name that is configured with bare addresses.

    `look` examines the agents' reports, `propose` commits newly detected checks, and `adopt` puts
    the stored result into effect. A check is replaced automatically only by one that is not weaker.
    """

    def __init__(self) -> None:
        # The stored checks, by name.
        self.in_force: Ways = {}
        # The current problem of each name that has one.
        self.notes: dict[str, Note] = {}
        # The names whose entry in ``notes`` changed; the status builder clears this set.
        self.renoted: set[str] = set()
        # The load balancers whose detection is incomplete.
        self._open: dict[str, LoadBalancer] = {}
        self._configured: frozenset[str] = frozenset()
        self._quorum = 1
        # Detected checks that are not stored yet.
        self._news: dict[str, Known] = {}
        # The candidate check of each name whose responses changed, and when it was first seen.
        self._turning: dict[str, tuple[Way, float]] = {}
        self._ticket: int | None = None
        self._not_before_mono = float("-inf")
        self._proposed: dict[str, Known | None] = {}
        # Why the last commit failed; "" if it succeeded.
        self._refusal = ""
        self._heard: list[tuple[bytes, Mapping[int, Reason]]] = []

    def configure(self, settings: Settings) -> None:
        """Use new settings, which must already include the stored checks."""
        lbs = [lb for lb in settings.loadbalancers if lb.visits.servers]
        self._configured = frozenset(lb.name for lb in lbs)
        self._open = {
            lb.name: lb
            for lb in lbs
            if lb.name not in self.in_force or lb.visits.asked or lb.visits.unseen
        }
        self._quorum = settings.quorum
        self._heard = []
        self._turning = {n: way for n, way in self._turning.items() if n in self._configured}
        self._news.clear()
        for name in self.notes.keys() - self._configured:
            self._note(name, None)

    def adopt(self, ways: Ways) -> bool:
        """Put the stored checks into effect, and return whether they changed."""
        before, self.in_force = self.in_force, ways
        return ways != before

    def look(
        self,
        balancers: Mapping[str, Balancer],
        evaluated: Iterable[str],
        details: VoteDetails,
        now: Now,
    ) -> None:
        """Detect checks from the current reports, and update ``notes``.

        ``evaluated`` has the names whose health may have changed.
        """
        if not self._configured:
            return
        names = self._configured.intersection(evaluated)
        heard = [(votes, report.reasons) for votes, report in details.fresh]
        if heard != self._heard:
            self._heard = heard
            names = names.union(self._open)
        for name in sorted(names.union(self._turning)):
            note = self._look_at(balancers[name], details, now)
            if name in self._news and self._refusal:
                text = f"cannot save the auto-detected check of {name}"
                note = Note(f"{text}, so DNS is unchanged: {self._refusal}", WAY_TO_THE_STORE)
            self._note(name, note)

    def _note(self, name: str, note: Note | None) -> None:
        if note == self.notes.get(name):
            return
        self.renoted.add(name)
        if note is None:
            del self.notes[name]
        else:
            self.notes[name] = note

    def _look_at(self, balancer: Balancer, details: VoteDetails, now: Now) -> Note | None:
        """Run detection for one load balancer, and return its problem, if it has one."""
        lb = balancer.lb
        known = self.in_force.get(lb.name)
        if known is None or known.way.protocol == "tcp":
            seen = self._seen(lb, details)
            way = learn(seen)
            # An ACME client can listen on port 80 for a few seconds, even on a mail server.
            is_new = known is None and lb.name in self.notes
            is_brief = way is not None and way.protocol == "http" and is_new
            if not self._lasts(lb.name, way if is_brief else None, now) and is_brief:
                text = (
                    f"the servers of {lb.name} started to respond over HTTP; DNS is unchanged until"
                )
                return Note(f"{text} that has lasted for {RELEARN_S:g} s", "no action needed")
            if way is not None and (known is None or way.protocol != "tcp"):
                self._news[lb.name] = _by(way, seen)
            elif known is not None:
                self._note_living(balancer, known)
            if way is not None and way.protocol != "tcp":
                return None
            return _unclear(lb.name, seen, known)
        if balancer.living:
            self._turning.pop(lb.name, None)
            self._note_living(balancer, known)
            return _unseen(balancer, details)
        if lb.visits.asked:
            self._learn_again(lb, known.way, self._seen(lb, details), now)
        return _weaker(lb, known.way, details)

    def _note_living(self, balancer: Balancer, known: Known) -> None:
        """Record the addresses that have passed their check for the first time."""
        alive = [a for a in balancer.lb.visits.unseen if balancer.dampers[a].state == "up"]
        if alive:
            lived = tuple(sorted({*known.lived, *alive}))
            self._news[balancer.lb.name] = known._replace(lived=lived)

    def _seen(self, lb: LoadBalancer, details: VoteDetails) -> list[Seen]:
        """Return each server's HTTP responses, or [] until a quorum has checked them all."""
        found = []
        for one in (*lb.visits.checks, *lb.visits.asked):
            if one.monitor.protocol in HTTP_PROTOCOLS:
                failures = details.failures(details.monitors.index_of[one.monitor])
                seen = agreed([seen_by(one, why) for why in failures], self._quorum)
                if seen is None:
                    return []
                found.append(seen)
        return found

    def _learn_again(self, lb: LoadBalancer, old: Way, seen: list[Seen], now: Now) -> None:
        """Replace a name's check once all servers have consistently responded in a new way."""
        way = learn(seen)
        if way is None or is_weaker(way, old) or not is_common(way, seen):
            self._turning.pop(lb.name, None)
            return
        if self._lasts(lb.name, way, now):
            self._news[lb.name] = _by(way, seen)

    def _lasts(self, name: str, way: Way | None, now: Now) -> bool:
        """Return whether detection has given the same new check for at least `RELEARN_S`."""
        if way is None:
            self._turning.pop(name, None)
            return False
        if self._turning.get(name, (None, 0.0))[0] != way:
            self._turning[name] = way, now.mono
        return now.mono >= self._turning[name][1] + RELEARN_S

    def next_due(self, now: Now) -> float | None:
        """Return when a candidate check has lasted long enough, or a commit may be retried."""
        due = [since_mono + RELEARN_S for _, since_mono in self._turning.values()]
        due.append(self._not_before_mono)
        return min((at for at in due if at > now.mono), default=None)

    def take(self) -> Ways:
        """Return all checks including the new ones, for a dry run, which stores nothing."""
        news, self._news = self._news, {}
        return {**self.in_force, **news}

    def propose(self, store: Store, now: Now) -> list[Commit]:
        """Return a commit that stores new checks and removes unconfigured names."""
        if self._ticket is not None or now.mono < self._not_before_mono:
            return []
        changes: dict[str, Known | None] = {
            name: known for name, known in self._news.items() if self.in_force.get(name) != known
        }
        changes |= dict.fromkeys(self.in_force.keys() - self._configured)
        self._news.clear()
        if not changes:
            return []
        commit = store.propose_alone(RecordWays(changes))
        self._ticket, self._proposed = commit.ticket, changes
        # Limit the rate: each commit rebuilds the settings, which is slow with thousands of names.
        many = max(0, len(self._configured) - _NAMES_AT_ONCE)
        self._not_before_mono = now.mono + many / _NAMES_A_SECOND
        return [commit]

    def committed(self, ticket: int) -> dict[str, str]:
        """Handle a successful commit; if it was ours, describe each name's changed check."""
        if self._ticket != ticket:
            return {}
        self._ticket, self._refusal = None, ""
        changes, self._proposed = self._proposed, {}
        return {
            name: checked_by(name, known.way)
            for name, known in changes.items()
            if known is not None
            and (name not in self.in_force or self.in_force[name].way != known.way)
        }

    def failed(self, ticket: int, sentence: str, now: Now) -> bool:
        """Handle a failed commit, and return whether it was ours; ours is retried after a delay."""
        if self._ticket != ticket:
            return False
        self._ticket, self._refusal, self._heard = None, sentence, []
        self._not_before_mono = now.mono + _RETRY_S
        return True


def _by(way: Way, seen: Iterable[Seen]) -> Known:
    lived = {one.host for one in living_by(way.protocol, seen)}
    return Known(way, tuple(sorted(lived)))


def _unclear(name: str, seen: list[Seen], known: Known | None) -> Note | None:
    """Return the problem for a name whose servers return no page that could be checked."""
    if not seen:
        return None
    stays = "DNS is unchanged" if known is None else "only the TCP ports are checked"
    return Note(f"{told(name, seen)}; meanwhile {stays}", next_step(seen))


def _unseen(balancer: Balancer, details: VoteDetails) -> Note | None:
    """Return the problem for a name where some servers have never passed their check."""
    lb = balancer.lb
    failing: dict[str, Reason] = {}
    for one in lb.visits.checks:
        why = details.why_down(details.monitors.index_of[one.monitor])
        if why and one.address in lb.visits.unseen and one.address not in balancer.living:
            failing.setdefault(one.address, why)
    if not failing:
        return None
    address, why = next(iter(failing.items()))
    others = f" and {len(failing) - 1} more" if len(failing) > 1 else ""
    return Note(
        f"{address}{others} never passed the health check of {lb.name} ({why}), so its health "
        "is unknown and its record is unchanged",
        f"fix the server, or run dnslbctl drain {address} --lb {lb.name} --reason down",
    )


def _weaker(lb: LoadBalancer, way: Way, details: VoteDetails) -> Note | None:
    """Return the problem for a name whose servers all respond but fail their check.

    The new response may be intentional, so the operator is asked to accept it.
    """
    pages = [one for one in lb.visits.checks if one.monitor.protocol == way.protocol]
    why = [details.why_down(details.monitors.index_of[one.monitor]) for one in pages]
    seen = list(map(seen_by, pages, why))
    if not all(why) or not all(one.lives for one in seen):
        return None
    answers = ", ".join(dict.fromkeys(str(one) for one in seen))
    return Note(
        f"all servers of {lb.name} respond ({answers}), but no longer as the auto-detected "
        "check expects",
        f"if that response is correct, run dnslbctl learn {lb.name}",
    )
