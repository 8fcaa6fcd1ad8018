"""A steered name is verified only while clients are split as its table says."""

from dataclasses import replace

import pytest
import trio
from trio.testing import MockClock

from dnslb.model.steering import Pool, SteeredName
from dnslb.providers.common.call_order import JobRank, Turn
from dnslb.providers.common.service_zone import ServiceRecord
from dnslb.providers.powerdns import lua
from dnslb.verify.dns_query import Records
from tests.daemon.steering.watch_rig import (
    FRA,
    FRA_IP,
    NEW,
    NEW_IP,
    REFUSED,
    SERVFAIL,
    STEERED,
    TO_POOL,
    WWW,
    WatchRig,
    rig,
)
from tests.verify.harness import ZONE

__all__ = ["rig"]

NO_CANARY = SteeredName(WWW, (Pool(FRA, 90), Pool(NEW, 0)))


@pytest.mark.slow
async def test_unapplied_weight_is_unverified_and_later_a_warning(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    assert await rig.serve(TO_POOL) == "verified"
    rig.watch.reconfigure([NO_CANARY])
    assert rig.watch.views[WWW].state == "unverified"
    assert await rig.serve(TO_POOL, 290) == "unverified"
    for text in ("not applied", "steer apply", "reload"):
        assert text in rig.watch.views[WWW].sentence
    assert rig.alert_times == []
    rig.watch.reconfigure([NO_CANARY])
    await rig.serve(TO_POOL)
    assert "not applied" in rig.alert_text("warning")
    rig.provider.contents = [lua.cname_content(NO_CANARY)]
    assert await rig.serve(TO_POOL, 61) == "verified"
    assert not rig.alert_text("warning")
    assert not rig.keeps_incident_open()


@pytest.mark.slow
async def test_equal_record_is_read_rarely_and_an_edit_is_found(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    await rig.serve(TO_POOL)
    rig.provider.contents = [lua.cname_content(NO_CANARY)]
    assert await rig.serve(TO_POOL, 600) == "unverified"
    assert rig.provider.read_count == 2


@pytest.mark.parametrize(("steered", "state"), [(STEERED, "verified"), (NO_CANARY, "unverified")])
async def test_failed_read_changes_nothing(
    autojump_clock: MockClock, rig: WatchRig, steered: SteeredName, state: str
) -> None:
    rig.watch.reconfigure([steered])
    assert await rig.serve(TO_POOL) == state
    view = rig.watch.views[WWW]
    rig.provider.is_down = True
    rig.watch.reconfigure([steered])
    await rig.serve(TO_POOL, 30)
    assert rig.provider.read_count > 1
    assert rig.watch.views[WWW] == view


@pytest.mark.parametrize(("zone", "state"), [(ZONE, "unverified"), ("example.net", "verified")])
async def test_sync_finds_an_edit_in_its_zone(
    autojump_clock: MockClock, rig: WatchRig, zone: str, state: str
) -> None:
    await rig.serve(TO_POOL)
    rig.provider.contents = [lua.cname_content(NO_CANARY)]
    rig.watch.compare_zone_soon(zone)
    assert await rig.serve(TO_POOL, 1) == state


async def test_cname_that_hides_other_records_is_not_applied(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rig.provider.other_records = [ServiceRecord(WWW, "MX", 60, "10 mail.example.org.")]
    assert await rig.serve(TO_POOL) == "unverified"
    assert "steer apply" in rig.watch.views[WWW].sentence
    rig.provider.contents = [lua.address_content(STEERED, "A")]
    assert await rig.serve(Records((FRA_IP,), 60), 61) == "verified"


async def test_unread_record_is_neither_verified_nor_resolved(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rig.provider.is_down = True
    rig.open_severities.add("warning")
    assert await rig.serve(TO_POOL) == "unverified"
    assert "the API is down" in rig.watch.views[WWW].sentence
    assert rig.keeps_incident_open()


async def test_read_that_predates_a_reload_is_discarded(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rig.provider.latency_s = 10
    await trio.sleep(5)
    rig.watch.reconfigure([NO_CANARY])
    assert await rig.serve(TO_POOL, 8) == "unverified"


async def test_read_waits_for_a_failover(autojump_clock: MockClock, rig: WatchRig) -> None:
    turn = Turn(rig.queue)
    rig.queue.rerank(turn, JobRank.FAILOVER)
    async with rig.queue.acquire_slot(turn):
        await trio.sleep(3)
        assert rig.provider.read_count == 0
    assert await rig.serve(TO_POOL) == "verified"


async def test_follower_reads_nothing_and_compares_again_as_the_leader(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    await rig.serve(TO_POOL)
    rig.status.set(replace(rig.status.value, is_writer=False))
    await rig.serve(TO_POOL)
    assert rig.provider.read_count == 1
    rig.provider.contents = [lua.cname_content(NO_CANARY)]
    rig.status.set(replace(rig.status.value, is_writer=True))
    assert await rig.serve(TO_POOL) == "unverified"


async def test_server_that_still_uses_a_pool_without_a_share_is_not_verified(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rig.provider.contents = [lua.cname_content(NO_CANARY)]
    rig.watch.reconfigure([NO_CANARY])
    assert await rig.serve(Records(ttl=60, cname=NEW)) == "unverified"
    assert f"still sends clients to {NEW}" in rig.watch.views[WWW].sentence


async def test_missing_family_warns_while_it_moves_a_share(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rig.provider.contents = [lua.address_content(STEERED, rtype) for rtype in ("A", "AAAA")]
    rig.publish("new", NEW_IP, "2001:db8::2")
    assert await rig.serve(Records((FRA_IP,), 60)) == "unverified"
    assert f"{FRA} publishes no IPv6 address" in rig.alert_text("warning")
    rig.publish("new", NEW_IP)
    assert await rig.serve(Records((FRA_IP,), 60)) == "verified"
    assert not rig.alert_text("warning")


@pytest.mark.slow
async def test_new_name_is_not_applied_and_pages_nobody(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rig.query_only_second_server()
    rig.provider.contents = []
    assert await rig.serve(Records(), 310) == "unverified"
    assert "not applied" in rig.alert_text("warning")
    rig.open_severities.add("warning")
    rig.restart()
    assert await rig.serve(Records(), 30) == "unverified"
    assert "not applied" in rig.alert_text("warning")


@pytest.mark.parametrize(
    "evidence", ["answered", "managed", "released", "incident", "record", "unread", "watched"]
)
async def test_name_that_may_have_been_in_service_pages(
    autojump_clock: MockClock, rig: WatchRig, evidence: str
) -> None:
    rig.query_only_second_server()
    rig.provider.contents = []
    status = rig.status.value
    match evidence:
        case "answered":
            await rig.serve(TO_POOL)
            rig.restart()
        case "managed":
            rig.publish("www")
            await rig.serve(Records())
            rig.status.set(status)
            rig.restart()
        case "released":
            rig.status.set(replace(status, released_names=(WWW,)))
        case "incident":
            rig.open_severities.add("critical")
        case "record":
            rig.provider.contents = ['A "broken("']
        case "unread":
            rig.provider.is_down = True
        case "watched":
            rig.watch.reconfigure([SteeredName(WWW, (Pool(FRA),))])
    assert await rig.serve(Records(), 21) == "broken"


async def test_zone_that_is_found_later_is_compared_too(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    await rig.serve(TO_POOL)
    (zone,) = rig.status.value.zones.values()
    rig.status.set(replace(rig.status.value, zones={zone.name: zone, WWW: replace(zone, name=WWW)}))
    await rig.serve(TO_POOL)
    assert rig.provider.read_count == 2


async def test_warning_becomes_a_page_that_only_correct_answers_end(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rig.watch.reconfigure([NO_CANARY])
    rig.open_severities = {"warning"}
    assert await rig.serve(SERVFAIL) == "broken"
    assert "SERVFAIL" in rig.alert_text("critical")
    rig.open_severities = {"critical"}
    await rig.serve(REFUSED)
    assert rig.keeps_incident_open()
    await rig.serve(TO_POOL)
    assert not rig.keeps_incident_open()
    assert "not applied" in rig.alert_text("warning")


async def test_warning_ends_although_a_name_server_cannot_be_queried(
    autojump_clock: MockClock, rig: WatchRig
) -> None:
    rig.open_severities = {"warning"}
    assert await rig.serve(REFUSED) == "unverified"
    assert not rig.keeps_incident_open()
