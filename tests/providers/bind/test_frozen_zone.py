"""A controller in front of a real BIND whose zone is frozen and then thawed."""

import pytest

from dnslb.decide.events_and_actions import ZonesPossiblyChanged
from tests.conformance.convergence import A, ControllerWithProvider
from tests.decide.controller_sim import make_balancer
from tests.providers.bind.harness import WWW, ZONE, open_provider
from tests.system.servers.named import NamedZone, StartNamed


@pytest.mark.slow
@pytest.mark.parametrize(
    "wildcard_record", [f"* 60 A {A}", "* A 192.0.2.98", "* MX 10 mail.example.net."]
)
async def test_freeze_and_thaw_do_not_bypass_the_wildcard_approval(
    start_named: StartNamed, wildcard_record: str
) -> None:
    server = start_named(NamedZone(ZONE, f"{wildcard_record}\n"))
    server.rndc("freeze", ZONE)
    async with open_provider(server, uses_marker=False) as provider:
        harness = await ControllerWithProvider(
            provider, make_balancer(WWW, A, ttl=60), adopt_existing=False
        ).start()
        held_ids = harness.sim.held_ids()
        server.rndc("thaw", ZONE)
        await harness.feed_event(ZonesPossiblyChanged((ZONE,)))
        await harness.wait(15)
    assert not harness.write_times
    assert [
        alert.subject for alert in harness.sim.status.attention if alert.kind == "held-wildcard"
    ] == held_ids
    assert len(held_ids) == 1
