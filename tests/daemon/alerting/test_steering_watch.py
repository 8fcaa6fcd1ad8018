"""The leader alerts if a steered name's answers stay wrong, and never for a change of its pools."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import replace

import pytest
import trio
from trio.testing import MockClock

from dnslb.alerts.recovery import may_still_be_true
from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.daemon.alerting.registry import ActiveAlerts
from dnslb.daemon.alerting.steering_watch import SteeringWatch
from dnslb.model.steering import Pool, SteeredName
from dnslb.net.watchable import Watchable
from dnslb.verify.answer_history import AnswerHistory
from dnslb.verify.dns_query import Answer, NameServer, QueryFailure, Question, Records
from dnslb.verify.periodic import DnsVerifier
from dnslb.verify.propagation import PropagationWatcher
from tests.doubles.operations import VERIFIED_ZONE, ep, make_lb_view, make_status
from tests.fake_clock import FakeClock
from tests.verify.harness import (
    NO_RESPONSE,
    NO_ROUTE,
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


class WatchRig:
    def __init__(self) -> None:
        clock = FakeClock()
        self.servers = SteeringServers()
        self.finder = FakeServerFinder(NS1, NS2)
        watcher = PropagationWatcher(self.finder, self.servers, clock, 60.0)
        verifiers = {"": DnsVerifier(watcher, self.servers, AnswerHistory(clock), clock)}
        self.status = Watchable(make_status(zones={ZONE: VERIFIED_ZONE}, is_writer=True))
        self.alert_times: list[float] = []
        self._alerts = ActiveAlerts(float, lambda: self.alert_times.append(trio.current_time()))
        self.watch = SteeringWatch(
            [STEERED], self.status, verifiers, clock, self._alerts, lambda: None
        )
        self.publish("fra", FRA_IP)
        self.publish("new", NEW_IP)

    def publish(self, label: str, *addresses: str) -> None:
        view = make_lb_view(f"{label}.{ZONE}", ep(f"tcp://{FRA_IP}:80"), published=addresses)
        lbs = {**self.status.value.loadbalancers, view.name: view}
        self.status.set(replace(self.status.value, loadbalancers=lbs))
        self.servers.set_records(tuple(a for a in addresses if "." in a), key(label))
        self.servers.set_records(tuple(a for a in addresses if ":" in a), key(label, "AAAA"))

    async def serve(self, answer: Answer, seconds: float = 16.0) -> str:
        """Serve this answer for some time, and return the name's state."""
        self.servers.answer = lambda: answer
        await trio.sleep(seconds)
        return self.watch.views[WWW].state

    def alert_text(self) -> str:
        alerts = self._alerts.merge_into(self.status.value).attention
        return "".join(alert.sentence for alert in alerts if alert.severity == "critical")

    def keeps_incident_open(self) -> bool:
        status = replace(self.status.value, steered=self.watch.views)
        return may_still_be_true(status, AlertKey(Kind.STEERING, WWW), frozenset())


@pytest.fixture
async def rig(nursery: trio.Nursery) -> WatchRig:
    watch_rig = WatchRig()

    async def run_after_setup() -> None:
        await trio.sleep(0.1)
        await watch_rig.watch.run()

    nursery.start_soon(run_after_setup)
    return watch_rig


@pytest.mark.parametrize(
    ("answer", "text"),
    [
        (SERVFAIL, "returns SERVFAIL"),
        (Records(), "returns no records"),
        (TO_OTHER, "returns a CNAME"),
        (Records((FRA_IP, OTHER_IP), 60), f"returns {OTHER_IP} for"),
    ],
)
async def test_wrong_answer_alerts_only_if_it_persists(
    autojump_clock: MockClock, rig: WatchRig, answer: Answer, text: str
) -> None:
    assert await rig.serve(answer, 8) == "unverified"
    assert await rig.serve(TO_POOL) == "verified"
    assert rig.alert_times == []
    assert await rig.serve(answer) == "broken"
    assert f"{NS2} {text}" in rig.alert_text()
    assert await rig.serve(TO_POOL) == "verified"
    assert not rig.alert_text()


@pytest.mark.parametrize(
    ("answer", "state", "ttl"),
    [
        (Records(ttl=300, cname=NEW.upper()), "verified", 0),
        (Records((FRA_IP, NEW_IP), 300), "verified", 300),
        (NO_ROUTE, "verified", 0),
        (NO_RESPONSE, "unverified", 0),
        (REFUSED, "unverified", 0),
    ],
)
async def test_explained_or_missing_response_is_no_alert(
    autojump_clock: MockClock, rig: WatchRig, answer: Answer, state: str, ttl: int
) -> None:
    assert await rig.serve(answer, 60) == state
    assert rig.watch.views[WWW].address_ttl == ttl
    assert rig.alert_times == []


async def test_empty_family_is_wrong_only_if_every_pool_has_it(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rig.publish("fra", FRA_IP, "2001:db8::1")
    assert await rig.serve(Records((NEW_IP,), 60)) == "verified"
    rig.publish("new", NEW_IP, "2001:db8::2")
    assert await rig.serve(Records((NEW_IP,), 60)) == "broken"
    assert "no AAAA records" in rig.alert_text()


async def test_fault_in_a_tenth_of_the_answers_is_one_lasting_alert(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rng = random.Random(1)
    rig.servers.answer = lambda: TO_OTHER if rng.random() < 0.1 else TO_POOL
    await trio.sleep(90)
    assert len(rig.alert_times) == 1


async def test_lagging_server_is_judged_by_its_own_copy_of_the_pools(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rig.servers.set_records((OTHER_IP,), key("fra"), servers=(NS2,))
    assert await rig.serve(Records((OTHER_IP,), 60), 40) == "verified"


async def test_withdrawn_address_may_outlast_only_the_servers_own_cache(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    await rig.serve(TO_POOL, 1)
    rig.publish("fra", OTHER_IP)
    await rig.serve(Records((FRA_IP,), 60), 20)
    assert rig.alert_times == []
    assert await rig.serve(Records((FRA_IP,), 60)) == "broken"


async def test_new_name_alerts_only_once_its_pools_are_published(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rig.finder.result = replace(rig.finder.result, servers=(NS2,))
    rig.publish("new")
    assert await rig.serve(Records(), 30) == "unverified"
    rig.publish("new", NEW_IP)
    assert await rig.serve(Records()) == "broken"


async def test_unpublished_pool_does_not_hide_a_fault_of_a_working_name(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rig.publish("new")
    assert await rig.serve(TO_POOL) == "verified"
    assert await rig.serve(Records()) == "broken"


async def test_unreachable_server_is_no_recovery(autojump_clock: MockClock, rig: WatchRig) -> None:
    await rig.serve(SERVFAIL)
    await rig.serve(NO_RESPONSE)
    assert rig.keeps_incident_open()
    await rig.serve(TO_POOL)
    assert not rig.keeps_incident_open()


async def test_reload_keeps_the_alert_until_the_name_is_removed(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    await rig.serve(SERVFAIL)
    rig.watch.reconfigure([SteeredName(WWW, (Pool(FRA, 1), Pool(NEW, 1)))])
    await rig.serve(SERVFAIL)
    assert len(rig.alert_times) == 1
    rig.watch.reconfigure([])
    assert not rig.alert_text()
    assert not rig.keeps_incident_open()


async def test_followers_and_load_balancers_are_not_checked(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rig.status.set(replace(rig.status.value, is_writer=False))
    assert await rig.serve(SERVFAIL) == "unverified"
    rig.status.set(replace(rig.status.value, is_writer=True))
    rig.publish("www", OTHER_IP)
    assert await rig.serve(SERVFAIL) == "inactive"
    assert rig.servers.queries == []


async def test_lowered_ttl_counts_until_the_old_answers_expire(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    await rig.serve(Records((FRA_IP,), 100))
    await rig.serve(TO_POOL, 99)
    assert rig.watch.views[WWW].address_ttl == 100
    await rig.serve(TO_POOL)
    assert rig.watch.views[WWW].address_ttl == 0


@pytest.mark.parametrize(("name_count", "queries_max"), [(1, 2), (1000, 200)])
async def test_query_rate_is_bounded(
    autojump_clock: MockClock, rig: WatchRig, name_count: int, queries_max: int
) -> None:
    rig.watch.reconfigure([STEERED._replace(name=f"n{i}.{ZONE}") for i in range(name_count)])
    await trio.sleep(5)
    assert 0 < rig.servers.query_counts[NS1] <= queries_max
