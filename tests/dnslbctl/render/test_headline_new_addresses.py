"""The headline while one new address has completed `up-after`, and another has not."""

import pytest

from dnslbctl.render.headline import headline
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.dnslbctl.render.messages import status

FIRST, SECOND = "192.0.2.1", "192.0.2.2"


@pytest.mark.parametrize(
    ("vote", "label"), [("up", "UPDATING"), ("down", "ACTION REQUIRED"), ("unknown", "DEGRADED")]
)
def test_only_an_address_that_does_not_pass_degrades_the_headline(vote, label):
    lb = make_balancer("www.example.org", FIRST, SECOND, up_after_s=3.0)
    sim = ControllerSim(settings(lb)).start()
    sim.vote_all({FIRST: "up", SECOND: "unknown"})
    sim.wait(2)
    sim.vote_all({SECOND: vote})
    sim.wait(2)
    assert sim.status.loadbalancers[lb.name].healthy_count == 1
    assert headline(status(sim.status)).label == label
