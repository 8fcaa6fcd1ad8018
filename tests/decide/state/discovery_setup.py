"""Load balancers with discovered endpoints, for a simulated controller."""

from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS, EndpointSource, LoadBalancer, Policy
from dnslb.model.balancers.merge_discovered_endpoints import Target
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint

WWW, SOURCE_HOST = "www.example.org", "lb.provider.example"
IP_A, IP_B, IP_C, IP_D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"


def discovering_balancer(
    *static_ips: str, source: str = SOURCE_HOST, **policy: object
) -> LoadBalancer:
    """Endpoints behind a host name, beside those that are listed."""
    template = make_endpoint(f"tcp://{ANY_ADDRESS}:80")
    static_endpoints = make_balancer(WWW, *static_ips).endpoints if static_ips else ()
    sources = (EndpointSource(source, (template,)),)
    return LoadBalancer(WWW, static_endpoints, Policy(**policy), sources)  # type: ignore[arg-type]


def discover_addresses(sim: ControllerSim, *addresses: str, source: str = SOURCE_HOST) -> None:
    sim.feed(
        EndpointsDiscovered(
            Discovered(endpoints={source: tuple(Target(address) for address in addresses)})
        )
    )
