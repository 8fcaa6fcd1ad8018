"""Each drained address gets its own advice, however many there are, but they share the queries."""

from dataclasses import replace

import pytest
import trio
from trio.testing import MockClock

from dnslb.control.stop_advice import fetch_stop_advice
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.dns.records import RRsetKey
from tests.daemon.commands.deploy_rig import WEB1, WEB2, DeployRig, alias, leader, site

pytestmark = pytest.mark.slow

DRAINED = [f"198.51.100.{octet}" for octet in range(1, 121)]
REMAINING = [f"203.0.113.{octet}" for octet in range(1, 4)]
SAFE = "safe to stop"


def in_two_sites(label: str, drained: list[str]) -> LoadBalancer:
    lb = site(label, *drained, *REMAINING)
    endpoints = (replace(e, site="fra" if e.address in drained else "ams") for e in lb.endpoints)
    return replace(lb, endpoints=tuple(endpoints))


WWW = in_two_sites("www", DRAINED)
WWW_KEY = RRsetKey(WWW.name, "A")


async def advice_by_address(rig: DeployRig) -> dict[str, str]:
    advice = await fetch_stop_advice(rig.operations)
    return {address: own["sentence"] for address, own in advice.items()}


async def drain_site_and_outlast_ttl(rig: DeployRig) -> None:
    await rig.run("drain", "site:fra", wait=False, is_confirmed=True)
    await trio.sleep(20)


async def test_wait_for_a_large_site_ends_with_the_advice_that_the_views_show(
    autojump_clock: MockClock,
) -> None:
    async with leader(WWW, servers={}) as rig:
        reply = await rig.run("drain", "site:fra", is_confirmed=True)
        assert reply.ok
        assert reply.sentences[-1].endswith(f" more: {SAFE}")
        assert await advice_by_address(rig) == dict.fromkeys(DRAINED, SAFE)


async def test_shared_query_holds_back_only_the_address_that_a_name_server_returns(
    autojump_clock: MockClock,
) -> None:
    async with leader(WWW, servers={}) as rig:
        await drain_site_and_outlast_ttl(rig)
        rig.stale_records[WWW_KEY] = (DRAINED[-1], *REMAINING)
        assert await advice_by_address(rig) == {
            **dict.fromkeys(DRAINED, SAFE),
            DRAINED[-1]: f"do not stop yet: ns1: still returns {DRAINED[-1]} for {WWW.name}",
        }
        assert rig.queries == [WWW_KEY]


async def test_address_with_a_further_name_waits_for_the_query_of_that_name(
    autojump_clock: MockClock,
) -> None:
    api = in_two_sites("api", DRAINED[1:2])
    async with leader(in_two_sites("www", DRAINED[:3]), api, servers={}) as rig:
        await drain_site_and_outlast_ttl(rig)
        rig.stale_records[RRsetKey(api.name, "A")] = (DRAINED[1],)
        advice = await advice_by_address(rig)
        assert [advice[address] == SAFE for address in DRAINED[:3]] == [True, False, True]


async def test_drained_addresses_share_a_passed_check_of_a_cname_but_not_a_failed_one(
    autojump_clock: MockClock,
) -> None:
    async with leader(WWW, alias("app", f"{WWW.name}."), servers={}) as rig:
        await drain_site_and_outlast_ttl(rig)
        assert await advice_by_address(rig) == dict.fromkeys(DRAINED, SAFE)
        assert 0 < len(rig.one_off_checks) < 10
        rig.broken.update(("app", address) for address in REMAINING)
        await trio.sleep(45)
        await advice_by_address(rig)
        await trio.sleep(5)
        (sentence,) = set((await advice_by_address(rig)).values())
        assert sentence.startswith("do not stop: the checks of app.example.org (CNAME) pass on it")


async def test_finished_wait_does_not_replace_a_newer_response_that_contradicts_it(
    autojump_clock: MockClock,
) -> None:
    async def restore_old_zone_and_look() -> None:
        await trio.sleep(8)
        assert rig.one_off_checks
        rig.check_duration_s = 0.01
        rig.stale_records[WWW_KEY] = (WEB1, WEB2)
        await rig.advice()

    async with leader(site("www"), alias("app", f"{WWW.name}.")) as rig:
        rig.check_duration_s = 5.0  # The wait checks the CNAME after its last query.
        async with trio.open_nursery() as nursery:
            nursery.start_soon(restore_old_zone_and_look)
            reply = await rig.run("drain", "web1")
        assert f"do not stop yet: ns1: still returns {WEB1}" in reply.sentences[-1]
