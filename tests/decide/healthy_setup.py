"""A simulated controller that publishes three healthy endpoints."""

from tests.decide.controller_sim import ControllerSim, make_balancer, settings

NAME = "www.example.org"
THREE_IPS = ("192.0.2.1", "192.0.2.2", "192.0.2.3")


def start_sim(**options: object) -> ControllerSim:
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS), **options)).start()
    sim.vote_all("up")
    sim.wait(4)
    assert sim.dns(NAME) == THREE_IPS
    return sim
