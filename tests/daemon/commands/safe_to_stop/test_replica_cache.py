"""A replica's own cache delays the time from which a withdrawn address is safely gone."""

from dataclasses import replace

import pytest
import trio
from trio.testing import MockClock

from dnslb.control.serializers import change_message
from dnslb.daemon.commands.safe_to_stop.propagation_wait import CACHE_MARGIN_S
from dnslb.model.dns.records import Failure, ZoneReading
from dnslbctl.command.command_request import WAIT_TIMEOUT_S
from dnslbctl.text.failover_times import describe_cached_failures
from tests.daemon.commands.deploy_rig import WEB1, WEB2, leader, site
from tests.decide.controller_sim import ControllerSim, settings


@pytest.mark.slow
@pytest.mark.parametrize("cache_s", [0, 20])
async def test_drain_waits_for_the_cache_and_the_ttl_within_the_default_timeout(
    autojump_clock: MockClock, cache_s: int
) -> None:
    async with leader(site("www", ttl=300)) as rig:
        rig.zone = replace(rig.zone, replica_cache_s=cache_s)
        start_time = trio.current_time()

        reply = await rig.run("drain", "web1", WAIT_TIMEOUT_S)

        assert reply.sentences[-1] == "web1: safe to stop"
        waited_s = trio.current_time() - start_time
        assert waited_s == pytest.approx(cache_s + 300 + CACHE_MARGIN_S, abs=0.5)


async def test_stop_advice_allows_for_the_cache(autojump_clock: MockClock) -> None:
    async with leader(site("www", ttl=30)) as rig:
        rig.zone = replace(rig.zone, replica_cache_s=20)
        await rig.run("drain", "web1", wait=False)
        await trio.sleep(45)
        assert "safe to stop in" in await rig.advice()
        await trio.sleep(10)
        assert (await rig.advice()).endswith("safe to stop")


class ReplicatedZoneSim(ControllerSim):
    def _read(self, zone: str, names: frozenset[str]) -> ZoneReading | Failure:
        return replace(super()._read(zone, names), replica_cache_s=20)


def test_status_allows_for_the_cache_after_a_failover() -> None:
    sim = ReplicatedZoneSim(settings(site("www", ttl=30))).start()
    sim.vote_all("up")
    sim.wait(60)
    sim.vote_all({WEB1: "down"})
    assert sim.dns("www.example.org") == (WEB2,)

    changes = [change_message(change) for change in sim.status.changes]

    assert sim.status.zones["example.org"].replica_cache_s == 20
    assert describe_cached_failures(changes, sim.now.wall, is_cut=False) == (
        f"resolvers may still return {WEB1} for up to 50s "
        "(TTL of www.example.org, and the name servers' caches)"
    )
