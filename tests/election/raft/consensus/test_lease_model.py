"""Random histories with clock drift, membership changes and mixed leases have a single writer.

A failure prints its seed and its events; `run(Model, seed, nodes)` repeats it.
"""

from __future__ import annotations

import pytest

from tests.election.raft.consensus import lease_ablations as ablations
from tests.election.raft.consensus.lease_members import LeaseOverlapError
from tests.election.raft.consensus.lease_model import LeaseModel

STEPS = {3: 70, 5: 140, 6: 160}
MODELS = (
    LeaseModel,
    ablations.MixedLeases,
    ablations.StaticMembership,
    ablations.StaticMixedLeases,
)

# The seed stands beside each rule because the search for it is long: the first history, of
# thousands, in which its absence shows.
FAILING_RUNS: dict[type[LeaseModel], tuple[int, int]] = {
    ablations.CountsFromResponse: (5, 2923),
    ablations.IgnoresClockDrift: (5, 2760),
    ablations.OwnLeaseForOthers: (3, 11170),
    ablations.IgnoresPromises: (5, 158),
    ablations.WaitsForItselfOnly: (5, 982),
    ablations.KeepsLeaseAfterRelease: (3, 7982),
    ablations.KeepsLeaseWithoutOwnPromise: (3, 101),
}


def run(model: type[LeaseModel], seed: int, nodes: int) -> LeaseModel:
    simulation = model(seed, nodes)
    try:
        simulation.run(STEPS[nodes])
    except LeaseOverlapError as overlap:
        overlap.add_note(f"{model.__name__}, seed {seed}, {nodes} nodes")
        overlap.add_note("; ".join(simulation.trace[-20:]))
        raise
    return simulation


@pytest.mark.parametrize("model", MODELS)
def test_random_histories_never_have_two_writers(model: type[LeaseModel]) -> None:
    lease_count = sum(run(model, seed, nodes).lease_count for nodes in STEPS for seed in range(60))
    assert lease_count > 1000


@pytest.mark.parametrize("model", FAILING_RUNS)
def test_omitting_any_lease_rule_allows_two_writers(model: type[LeaseModel]) -> None:
    nodes, seed = FAILING_RUNS[model]
    with pytest.raises(LeaseOverlapError):
        run(model, seed, nodes)


@pytest.mark.parametrize(
    "count",
    [pytest.param(1000, marks=pytest.mark.long), pytest.param(6000, marks=pytest.mark.soak)],
)
@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize("nodes", STEPS)
def test_thousands_of_random_histories_never_have_two_writers(
    model: type[LeaseModel], nodes: int, count: int
) -> None:
    for seed in range(10_000, 10_000 + count):
        run(model, seed, nodes)
