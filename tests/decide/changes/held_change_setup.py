"""A simulated controller with a change that waits for approval."""

from __future__ import annotations

from tests.decide.controller_sim import ControllerSim, balancer, settings

WWW, API = "www.example.org", "api.example.org"
A, B, C, D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"


def sim_with_held_change(**options: object) -> ControllerSim:
    """Return a simulation in which A and B are down: one may be withdrawn, the other is held."""
    lbs = balancer(WWW, A, B, C, D, max_withdraw=0.25), balancer(API, C, D)
    sim = ControllerSim(settings(*lbs, **options)).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.vote_all({A: "down", B: "down"})
    assert sim.dns(WWW) == (B, C, D)
    assert len(sim.held_ids()) == 1
    return sim
