"""A server that stays down after its drain is reported, even if dnslb restarts meanwhile."""

from dataclasses import replace

import pytest
import trio

from dnslb.daemon.notify.failover_detector import GRACE_S
from tests.daemon.notify.notifier_harness import CONFIG, FakeLocalStore, FakeStore, running_notifier
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.fake_clock import FakeClock

A, B, C = (f"192.0.2.{n}" for n in (1, 2, 3))


@pytest.mark.slow
@pytest.mark.parametrize("recovers", [False, True])
@pytest.mark.parametrize("is_clean_stop", [False, True])
async def test_report_outlasts_a_restart_and_is_sent_once(autojump_clock, is_clean_stop, recovers):
    local_store = FakeLocalStore()
    config = replace(CONFIG, failovers=True)
    balancer = make_balancer("www.example.org", A, B, C)
    sim = ControllerSim(settings(balancer), ("example.org",)).start()
    sim.vote_all("up")
    sim.wait(10)

    def publish_status(member):
        sim.wait(5)
        member.status.set(replace(sim.status, at=FakeClock().now(), attention=()))
        member.notifier.observe_status(member.status.value)

    async with running_notifier(FakeStore(), local_store, config=config) as member:
        await trio.sleep(2)
        assert sim.command("drain", A).ok
        sim.vote_all({A: "down"})
        publish_status(member)
        assert sim.command("clear", A).ok
        publish_status(member)
        if is_clean_stop:
            member.notifier.stop()
            await member.notifier.store_ended_drains()
        else:
            await trio.sleep(2)

    headlines = []
    for _ in range(2):
        async with running_notifier(FakeStore(), local_store, config=config) as member:
            publish_status(member)
            await trio.sleep(GRACE_S / 2)
            assert member.delivery_attempts == []
            sim.vote_all({A: "up" if recovers else "down"})
            publish_status(member)
            await trio.sleep(GRACE_S)
        headlines += [message.headline.partition(" (")[0] for message in member.delivery_attempts]
    assert headlines == ([] if recovers else [f"failover: {A} is down after its drain"])
    assert local_store.state.ended_drains == {}
