"""Simulated leaders that succeed each other with different configurations."""

from dnslb.model.balancers.loadbalancer import LoadBalancer
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

WWW = "www.example.org"
IP_A, IP_B, IP_C, IP_D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"
FOREIGN_IP = "203.0.113.9"


def sim_with_active_config(
    *lbs: LoadBalancer, digest: str = "old", **options: object
) -> ControllerSim:
    """Return a simulation in which all endpoints are healthy, and their configuration is active."""
    sim = ControllerSim(settings(*lbs, digest=digest, **options)).start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.state.active_config.digest == digest
    return sim


def start_next_leader(
    old_sim: ControllerSim, *lbs: LoadBalancer, digest: str = "new", **options: object
) -> ControllerSim:
    """Let a member with another configuration take over, with all endpoints healthy."""
    leader_settings = settings(*lbs, digest=digest, **options)
    sim = ControllerSim(
        leader_settings, records=old_sim.records, state=old_sim.state, now=old_sim.now
    )
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


def endpoint_at(address: str, priority: int = 0, path: str = "") -> object:
    url = f"http://{address}:80/{path}" if path else f"tcp://{address}:80"
    return make_endpoint(url, address, priority)


def www_lb(*endpoints: object, **policy: object) -> LoadBalancer:
    return make_balancer(WWW, *endpoints, **policy)  # type: ignore[arg-type]
