"""A drain waits for every record that leads to the machine, and is judged again at its end."""

from typing import Any

import pytest
import trio
from trio.testing import MockClock

from dnslb.decide.selection.fallback_hold import RECHECK_S
from dnslb.model.steering import Pool, SteeredName, SteeredView
from dnslb.net.dns.name_watcher import LookupResult
from tests.daemon.commands.deploy_rig import MAIL1, MAIL2, SERVERS, WEB1, WEB2, alias, leader, site

WWW = site("www")
MAIL = site("mail", MAIL1, MAIL2, ttl=300)
REDUCED_MAIL = site("mail", MAIL2, ttl=300)
WITHOUT_MAIL1 = {address: server for address, server in SERVERS.items() if address != MAIL1}
HOST1, HOST2 = "web1.example.net.", "web2.example.net."
APP = alias("app", HOST1, HOST2)
LOOKUPS = {HOST1: LookupResult((WEB1,)), HOST2: LookupResult((WEB2,))}
STILL_CACHED = "resolvers may cache the address for another"


@pytest.mark.parametrize("servers", [SERVERS, WITHOUT_MAIL1], ids=["unlisted", "removed"])
async def test_drain_by_name_waits_for_an_address_in_a_name_that_the_server_has_left(
    autojump_clock: MockClock, servers: dict[str, str]
) -> None:
    async with leader(WWW, MAIL) as rig:
        rig.load(WWW, REDUCED_MAIL, servers=servers)
        assert STILL_CACHED in (await rig.run("drain", "web1")).sentences[-1]
        assert (await rig.advice()).startswith("safe to stop in 5m")


@pytest.mark.parametrize(
    ("subject", "options"), [(WEB1, {}), ("web1:80", {}), ("web1", {"lb": WWW.name})]
)
async def test_narrower_drain_does_not_wait_for_the_servers_other_addresses(
    autojump_clock: MockClock, subject: str, options: dict[str, Any]
) -> None:
    async with leader(WWW, MAIL) as rig:
        rig.load(WWW, REDUCED_MAIL, servers=WITHOUT_MAIL1)
        reply = await rig.run("drain", subject, **options)
    assert reply.ok
    assert not reply.sentences[-1].endswith("safe to stop")


async def test_another_servers_removed_address_does_not_delay_a_drain(
    autojump_clock: MockClock,
) -> None:
    servers = {WEB1: "web1", WEB2: "web2"}
    async with leader(WWW, MAIL, servers=servers | {MAIL1: "web1"}) as rig:
        rig.load(WWW, REDUCED_MAIL, servers=servers)
        assert (await rig.run("drain", "web2")).sentences[-1] == "web2: safe to stop"


@pytest.mark.parametrize("name", ["web1", "app1"])
async def test_next_leader_knows_the_last_owner_also_after_a_rename(
    autojump_clock: MockClock, name: str
) -> None:
    async with leader(WWW, MAIL) as first:
        assert first.sim.state.address_owners.keys() == SERVERS.keys()
    async with leader(WWW, REDUCED_MAIL, servers=WITHOUT_MAIL1 | {WEB1: name}, after=first) as rig:
        assert STILL_CACHED in (await rig.run("drain", name)).sentences[-1]


@pytest.mark.slow
async def test_last_owner_is_stored_for_as_long_as_the_address_may_be_cached(
    autojump_clock: MockClock,
) -> None:
    async with leader(site("mail", MAIL1, MAIL2)) as rig:
        rig.load(site("mail", MAIL2), servers=WITHOUT_MAIL1)
        await trio.sleep(500)
        assert MAIL1 in rig.sim.state.address_owners
        await trio.sleep(250)
        assert rig.sim.state.address_owners.keys() == WITHOUT_MAIL1.keys()


async def test_owners_are_saved_when_the_store_recovers(autojump_clock: MockClock) -> None:
    async with leader(WWW, servers=WITHOUT_MAIL1) as rig:
        rig.store_error = "the disk is full"
        rig.load(WWW)
        await trio.sleep(1)
        rig.store_error = ""
        await trio.sleep(10)
        assert rig.sim.state.address_owners[MAIL1].server == "web1"


async def test_released_name_with_another_address_of_the_server_fails_the_wait(
    autojump_clock: MockClock,
) -> None:
    async with leader(WWW, MAIL) as rig:
        rig.load(WWW)
        reply = await rig.run("drain", "web1")
    assert not reply.ok
    assert f"{MAIL1} is still in DNS for {MAIL.name}" in reply.sentences[-1]


async def test_timeout_names_the_other_record_that_is_still_in_dns(
    autojump_clock: MockClock,
) -> None:
    async with leader(WWW, MAIL) as rig:
        assert (await rig.run("drain", "web1", lb=WWW.name)).ok
        rig.sim.holds_writes = True
        rig.load(WWW, REDUCED_MAIL, servers=WITHOUT_MAIL1)
        reply = await rig.run("drain", "web1", 5.0)
    assert not reply.ok
    assert f"{MAIL1} may lead to web1, and is still in DNS for {MAIL.name}" in reply.sentences


async def test_fallback_on_the_server_counts_while_it_is_published(
    autojump_clock: MockClock,
) -> None:
    shop = site("shop", WEB2, when_all_down="fallback", fallback=(MAIL1,))
    async with leader(WWW, shop) as rig:
        await rig.fail("shop", WEB2)
        await trio.sleep(RECHECK_S)
        rig.report()
        assert not (await rig.run("drain", "web1")).ok
        assert (await rig.advice()).startswith(f"do not stop: {MAIL1} leads to it")


async def test_fallback_on_the_server_is_not_published_after_it_is_safe_to_stop(
    autojump_clock: MockClock,
) -> None:
    shop = site("shop", WEB2, when_all_down="fallback", fallback=(MAIL1,))
    async with leader(WWW, shop) as rig:
        assert (await rig.run("drain", "web1")).sentences[-1] == "web1: safe to stop"
        await rig.fail("shop", WEB2)
        await trio.sleep(RECHECK_S)
        rig.report()
        assert (rig.sim.dns(shop.name), await rig.advice()) == ((WEB2,), "safe to stop")


async def test_steered_ttl_counts_for_a_pool_that_the_server_has_left(
    autojump_clock: MockClock,
) -> None:
    steered = SteeredName("cdn.example.org", (Pool(MAIL.name),))
    async with leader(WWW, site("mail", MAIL1, MAIL2)) as rig:
        rig.steered = {steered.name: SteeredView(steered, "verified", "", 300)}
        rig.load(WWW, site("mail", MAIL2), servers=WITHOUT_MAIL1)
        assert STILL_CACHED in (await rig.run("drain", "web1")).sentences[-1]


@pytest.mark.parametrize("subject", ["web1", WEB1])
async def test_cname_to_the_server_is_reported_and_awaited_but_not_moved(
    autojump_clock: MockClock, subject: str
) -> None:
    async with leader(WWW, APP) as rig:
        rig.lookups = LOOKUPS
        reply = await rig.run("drain", subject)
        assert not reply.ok
        for text in (reply.sentences[-1], await rig.advice()):
            assert "run dnslbctl drain web1.example.net --reason" in text
        assert rig.sim.dns(APP.name, "CNAME") == (HOST1,)
        rig.lookups = {HOST2: LOOKUPS[HOST2]}  # The other's last known address still counts.
        await rig.run("drain", HOST1, wait=False)
        moved_at = trio.current_time()
        assert (await rig.run("drain", subject)).sentences[-1] == "web1: safe to stop"
        assert trio.current_time() - moved_at >= APP.policy.ttl


async def test_standby_target_does_not_delay_a_drain(autojump_clock: MockClock) -> None:
    async with leader(WWW, APP) as rig:
        rig.lookups = LOOKUPS
        assert (await rig.run("drain", "web2")).sentences[-1] == "web2: safe to stop"


async def test_cname_targets_are_looked_up_again_at_the_end(autojump_clock: MockClock) -> None:
    async def repoint() -> None:
        await trio.sleep(2)
        rig.lookups = {HOST1: LOOKUPS[HOST2]}

    async with leader(WWW, APP) as rig, trio.open_nursery() as nursery:
        rig.lookups = LOOKUPS
        nursery.start_soon(repoint)
        assert (await rig.run("drain", "web2")).sentences[-1].startswith("do not stop web2: app.")


@pytest.mark.parametrize("lookups", [{}, {HOST1: LookupResult(("2001:db8::9",), 60, "A")}])
async def test_target_that_has_never_resolved_is_a_doubt(
    autojump_clock: MockClock, lookups: dict[str, Any]
) -> None:
    async with leader(WWW, APP) as rig:
        rig.lookups = lookups
        reply = await rig.run("drain", "web1")
    assert "but the CNAME target web1.example.net cannot be looked up" in reply.sentences[-1]


@pytest.mark.parametrize("target", [f"{WWW.name}.", "cdn.example.org.", HOST1])
async def test_managed_target_is_followed_through_its_own_records(
    autojump_clock: MockClock, target: str
) -> None:
    steered = SteeredName("cdn.example.org", (Pool(WWW.name),))
    async with leader(WWW, alias("app", target)) as rig:
        rig.steered = {steered.name: SteeredView(steered, "verified", "", 0)}
        aliases = (WWW.name,) if target == HOST1 else ()
        rig.lookups = {target: LookupResult((WEB1, WEB2), aliases=aliases)}
        assert (await rig.run("drain", "web1")).sentences[-1] == "web1: safe to stop"


@pytest.mark.parametrize("is_confirmed", [False, True])
@pytest.mark.parametrize(
    "lb",
    [
        WWW,
        site("www", down_after_s=60),
        site("www", WEB1, WEB2, "[2001:db8::2]"),
        site("www", when_all_down="fallback", fallback=("192.0.2.99",)),
    ],
    ids=["down", "down-after", "only IPv6 works", "fallback"],
)
async def test_server_that_would_end_an_outage_must_not_stop(
    autojump_clock: MockClock, lb: Any, is_confirmed: bool
) -> None:
    async def crash() -> None:
        await trio.sleep(2)
        await rig.fail("www", WEB2)

    async with leader(lb) as rig, trio.open_nursery() as nursery:
        nursery.start_soon(crash)
        reply = await rig.run("drain", "web1", is_confirmed=is_confirmed)
        assert reply.ok == is_confirmed
        assert "do not stop" in reply.sentences[-1]
        assert (await rig.advice()).startswith("do not stop: it is needed to end the outage of www")


@pytest.mark.slow
async def test_last_owner_is_kept_while_names_await_evaluation(autojump_clock: MockClock) -> None:
    async with leader(site("mail", MAIL1, MAIL2)) as rig:
        rig.has_views = False
        rig.load(site("mail", MAIL2), servers=WITHOUT_MAIL1)
        await trio.sleep(750)
        assert MAIL1 in rig.sim.state.address_owners
