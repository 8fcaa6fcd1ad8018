"""Drains and clears check the site of each CNAME that leads to the server through another name.

The rig's agent does not check by itself, as with a very long interval.
"""

import pytest
import trio
from trio.testing import MockClock

from dnslb.model.steering import Pool, SteeredName, SteeredView
from dnslb.net.dns.name_watcher import LookupResult
from tests.daemon.commands.deploy_rig import WEB1, WEB2, DeployRig, alias, leader, site

WWW = site("www")
WWW_TARGET = f"{WWW.name}."
APP = alias("app", WWW_TARGET)
EDGE = alias("edge", WWW_TARGET)
HOST1, HOST2 = "web1.example.net.", "web2.example.net."
TARGETS = {
    "managed": WWW_TARGET,
    "steered": "cdn.example.org.",
    "chain": f"{EDGE.name}.",
    "chain through an unmanaged name": "outside.example.net.",
}
NEEDED = "the checks of app.example.org (CNAME) pass on it, but fail without it"
BROKEN = "the checks of app.example.org (CNAME) fail on web1"
DOUBT = "the TTL has passed, but the leader's checks of app.example.org (CNAME) have not passed"
each_target = pytest.mark.parametrize("target", TARGETS.values(), ids=TARGETS.keys())


def add_links(rig: DeployRig) -> None:
    steered = SteeredName("cdn.example.org", (Pool(WWW.name),))
    rig.steered = {steered.name: SteeredView(steered, "verified", "", 0)}
    rig.lookups = {
        "outside.example.net.": LookupResult((WEB1, WEB2), aliases=(EDGE.name, WWW.name)),
        HOST1: LookupResult((WEB1,)),
        HOST2: LookupResult((WEB2,)),
    }


@pytest.mark.slow
@each_target
async def test_only_working_server_of_a_cname_must_not_stop_even_if_the_drain_is_repeated(
    autojump_clock: MockClock, target: str
) -> None:
    async with leader(WWW, EDGE, alias("app", target)) as rig:
        add_links(rig)
        rig.broken.add(("app", WEB2))
        for _ in range(2):
            reply = await rig.run("drain", "web1")
            assert not reply.ok
            assert reply.sentences[-1].startswith(f"do not stop web1: {NEEDED}")
            assert (await rig.advice()).startswith(f"do not stop: {NEEDED}")
            await rig.fail("app", target)
        reply = await rig.run("drain", "web1", is_confirmed=True)
        assert reply.ok
        assert NEEDED in reply.sentences[-1]


async def test_drained_target_in_the_middle_of_a_chain_is_compared_with_its_replacement(
    autojump_clock: MockClock,
) -> None:
    async with leader(WWW, alias("edge", HOST1, HOST2), alias("app", TARGETS["chain"])) as rig:
        add_links(rig)
        rig.broken.add(("app", HOST2))
        await rig.run("drain", HOST1, wait=False)
        assert NEEDED in (await rig.run("drain", "web1")).sentences[-1]


async def test_working_ipv6_address_does_not_replace_the_last_ipv4_one(
    autojump_clock: MockClock,
) -> None:
    async with leader(site("www", WEB1, WEB2, "[2001:db8::2]"), APP) as rig:
        rig.broken.add(("app", WEB2))
        assert NEEDED in (await rig.run("drain", "web1")).sentences[-1]


async def test_advice_follows_a_later_outage_and_its_repair(autojump_clock: MockClock) -> None:
    async with leader(WWW, APP) as rig:
        assert (await rig.run("drain", "web1")).ok
        await rig.fail("app", WEB2, WWW_TARGET)
        assert NEEDED in await rig.advice()
        rig.broken.clear()
        await trio.sleep(41)
        assert await rig.advice() == "safe to stop"


@pytest.mark.parametrize("targets", [(WWW_TARGET, HOST2), (HOST2,)], ids=["standby", "unrelated"])
async def test_cname_that_points_elsewhere_does_not_need_the_server(
    autojump_clock: MockClock, targets: tuple[str, ...]
) -> None:
    async with leader(WWW, alias("app", *targets)) as rig:
        add_links(rig)
        await rig.run("drain", "web1")
        await rig.fail("app", WEB2, targets[0])
        assert await rig.advice() == "safe to stop"


async def test_harmless_deploy_waits_only_for_the_ttl_and_tolerates_a_lost_request(
    autojump_clock: MockClock,
) -> None:
    async with leader(WWW, APP) as rig:
        for server in ("web1", "web2"):
            rig.next_results = [False]
            reply = await rig.run("drain", server, WWW.policy.ttl + 3)
            assert reply.sentences[-1] == f"{server}: safe to stop"
            assert (await rig.run("clear", server)).ok


@pytest.mark.parametrize(("result", "note"), [(False, "ignored"), (None, "could not check")])
async def test_cname_that_passes_nowhere_is_reported_and_does_not_stop_a_deploy(
    autojump_clock: MockClock, result: bool | None, note: str
) -> None:
    async with leader(WWW, APP) as rig:
        rig.next_results = [result] * 100
        drain = await rig.run("drain", "web1")
        clear = await rig.run("clear", "web1")
    assert drain.ok
    assert DOUBT in drain.sentences[-1]
    assert clear.ok
    assert note in clear.sentences[-2]


async def test_checks_that_outlast_the_timeout_leave_a_doubt(autojump_clock: MockClock) -> None:
    async with leader(WWW, APP) as rig:
        rig.check_duration_s = 60.0
        reply = await rig.run("drain", "web1", 10.0)
    assert reply.ok
    assert DOUBT in reply.sentences[-1]


@each_target
async def test_release_that_breaks_only_a_cname_keeps_the_drain_until_the_site_works(
    autojump_clock: MockClock, target: str
) -> None:
    async def finish_starting() -> None:
        await trio.sleep(3)
        rig.broken.clear()

    async with leader(WWW, EDGE, alias("app", target)) as rig, trio.open_nursery() as nursery:
        add_links(rig)
        await rig.run("drain", "web1", wait=False)
        rig.broken.add(("app", WEB1))
        reply = await rig.run("clear", "web1", 10.0)
        assert not reply.ok
        assert BROKEN in reply.sentences[0]
        assert rig.sim.dns(WWW.name, "A") == (WEB2,)
        nursery.start_soon(finish_starting)
        assert (await rig.run("clear", "web1")).ok


async def test_server_that_starts_after_its_drain_has_ended_is_checked_too(
    autojump_clock: MockClock,
) -> None:
    async def start_with_a_broken_site() -> None:
        await trio.sleep(3)
        rig.broken.clear()
        await rig.fail("app", WEB1)

    async with leader(WWW, APP) as rig, trio.open_nursery() as nursery:
        await rig.run("drain", "web1", wait=False)
        await rig.fail("www", WEB1)
        await rig.run("clear", "web1", wait=False)
        nursery.start_soon(start_with_a_broken_site)
        for _ in range(2):
            reply = await rig.run("clear", "web1")
            assert not reply.ok
            assert BROKEN in reply.sentences[-1]


@pytest.mark.parametrize("start_s", [6, 21])
@pytest.mark.parametrize("is_harmless", [True, False])
@pytest.mark.parametrize("has_results", [True, False])
async def test_server_that_starts_late_stays_drained_until_its_cname_passes(
    autojump_clock: MockClock, start_s: int, is_harmless: bool, has_results: bool
) -> None:
    async def start() -> None:
        await trio.sleep(start_s)
        rig.next_results.clear()
        rig.broken = set() if is_harmless else {("app", WEB1)}
        await rig.fail("www")  # Only refreshes the votes.

    async with leader(WWW, APP) as rig, trio.open_nursery() as nursery:
        await rig.run("drain", "web1", wait=False)
        await rig.fail("www", WEB1)
        await rig.fail("app", WEB1)
        rig.next_results = [] if has_results else [None] * 100
        nursery.start_soon(start)
        reply = await rig.run("clear", "web1", 25.0)
        assert reply.ok == is_harmless
        assert (WEB1 in rig.sim.dns(WWW.name, "A")) == is_harmless


@pytest.mark.parametrize(("target", "stays_drained"), [(WWW_TARGET, True), (HOST2, False)])
async def test_server_that_never_starts_stays_drained_only_if_a_cname_leads_to_it(
    autojump_clock: MockClock, target: str, stays_drained: bool
) -> None:
    async with leader(WWW, alias("app", target)) as rig:
        await rig.run("drain", "web1", wait=False)
        await rig.fail("www", WEB1)
        rig.next_results = [None] * 100
        assert not (await rig.run("clear", "web1", 10.0)).ok
        assert bool(rig.status.value.operator.overrides) == stays_drained


async def test_replica_behind_a_cname_does_not_stop_a_deploy(autojump_clock: MockClock) -> None:
    async with leader(WWW, site("db", enough=1), alias("app", "db.example.org.")) as rig:
        await rig.fail("db", WEB1)
        await rig.fail("app", WEB1)
        await rig.run("drain", "web1", wait=False)
        assert (await rig.run("clear", "web1")).ok


@pytest.mark.parametrize("check_timeout_s", [5.0, 10.0, 30.0])
async def test_release_that_hangs_only_a_cname_keeps_the_drain(
    autojump_clock: MockClock, check_timeout_s: float
) -> None:
    async with leader(WWW, alias("app", WWW_TARGET, timeout_s=check_timeout_s)) as rig:
        await rig.run("drain", "web1", wait=False)
        rig.hung.add(("app", WEB1))
        reply = await rig.run("clear", "web1", 60.0)
        assert not reply.ok
        assert BROKEN in reply.sentences[0]
        assert rig.sim.dns(WWW.name, "A") == (WEB2,)


@pytest.mark.parametrize("check_timeout_s", [5.0, 10.0, 30.0])
async def test_cname_that_hangs_everywhere_does_not_stop_a_deploy(
    autojump_clock: MockClock, check_timeout_s: float
) -> None:
    async with leader(WWW, alias("app", WWW_TARGET, timeout_s=check_timeout_s)) as rig:
        await rig.run("drain", "web1", wait=False)
        rig.hung = {("app", WEB1), ("app", WEB2)}
        reply = await rig.run("clear", "web1", 60.0)
        assert reply.ok
        assert "app.example.org (CNAME)" in reply.sentences[-2]


async def test_lost_request_does_not_fail_a_clear(autojump_clock: MockClock) -> None:
    async with leader(WWW, APP) as rig:
        await rig.run("drain", "web1", wait=False)
        rig.next_results = [False]
        assert (await rig.run("clear", "web1")).ok
