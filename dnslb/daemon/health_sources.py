"""The sources of one instance: which run, what they check, and where their reports go."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import islice

import trio

from dnslb.config.config import Config
from dnslb.daemon import factory
from dnslb.daemon.endpoint_cert_alerts import ExpiringCertificates
from dnslb.decide.balancer import override_of
from dnslb.metrics.families import Checks, Counters
from dnslb.model.decision_settings import Settings
from dnslb.model.health import DOWN, UP, Report
from dnslb.model.loadbalancer import Monitor, MonitorList
from dnslb.model.operator_commands import ANY_SCOPE, OperatorState
from dnslb.net.clock import Clock
from dnslb.net.watchable import Watchable
from dnslb.ports import Alerts, Deliver, MonitorListStore, Source

CHECKS_LATE = "checks-late"
LOOK_S_MAX = 5.0
TOLD_S = 0.1
"""What our check finds makes other agents check, too. After this time their reports are here."""


class Sources:
    """The prober runs while this instance is one of the agents, the receiver and etcd always.

    Each report goes to ``share``, for the other members, and to ``deliver``, for the controller. If
    it has a new failure, all other agents check that endpoint at once."""

    def __init__(
        self,
        config: Config,
        clock: Clock,
        settings: Settings,
        deliver: Deliver,
        share: Callable[[Report], None],
        alerts: Alerts,
        counters: Counters,
        more: Sequence[Source] = (),
    ) -> None:
        self._config = config
        self._clock = clock
        self._settings = settings
        self._deliver = deliver
        self._share = share
        self._doubts = Doubts()
        self._certificates = ExpiringCertificates(alerts)
        self._more = more
        self._monitors: Watchable[MonitorList] = Watchable(settings.monitors)
        self._agents: Watchable[tuple[str, ...]] = Watchable(settings.agents)
        self._store = factory.make_store_source(config, clock, self._agents, alerts, counters)
        self._receiver = factory.make_receiver(config, clock, lambda: self._agents.value, alerts)
        self._opened = [source for source in (self._receiver, self._store) if source is not None]
        self._prober: factory.LocalSource | None = None
        self._prober_scope = trio.CancelScope()
        self._nursery: trio.Nursery | None = None
        self._alerts = alerts
        counters.checks = self._checks

    @property
    def monitor_list(self) -> MonitorListStore | None:
        """The store in which agents find the monitor list if they do not fetch it from us, if there
        is one."""
        return self._store

    async def open(self) -> None:
        """Opens what listens, and files. Raises `TlsError` or `ListenError`."""
        for source in self._opened:
            await source.open()

    async def aclose(self) -> None:
        for source in self._opened:
            with trio.move_on_after(1, shield=True):
                await source.aclose()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs all sources until cancelled or stopped."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            for source in (*self._opened, *self._more):
                nursery.start_soon(source.run, self._pass_on, self._monitors)
            self._fit_prober()
            task_status.started()
            await trio.sleep_forever()

    def stop(self) -> None:
        if self._nursery is not None:
            self._nursery.cancel_scope.cancel()

    def reconfigure(self, settings: Settings) -> None:
        self._settings = settings
        if settings.monitors != self._monitors.value:
            self._monitors.set(settings.monitors)
        if settings.agents != self._agents.value:
            self._agents.set(settings.agents)
        if self._prober is not None:
            self._prober.count_for(settings.report_max_age_s)
        self._fit_prober()

    def void_in_flight(self) -> None:
        """After a long stall of the event loop, checks that were under way do not count."""
        if self._prober is not None:
            self._prober.void_in_flight()

    async def _pass_on(self, report: Report) -> None:
        """`dnslb.ports.Deliver`."""
        self._share(report)
        self._certificates.add_report(report, self._settings.agents)
        if doubted := self._doubts.add_report(report):
            self._doubt(doubted, report.agent)
        # It is on its way to the other members before our own controller begins with it.
        await trio.lowlevel.checkpoint()
        await self._deliver(report)

    def _doubt(self, monitors: Sequence[Monitor], seen_by: str) -> None:
        """The agent ``seen_by`` sees these fail, so all others that can be told check them at
        once. All check their anchors: perhaps it is their own network that fails."""
        anchors = self._settings.anchors
        if self._prober is not None:
            is_ours = seen_by == self._config.instance_id
            self._prober.doubt(anchors if is_ours else (*monitors, *anchors))
        if self._receiver is not None:
            self._receiver.doubt(monitors, seen_by)
            if anchors:
                self._receiver.doubt(anchors, "")

    async def look(self, called: str) -> None:
        """Has the endpoints checked that an operator calls so. Returns when our own checks have
        ended, and the agents that we can tell had time to report."""
        monitors: list[Monitor] = []
        for lb in self._settings.loadbalancers:
            monitors += [one.monitor for one in lb.endpoints if one.is_called(called)]
            await trio.lowlevel.checkpoint()  # there may be thousands
        del monitors[DOUBTS_MAX:]
        if self._receiver is not None:
            self._receiver.recheck(monitors)
        longest_s = max((monitor.timeout_s for monitor in monitors), default=0.0)
        with trio.move_on_after(min(longest_s, LOOK_S_MAX) + TOLD_S):
            if self._prober is not None:
                await self._prober.look(monitors)
            if len(self._settings.agents) > 1:
                await trio.sleep(TOLD_S)

    def recheck_freed(self, before: OperatorState, after: OperatorState) -> None:
        """Where an operator's order has ended, the server may just have come back: our own checks
        and the agents that we can tell look at once. Each member of a cluster does so."""
        if before.overrides is after.overrides:
            return
        names = {lb for lb, _ in before.overrides.keys() - after.overrides}
        freed = [
            endpoint.monitor
            for lb in self._settings.loadbalancers
            if not names.isdisjoint((lb.name, ANY_SCOPE))
            for endpoint in lb.endpoints
            if override_of(before, lb.name, endpoint) and not override_of(after, lb.name, endpoint)
        ]
        if freed and self._prober is not None:
            self._prober.recheck(freed)
        if freed and self._receiver is not None:
            self._receiver.recheck(freed)

    def round_trip_s(self, monitor: Monitor) -> float | None:
        """How long the last check of this instance took; None if it got no answer or did not
        check."""
        return None if self._prober is None else self._prober.round_trip_s(monitor)

    def status(self, monitor: Monitor) -> int:
        """The HTTP status code of that check's answer, if it was good; else 0."""
        return 0 if self._prober is None else self._prober.status(monitor)

    def _fit_prober(self) -> None:
        """Starts or ends the prober as this instance joins or leaves the agents."""
        if self._nursery is None:
            return  # `run` begins with it
        wanted = self._config.instance_id in self._settings.agents
        if wanted and self._prober is None:
            self._prober = factory.make_prober(self._config, self._clock, self._tell_late)
            self._prober.count_for(self._settings.report_max_age_s)
            self._prober_scope = trio.CancelScope()
            self._nursery.start_soon(self._probe, self._prober, self._prober_scope)
        elif not wanted and self._prober is not None:
            self._prober_scope.cancel()
            self._prober = None
            self._tell_late(None)
        if self._prober is not None:
            agents = sorted(self._settings.agents)
            self._prober.share_turns(agents.index(self._config.instance_id), len(agents))

    def _checks(self) -> Checks:
        if (prober := self._prober) is None:
            return Checks()
        return Checks(prober.counts.started, prober.counts.missed, prober.held)

    def _tell_late(self, sentence: str | None) -> None:
        if sentence is None:
            self._alerts.clear(CHECKS_LATE)
            return
        step = (
            "give dnslb more CPU time, set a longer interval, or name a dnslb agent that runs "
            "elsewhere in its place under agents"
        )
        self._alerts.put("warning", CHECKS_LATE, self._config.instance_id, sentence, step)

    async def _probe(self, prober: factory.LocalSource, scope: trio.CancelScope) -> None:
        with scope:
            await prober.run(self._pass_on, self._monitors)


DOUBTS_MAX = 100
"""Of one report. If more fail at once, the regular checks find it as soon."""


class Doubts:
    """Remembers which endpoints each agent saw fail.

    An agent reports its first failed check: its vote is still up, with a message that says why.
    Agents of older releases report only a vote of down.
    """

    def __init__(self) -> None:
        self._last: dict[str, tuple[Report, frozenset[int]]] = {}

    def add_report(self, report: Report) -> list[Monitor]:
        """The monitors that fail for this agent since its last report."""
        last = self._last.get(report.agent)
        if last is not None and _says_the_same(report, last[0]):
            self._last[report.agent] = report, last[1]
            return []
        failing = _failing(report)
        self._last[report.agent] = report, failing
        if last is None or last[0].monitors is not report.monitors:
            return []
        monitors: MonitorList = report.monitors
        return [monitors.monitors[i] for i in islice(sorted(failing - last[1]), DOUBTS_MAX)]


def _says_the_same(one: Report, other: Report) -> bool:
    return (
        one.monitors is other.monitors and one.votes == other.votes and one.reasons == other.reasons
    )


def _failing(report: Report) -> frozenset[int]:
    votes = report.votes
    doubted = [i for i, why in report.reasons.items() if votes[i] == UP and why.kind != "warning"]
    dead = [i for i, vote in enumerate(votes) if vote == DOWN] if DOWN in votes else []
    return frozenset(doubted + dead)
