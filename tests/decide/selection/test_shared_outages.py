"""If both families of each machine fail and recover together, no write deletes a record set."""

import random
from dataclasses import replace

import pytest

from dnslb.model.state.decision_settings import Settings
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.dual_stack import NAME, endpoints_of, healthy_sim

CHECK_LAG_S_MAX = 9.0
LAYOUTS = ([[1]], [[1, 2]], [[1, 2, 3]], [[1], [2]], [[1, 2], [3]], [[1], [2, 3]], [[1], [2], [3]])
"""The machines of each priority."""
FALLBACK_MACHINE = 99
SEEDS_PER_TEST = 10
type Vote = tuple[float, str, str]
"""The time, an address, and the state that its checks report from then on."""


def addresses_of(*machines: int) -> tuple[str, ...]:
    return tuple(a for n in machines for a in (f"192.0.2.{n}", f"2001:db8::{n}"))


def random_settings(rng: random.Random, layout: list[list[int]]) -> Settings:
    fallback = {"when_all_down": "fallback", "fallback": addresses_of(FALLBACK_MACHINE)}
    lb = make_balancer(
        NAME,
        *endpoints_of(*(addresses_of(*machines) for machines in layout)),
        down_after_s=rng.choice([0, 0, 5, 20]),
        failback=rng.choice(["auto", "manual"]),
        **rng.choice([{}, {}, {"up_after_s": 5}, {"up_after_s": 20}]),
        **rng.choice([{}, {}, fallback, {"when_all_down": "all"}]),
    )
    names = tuple((a, f"web{n}") for machines in layout for n in machines for a in addresses_of(n))
    return settings(replace(lb, server_names=names), agents=("a1",))


def random_outage(rng: random.Random, machines: list[int]) -> list[Vote]:
    """Let the machines fail at once, as with their database, or else one by one."""
    spread_s = rng.choice([0, 0, 30])
    duration_s = rng.uniform(CHECK_LAG_S_MAX, 60)
    votes = []
    for machine in machines:
        failed_s = rng.uniform(0, spread_s)
        recovered_s = failed_s + duration_s + rng.uniform(0, spread_s)
        for address in addresses_of(machine):
            votes.append((failed_s + rng.uniform(0, CHECK_LAG_S_MAX), address, "down"))
            votes.append((recovered_s + rng.uniform(0, CHECK_LAG_S_MAX), address, "up"))
    return sorted(votes)


def run_outage(seed: int) -> ControllerSim:
    rng = random.Random(seed)
    layout = rng.choice(LAYOUTS)
    sim = healthy_sim(random_settings(rng, layout))
    sim.wait(40)
    began_mono = sim.now.mono
    for time_s, address, state in random_outage(rng, [n for group in layout for n in group]):
        sim.wait(began_mono + time_s - sim.now.mono)
        sim.vote_all({address: state})
    sim.wait(60)
    return sim


def has_mixed_priorities(sim: ControllerSim) -> bool:
    """Return whether a record set has had several priorities, although no policy asks for that."""
    lb = sim.settings.by_name[NAME]
    rrsets = (c.after for plan in sim.applied_plans for c in plan.changes if c.after)
    priorities = ({e.priority for e in lb.endpoints if e.address in r.values} for r in rrsets)
    return lb.policy.when_all_down != "all" and max(map(len, priorities)) > 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "first_seed",
    [0, *(pytest.param(n * SEEDS_PER_TEST, marks=pytest.mark.slow) for n in range(1, 21))],
)
def test_outage_of_both_families_deletes_no_record_set(first_seed: int) -> None:
    for seed in range(first_seed, first_seed + SEEDS_PER_TEST):
        sim = run_outage(seed)
        deleted = [c.key for plan in sim.applied_plans for c in plan.changes if c.after is None]
        assert not deleted, f"seed {seed}"
        assert {key.rtype for key in sim.records} == {"A", "AAAA"}, f"seed {seed}"
        assert not has_mixed_priorities(sim), f"seed {seed}"
