"""Random event sequences, with each invariant checked after every step (`random_walk.RandomWalk`).

Each seed gives the same sequence in every run. A failure prints its seed and its events.
"""

import pytest

from tests.decide.random_walk import RandomWalk

STEP_COUNT = 150
REPLACEMENT_SEED = 1005
"""In 600 steps, it replaces an address while the global limit is used up."""


def run_walk(seed: int, step_count: int) -> RandomWalk:
    random_walk = RandomWalk(seed, should_compare=seed % 3 > 0, is_fenced=seed % 2 > 0)
    try:
        random_walk.run_events(step_count)
        random_walk.trace.append("heal")
        random_walk.end_faults_and_check_convergence()
    except AssertionError as error:
        trace = ", ".join(random_walk.trace[-40:])
        raise AssertionError(
            f"seed {seed}, step {len(random_walk.trace)}: {error}\n{trace}"
        ) from error
    return random_walk


# Six seeds are all kinds of walks once.
@pytest.mark.slow
@pytest.mark.parametrize(
    "shard", [*range(2), *(pytest.param(shard, marks=pytest.mark.long) for shard in range(2, 9))]
)
def test_invariants_hold_over_random_event_sequences(shard: int) -> None:
    for seed in range(shard * 6, shard * 6 + 6):
        assert run_walk(seed, STEP_COUNT).records, "all that lives is published in the end"


@pytest.mark.slow
def test_replaced_address_may_leave_beyond_the_global_limit() -> None:
    assert run_walk(REPLACEMENT_SEED, 600).records


@pytest.mark.slow
def test_oracle_detects_other_addresses_that_leave_as_if_replaced(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    target = "dnslb.decide.changes.withdrawals._moved_addresses"
    monkeypatch.setattr(target, lambda diff, is_declared: diff.removals)
    with pytest.raises(AssertionError, match="more than half of all"):
        run_walk(REPLACEMENT_SEED, 600)


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(1000, 1020), marks=pytest.mark.long),
        pytest.param(range(1020, 3000), marks=pytest.mark.soak),
    ],
    ids=("some", "many"),
)
def test_invariants_hold_over_many_long_random_event_sequences(seeds: range) -> None:
    for seed in seeds:
        assert run_walk(seed, 600).records
