"""Which names a follower evaluates again when the leader commits."""

import random
from collections.abc import Iterable
from dataclasses import fields, replace

import pytest
from msgspec import structs

from dnslb.decide.events_and_actions import Action, Committed, Event, LeaseChanged, StateLoaded
from dnslb.decide.selection.balancer_set import BalancerSet
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_rows import Flaps, GuardState
from dnslb.model.state.stored_failures import StoredTimer, failure_key
from dnslb.model.state.stored_state import State
from dnslb.model.state.table_rows import ActiveName
from dnslb.model.views.status import LoadBalancerView
from tests.decide.auto_check_servers import auto_checked_balancer
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

A, B, C, D = ADDRESSES = ("192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4")
NAMES = [f"shop{number}.example.org" for number in range(5)]


@pytest.fixture
def evaluated(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The name of each evaluation, shared or not, in order."""
    names: list[str] = []
    evaluate = BalancerSet._evaluate_or_join

    def record(balancers, balancer, *arguments):
        names.append(balancer.lb.name)
        return evaluate(balancers, balancer, *arguments)

    monkeypatch.setattr(BalancerSet, "_evaluate_or_join", record)
    return names


def make_leader() -> ControllerSim:
    leader = ControllerSim(settings(*(make_balancer(name, A, B) for name in NAMES))).start()
    leader.vote_all("up")
    leader.wait(5)
    return leader


def make_follower() -> ControllerSim:
    leader = make_leader()
    follower = ControllerSim(leader.settings, state=leader.state).start(with_lease=False)
    follower.vote_all("up")
    return follower


def test_changed_record_evaluates_only_its_name(evaluated: list[str]) -> None:
    follower = make_follower()
    key = RRsetKey(NAMES[1], "A")
    owned = {**follower.state.owned, key: replace(follower.state.owned[key], values=(A,))}
    evaluated.clear()

    follower.feed(StateLoaded(structs.replace(follower.state, owned=owned), 0))

    assert evaluated == [NAMES[1]]
    assert follower.status.loadbalancers[NAMES[1]].published == (A,)


@pytest.mark.parametrize(
    ("table", "key"), [("unknown_names", NAMES[0]), ("disputes", failure_key(NAMES[0], A))]
)
def test_watchdog_timer_evaluates_no_name(evaluated: list[str], table: str, key: str) -> None:
    follower = make_follower()
    evaluated.clear()
    rows = {key: StoredTimer(follower.now.wall, 5.0)}

    follower.feed(StateLoaded(structs.replace(follower.state, **{table: rows}), 0))

    assert evaluated == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "guard",
    [
        GuardState(flaps={(NAMES[2], A): Flaps(3, 1.0, 1.0)}),
        GuardState(withdrawal_ages={(NAMES[2], A): 1.0}),
        GuardState(kept_out=frozenset({(NAMES[2], A)})),
    ],
    ids=["flapping", "withdrawn", "manual failback"],
)
def test_entry_of_the_guard_evaluates_only_its_name(
    evaluated: list[str], guard: GuardState
) -> None:
    follower = make_follower()
    evaluated.clear()

    follower.feed(StateLoaded(structs.replace(follower.state, guard=guard), 0))

    assert evaluated == [NAMES[2]]


def test_any_other_change_evaluates_all_names(evaluated: list[str]) -> None:
    follower = make_follower()
    evaluated.clear()

    follower.feed(
        StateLoaded(structs.replace(follower.state, active_names={NAMES[0]: ActiveName()}), 0)
    )

    assert evaluated == NAMES


def test_former_leader_evaluates_all_names_at_its_first_load(evaluated: list[str]) -> None:
    """Its views show what it had read and decided, which may differ from the stored state."""
    member = make_leader()
    member.feed(LeaseChanged(None))
    evaluated.clear()

    member.feed(StateLoaded(member.state, 0))

    assert evaluated == NAMES


class RecordingLeader(ControllerSim):
    """A leader that keeps the state after each of its commits."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self.committed_states: list[State] = []

    def _execute(self, intent: Action) -> Iterable[Event]:
        events = list(super()._execute(intent))
        self.committed_states += [event.state for event in events if isinstance(event, Committed)]
        return events


def content_of(view: LoadBalancerView) -> dict[str, object]:
    content = {field.name: getattr(view, field.name) for field in fields(view)}
    return content | {"build": view.endpoints}


class ComparedFollowers:
    """A leader, a follower, and a reference follower that evaluates all names at each commit."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        cluster_settings = settings(
            make_balancer(NAMES[0], A, B),
            make_balancer(NAMES[1], B, C, up_after_s=5.0),
            make_balancer(NAMES[2], C, D, when_all_down="none"),
            make_balancer(NAMES[3], A, D, failback="manual"),
            auto_checked_balancer(C, D, name=NAMES[4]),
        )
        self.leader = RecordingLeader(cluster_settings).start()
        self.follower = ControllerSim(cluster_settings).start(with_lease=False)
        self.reference = ControllerSim(cluster_settings).start(with_lease=False)
        self.members = (self.leader, self.follower, self.reference)
        self.commit_count = 0

    def act(self) -> None:
        """Change a server's health, let time pass, or give the leader a command or a fault."""
        rng = self.rng
        action = rng.choice(["vote"] * 4 + ["wait"] * 4 + ["command", "lost response"])
        if action == "vote":
            votes = {rng.choice(ADDRESSES): rng.choice(["up", "up", "down", "down", "unknown"])}
            agents = rng.sample(self.leader.settings.agents, rng.choice([1, 3, 3]))
            for member in self.members:
                for agent in agents:
                    member.vote(agent, votes)
        elif action == "wait":
            seconds = rng.choice([0.5, 3, 12, 40])
            for member in self.members:
                member.wait(seconds)
        elif action == "command":
            self.leader.command(
                rng.choice(["drain", "clear"]), rng.choice(ADDRESSES), is_confirmed=True
            )
        else:
            self.leader.lose_responses(is_applied=rng.random() < 0.5)

    def replicate(self) -> None:
        """Pass on the leader's commits, and compare the followers' views after each."""
        for state in self.leader.committed_states:
            self.follower.feed(StateLoaded(state, 0))
            self.reference.controller._balancers.evaluate_soon(NAMES)
            self.reference.feed(StateLoaded(state, 0))
            self.commit_count += 1
            for name in NAMES:
                view = self.follower.status.loadbalancers[name]
                assert content_of(view) == content_of(self.reference.status.loadbalancers[name])
        self.leader.committed_states.clear()


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 8))]
)
def test_follower_has_the_views_of_a_full_evaluation_after_each_commit(seed: int) -> None:
    cluster = ComparedFollowers(seed)
    for member in cluster.members:
        member.vote_all("up")
    for _ in range(60):
        cluster.replicate()
        cluster.act()
    assert cluster.commit_count > 10
