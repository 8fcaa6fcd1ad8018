"""Runs the steering watch with simulated name servers, provider and state store."""

from collections.abc import Callable
from dataclasses import replace
from unittest.mock import Mock

import pytest
import trio

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.daemon.alerters.steering_watch import SteeringWatch
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.daemon.steering.comparison import RecordComparer
from dnslb.daemon.steering.fact_store import SteeredFactStore
from dnslb.errors import ProviderTemporary, StoreError
from dnslb.incidents.resolution import unresolved_reason
from dnslb.model.state.stored_state import State, StateChange
from dnslb.model.state.tables import RowChange
from dnslb.model.steering import Pool, SteeredName
from dnslb.net.watchable import Watchable
from dnslb.providers.common.call_order import JobQueue
from dnslb.providers.common.service_zone import ServiceRecord, ZoneContents
from dnslb.providers.powerdns import lua
from dnslb.providers.powerdns.steering import PowerDnsSteering
from dnslb.verify.answer_history import AnswerHistory
from dnslb.verify.dns_query import Answer, NameServer, QueryFailure, Question, Records
from dnslb.verify.periodic import DnsVerifier
from dnslb.verify.propagation import PropagationWatcher
from tests.doubles.operations import VERIFIED_ZONE, ep, make_lb_view, make_status
from tests.fake_clock import FakeClock
from tests.verify.harness import (
    NS1,
    NS2,
    ZONE,
    FakeNameServers,
    FakeServerFinder,
    key,
)

WWW, FRA, NEW = (f"{label}.{ZONE}" for label in ("www", "fra", "new"))
FRA_IP, NEW_IP, OTHER_IP = "192.0.2.11", "192.0.2.12", "192.0.2.13"
STEERED = SteeredName(WWW, (Pool(FRA, 90), Pool(NEW, 10)))
TO_POOL = Records(ttl=300, cname=FRA)
TO_OTHER = Records(ttl=60, cname="old.example.org")
SERVFAIL = QueryFailure("returns SERVFAIL", rcode="SERVFAIL", not_serving=True)
REFUSED = QueryFailure("returns REFUSED", rcode="REFUSED", not_serving=True)


class SteeringServers(FakeNameServers):
    """The first server is always right, and the second returns ``answer`` for the steered name."""

    def __init__(self) -> None:
        super().__init__(NS1, NS2)
        self.answer: Callable[[], Answer] = lambda: TO_POOL

    async def query(self, server: NameServer, asked: Question, limit_s: float) -> Answer:
        answer = await super().query(server, asked, limit_s)
        if asked.name in (FRA, NEW):
            return answer
        answer = self.answer() if server == NS2 else TO_POOL
        is_ipv4 = isinstance(answer, Records) and answer.values
        return Records() if is_ipv4 and asked.rtype == "AAAA" else answer


class LuaProvider:
    """A PowerDNS that has the Lua records ``contents`` at www, and can only be read."""

    def __init__(self) -> None:
        self.contents = [lua.cname_content(STEERED)]
        self.other_records: list[ServiceRecord] = []
        self.is_down = False
        self.latency_s = 0.0
        self.read_count = 0

    def steering_zone(self, zone: str) -> PowerDnsSteering:
        return PowerDnsSteering(Mock(spec=["read"], read=self._read), Mock(spec=[]), zone)

    async def _read(self, zone: str, names: list[str]) -> ZoneContents:
        self.read_count += 1
        records = [ServiceRecord(WWW, "LUA", 60, content) for content in self.contents]
        records += self.other_records
        await trio.sleep(self.latency_s)
        if self.is_down:
            raise ProviderTemporary("the API is down")
        return ZoneContents(records, len(records))


class RowsOnlyStore:
    def __init__(self) -> None:
        self.state = State()
        self.is_full = False
        self.commit_count = 0

    async def run(self, publish_state: object) -> None:
        raise AssertionError("the rig loads the state itself")

    async def propose(self, changes: tuple[StateChange, ...]) -> State:
        if self.is_full:
            raise StoreError("the disk is full")
        (change,) = changes
        assert isinstance(change, RowChange)
        self.state = change.apply(self.state)
        self.commit_count += 1
        return self.state


class WatchRig:
    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self.clock = clock = FakeClock()
        self.servers = SteeringServers()
        self.finder = FakeServerFinder(NS1, NS2)
        watcher = PropagationWatcher(self.finder, self.servers, clock, 60.0)
        self._verifiers = {"": DnsVerifier(watcher, self.servers, AnswerHistory(clock), clock)}
        self.status = Watchable(make_status(zones={ZONE: VERIFIED_ZONE}, is_writer=True))
        self.alert_times: list[float] = []
        self.provider = LuaProvider()
        self.queue = JobQueue(2)
        self.store = RowsOnlyStore()
        self.open_severities: set[str] = set()
        self._cancel_scope = trio.CancelScope()
        self.publish("fra", FRA_IP)
        self.publish("new", NEW_IP)
        self.restart()

    def restart(self) -> None:
        """Replace the watch with one that knows only the stored facts."""
        self._cancel_scope.cancel()
        self._cancel_scope = trio.CancelScope()
        self._alerts = ActiveAlerts(float, lambda: self.alert_times.append(trio.current_time()))
        bundles = {"": ProviderBundle(Mock(spec=[]), raw_provider=self.provider)}
        self.watch = SteeringWatch(
            [STEERED],
            self.status,
            self._verifiers,
            self.clock,
            self._alerts,
            comparer=RecordComparer(
                self.status, bundles, lambda _: self.queue.scan_slot(), self.clock
            ),
            facts=SteeredFactStore(self.store, self.clock, lambda: self.status.value.is_writer),
            get_open_severities=lambda _: self.open_severities,
            on_change=lambda: None,
        )
        self.watch.facts.use_stored(self.store.state)
        self._nursery.start_soon(self._run_after_setup, self._cancel_scope)

    async def _run_after_setup(self, cancel_scope: trio.CancelScope) -> None:
        with cancel_scope:
            await trio.sleep(0.1)
            await self.watch.run()

    def query_only_second_server(self) -> None:
        self.finder.result = replace(self.finder.result, servers=(NS2,))

    def publish(self, label: str, *addresses: str) -> None:
        view = make_lb_view(f"{label}.{ZONE}", ep(f"tcp://{FRA_IP}:80"), published=addresses)
        view = replace(view, zone=ZONE)
        lbs = {**self.status.value.loadbalancers, view.name: view}
        self.status.set(replace(self.status.value, loadbalancers=lbs))
        self.servers.set_records(tuple(a for a in addresses if "." in a), key(label))
        self.servers.set_records(tuple(a for a in addresses if ":" in a), key(label, "AAAA"))

    async def serve(self, answer: Answer, seconds: float = 16.0) -> str:
        """Serve this answer for some time, and return the name's state."""
        self.servers.answer = lambda: answer
        await trio.sleep(seconds)
        return self.watch.views[WWW].state

    def alert_text(self, severity: str = "critical") -> str:
        alerts = self._alerts.merge_into(self.status.value).attention
        return "".join(alert.sentence for alert in alerts if alert.severity == severity)

    def keeps_incident_open(self) -> bool:
        status = replace(self.status.value, steered=self.watch.views)
        return bool(unresolved_reason(status, AlertKey(Kind.STEERING, WWW), frozenset()))


@pytest.fixture
async def rig(nursery: trio.Nursery) -> WatchRig:
    return WatchRig(nursery)
