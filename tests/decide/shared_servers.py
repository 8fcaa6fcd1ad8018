"""A controller whose names all use the same three servers."""

from dnslb.model.state.decision_settings import GuardSettings
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

SERVERS = FIRST, SECOND, THIRD = ("192.0.2.1", "192.0.2.2", "192.0.2.3")


def shared_servers_sim(name_count: int, *failed: str, **policy: object) -> ControllerSim:
    """Publish all servers, and then fail some. Every withdrawal is held, unless ``policy`` says."""
    policy = {"max_withdraw": 0.0, **policy}
    lbs = (make_balancer(f"n{i:03}.example.org", *SERVERS, **policy) for i in range(name_count))
    sim = ControllerSim(settings(*lbs, guard=GuardSettings(1.0))).start()
    sim.vote_all("up")
    sim.wait(70)
    sim.vote_all(dict.fromkeys(failed, "down"))
    sim.wait(5)
    return sim
