"""Random histories with clock drift, membership changes and mixed leases have a single writer.

A failure prints its seed and its events; `run_simulation(Model, seed, nodes)` repeats it.
"""

import pytest

from tests.election.raft.consensus import lease_ablations as ablations
from tests.election.raft.consensus.lease_members import LeaseOverlapError
from tests.election.raft.consensus.lease_model import LeaseModel

STEPS_BY_NODE_COUNT = {3: 70, 5: 140, 6: 160}
MODEL_CLASSES = (
    LeaseModel,
    ablations.MixedLeaseModel,
    ablations.StaticMembershipModel,
    ablations.StaticMixedLeaseModel,
)

# The seed stands beside each rule because the search for it is long: the first history, of
# thousands, in which its absence shows.
FAILING_RUNS: dict[type[LeaseModel], tuple[int, int]] = {
    ablations.CountsFromResponse: (5, 2923),
    ablations.IgnoresClockDrift: (5, 2760),
    ablations.PromisesOwnLeaseDuration: (3, 11170),
    ablations.IgnoresPromises: (5, 158),
    ablations.WaitsForOwnPromiseOnly: (5, 982),
    ablations.KeepsLeaseAfterRelease: (3, 7982),
    ablations.KeepsLeaseWithoutOwnPromise: (3, 101),
}


def run_simulation(model_class: type[LeaseModel], seed: int, node_count: int) -> LeaseModel:
    simulation = model_class(seed, node_count)
    try:
        simulation.run(STEPS_BY_NODE_COUNT[node_count])
    except LeaseOverlapError as error:
        error.add_note(f"{model_class.__name__}, seed {seed}, {node_count} nodes")
        error.add_note("; ".join(simulation.trace[-20:]))
        raise
    return simulation


@pytest.mark.slow
@pytest.mark.parametrize("model_class", MODEL_CLASSES)
def test_random_histories_never_have_two_writers(model_class: type[LeaseModel]) -> None:
    lease_count = sum(
        run_simulation(model_class, seed, node_count).lease_count
        for node_count in STEPS_BY_NODE_COUNT
        for seed in range(60)
    )
    assert lease_count > 1000


@pytest.mark.parametrize("model_class", FAILING_RUNS)
def test_omitting_any_lease_rule_allows_two_writers(model_class: type[LeaseModel]) -> None:
    node_count, seed = FAILING_RUNS[model_class]
    with pytest.raises(LeaseOverlapError):
        run_simulation(model_class, seed, node_count)


@pytest.mark.parametrize(
    "seed_count",
    [pytest.param(1000, marks=pytest.mark.long), pytest.param(6000, marks=pytest.mark.soak)],
)
@pytest.mark.parametrize("model_class", MODEL_CLASSES)
@pytest.mark.parametrize("node_count", STEPS_BY_NODE_COUNT)
def test_thousands_of_random_histories_never_have_two_writers(
    model_class: type[LeaseModel], node_count: int, seed_count: int
) -> None:
    for seed in range(10_000, 10_000 + seed_count):
        run_simulation(model_class, seed, node_count)
