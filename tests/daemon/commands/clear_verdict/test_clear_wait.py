"""``clear --wait`` lets a harmless deploy continue, and stops one that breaks a site."""

from dataclasses import replace
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon.commands.clear_verdict import clear_evidence
from dnslb.decide.events_and_actions import LeaseChanged
from dnslb.errors import WaitInterrupted
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.checks.check_failure_reason import Reason
from tests.daemon.commands.deploy_rig import SERVERS, WEB1, WEB2, leader, site

WWW = site("www")


@pytest.mark.parametrize("policy", [{}, {"down_after_s": 600}])
async def test_site_that_is_broken_on_one_server_fails_the_clear_and_its_rerun(
    autojump_clock: MockClock, policy: dict[str, Any]
) -> None:
    async def start_with_a_broken_site() -> None:
        await trio.sleep(3)
        rig.broken.clear()
        await rig.fail("shop")  # Both sites are voted up, as if they had returned together.
        rig.broken.add(("shop", WEB1))

    async with leader(WWW, site("shop", **policy)) as rig, trio.open_nursery() as nursery:
        await rig.run("drain", "web1", wait=False)
        await rig.fail("www", WEB1)
        await rig.fail("shop", WEB1)
        nursery.start_soon(start_with_a_broken_site)
        for _ in range(2):
            reply = await rig.run("clear", "web1", 15.0)
            assert not reply.ok
            assert "shop.example.org" in str(reply.sentences)


@pytest.mark.slow
@pytest.mark.parametrize(
    "policy",
    [{}, {"when_all_down": "all"}, {"when_all_down": "fallback", "fallback": ("10.0.0.9",)}],
)
async def test_deploy_finishes_although_a_site_fails_on_all_servers(
    autojump_clock: MockClock, policy: dict[str, Any]
) -> None:
    async with leader(WWW, site("shop", **policy)) as rig:
        await rig.fail("shop", WEB1, WEB2)
        for server in ("web1", "web2"):
            assert (await rig.run("drain", server)).sentences[-1] == f"{server}: safe to stop"
            reply = await rig.run("clear", server)
            assert reply.ok
            assert "shop.example.org; ignored, because all other servers" in reply.sentences[-2]


@pytest.mark.parametrize("reason", [None, Reason("refused")], ids=["replica", "lost replica"])
async def test_replica_is_excused_while_the_name_has_enough_healthy_addresses(
    autojump_clock: MockClock, reason: Reason | None
) -> None:
    async with leader(WWW, site("db", enough=1)) as rig:
        rig.failure_reason = reason
        await rig.fail("db", WEB2)
        assert (await rig.run("drain", "web2")).ok
        reply = await rig.run("clear", "web2")
    assert reply.ok
    assert "db.example.org; ignored, because enough other addresses" in reply.sentences[-2]


@pytest.mark.parametrize(
    "lbs",
    [
        [site("shop", enough=1)],
        [WWW, site("shop", enough=2)],
        [WWW, site("shop", WEB1)],
        [WWW, site("shop", WEB1, "[2001:db8::1]")],
    ],
    ids=["works nowhere", "not enough", "only server", "only its other family"],
)
async def test_failure_without_an_excuse_fails_the_clear(
    autojump_clock: MockClock, lbs: list[LoadBalancer]
) -> None:
    async with leader(*lbs) as rig:
        await rig.fail("shop", WEB1, "2001:db8::1")
        reply = await rig.run("clear", "web1", 5.0)
    assert not reply.ok
    assert reply.sentences[-1].endswith("fail in shop.example.org")


async def test_timeout_groups_the_names_that_share_a_cause(autojump_clock: MockClock) -> None:
    labels = [f"shop{i}" for i in range(7)]
    async with leader(WWW, *map(site, labels)) as rig:
        await rig.run("drain", WEB1)
        for label in labels:
            await rig.fail(label, WEB1)
        reply = await rig.run("clear", WEB1, 5.0)
    (line,) = [sentence for sentence in reply.sentences if "stays out of DNS" in sentence]
    assert "for shop0.example.org, shop1.example.org, shop2.example.org and 4 more: " in line


async def test_unchecked_names_are_counted_and_do_not_fail_the_clear(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(clear_evidence, "SAMPLE_SIZE", 1)
    async with leader(WWW, site("shop"), site("blog"), site("wiki")) as rig:
        await rig.run("drain", "web1", wait=False)
        rig.check_duration_s = 10.0
        reply = await rig.run("clear", "web1", 28.0)
    assert reply.ok
    assert reply.sentences[-2].startswith("--timeout left no time to check 2 names; ")


async def test_website_that_rejects_its_checks_until_the_timeout_fails_the_clear(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(clear_evidence, "SAMPLE_SIZE", 1)
    async with leader(site("blog"), site("shop")) as rig:
        await rig.run("drain", "web1", wait=False)
        rig.rejecting.add(("shop", WEB1))
        reply = await rig.run("clear", "web1", 15.0)
    assert not reply.ok
    assert "fail in shop.example.org with HTTP 403, 429 or 503" in reply.sentences[-1]


@pytest.mark.parametrize("new_name", ["web1", "app1"])
async def test_address_stays_drained_if_one_of_its_two_checks_fails(
    autojump_clock: MockClock, new_name: str
) -> None:
    www = site("www", down_after_s=600)
    www = replace(www, endpoints=www.endpoints + site("ready").endpoints)
    async with leader(www) as rig:
        await rig.run("drain", "web1", wait=False)
        rig.load(www, servers={WEB1: new_name, WEB2: SERVERS[WEB2]})
        rig.broken.add(("ready", WEB1))
        reply = await rig.run("clear", "web1", 5.0)
    assert reply.sentences[0].startswith("web1 was not cleared")
    assert rig.sim.dns(www.name) == (WEB2,)


async def test_loss_of_the_lease_interrupts_the_wait(autojump_clock: MockClock) -> None:
    async def lose_lease() -> None:
        await trio.sleep(3)
        rig.sim.feed(LeaseChanged(None))
        rig.report()

    async with leader(WWW) as rig, trio.open_nursery() as nursery:
        await rig.fail("www", WEB1)
        nursery.start_soon(lose_lease)
        with pytest.raises(WaitInterrupted):
            await rig.run("clear", "web1")


async def test_name_that_awaits_its_first_majority_counts_as_unchecked(
    autojump_clock: MockClock,
) -> None:
    async with leader(WWW, site("shop")) as rig:
        rig.queued = {"shop.example.org"}
        reply = await rig.run("clear", "web1", 3.0)
    assert reply.ok
    assert reply.sentences[-2].startswith("--timeout left no time to check 1 name; ")
