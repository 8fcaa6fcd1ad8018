"""Properties that hold for all votes, overrides and event sequences.

All vote vectors for up to seven agents are enumerated. Hypothesis generates the event sequences,
the same ones in each run.
"""

import itertools
from dataclasses import replace

import pytest
from hypothesis import HealthCheck, given, settings as bounds, strategies as st

from dnslb.decide.health.votes import count_votes
from dnslb.model.dns.records import Failure, Plan, RRsetKey
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

NAME = "www.example.org"
ADDRESSES = ("192.0.2.1", "192.0.2.2", "192.0.2.3", "2001:db8::1")
FOREIGN_RECORDS = {
    RRsetKey("mail.example.org", "A"): (300, ("192.0.2.77",)),
    RRsetKey("example.org", "A"): (300, ("192.0.2.78",)),
    RRsetKey("xwww.example.org", "A"): (300, ("192.0.2.79",)),
}
WALK_SETTINGS = bounds(suppress_health_check=[HealthCheck.too_slow])


def health_state(votes: tuple[int, ...]) -> str:
    tally = count_votes([bytes([v]) for v in votes if v != UNKNOWN], 1, len(votes))
    return tally.verdict(0).state


@pytest.mark.parametrize("agent_count", range(1, 8))
def test_more_than_half_of_all_configured_agents_decide(agent_count: int) -> None:
    for votes in itertools.product((UNKNOWN, UP, DOWN), repeat=agent_count):
        up_count, down_count = votes.count(UP), votes.count(DOWN)
        expected_state = (
            "up"
            if up_count * 2 > agent_count
            else "down"
            if down_count * 2 > agent_count
            else "unknown"
        )
        assert health_state(votes) == expected_state, votes


@pytest.mark.slow
@given(st.lists(st.tuples(*[st.sampled_from((UNKNOWN, UP, DOWN))] * 4)))
def test_changed_since_lists_exactly_the_monitors_whose_vote_result_differs(monitors) -> None:
    """Each monitor has two votes from before, and two of now."""
    vote_columns = [bytes(m[i] for m in monitors) for i in range(4)]
    old_tally, now = (
        count_votes(votes, len(monitors), 2) for votes in (vote_columns[:2], vote_columns[2:])
    )
    changed_indexes = [i for i in range(len(monitors)) if old_tally.verdict(i) != now.verdict(i)]
    assert list(now.changed_indexes(old_tally)) == changed_indexes


@pytest.mark.parametrize("agent_count", range(1, 8))
def test_losing_an_agent_never_turns_an_endpoint_down(agent_count: int) -> None:
    for votes in itertools.product((UNKNOWN, UP, DOWN), repeat=agent_count):
        for index in range(agent_count):
            remaining_votes = (*votes[:index], UNKNOWN, *votes[index + 1 :])
            if health_state(remaining_votes) == "down":
                assert health_state(votes) == "down", (votes, index)


@pytest.mark.parametrize("agent_count", range(3, 8))
def test_one_agent_of_three_or_more_never_decides_alone(agent_count: int) -> None:
    for votes in itertools.product((UNKNOWN, UP, DOWN), repeat=agent_count):
        state = health_state(votes)
        if state != "unknown":
            assert votes.count(UP if state == "up" else DOWN) >= 2, votes


@pytest.mark.slow
@pytest.mark.parametrize("agent_count", [3, 4, 5, 7])
def test_agents_that_stop_reporting_never_change_dns(agent_count: int) -> None:
    agent_names = tuple(f"a{i}" for i in range(agent_count))
    for unreachable_count in range(1, agent_count + 1):
        sim = ControllerSim(settings(make_balancer(NAME, *ADDRESSES), agents=agent_names)).start()
        sim.vote_all("up")
        sim.wait(5)
        old_records_by_key = dict(sim.records)
        for name in agent_names[:unreachable_count]:
            sim.vote(name, "up", arrived_mono=sim.now.mono - 100)
            sim._votes_by_agent.pop(name)
        sim.wait(120)
        assert sim.records == old_records_by_key


def step_sequences() -> st.SearchStrategy[list[tuple[object, ...]]]:
    agents = st.sampled_from(["a1", "a2", "a3"])
    votes = st.sampled_from(["up", "down", "unknown"])
    addresses = st.sampled_from(ADDRESSES)
    failure_kinds = st.sampled_from(["temporary", "refused", "conflict", "unknown", "gated"])
    return st.lists(
        st.one_of(
            st.tuples(st.just("vote"), agents, addresses, votes),
            st.tuples(st.just("vote all"), agents, votes),
            st.tuples(st.just("wait"), st.sampled_from([0.5, 3.0, 20.0, 70.0])),
            st.tuples(st.just("drain"), addresses),
            st.tuples(st.just("clear"), addresses),
            st.tuples(st.just("force-down"), addresses),
            st.tuples(st.just("pause")),
            st.tuples(st.just("resume")),
            st.tuples(st.just("approve")),
            st.tuples(st.just("fail write"), failure_kinds),
            st.tuples(st.just("fail read")),
            st.tuples(st.just("fail commit")),
            st.tuples(st.just("restart")),
        ),
        max_size=25,
    )


class RandomWalk:
    """One simulation with random events, and the invariants that must hold after each step."""

    def __init__(self, **policy: object) -> None:
        self.policy = policy
        self.sim = self._new_sim(None)
        self.sim.start()

    def _new_sim(self, old_sim: ControllerSim | None) -> ControllerSim:
        new_sim = ControllerSim(
            settings(make_balancer(NAME, *ADDRESSES, **self.policy)), records=dict(FOREIGN_RECORDS)
        )
        if old_sim is not None:
            new_sim.records, new_sim.state, new_sim.now = (
                old_sim.records,
                old_sim.state,
                old_sim.now.advanced_by(1),
            )
        return new_sim

    def take(self, step: tuple[object, ...]) -> None:
        sim = self.sim
        plan_count = len(sim.applied_plans)
        match step:
            case ("vote", str(agent), str(address), str(vote)):
                sim.vote(agent, {address: vote})
            case ("vote all", str(agent), str(vote)):
                sim.vote(agent, vote)
            case ("wait", float(seconds)):
                sim.wait(seconds)
            case ("drain" | "clear" | "force-down" as kind, str(address)):
                sim.command(kind, address)
            case ("pause" | "resume" as kind,):
                sim.command(kind)
            case ("approve",):
                sim.command("approve", *sim.held_ids())
            case ("fail write", kind):
                failure = Failure(kind, "the provider is ill")  # type: ignore[arg-type]
                sim.write_failures.append(failure)
            case ("fail read",):
                sim.read_failures.append(Failure("temporary", "the provider is ill"))
            case ("fail commit",):
                sim.commit_errors.append("no space left on device")
            case ("restart",):
                self.sim = self._new_sim(sim).start()
                plan_count = 0
        self.check(self.sim.applied_plans[plan_count:], step)

    def check(self, plans: list[Plan], step: tuple[object, ...]) -> None:
        sim = self.sim
        for key, record in FOREIGN_RECORDS.items():
            assert sim.records[key] == record
        owned_keys = {key for key in sim.records if key not in FOREIGN_RECORDS}
        assert {key.name for key in owned_keys} <= {NAME}
        assert all(c.key.name == NAME for plan in plans for c in plan.changes), step
        if plans:
            addresses = sim.dns(NAME) + sim.dns(NAME, "AAAA")
            assert addresses, f"{step} emptied the name"
            assert set(addresses) <= set(ADDRESSES)


@pytest.mark.slow
@WALK_SETTINGS
@given(step_sequences())
def test_no_event_sequence_changes_foreign_records_or_empties_the_name(
    steps: list[tuple[object, ...]],
) -> None:
    walk = RandomWalk()
    for step in steps:
        walk.take(step)


@pytest.mark.slow
@WALK_SETTINGS
@given(step_sequences())
def test_healthy_addresses_are_republished_after_any_event_sequence(
    steps: list[tuple[object, ...]],
) -> None:
    walk = RandomWalk()
    for step in steps:
        walk.take(step)
    sim = walk.sim
    sim.write_failures.clear()
    sim.read_failures.clear()
    sim.commit_errors.clear()
    for address in ADDRESSES:
        sim.command("clear", address)
    sim.command("resume")
    sim.vote_all("up")
    for _ in range(20):
        sim.wait(100)
        if set(sim.dns(NAME) + sim.dns(NAME, "AAAA")) == set(ADDRESSES):
            break
    sim.wait(200)
    assert set(sim.dns(NAME) + sim.dns(NAME, "AAAA")) == set(ADDRESSES), "it stays so"


@pytest.mark.slow
@WALK_SETTINGS
@given(st.permutations(range(3)), st.permutations(range(4)))
def test_result_is_independent_of_the_order_of_agents_and_addresses(
    agents: list[int], addresses: list[int]
) -> None:
    outcomes = []
    for agent_order, address_order in ((range(3), range(4)), (agents, addresses)):
        shuffled_ips = [ADDRESSES[i] for i in address_order]
        lbs = [
            make_balancer(NAME, *shuffled_ips),
            make_balancer("api.example.org", *reversed(shuffled_ips)),
        ]
        if address_order is not range(4):
            lbs.reverse()
        sim = ControllerSim(settings(*lbs)).start()
        sim.vote_all("up")
        sim.wait(5)
        for i in agent_order:
            sim.vote(f"a{i + 1}", {"192.0.2.1": "down", "2001:db8::1": "down"})
        outcomes.append(
            (sim.records, {c.key: c.after for p in sim.applied_plans[-1:] for c in p.changes})
        )
    assert outcomes[0] == outcomes[1]


@pytest.mark.slow
@WALK_SETTINGS
@given(st.sets(st.integers(1, 20)), st.sampled_from([0.0, 0.25, 0.5, 0.9]))
def test_withdrawals_per_window_never_exceed_the_limit(dead: set[int], share: float) -> None:
    addresses = [f"192.0.2.{i}" for i in range(1, 21)]
    base_settings = settings(make_balancer(NAME, *addresses))
    guard = replace(base_settings.guard, max_withdraw_total=share)
    sim = ControllerSim(replace(base_settings, guard=guard)).start()
    sim.vote_all("up")
    sim.wait(5)
    for i in sorted(dead):
        sim.vote_all({f"192.0.2.{i}": "down"})
    withdrawn_count = 20 - len(sim.dns(NAME))
    assert withdrawn_count <= -(-int(share * 100) * 20 // 100)
    for _ in range(2):
        sim.wait(61)
    assert 20 - len(sim.dns(NAME)) == withdrawn_count, "a held withdrawal was released by time"
