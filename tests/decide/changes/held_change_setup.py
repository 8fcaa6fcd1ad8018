"""A simulated controller with a change that waits for approval."""

from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW, API = "www.example.org", "api.example.org"
IP_A, IP_B, IP_C, IP_D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"


def sim_with_held_change(**options: object) -> ControllerSim:
    """Return a simulation in which A and B are down: one may be withdrawn, the other is held."""
    lbs = (
        make_balancer(WWW, IP_A, IP_B, IP_C, IP_D, max_withdraw=0.25),
        make_balancer(API, IP_C, IP_D),
    )
    sim = ControllerSim(settings(*lbs, **options)).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.vote_all({IP_A: "down", IP_B: "down"})
    assert sim.dns(WWW) == (IP_B, IP_C, IP_D)
    assert len(sim.held_ids()) == 1
    return sim
