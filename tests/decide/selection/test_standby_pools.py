"""A location's pool fails over to the endpoints of the ``default`` pool."""

from dataclasses import replace

import pytest

from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.dual_stack import critical_kinds, endpoints_of

FRA, IAD = "fra.example.org", "iad.example.org"
A, B, C, D = (f"192.0.2.{i}" for i in range(1, 5))


def start() -> ControllerSim:
    fra = replace(make_balancer(FRA, *endpoints_of([A], [B])), standby_pool=IAD)
    sim = ControllerSim(settings(fra, make_balancer(IAD, *endpoints_of([C], [D, A]))))
    sim.start().vote_all("up")
    sim.wait(20)
    return sim


@pytest.mark.slow
def test_default_pool_follows_the_pools_own_standbys_in_its_own_order() -> None:
    sim = start()
    for failed, expected in ((A, B), (B, C), (C, D)):
        sim.vote_all({failed: "down"})
        sim.wait(70)
        assert (sim.dns(FRA), critical_kinds(sim)) == ((expected,), set())
    sim.vote_all("up")
    sim.wait(20)
    assert (sim.dns(FRA), sim.dns(IAD)) == ((A,), (C,))


def test_drain_keeps_a_server_of_the_default_pool_out_of_the_location() -> None:
    sim = start()
    assert sim.command("drain", C).ok
    sim.vote_all({A: "down", B: "down"})
    sim.wait(5)
    assert sim.dns(FRA) == (D,)
