"""A ConfigMap holds a failover of about as many names as it did with 0.12.0."""

import random

import pytest

from dnslb.election.kubernetes import configmap_codec
from dnslb.election.kubernetes.configmap_codec import ClaimedState, encode_configmap
from dnslb.election.state_codec import SavedState
from dnslb.model.state.decision_settings import GuardSettings
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

NAME_COUNT = 600
GROWTH_MAX = 1.1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shares_addresses", "down_count", "policy", "old_bytes_per_name"),
    [
        pytest.param(True, 1, {}, 21.0, id="shared address"),
        pytest.param(False, 1, {}, 50.3, id="own addresses"),
        pytest.param(True, 2, {"when_all_down": "none"}, 27.0, id="all records deleted"),
    ],
)
def test_every_commit_of_a_failover_of_all_names_fits(
    monkeypatch: pytest.MonkeyPatch,
    shares_addresses: bool,
    down_count: int,
    policy: dict[str, str],
    old_bytes_per_name: float,
) -> None:
    """``old_bytes_per_name`` was measured with 0.12.0, after it had dropped all that it could."""
    limit_bytes = round(NAME_COUNT * old_bytes_per_name * GROWTH_MAX)
    monkeypatch.setattr(configmap_codec, "STATE_BYTES_MAX", limit_bytes)
    rng = random.Random(1)

    def make_address(host: int) -> str:
        if shares_addresses:
            return f"192.0.2.{host}"
        return f"10.{rng.randrange(256)}.{rng.randrange(256)}.{host}"

    names = (f"{rng.getrandbits(40):010x}.example.org" for _ in range(NAME_COUNT))
    lbs = [make_balancer(name, make_address(1), make_address(2), **policy) for name in names]
    guard = GuardSettings(max_withdraw_total=1.0)
    sim = ControllerSim(settings(*lbs, has_replicas=True, guard=guard)).start()
    sim.vote_all("up")
    sim.wait(5)
    state = sim.state
    sim.commits.clear()
    failed = {a for lb in lbs for a in lb.addresses if int(a.rpartition(".")[2]) <= down_count}
    sim.vote_all(dict.fromkeys(failed, "down"))
    sim.wait(7)
    assert failed.isdisjoint(address for _, values in sim.records.values() for address in values)

    for commit in sim.commits:
        for change in commit.changes:
            state = state.apply(change)
        data = encode_configmap(ClaimedState(SavedState(state), None), "The ConfigMap")
        assert sum(map(len, data.values())) <= limit_bytes
    assert state == sim.state
