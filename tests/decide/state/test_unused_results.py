"""When a leader may delete the auto-detected checks and discovered endpoints it does not use."""

import pytest

from dnslb.decide.events_and_actions import (
    EndpointsDiscovered,
    MemberConfigsCompared,
    SettingsChanged,
)
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS, EndpointSource, LoadBalancer
from dnslb.model.balancers.merge_discovered_endpoints import Target
from tests.decide.auto_check_servers import WWW, auto_checked_balancer, report_responses
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

A, API, HOST = "192.0.2.1", "api.example.org", "lb.provider.example"
OTHER_LB = make_balancer("other.example.org", A)
INVALID_LBS = tuple(LoadBalancer(name, (), fault="a typo") for name in (WWW, API))


def start_successor(*lbs: LoadBalancer, is_cluster: bool = True) -> ControllerSim:
    """Store a check for `WWW` and endpoints for `API`, then let a leader with ``lbs`` take over."""
    old_digest, new_digest = ("first", "second") if is_cluster else ("", "")
    source = EndpointSource(HOST, (make_endpoint(f"tcp://{ANY_ADDRESS}:80"),))
    api_lb = LoadBalancer(API, (), sources=(source,))
    old_sim = ControllerSim(settings(auto_checked_balancer(A), api_lb, digest=old_digest)).start()
    old_sim.feed(EndpointsDiscovered(Discovered(endpoints={HOST: (Target(A),)})))
    for _ in range(3):
        report_responses(old_sim, {A: ("200", "200")})
    assert stored_keys(old_sim) == {WWW, HOST}
    sim = ControllerSim(
        settings(*lbs, digest=new_digest), records=old_sim.records, state=old_sim.state
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


def stored_keys(sim: ControllerSim) -> set[str]:
    return {*sim.state.auto_checks, *sim.state.discovered_endpoints}


@pytest.mark.parametrize("lbs", [(OTHER_LB,), (make_balancer(WWW, A), make_balancer(API, A))])
def test_results_are_kept_until_the_leaders_config_is_active(lbs: tuple[LoadBalancer, ...]) -> None:
    """Safety rule 3.5."""
    sim = start_successor(*lbs)
    assert stored_keys(sim) == {WWW, HOST}
    sim.feed(MemberConfigsCompared("second"))
    assert stored_keys(sim) == set()


def test_results_are_kept_while_a_load_balancer_is_invalid() -> None:
    """Safety rule 4.8."""
    sim = start_successor(OTHER_LB, *INVALID_LBS, is_cluster=False)
    assert stored_keys(sim) == {WWW, HOST}
    sim.feed(SettingsChanged(settings(OTHER_LB)))
    assert stored_keys(sim) == set()
