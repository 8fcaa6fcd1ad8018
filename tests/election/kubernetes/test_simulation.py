"""In many seeded runs with faults, two instances never write at once, and the cluster recovers."""

from collections.abc import Sequence

import pytest

from dnslb.election.kubernetes.lease import LeaseElection
from tests.election.kubernetes import ablations
from tests.election.kubernetes.simulation import LONG_TIMING, SHORT_TIMING, LeaseSim, SimPlan


def plan_for_seed(seed: int) -> SimPlan:
    """Two or three instances; in every fourth run one of them is as client-go's."""
    timing = LONG_TIMING if seed % 8 == 7 else SHORT_TIMING
    return SimPlan(seed, machine_count=2 + seed % 2, has_client_go=seed % 4 == 3, timing=timing)


def run_simulation(plan: SimPlan, sim_class: type[LeaseSim] = LeaseSim) -> LeaseSim:
    sim = sim_class(plan)
    try:
        sim.run()
        assert sim.holders(), "nobody may write although all has been well for long"
    except BaseException as e:
        e.add_note(f"repeat with: run({plan!r})")
        e.add_note("\n".join(sim.trace[-40:]))
        raise
    return sim


# The first run that fails without the rule. They were searched for, and `SEEDS` holds them all: a
# rule that gets lost is noticed by the runs below, too.
FAILING_SEED_BY_ABLATION: dict[type[LeaseElection], int] = {
    ablations.StartsLeaseAtResponse: 1424,
    ablations.ExtendsOnUnknownOutcome: 315,
    ablations.TrustsRecordedDuration: 25,
    ablations.TreatsEmptyHolderAsReleased: 4,
    ablations.NeverRestartsWait: 0,
    ablations.HoldsLeaseOnCreation: 13,
    ablations.DetectsOwnWriteByName: 2,
    ablations.DetectsOwnWriteByIdentity: 2,
    ablations.RenewsAfterGivingUp: 125,
    ablations.KeepsTenureAfterRelease: 0,
    ablations.NoClockDriftMargin: 1533,
}
FAKE_RELEASE_SEED, RESTORED_LEASE_SEED = 546, 3809
SEEDS = sorted(
    {*range(100), *FAILING_SEED_BY_ABLATION.values(), FAKE_RELEASE_SEED, RESTORED_LEASE_SEED}
)


@pytest.mark.slow
@pytest.mark.parametrize(
    "seeds", [SEEDS, pytest.param(range(5000), marks=pytest.mark.long)], ids=("some", "many")
)
def test_simulated_faults_never_yield_two_writers_and_one_leads_afterwards(
    seeds: Sequence[int],
) -> None:
    tenure_count = sum(len(run_simulation(plan_for_seed(seed)).tenures) for seed in seeds)
    # The runs are worth something: the Lease changed hands often.
    assert tenure_count > 2 * len(seeds)


def test_a_run_repeats_exactly() -> None:
    first_trace, second_trace = (
        run_simulation(SimPlan(7, machine_count=3)).trace for _ in range(2)
    )
    assert first_trace == second_trace


@pytest.mark.parametrize(
    "ablation", FAILING_SEED_BY_ABLATION, ids=lambda ablation: ablation.__name__
)
def test_omitting_any_lease_rule_violates_write_safety(ablation: type[LeaseElection]) -> None:
    class AblatedSim(LeaseSim):
        election_class = ablation

    with pytest.raises(AssertionError, match=r"may write (at once|again)"):
        AblatedSim(plan_for_seed(FAILING_SEED_BY_ABLATION[ablation])).run()
