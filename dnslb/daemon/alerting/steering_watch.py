"""Checks the steered names on the leader, and alerts if their answers stay wrong.

Each name is checked at all its name servers once per round. A fault may affect only some answers,
so one good round does not disprove it:

    verified ──a wrong round──▶ unverified ──`ROUNDS` wrong rounds in all──▶ broken

`ROUNDS` consecutive rounds without a wrong answer end either state. The name is then verified if
every server has responded. Otherwise it is unverified, which keeps an incident open.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import plural
from dnslb.model.steering import (
    ServerFinding,
    SteeredName,
    SteeredView,
    SteeringProbe,
    SteeringState,
)
from dnslb.model.views.status import Status
from dnslb.model.views.steered_pools import PoolLookup
from dnslb.net.clock import Clock
from dnslb.ports import Alerts, Observable, Verifier

ROUND_S = 5.0
ROUNDS = 3
WORKERS = 4
"""How many names are checked at once. That leaves half of each server's sockets to other work."""
NAME_PAUSE_S = 0.2
"""A worker's pause after each name, which limits all of them to 20 names per second."""
SERVER_CACHE_S = 20.0
"""How long a withdrawn address still explains an answer: the default of PowerDNS's own caches."""
_UNCHECKED_TEXT = "the leader has not reported a check of this name"


@dataclass(slots=True)
class _NameHistory:
    """What the checks of one steered name have shown."""

    state: SteeringState = "unverified"
    sentence: str = _UNCHECKED_TEXT
    is_established: bool = False
    """Whether the name has worked, or all its pools have been published. Only then can it alert."""
    wrong_rounds: int = 0
    rounds_since_wrong: int = 0
    published_mono: dict[str, float] = field(default_factory=dict)
    """When each recent value was last seen in a pool."""
    address_ttl: int = 0
    cached_until_mono: float = -math.inf
    """When the last answer with ``address_ttl`` expires; only then does a lower TTL replace it."""

    def set_state(self, state: SteeringState, sentence: str) -> None:
        self.state = state
        self.sentence = sentence

    def record_published(self, values: Iterable[str], mono: float) -> None:
        recent = {v: at for v, at in self.published_mono.items() if mono - at < SERVER_CACHE_S}
        self.published_mono = recent | dict.fromkeys(values, mono)

    def record_ttl(self, findings: Sequence[ServerFinding], mono: float) -> None:
        ttl = max(finding.address_ttl for finding in findings)
        if any(finding.outcome == "unknown" for finding in findings):
            ttl = max(ttl, self.address_ttl)
        if ttl >= self.address_ttl or mono > self.cached_until_mono:
            self.address_ttl = ttl
            self.cached_until_mono = mono + ROUND_S + ttl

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
        if unknown := [finding.problem for finding in findings if finding.outcome == "unknown"]:
            self.set_state("unverified", unknown[0])
        else:
            self.set_state("verified", "the name servers' answers lead to its pools")


class SteeringWatch:
    """The background task that watches the steered names.

    ``verifiers`` has the current verifier of each provider. ``on_change`` is called when `views`
    has changed.
    """

    def __init__(
        self,
        names: Sequence[SteeredName],
        status: Observable[Status],
        verifiers: Mapping[str, Verifier],
        clock: Clock,
        alerts: Alerts,
        on_change: Callable[[], None],
    ) -> None:
        self._status = status
        self._verifiers = verifiers
        self._clock = clock
        self._alerts = alerts
        self._on_change = on_change
        self._histories: dict[str, _NameHistory] = {}
        self._reconfigured = trio.Event()
        self.views: Mapping[str, SteeredView] = {}
        self.reconfigure(names)

    def reconfigure(self, names: Sequence[SteeredName]) -> None:
        """Replace the steered names. Those that remain keep their history and their alert."""
        old_histories = self._histories
        self._histories = {s.name: old_histories.get(s.name, _NameHistory()) for s in names}
        for name in old_histories.keys() - self._histories.keys():
            if self.views[name].state == "broken":
                self._alerts.clear(Kind.STEERING, name)
        self.views = {steered.name: self._build_view(steered) for steered in names}
        self._reconfigured.set()

    async def run(self) -> None:
        """Check all names in rounds, until cancelled."""
        while True:
            while not self.views:
                self._reconfigured = trio.Event()
                await self._reconfigured.wait()
            end_mono = self._clock.now().mono + ROUND_S
            names = iter(self.views)
            async with trio.open_nursery() as nursery:
                for _ in range(WORKERS):
                    nursery.start_soon(self._check_names, names)
            await trio.sleep_until(end_mono)

    async def _check_names(self, names: Iterator[str]) -> None:
        for name in names:
            if name in self.views:
                await self._check(self.views[name].steered, self._histories[name])
            if name in self.views:  # A reload may have removed it meanwhile.
                self._publish(self.views[name].steered)
            await trio.sleep(NAME_PAUSE_S)

    async def _check(self, steered: SteeredName, history: _NameHistory) -> None:
        lookup = PoolLookup(self._status.value)
        if steered.fault:
            history.set_state("unverified", f"its table is invalid: {steered.fault}")
        elif lookup.loadbalancers(steered.name):
            history.wrong_rounds = 0
            history.set_state("inactive", "dnslb manages this name as a load balancer")
        elif not self._status.value.is_writer:
            # The count of wrong rounds stays, so that a series of short terms still alerts.
            history.set_state("unverified", _UNCHECKED_TEXT)
        else:
            await self._check_answers(steered, history, lookup)

    async def _check_answers(
        self, steered: SteeredName, history: _NameHistory, lookup: PoolLookup
    ) -> None:
        published = {pool: lookup.published(pool) for pool in steered.pool_names}
        history.record_published(frozenset().union(*published.values()), self._clock.now().mono)
        recent_values = frozenset(history.published_mono)
        probe = SteeringProbe(steered, published, recent_values, history.wrong_rounds > 0)
        findings = await self._query(probe, lookup)
        history.record_ttl(findings, self._clock.now().mono)
        unpublished = [pool.name for pool in steered.used_pools if not published[pool.name]]
        if not unpublished or any(finding.outcome == "explained" for finding in findings):
            history.is_established = True
        if history.is_established:
            history.record_round(findings)
        else:
            history.set_state("unverified", f"waiting for the records of the pool {unpublished[0]}")

    async def _query(self, probe: SteeringProbe, lookup: PoolLookup) -> list[ServerFinding]:
        findings: list[ServerFinding] = []
        for zone in lookup.zones_to_query(probe.steered):
            verifier = self._verifiers.get(zone.provider)
            results = await verifier.check_steering(zone.name, probe) if verifier else ()
            reason = zone.unverified or f"no name server of {zone.name} can be queried"
            findings += results or [ServerFinding("unknown", reason)]
        return findings or [ServerFinding("unknown", "the zone of its pools is not known")]

    def _build_view(self, steered: SteeredName) -> SteeredView:
        history = self._histories[steered.name]
        return SteeredView(steered, history.state, history.sentence, history.address_ttl)

    def _publish(self, steered: SteeredName) -> None:
        name = steered.name
        old_view = self.views[name]
        view = self._build_view(steered)
        if view != old_view:
            self.views = {**self.views, name: view}
            self._on_change()
        if view.state == "broken":
            sentence = f"the name server {view.sentence}"
            self._alerts.put("critical", Kind.STEERING, name, sentence, _next_step(steered))
        elif old_view.state == "broken":
            self._alerts.clear(Kind.STEERING, name)


def _next_step(steered: SteeredName) -> str:
    if steered.is_only_watched:
        return (
            f"check the record of {steered.name} on that server, and the server's log; dnslbctl "
            f"why {steered.name} lists the pools"
        )
    return (
        f"run dnslb steer apply {steered.name} --config FILE to restore the record; if it is up to "
        "date, check that server's log, or return to plain records with dnslb steer undo"
    )
