"""Names whose primary and standby each have an IPv4 and an IPv6 address."""

from collections.abc import Sequence
from dataclasses import replace

from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.state.decision_settings import GuardSettings, Settings
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

NAME = "n0.example.org"
PRIMARY = PRIMARY_V4, PRIMARY_V6 = "192.0.2.1", "2001:db8::1"
STANDBY = STANDBY_V4, STANDBY_V6 = "192.0.2.2", "2001:db8::2"
OTHER_V4 = "192.0.2.3"


def endpoints_of(*priorities: Sequence[str]) -> list[EndpointSpec]:
    """Return an endpoint for each address. The first group is the primary."""
    return [
        make_endpoint(f"tcp://[{ip}]:80" if ":" in ip else f"tcp://{ip}:80", priority=priority)
        for priority, addresses in enumerate(priorities)
        for ip in addresses
    ]


def settings_of(
    *priorities: Sequence[str], names: int = 1, total: float = 0.5, **policy: object
) -> Settings:
    endpoints = endpoints_of(*priorities)
    lbs = (make_balancer(f"n{i}.example.org", *endpoints, **policy) for i in range(names))
    return settings(*lbs, guard=GuardSettings(total))


def with_interval(config: Settings, interval_s: float) -> Settings:
    """Return the same names, with this interval for all checks."""
    lbs = []
    for lb in config.loadbalancers:
        endpoints = (
            replace(e, monitor=replace(e.monitor, interval_s=interval_s)) for e in lb.endpoints
        )
        lbs.append(replace(lb, endpoints=tuple(endpoints)))
    return settings(*lbs, guard=config.guard)


def healthy_sim(config: Settings) -> ControllerSim:
    sim = ControllerSim(config).start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


def published(sim: ControllerSim) -> tuple[str, ...]:
    """Return the addresses in DNS, which must be the same for all names."""
    (addresses,) = {sim.dns(name) + sim.dns(name, "AAAA") for name in sim.settings.by_name}
    return addresses


def critical_kinds(sim: ControllerSim) -> set[str]:
    """Return the kinds of the critical alerts, without the summary of their outage."""
    return {a.kind for a in sim.status.attention if a.severity == "critical"} - {"outage"}
