"""A name that has only one server does not keep that server from leaving its other names."""

import pytest
from trio.testing import MockClock

from dnslb.errors import CommandRefused
from tests.daemon.commands.deploy_rig import WEB1, WEB2, DeployRig, leader, site

WWW = site("www")
SOLO = site("solo", WEB1)
OUTAGE = f"{SOLO.name} has no other server, and will be down while"


def drained_names(rig: DeployRig) -> set[str]:
    return {override.lb for override in rig.sim.status.operator.all_overrides}


@pytest.mark.parametrize("subject", ["web1", WEB1])
async def test_confirmed_drain_leaves_out_the_name_and_announces_its_outage(
    autojump_clock: MockClock, subject: str
) -> None:
    async with leader(WWW, SOLO) as rig:
        with pytest.raises(CommandRefused, match=f"{OUTAGE} {subject} is stopped; use --yes"):
            await rig.run("drain", subject, keep_others=True)
        assert not drained_names(rig)
        for reason in ("reboot", "reboot", "deployment"):
            reply = await rig.run(
                "drain", subject, is_confirmed=True, keep_others=True, reason=reason
            )
            assert reply.ok
            assert OUTAGE in reply.sentences[0]
            assert reply.sentences[-1] == f"web1: the TTL has passed, but {OUTAGE} it is stopped"
            rig.load(WWW, SOLO)
            assert drained_names(rig) == {WWW.name}
        assert (rig.sim.dns(WWW.name), rig.sim.dns(SOLO.name)) == ((WEB2,), (WEB1,))
        assert (await rig.run("clear", subject)).ok
        assert not drained_names(rig)


async def test_repeated_drain_leaves_out_a_name_that_was_added_meanwhile(
    autojump_clock: MockClock,
) -> None:
    async with leader(WWW) as rig:
        assert (await rig.run("drain", "web1", keep_others=True)).ok
        rig.load(WWW, SOLO)
        rig.sim.wait(5)
        rig.report()
        rig.sim.wait(5)
        assert rig.sim.dns(SOLO.name) == (WEB1,)
        assert (await rig.run("drain", "web1", is_confirmed=True, keep_others=True)).ok
        assert drained_names(rig) == {WWW.name}


async def test_last_healthy_server_of_another_name_is_still_refused(
    autojump_clock: MockClock,
) -> None:
    async with leader(WWW, SOLO) as rig:
        await rig.fail("www", WEB2)
        with pytest.raises(CommandRefused, match=f"{WWW.name} with no healthy endpoint"):
            await rig.run("drain", "web1", is_confirmed=True)


async def test_drain_that_selects_only_such_names_is_still_refused(
    autojump_clock: MockClock,
) -> None:
    async with leader(WWW, SOLO) as rig:
        with pytest.raises(CommandRefused, match="--yes cannot override this"):
            await rig.run("drain", "web1", is_confirmed=True, lb=SOLO.name)


async def test_name_that_gets_a_second_server_keeps_the_first_until_the_drain_is_repeated(
    autojump_clock: MockClock,
) -> None:
    async with leader(WWW, SOLO) as rig:
        assert (await rig.run("drain", "web1", is_confirmed=True, keep_others=True)).ok
        rig.load(WWW, site("solo"))
        rig.sim.wait(5)
        rig.report()
        rig.sim.wait(5)
        assert rig.sim.dns(SOLO.name) == (WEB1, WEB2)
        assert (await rig.run("drain", "web1", keep_others=True)).ok
        assert rig.sim.dns(SOLO.name) == (WEB2,)
