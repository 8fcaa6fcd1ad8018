"""A controller with more names than it evaluates in one pass."""

from dnslb.decide.status.pacing import FEW_NAMES_MAX
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

NAME_COUNT = FEW_NAMES_MAX + 10
A, B = "192.0.2.1", "192.0.2.2"


def many_names_sim(name_count: int = NAME_COUNT) -> ControllerSim:
    """Return a simulation that has not been started, with a provider that is slow to read."""
    balancers = (make_balancer(f"shop{n}.example.org", A, B) for n in range(name_count))
    sim = ControllerSim(settings(*balancers))
    sim.holds_reads = True
    return sim
