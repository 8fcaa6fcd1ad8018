"""The leader alerts if a steered name's answers stay wrong, and never for a change of its pools."""

import random
from dataclasses import replace

import pytest
import trio
from trio.testing import MockClock

from dnslb.model.steering import Pool, SteeredName
from dnslb.verify.dns_query import Answer, Records
from tests.daemon.steering.watch_rig import (
    FRA,
    FRA_IP,
    NEW,
    NEW_IP,
    OTHER_IP,
    REFUSED,
    SERVFAIL,
    STEERED,
    TO_OTHER,
    TO_POOL,
    WWW,
    WatchRig,
    rig,
)
from tests.verify.harness import (
    NO_RESPONSE,
    NO_ROUTE,
    NS1,
    NS2,
    ZONE,
    key,
)

__all__ = ["rig"]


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
    rig.query_only_second_server()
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


@pytest.mark.parametrize(("name_count", "queries_max"), [(1, 3), (1000, 300)])
async def test_query_rate_is_bounded(
    autojump_clock: MockClock, rig: WatchRig, name_count: int, queries_max: int
) -> None:
    rig.watch.reconfigure([STEERED._replace(name=f"n{i}.{ZONE}") for i in range(name_count)])
    await trio.sleep(5)
    assert 0 < rig.servers.query_counts[NS1] <= queries_max


async def test_cname_is_followed_to_the_families_that_its_pool_publishes(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rig.publish("new", NEW_IP, "2001:db8::2")
    assert await rig.serve(TO_POOL) == "verified"
    rig.servers.set_records((), key("fra"), servers=(NS2,))
    assert await rig.serve(TO_POOL) == "broken"
    assert f"to its pool {FRA}, but none of the pool's A records" in rig.alert_text()


async def test_server_has_time_to_load_a_pools_new_family(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    await rig.serve(TO_POOL)
    rig.publish("fra", FRA_IP, "2001:db8::1")
    rig.servers.set_records((), key("fra", "AAAA"), servers=(NS2,))
    assert await rig.serve(TO_POOL, 100) == "verified"
    assert await rig.serve(TO_POOL, 40) == "broken"
