"""The replies to ``drain --at`` and ``clear --at``, and whether their estimate comes true."""

import re

import pytest
import trio
from trio.testing import MockClock

from dnslb.api.codec import from_time
from dnslb.model.operator_commands import CommandReply
from tests.daemon.commands.deploy_rig import WEB1, WEB2, DeployRig, leader, site

WWW = site("www")
SLOW = site("slow", ttl=300)


async def schedule(rig: DeployRig, start_wall: float, for_s: float = 3600) -> CommandReply:
    options = {"starts_wall": start_wall, "for_s": for_s, "keep_others": True}
    return await rig.run("drain", "web1", wait=False, **options)


@pytest.mark.slow
async def test_server_is_safe_to_stop_by_the_time_in_the_reply(autojump_clock: MockClock) -> None:
    async with leader(WWW, SLOW) as rig:
        now_wall = rig.sim.now.wall
        reply = await schedule(rig, now_wall + 100)
        (safe_time,) = re.findall(r"web1 should be safe to stop from (\S+Z);", reply.sentences[1])
        assert rig.sim.dns(SLOW.name) == (WEB1, WEB2)
        await trio.sleep(100 + 290)
        assert (await rig.advice()).startswith("safe to stop in")
        await trio.sleep(from_time(safe_time) - now_wall - 390)
        assert await rig.advice() == "safe to stop"


async def test_reply_warns_of_a_window_that_is_shorter_than_the_ttl(
    autojump_clock: MockClock,
) -> None:
    async with leader(WWW, SLOW) as rig:
        reply = await schedule(rig, rig.sim.now.wall + 100, for_s=240)
        assert reply.sentences[1].startswith("warning: the drain expires before web1 would be safe")


async def test_start_that_has_just_passed_lasts_its_whole_duration(
    autojump_clock: MockClock,
) -> None:
    async with leader(WWW) as rig:
        now_wall = rig.sim.now.wall
        reply = await schedule(rig, now_wall - 200)
        assert "is drained until" in reply.sentences[0]
        (override,) = rig.sim.status.operator.all_overrides
        assert (override.expires_wall or 0) >= now_wall + 3600


async def test_cancellation_runs_no_check(autojump_clock: MockClock) -> None:
    async with leader(WWW) as rig:
        start_wall = rig.sim.now.wall + 100
        await schedule(rig, start_wall)
        await rig.run("drain", "web1", wait=False, reason="broken", keep_others=True)
        rig.broken.add(("www", WEB1))
        reply = await rig.run("clear", "web1", wait=False, starts_wall=start_wall)
        (sentence,) = reply.sentences
        assert sentence.startswith("this cancels the drain of web1")
        assert (rig.one_off_checks, rig.sim.dns(WWW.name)) == ([], (WEB2,))
