"""The withdrawn addresses of a released name stay stored while resolvers may have them cached."""

import pytest

from dnslb.model.balancers.loadbalancer import LoadBalancer
from tests.decide.controller_sim import make_balancer
from tests.decide.overrides.harness import API, IP_1, IP_2, IP_3, WWW, reload, restart, start


@pytest.mark.slow
@pytest.mark.parametrize("other_lbs", [(), (make_balancer(API, IP_3),)], ids=["alone", "beside"])
@pytest.mark.parametrize(("delete", "addresses"), [(False, [IP_2]), (True, [IP_1, IP_2])])
def test_withdrawn_addresses_survive_a_restart(
    other_lbs: tuple[LoadBalancer, ...], delete: bool, addresses: list[str]
) -> None:
    sim = start(make_balancer(WWW, IP_1, IP_2, ttl=3600), *other_lbs)
    assert sim.command("drain", IP_2).ok
    sim.wait(5)
    assert reload(sim, *other_lbs).command("release", WWW, delete=delete).ok
    sim.wait(10)
    assert [key.name for key in sim.state.owned] == [lb.name for lb in other_lbs]
    released = sorted(sim.status.released_addresses)
    assert [entry[:3] for entry in released] == [(WWW, address, 3600) for address in addresses]

    successor = restart(restart(sim, *other_lbs), *other_lbs)

    assert sorted(successor.status.released_addresses) == released
    assert successor.state.released_addresses == {WWW: tuple(released)}
