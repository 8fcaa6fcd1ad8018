"""The estimate of the largest failover covers what the controller really stores."""

from __future__ import annotations

import pytest

from dnslb.election.state_codec import SavedState, to_bytes
from dnslb.model.state.failover_size import failover_bytes_max
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings


@pytest.mark.slow
@pytest.mark.parametrize("label", ["w", "w" * 60])
@pytest.mark.parametrize("prefix", ["192.0.2.", "2001:db8:1111:2222:3333:4444:5555:"])
def test_estimate_covers_addresses_that_fail_and_flap(label: str, prefix: str) -> None:
    addresses = [f"{prefix}{i}" for i in range(1, 9)]
    urls = [f"tcp://[{a}]:80" if ":" in a else f"tcp://{a}:80" for a in addresses]
    lb = make_balancer(f"{label}.example.org", *map(make_endpoint, urls), failback="manual")
    sim = ControllerSim(settings(lb)).start()
    sim.vote_all("up")
    sim.wait(5)
    sizes = [len(to_bytes(SavedState(sim.state)))]
    for vote in ("down", "up", "down", "up", "down"):
        sim.vote_all(dict.fromkeys(addresses[1:], vote))
        sim.wait(7.123456789)
        sizes.append(len(to_bytes(SavedState(sim.state))))
    estimate_bytes = failover_bytes_max([lb]) - failover_bytes_max([])
    assert estimate_bytes / 6 < max(sizes) - sizes[0] < estimate_bytes
