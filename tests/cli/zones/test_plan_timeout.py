"""How long `dnslb plan` waits for the first health checks."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from dnslb.cli.zones.plan import OBSERVE_TIMEOUT_S, wait_until_observed
from dnslb.net.watchable import Watchable
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

NAME = "www.example.org"


@pytest.mark.parametrize("is_on_schedule", [True, False])
async def test_only_page_checks_on_schedule_extend_the_timeout(
    is_on_schedule, nursery, autojump_clock
):
    sim = ControllerSim(settings(make_balancer(NAME, "192.0.2.1"))).start()
    view = replace(sim.status.loadbalancers[NAME], awaits_page_checks=is_on_schedule)
    waiting = replace(sim.status, loadbalancers={NAME: view})
    parts = SimpleNamespace(settings=SimpleNamespace(current=sim.settings))
    instance = SimpleNamespace(status=Watchable(waiting), parts=parts)

    async def finish_after_twice_the_timeout():
        for revision in range(20):
            await trio.sleep(OBSERVE_TIMEOUT_S / 10)
            instance.status.set(replace(waiting, revision=revision))
        sim.vote_all("up")
        instance.status.set(sim.status)

    nursery.start_soon(finish_after_twice_the_timeout)
    with trio.move_on_after(OBSERVE_TIMEOUT_S) as timeout:
        await wait_until_observed(instance, timeout)

    assert timeout.cancelled_caught is not is_on_schedule
