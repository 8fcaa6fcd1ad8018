"""Judges a steered name by its name servers' answers over time. No I/O.

A fault may affect only some answers, so one good round does not disprove it:

    verified ──a wrong round──▶ unverified ──`ROUNDS` wrong rounds in all──▶ broken

`ROUNDS` consecutive rounds without a wrong answer end either state. The name is then verified if
every server has responded. Otherwise it is unverified, which keeps an incident open.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from dnslb.api.text import plural
from dnslb.model.cname import MANAGED_RTYPES
from dnslb.model.current_time import Now
from dnslb.model.steered_facts import SteeredFacts
from dnslb.model.steering import ServerFinding, SteeredName, SteeringProbe, SteeringState
from dnslb.model.views.steered_pools import PoolLookup

ROUND_S = 5.0
ROUNDS = 3
SERVER_CACHE_S = 20.0
"""How long a withdrawn address still explains an answer: the default of PowerDNS's own caches."""
NEW_RRSET_S = 120.0
"""How long a name server may lack a record type that a pool has begun to publish."""
UNCHECKED_TEXT = "the leader has not reported a check of this name"


@dataclass(slots=True)
class NameHistory:
    """The results of the queries for one steered name."""

    state: SteeringState = "unverified"
    sentence: str = UNCHECKED_TEXT
    is_answering: bool = False
    """See `dnslb.model.steering.SteeredView.is_answering`."""
    is_established: bool = False
    """Whether the name has worked, or all its pools have been published. Only then can it alert."""
    last_severity: str = ""
    """That of the last alert that this process has raised for the name."""
    wrong_rounds: int = 0
    rounds_since_wrong: int = 0
    published_mono: dict[str, float] = field(default_factory=dict)
    """When each recent value was last seen in a pool."""
    absent_mono: dict[tuple[str, str], float] = field(default_factory=dict)
    """When each pool was last seen without each record type, if that was recently."""
    cached_until_mono: float = math.inf
    """When the last answer with the stored TTL expires; infinite if another leader has seen it."""

    def set_state(self, state: SteeringState, sentence: str) -> None:
        self.state = state
        self.sentence = sentence
        self.is_answering = state == "verified"

    def next_probe(self, steered: SteeredName, lookup: PoolLookup, mono: float) -> SteeringProbe:
        """Record what the pools publish now, and return what the next answers are judged by."""
        self.published_mono = {
            value: at for value, at in self.published_mono.items() if mono - at < SERVER_CACHE_S
        }
        self.absent_mono = {
            key: at for key, at in self.absent_mono.items() if mono - at < NEW_RRSET_S
        }
        published = {pool: lookup.published(pool) for pool in steered.pool_names}
        for pool in filter(lookup.is_read, steered.pool_names):
            self.published_mono |= dict.fromkeys(published[pool], mono)
            for rtype in set(MANAGED_RTYPES) - lookup.published_rtypes(pool):
                self.absent_mono[pool, rtype] = mono
        return SteeringProbe(
            steered,
            published,
            recent_values=frozenset(self.published_mono),
            is_thorough=self.wrong_rounds > 0,
            unsettled_rrsets=frozenset(self.absent_mono),
        )

    def record_ttl(
        self, facts: SteeredFacts, findings: Sequence[ServerFinding], now: Now
    ) -> SteeredFacts:
        """Return ``facts`` with the TTL that drains must now wait for.

        A lower TTL counts once the old answers have expired. It counts at once if ``dnslb steer``
        has reported the old record, because only that record's addresses then need to wait.
        """
        old_ttl = facts.address_ttl
        ttl = max(finding.address_ttl for finding in findings)
        if any(finding.outcome == "unknown" for finding in findings):
            ttl = max(ttl, old_ttl)
        if ttl < old_ttl:
            self.cached_until_mono = min(self.cached_until_mono, now.mono + old_ttl)
            remaining_s = self.cached_until_mono - now.mono
            reported = [record for record in facts.replaced if record.ttl == old_ttl]
            if remaining_s > 0 and not reported:
                return facts
            for record in reported:
                facts = facts.with_replaced(replace(record, until_wall=now.wall + remaining_s))
        self.cached_until_mono = now.mono + ROUND_S + ttl
        return replace(facts, address_ttl=ttl)

    def record_round(self, findings: Sequence[ServerFinding]) -> None:
        if wrong := [finding.problem for finding in findings if finding.outcome == "wrong"]:
            self.wrong_rounds += 1
            self.rounds_since_wrong = 0
            text = wrong[0]
            if len(findings) > 1:
                text += f" ({len(wrong)} of {plural(len(findings), 'name server')} affected)"
            self.set_state("broken" if self.wrong_rounds >= ROUNDS else "unverified", text)
            return
        self.rounds_since_wrong += 1
        if self.wrong_rounds and self.rounds_since_wrong < ROUNDS:
            return
        self.wrong_rounds = 0
        if problems := [finding.problem for finding in findings if finding.outcome != "explained"]:
            self.set_state("unverified", problems[0])
            self.is_answering = all(finding.outcome != "unknown" for finding in findings)
        else:
            self.set_state("verified", "the name servers' answers lead to its pools")
