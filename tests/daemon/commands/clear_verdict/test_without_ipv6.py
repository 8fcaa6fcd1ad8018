"""A deploy judges an IPv6 address that cannot be checked by its server's IPv4 address."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import MockClock

from tests.daemon.commands.deploy_rig import WEB1, WEB2, DeployRig, leader, site

WEB1_V6, WEB2_V6 = "2001:db8::1", "2001:db8::2"
SERVERS = {WEB1: "web1", WEB1_V6: "web1", WEB2: "web2", WEB2_V6: "web2"}


@asynccontextmanager
async def leader_without_ipv6() -> AsyncIterator[DeployRig]:
    hosts = (WEB1, WEB2, f"[{WEB1_V6}]", f"[{WEB2_V6}]")
    async with leader(site("www", *hosts), site("shop", *hosts), servers=SERVERS) as rig:
        rig.unreachable = {WEB1_V6, WEB2_V6}
        await trio.sleep(30)
        yield rig


@pytest.mark.parametrize("subjects", [("web1", "web2"), (WEB1_V6, WEB2_V6)])
async def test_deploy_does_not_wait_for_checks_over_ipv6(
    autojump_clock: MockClock, subjects: tuple[str, ...]
) -> None:
    async with leader_without_ipv6() as rig:
        for subject in subjects:
            assert (await rig.run("drain", subject, 20.0)).ok
            reply = await rig.run("clear", subject, 20.0)
            assert reply.ok
            assert "left no time" not in str(reply.sentences)
            assert rig.sim.dns("www.example.org", "AAAA") == (WEB1_V6, WEB2_V6)


@pytest.mark.parametrize("subject", ["web1", WEB1_V6])
async def test_failure_over_ipv4_fails_the_clear(autojump_clock: MockClock, subject: str) -> None:
    async with leader_without_ipv6() as rig:
        assert (await rig.run("drain", subject)).ok
        await rig.fail("shop", WEB1)
        reply = await rig.run("clear", subject, 10.0)
    assert not reply.ok
    assert "stays out of DNS for shop.example.org" in str(reply.sentences)


async def test_site_that_fails_on_all_servers_is_excused(autojump_clock: MockClock) -> None:
    async with leader_without_ipv6() as rig:
        await rig.fail("shop", WEB1, WEB2)
        assert (await rig.run("drain", "web1")).ok
        reply = await rig.run("clear", "web1")
    assert reply.ok
    assert "shop.example.org; ignored, because all other servers" in reply.sentences[-2]
