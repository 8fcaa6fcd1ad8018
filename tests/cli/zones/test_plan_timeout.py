"""How long `dnslb plan` waits for the first health checks."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from dnslb.cli.zones.plan import OBSERVE_TIMEOUT_S, SETTLE_TIMEOUT_S, observe, wait_until_observed
from dnslb.net.watchable import Watchable
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.many_names import NAME_COUNT, many_names_sim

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


@pytest.mark.slow
async def test_plan_of_many_names_waits_for_a_slow_provider(nursery, autojump_clock):
    sim = many_names_sim().start()
    sim.vote_all("up")
    parts = SimpleNamespace(settings=SimpleNamespace(current=sim.settings))
    instance = SimpleNamespace(status=Watchable(sim.status), parts=parts)

    async def read_the_zone_slowly():
        for _ in range(12):
            await trio.sleep(1)
            sim.wait(1)
            instance.status.set(sim.status)
        sim.finish_read()
        sim.wait(1)
        instance.status.set(sim.status)

    nursery.start_soon(read_the_zone_slowly)
    with trio.fail_after(OBSERVE_TIMEOUT_S) as timeout:
        await wait_until_observed(instance, timeout)

    views = instance.status.value.loadbalancers.values()
    assert sum(view.published is not None for view in views) == NAME_COUNT


async def test_plan_waits_for_checks_that_are_added_after_the_first_results(
    nursery, autojump_clock
):
    """Auto-detection adds the OPTIONS checks, and thousands of those take minutes."""
    sim = ControllerSim(settings(make_balancer(NAME, "192.0.2.1"))).start()
    sim.vote_all("up")
    complete = replace(sim.status, zones={})
    view = replace(complete.loadbalancers[NAME], lacks_website_results=True)
    parts = SimpleNamespace(settings=SimpleNamespace(current=sim.settings))
    unsettled = replace(complete.loadbalancers[NAME], rule="unknown")
    status = Watchable(replace(complete, loadbalancers={NAME: unsettled}))
    instance = SimpleNamespace(status=status, parts=parts, config=None)

    async def add_a_slow_check():
        await trio.sleep(1)
        instance.status.set(replace(complete, loadbalancers={NAME: view}))
        await trio.sleep(2 * SETTLE_TIMEOUT_S)
        instance.status.set(complete)

    nursery.start_soon(add_a_slow_check)
    with trio.fail_after(OBSERVE_TIMEOUT_S) as timeout:
        await observe(instance, timeout)

    assert instance.status.value is complete
