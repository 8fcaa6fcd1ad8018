"""Watches the steered names on the leader, and raises their alerts.

Each name is queried at all its name servers once per round, and its record is compared with the
configuration. It is verified only if both agree. Answers that stay wrong are critical, unless the
name has never been in service. A split that differs from the configured one is a warning.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence

import trio

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.daemon.steering.comparison import RecordComparer
from dnslb.daemon.steering.differences import Difference, find_difference
from dnslb.daemon.steering.fact_store import SteeredFactStore
from dnslb.daemon.steering.name_history import ROUND_S, UNCHECKED_TEXT, NameHistory
from dnslb.model.steering import (
    ServerFinding,
    SteeredName,
    SteeredView,
    SteeringProbe,
    SteeringWrite,
)
from dnslb.model.views.status import ControllerStatus
from dnslb.model.views.steered_pools import PoolLookup
from dnslb.net.clock import Clock
from dnslb.ports import Alerts, Observable, Verifier

WORKERS = 4
"""How many names are checked at once. That leaves half of each server's sockets to other work."""
NAME_PAUSE_S = 0.2
"""A worker's pause after each name, which limits all of them to 20 names per second."""


class SteeringWatch:
    """The background task that watches the steered names.

    ``verifiers`` has the current verifier of each provider. ``on_change`` is called when `views`
    or the rows of ``facts`` have changed. ``get_open_severities`` returns the severities that an
    alert has in open incidents.
    """

    def __init__(
        self,
        names: Sequence[SteeredName],
        status: Observable[ControllerStatus],
        verifiers: Mapping[str, Verifier],
        clock: Clock,
        alerts: Alerts,
        *,
        comparer: RecordComparer,
        facts: SteeredFactStore,
        get_open_severities: Callable[[AlertKey], set[str]],
        on_change: Callable[[], None],
    ) -> None:
        self._status = status
        self._verifiers = verifiers
        self._clock = clock
        self._alerts = alerts
        self._comparer = comparer
        self.facts = facts
        self._get_open_severities = get_open_severities
        self._on_change = on_change
        self._histories: dict[str, NameHistory] = {}
        self._idle_waiter = trio.lowlevel.ParkingLot()
        self.views: Mapping[str, SteeredView] = {}
        self.reconfigure(names)

    def reconfigure(self, names: Sequence[SteeredName]) -> None:
        """Replace the steered names. Those that remain keep their history and their alerts."""
        old_histories = self._histories
        self._histories = {s.name: old_histories.get(s.name, NameHistory()) for s in names}
        for name in old_histories.keys() - self._histories.keys():
            self._alerts.clear(Kind.STEERING, name)
        self._comparer.reconfigure(names)
        self.facts.configured_names = frozenset(self._histories)
        self.views = {s.name: self._build_view(s, self._find_difference(s.name)) for s in names}
        self._idle_waiter.unpark_all()

    def compare_zone_soon(self, zone: str) -> None:
        self._comparer.compare_zone_soon(zone)

    async def record_write(self, write: SteeringWrite) -> None:
        """Handle a write of ``dnslb steer``. Raises `CommandRefused` if it cannot be stored."""
        if comparison := self._comparer.get(write.name):
            comparison.invalidate()
            self._publish(write.name)
        await self.facts.record_write(write)
        self._on_change()

    async def run(self) -> None:
        """Watch all names, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._comparer.run, self._publish)
            nursery.start_soon(self.facts.run)
            while True:
                while not self.views:
                    await self._idle_waiter.park()
                await self._run_round()

    async def _run_round(self) -> None:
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
            self._publish(name)
            await trio.sleep(NAME_PAUSE_S)

    async def _check(self, steered: SteeredName, history: NameHistory) -> None:
        lookup = PoolLookup(self._status.value)
        if steered.fault:
            history.set_state("unverified", f"its table is invalid: {steered.fault}")
        elif lookup.loadbalancers(steered.name):
            history.wrong_rounds = 0
            history.set_state("inactive", "dnslb manages this name as a load balancer")
            self._comparer.forget(steered.name)
            self.facts.put(steered.name, self.facts.get(steered.name))  # It has been in service.
        elif not self._status.value.is_writer:
            # The count of wrong rounds stays, so that a series of short terms still alerts.
            history.set_state("unverified", UNCHECKED_TEXT)
            history.cached_until_mono = math.inf
            self._comparer.forget(steered.name)
        else:
            self._comparer.check_zones(steered, lookup)
            await self._check_answers(steered, history, lookup)

    async def _check_answers(
        self, steered: SteeredName, history: NameHistory, lookup: PoolLookup
    ) -> None:
        name = steered.name
        probe = history.next_probe(steered, lookup, self._clock.now().mono)
        findings = await self._query(probe, lookup)
        has_answered = any(finding.outcome in ("explained", "outdated") for finding in findings)
        if has_answered or self._was_in_service(name, lookup):
            facts = history.record_ttl(self.facts.get(name), findings, self._clock.now())
            self.facts.put(name, facts)
        elif not self._is_unreadable(name):
            # The name is new, or its first read is pending.
            history.wrong_rounds = 0
            history.set_state("unverified", findings[0].problem)
            return
        unpublished = [p.name for p in steered.used_pools if not probe.published_by_pool[p.name]]
        if has_answered or not unpublished:
            history.is_established = True
        if history.is_established:
            history.record_round(findings)
        else:
            history.set_state("unverified", f"waiting for the records of the pool {unpublished[0]}")

    def _was_in_service(self, name: str, lookup: PoolLookup) -> bool:
        comparison = self._comparer.get(name)
        if comparison is None:
            return True  # The operator creates such a record before its table.
        return (
            comparison.has_had_records
            or name in self.facts.rows
            or lookup.is_released(name)
            or "critical" in self._open_severities(name)
        )

    def _open_severities(self, name: str) -> set[str]:
        return self._get_open_severities(AlertKey(Kind.STEERING, name))

    def _is_unreadable(self, name: str) -> bool:
        """Return whether every read has failed, so that the name is not known to be new."""
        comparison = self._comparer.get(name)
        return bool(comparison and comparison.error and comparison.is_applied is None)

    async def _query(self, probe: SteeringProbe, lookup: PoolLookup) -> list[ServerFinding]:
        findings: list[ServerFinding] = []
        for zone in lookup.zones_to_query(probe.steered):
            verifier = self._verifiers.get(zone.provider)
            results = await verifier.check_steering(zone.name, probe) if verifier else ()
            reason = zone.unverified or f"no name server of {zone.name} can be queried"
            findings += results or [ServerFinding("unknown", reason)]
        return findings or [ServerFinding("unknown", "the zone of its pools is not known")]

    def _find_difference(self, name: str) -> Difference | None:
        comparison = self._comparer.get(name)
        history = self._histories[name]
        if comparison is None or history.state == "inactive":
            return None
        lookup = PoolLookup(self._status.value)
        return find_difference(
            comparison,
            history,
            lookup,
            self._clock.now().mono,
            has_incident=bool(self._open_severities(name)),
        )

    def _has_recovered(self, name: str, difference: Difference | None) -> bool:
        """Judge a warning by the provider's record, and a critical alert by the answers."""
        history = self._histories[name]
        severities = self._open_severities(name) or {history.last_severity}
        if severities != {"warning"}:
            return history.is_answering
        comparison = self._comparer.get(name)
        return comparison is None or (bool(comparison.is_applied) and difference is None)

    def _build_view(self, steered: SteeredName, difference: Difference | None) -> SteeredView:
        history = self._histories[steered.name]
        view = SteeredView(
            steered,
            history.state,
            history.sentence,
            address_ttl=self.facts.get(steered.name).address_ttl,
            is_answering=history.is_answering,
            has_recovered=self._has_recovered(steered.name, difference),
        )
        if difference is None:
            return view
        if history.state == "broken":
            return view._replace(sentence=f"{history.sentence}; {difference.sentence}")
        return view._replace(state="unverified", sentence=difference.sentence)

    def _publish(self, name: str) -> None:
        if (old_view := self.views.get(name)) is None:
            return  # A reload has removed the name meanwhile.
        difference = self._find_difference(name)
        view = self._build_view(old_view.steered, difference)
        if view != old_view:
            self.views = {**self.views, name: view}
            self._on_change()
        history = self._histories[name]
        if view.state == "broken":
            history.last_severity = "critical"
            sentence = f"the name server {history.sentence}"
            self._alerts.put("critical", Kind.STEERING, name, sentence, _next_step(view.steered))
        elif difference and difference.is_warning:
            history.last_severity = "warning"
            sentence = f"for {name}, {difference.cause}"
            self._alerts.put("warning", Kind.STEERING, name, sentence, difference.next_step)
        else:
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
