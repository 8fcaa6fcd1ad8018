"""``dnslb plan`` waits for endpoints that are discovered after the start."""

from __future__ import annotations

from dnslb.cli.zones.plan import is_settled
from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS, EndpointSource, LoadBalancer
from dnslb.model.balancers.merge_discovered_endpoints import Target
from tests.decide.controller_sim import ControllerSim, make_endpoint, settings


def test_plan_is_not_final_before_discovered_endpoints_are_checked() -> None:
    source = EndpointSource("k8s://nodes", (make_endpoint(f"tcp://{ANY_ADDRESS}:80"),))
    sim = ControllerSim(settings(LoadBalancer("www.example.org", (), sources=(source,)))).start()
    sim.vote_all("up")
    sim.feed(EndpointsDiscovered({source.place: (Target("192.0.2.1"),)}))
    assert (sim.status.gate, is_settled(sim.status)) == (None, False)
    sim.vote_all("down")
    assert is_settled(sim.status)
