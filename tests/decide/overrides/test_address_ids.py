"""The endpoint id ``none://ADDRESS:1``, which the control API shows for a bare address."""

import pytest

from dnslb.control.serializers import override_list_entry
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.monitor import Monitor
from dnslb.model.operator_commands import Override
from tests.decide.controller_sim import make_balancer
from tests.decide.overrides.harness import IP_1, IP_2, WWW, restart, start


@pytest.mark.parametrize(
    ("subject", "endpoint_id"),
    [
        ("192.0.2.1", "none://192.0.2.1:1"),
        ("2001:db8::1", "none://[2001:db8::1]:1"),
        ("none://192.0.2.1:80", "none://192.0.2.1:80"),
    ],
)
def test_control_api_shows_the_subject_and_the_endpoint_id(subject: str, endpoint_id: str) -> None:
    entry = override_list_entry(Override(WWW, subject, "drain", "disk", "kim", 1.0), start().status)
    assert (entry["subject"], entry["endpoint"]) == (subject, endpoint_id)


@pytest.mark.parametrize("is_endpoint_removed", [False, True])
def test_endpoint_with_the_reserved_id_can_be_drained_stored_and_cleared(
    is_endpoint_removed: bool,
) -> None:
    endpoints = [EndpointSpec(Monitor("none", address, 1), address) for address in (IP_1, IP_2)]
    reserved_id = endpoints[0].id
    sim = start(make_balancer(WWW, *endpoints))
    assert sim.command("drain", reserved_id).ok
    sim = restart(sim, make_balancer(WWW, *(endpoints[1:] if is_endpoint_removed else endpoints)))
    assert sim.dns(WWW) == (IP_2,)
    assert sim.state.overrides
    assert sim.command("clear", reserved_id).ok
    assert not sim.state.overrides
