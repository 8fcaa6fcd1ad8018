"""Names that share an evaluation and a plan get the results that each would get alone."""

import random
from collections.abc import Callable, Iterator
from dataclasses import fields, replace
from functools import cache
from typing import Literal, NamedTuple, get_args

import pytest
from msgspec import structs

from dnslb.decide.changes import plan, withdrawals
from dnslb.decide.changes.shared_plans import PlanKey, SharedPlans
from dnslb.decide.events_and_actions import (
    EndpointsDiscovered,
    ReportArrived,
    SettingsChanged,
    StateLoaded,
    UncheckedNamesChanged,
)
from dnslb.decide.guard.withdrawal_guard import Withdrawal
from dnslb.decide.health.damping import FlapDamper, period_of
from dnslb.decide.selection.balancer import Balancer, Memory
from dnslb.decide.selection.groups import GroupKey, Groups
from dnslb.decide.selection.lazy_view import LazyView
from dnslb.decide.status.balancer_views import BalancerPresenter
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import (
    ANY_ADDRESS,
    EndpointSource,
    EndpointSpec,
    LoadBalancer,
    cname_endpoint,
)
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_settings import GuardSettings, Settings
from dnslb.model.state.stored_state import State
from dnslb.model.votes.health import DOWN, PRESUMED_DOWN, UNKNOWN, UP, Report
from tests.decide.auto_check_servers import auto_checked_balancer
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

pytestmark = pytest.mark.slow

ZONES = ("a.example", "b.example")
NAMES = [f"n{number}.{ZONES[number % 2]}" for number in range(4)]
A, B, C = SERVERS = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
IPV6_BY_SERVER = {A: "2001:db8::1", B: "2001:db8::2", C: "2001:db8::3"}
TARGET_BY_SERVER = {A: "a.cdn.example.", B: "b.cdn.example.", C: "c.cdn.example."}
SOURCE = "servers.example.net"
FALLBACK = "192.0.2.99"
STEP_COUNT = 20
PASS = (UP, None)
REFUSED = (DOWN, Reason("refused"))
RESULTS = (
    *[PASS] * 7,
    *[REFUSED] * 3,
    (DOWN, Reason("timeout")),
    (DOWN, Reason("status", status=502)),
    (DOWN, PRESUMED_DOWN),
    (UNKNOWN, None),
    (UNKNOWN, Reason("not-checked")),
)
N0, N1, N2, N3 = NAMES
# The snapshots use the complete memory, even while a test leaves a part of it out of the key.
memory_of = Balancer.memory
type Kind = Literal["listed", "auto-detected", "discovered", "cname"]


class History:
    """Events for a few similar names, seen by a leader and a follower."""

    def __init__(self, rng: random.Random, kind: Kind = "listed") -> None:
        self.rng = rng
        self.kind = kind
        self.policy = {
            "down_after_s": rng.choice((0, 0, 2)),
            "min_published": rng.choice((1, 1, 2)),
            "returns_at_once": rng.choice((True, True, False)),
            "failback": rng.choice(("auto",) * 7 + ("manual",)),
            "when_all_down": rng.choice(("keep", "all", "fallback", "none")),
        }
        self.is_dual_stack = rng.choice((False, False, True))
        self.standby_priority = rng.choice((0, 1))
        self.interval_s = rng.choice((60.0, 1.0))
        self.limit = rng.choice((1.0, 0.5, 0.2))
        self.servers_by_name = dict.fromkeys(NAMES, SERVERS)
        self.patient_names: tuple[str, ...] = ()
        self.declared_names = self.some_names() if kind == "discovered" else []
        self.cordons: tuple[tuple[str, str], ...] = ()
        self.results: dict[tuple[str, str], tuple[int, Reason | None]] = {}
        self.leader = ControllerSim(self.settings(), ZONES)
        for name in self.some_names():
            self.publish(name, *SERVERS)
        self.leader.start()
        self.follower = ControllerSim(self.settings(), ZONES).start(with_lease=False)
        self.discover()

    def addresses(self, server: str) -> tuple[str, ...]:
        if self.kind == "cname":
            return (TARGET_BY_SERVER[server],)
        return (server, IPV6_BY_SERVER[server]) if self.is_dual_stack else (server,)

    def all_addresses(self, name: str) -> list[str]:
        return [a for server in self.servers_by_name[name] for a in self.addresses(server)]

    def publish(self, name: str, *servers: str) -> None:
        if self.kind == "cname":
            self.leader.publish(name, TARGET_BY_SERVER[servers[0]], rtype="CNAME")
        else:
            self.leader.publish(name, *servers)

    def checks(self, name: str, address: str) -> list[EndpointSpec]:
        priority = self.standby_priority if address in self.addresses(C) else 0
        page = Monitor("http", address, 80, path=f"/{name}")
        page = replace(page, kind="website", interval_s=self.interval_s)
        checks = [EndpointSpec(m, address, priority) for m in (Monitor("tcp", address, 80), page)]
        if self.kind == "cname":
            return [cname_endpoint(name, check, address) for check in checks]
        return checks

    def balancer(self, name: str) -> LoadBalancer:
        policy = self.policy | ({"down_after_s": 9} if name in self.patient_names else {})
        if self.kind == "cname":
            policy |= {"record": "CNAME", "when_all_down": "keep", "min_published": 1}
        if policy["when_all_down"] == "fallback":
            policy["fallback"] = (FALLBACK,)
        addresses = self.all_addresses(name)
        lb = make_balancer(name, *(c for a in addresses for c in self.checks(name, a)), **policy)
        if self.kind == "auto-detected":
            lb = auto_checked_balancer(*addresses, name=name, **policy)
        elif self.kind == "discovered":
            source = EndpointSource(SOURCE, tuple(self.checks(name, ANY_ADDRESS)))
            lb = replace(lb, endpoints=(), sources=(source,))
        table = name.partition(".")[2] if name in self.declared_names else ""
        return replace(lb, cordoned=self.cordons, labels=(("customer", name[:2]),), table=table)

    def discover(self) -> None:
        """Give the discovery source the servers of the first name."""
        if self.kind == "discovered":
            targets = tuple(map(Target, self.all_addresses(N0)))
            self.leader.feed(EndpointsDiscovered(Discovered(endpoints={SOURCE: targets})))

    def settings(self) -> Settings:
        guard = GuardSettings(max_withdraw_total=self.limit)
        return settings(*map(self.balancer, NAMES), agents=("a1",), guard=guard)

    def some_names(self) -> list[str]:
        return self.rng.sample(NAMES, self.rng.choice((1, 2, 4, 4)))

    def result_of(self, monitor: Monitor) -> tuple[int, Reason | None]:
        if monitor.protocol == "tcp":
            return self.results.get((monitor.host, ""), PASS)
        name = monitor.path[1:] or monitor.host_header
        return self.results.get((monitor.host, name), (UNKNOWN, None))

    def report(self) -> None:
        for sim in (self.leader, self.follower):
            monitors = sim.checked_monitors
            results = list(map(self.result_of, monitors.monitors))
            votes = bytes(vote for vote, _ in results)
            reasons = {index: reason for index, (_, reason) in enumerate(results) if reason}
            report = Report("a1", monitors, votes, sim.now.mono, sim.now.wall, reasons=reasons)
            sim.feed(ReportArrived(report))

    def wait(self, duration_s: float) -> None:
        while duration_s > 0:
            for sim in (self.leader, self.follower):
                sim.wait(min(duration_s, 10), keep_fresh=False)
            self.report()
            duration_s -= 10

    def change_health(self) -> None:
        rng = self.rng
        servers = rng.sample(SERVERS, rng.choice((1, 1, 1, 2, 3)))
        addresses = [address for server in servers for address in self.addresses(server)]
        if rng.random() < 0.2:
            addresses = [rng.choice((addresses[-1], FALLBACK))]
        result = rng.choice(RESULTS)
        names = self.some_names()
        if len(names) == len(NAMES) and result != (DOWN, PRESUMED_DOWN):
            names.append("")  # The port check.
        self.results |= {(address, name): result for address in addresses for name in names}
        self.report()

    def reload(self) -> None:
        for sim in (self.leader, self.follower):
            sim.settings = self.settings()
            sim.feed(SettingsChanged(sim.settings))
        self.discover()
        self.report()

    def restart(self, state: State) -> None:
        old = self.leader
        self.leader = ControllerSim(old.settings, ZONES, old.records, state=state, now=old.now)
        self.leader.start()
        self.report()

    def start_maintenance(self, duration_s: float, *names: str) -> None:
        end_wall = self.leader.now.wall + duration_s
        self.leader.command("maintenance", *names, expires_wall=end_wall, is_confirmed=True)
        assert all(self.leader.status.loadbalancers[name].maintenance for name in names)

    def operate(self) -> None:
        rng, sim = self.rng, self.leader
        server, name = self.addresses(rng.choice(SERVERS))[0], rng.choice((None, *NAMES[:2]))
        match rng.randrange(22):
            case 0 | 1:
                kind = rng.choice(("drain", "drain", "force-down", "force-up"))
                sim.command(kind, server, lb=name, is_confirmed=True)
            case 2 | 3:
                sim.command("clear", server)
            case 4:
                self.start_maintenance(rng.choice((5.0, 60.0)), *self.some_names())
            case 5:
                sim.feed(UncheckedNamesChanged({server: tuple(self.some_names())}))
            case 6 | 7:
                servers = rng.choice((SERVERS, SERVERS, SERVERS[1:], SERVERS[:2]))
                self.servers_by_name |= dict.fromkeys(self.some_names(), servers)
                self.reload()
            case 8:
                self.cordons = () if self.cordons else ((B, "node2"),)
                self.reload()
            case 9:
                self.publish(rng.choice(NAMES), *rng.sample(SERVERS, 2))
                sim.command("sync")
            case 10:
                self.restart(sim.state)
            case 11:
                sim.holds_writes = not sim.holds_writes
                sim.finish_writes()
            case 12 if held_ids := sim.held_ids():
                sim.command("approve", *held_ids)

    def set_result(self, address: str, result: tuple[int, Reason | None], *names: str) -> None:
        self.results |= {(address, name): result for name in names or NAMES}

    def report_result(self, address: str, result: tuple[int, Reason | None], *names: str) -> None:
        self.set_result(address, result, *names)
        self.report()

    def random_steps(self) -> Iterator[dict[str, object]]:
        """Yield a snapshot after each change."""
        rng = self.rng
        for name in NAMES:
            addresses = [address for server in SERVERS for address in self.addresses(server)]
            self.results |= {(address, name): PASS for address in addresses if rng.random() < 0.97}
            self.report()
            self.wait(rng.choice((0, 0, 1)))
        self.wait(rng.choice((1, 20, 20)))
        for _ in range(STEP_COUNT):
            for change in (self.change_health, self.operate):
                change()
                self.follower.feed(StateLoaded(self.leader.state, 0.0))
                yield self.snapshot()
            self.wait(rng.choice((0, 0.25, 0.25, 3, 3, 8, 20, 20, 40)))

    def snapshot(self) -> dict[str, object]:
        leader = self.leader
        # Flap histories are in the memories, with rounded times.
        guard = leader.state.guard
        facts: dict[str, object] = {"dns": dict(leader.records), "owned": leader.state.owned}
        changes = [change for write in leader.applied_plans for change in write.changes]
        facts["writes"] = [(change, change.explanation) for change in changes]
        facts["guard"] = {
            f.name: getattr(guard, f.name) for f in fields(guard) if f.name != "flaps"
        }
        for role, sim in (("leader", leader), ("follower", self.follower)):
            facts[f"{role} log"] = list(sim.log)
            facts[f"{role} alerts"] = sim.status.attention
            facts[f"{role} changes"] = sim.status.changes
            for name in NAMES:
                facts |= {f"{role} {name} {k}": v for k, v in describe(sim, name).items()}
        return facts


def describe(sim: ControllerSim, name: str) -> dict[str, object]:
    """Return a name's whole view, and its memory."""
    view = sim.status.loadbalancers[name]
    balancer = sim.controller._balancers.by_name[name]
    return {
        **{f.name: getattr(view, f.name) for f in fields(view) if f.name != "build"},
        **memory_of(balancer, sim.now, sim.now.wall + 1)._asdict(),
        "health": [describe_damper(damper, sim.now.mono) for damper in balancer.dampers.values()],
        "endpoints": view.endpoints,
        "known_mono": dict(balancer.health.known_mono),
        "overrides": (balancer.overrides.active.copy(), balancer.overrides.ended.copy()),
        "next_evaluation_mono": balancer.next_evaluation_mono,
    }


def describe_damper(damper: FlapDamper, now_mono: float) -> tuple[object, ...]:
    """Return a damper's state, with its past rounded, and without when it became healthy."""
    past = (*damper.failures_mono, damper.recovered_mono or 0.0, damper.first_failure_mono)
    return (
        (damper.state, damper.settled, damper.flap_count(now_mono), damper.paused_up_s),
        (damper.has_passed, damper.planned_failure, damper.has_continued_failure),
        damper.since_mono if damper.damped_state != "healthy" else None,
        [*map(period_of, past)],
    )


class FirstChoices(random.Random):
    """Chooses the default settings."""

    def choice(self, options):
        return options[0]


def other_policy(history: History) -> None:
    history.patient_names = (N2, N3)
    history.reload()


def planned_failure(history: History) -> None:
    history.leader.command("drain", B, lb=N1)
    history.report_result(B, REFUSED, N1)
    history.report_result(B, PASS, N1)
    history.leader.command("clear", B)
    history.wait(30)


def other_error(history: History) -> None:
    history.set_result(B, REFUSED)
    history.report_result(B, (DOWN, Reason("timeout")), N1)
    history.report_result(B, PASS)


def earlier_failure_under_a_force(history: History) -> None:
    history.leader.command("force-up", B)
    history.report_result(B, REFUSED, N1)
    history.wait(1)
    history.report_result(B, REFUSED)


def later_withdrawal(history: History) -> None:
    history.leader.command("pause", N1)
    history.report_result(B, REFUSED)
    history.wait(3)
    history.leader.command("resume")


def other_override(history: History) -> None:
    history.leader.command("drain", B, lb=N0)
    history.leader.command("force-down", B, lb=N1)


def maintenance_that_just_ended(history: History) -> None:
    history.start_maintenance(5.0, N0)
    history.start_maintenance(60.0, N1)
    history.report_result(B, REFUSED)
    history.leader.now = history.leader.now.advanced_by(6)


def edited_record(history: History) -> None:
    history.leader.command("pause", N1)
    history.leader.publish(N1, A, B)
    history.leader.command("sync")


def unchecked_after_clear(history: History) -> None:
    history.leader.command("drain", B)
    history.leader.feed(UncheckedNamesChanged({B: (N1,)}))
    history.leader.command("clear", B)


def later_addition(history: History) -> None:
    history.servers_by_name = dict.fromkeys(NAMES, (A, B))
    history.reload()
    for names in ((N0, N2), (N1, N3)):
        history.servers_by_name |= dict.fromkeys(names, SERVERS)
        history.reload()
        history.wait(1)
    history.wait(30)


def drain_of_a_new_address(history: History) -> None:
    """Only the failback of N1 remembers C, which is in no name's records."""
    history.servers_by_name = dict.fromkeys(NAMES, (A, B))
    history.reload()
    history.servers_by_name = dict.fromkeys(NAMES, SERVERS)
    history.set_result(C, (UNKNOWN, None))
    history.reload()
    history.leader.command("drain", C, lb=N1, is_confirmed=True)
    history.leader.command("clear", C)


def later_first_check(history: History) -> None:
    history.report_result(B, (UNKNOWN, Reason("not-checked")))
    first_timeout = (UNKNOWN, Reason("timeout"))
    history.report_result(B, first_timeout, N1)
    history.wait(1)
    history.report_result(B, first_timeout)


def half_in_maintenance(history: History) -> None:
    history.start_maintenance(60.0, N1, N3)


def creation_of_both_families(history: History) -> None:
    history.is_dual_stack = True
    for address in history.all_addresses(N0):
        history.set_result(address, PASS)
    history.reload()
    history.leader.records.clear()
    history.restart(State())
    history.wait(5)


def edited_ttl(history: History) -> None:
    """N0 and N2 have the same higher TTL, but only at N2 is that an external edit."""
    history.leader.publish(N0, *SERVERS, ttl=300)
    history.leader.publish(N2, *SERVERS, ttl=300)
    state, key = history.leader.state, RRsetKey(N0, "A")
    owned = {**state.owned, key: replace(state.owned[key], ttl=300)}
    history.restart(structs.replace(state, owned=owned))


def approval_of_one_held_withdrawal(history: History) -> None:
    history.limit = 0.0
    history.reload()
    history.report_result(B, REFUSED)
    history.leader.command("pause")
    history.leader.command("approve", history.leader.held_ids()[0])
    history.report_result(B, (DOWN, Reason("timeout")))
    history.leader.command("resume")


def drains_with_other_reasons(history: History) -> None:
    history.leader.command("pause")
    history.leader.command("drain", B, lb=N0, reason="disk swap")
    history.leader.command("drain", B, lb=N1, reason="upgrade")


def removal_from_a_declared_name(history: History) -> None:
    history.declared_names = [N1]
    history.reload()
    history.servers_by_name = dict.fromkeys(NAMES, (A, B))
    history.reload()


def unsupported_check(history: History) -> None:
    history.report_result(B, (UNKNOWN, Reason("unsupported")))


type Script = Callable[[History], None]
SCRIPT_BY_PART: dict[str, Script] = {
    "shape": other_policy,
    "memory": planned_failure,
    "votes": other_error,
    "clocks": earlier_failure_under_a_force,
    "outages": later_withdrawal,
    "overrides": other_override,
    "is_in_maintenance": maintenance_that_just_ended,
    "records": edited_record,
    "unchecked_since_clear": unchecked_after_clear,
    "health": planned_failure,
    "recurrence": other_error,
    "replacements": later_addition,
    "failovers": drain_of_a_new_address,
    "first_checks": later_first_check,
    "was_in_maintenance": maintenance_that_just_ended,
    "group": half_in_maintenance,
    "difference": creation_of_both_families,
    "ownership": edited_ttl,
    "holds": approval_of_one_held_withdrawal,
    "causing_overrides": drains_with_other_reasons,
    "declaration": removal_from_a_declared_name,
    "explanation": unsupported_check,
}
"""For each part of the keys, events after which names differ only in that part."""


class RandomCase(NamedTuple):
    seed: int
    kind: Kind


def run_history(case: RandomCase | Script) -> Iterator[dict[str, object]]:
    """Run a random history, or else a script that a failure of A follows."""
    if isinstance(case, RandomCase):
        yield from History(random.Random(case.seed), case.kind).random_steps()
        return
    history = History(FirstChoices(0))
    for server in SERVERS:
        history.report_result(server, PASS)
    history.wait(20)
    case(history)
    yield history.snapshot()
    history.report_result(A, REFUSED)
    yield history.snapshot()


def snapshots(case: RandomCase | Script) -> list[dict[str, object]]:
    """Return a history's snapshots, each with the requests to the guard until then."""
    requests: list[Withdrawal] = []

    def record_requests(drafts, *arguments):
        requests.extend(request for draft in drafts for request in draft.withdrawals)
        return withdrawals.apply_guard(drafts, *arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("dnslb.decide.writes.write_dispatch.apply_guard", record_requests)
        return [facts | {"guard requests": requests.copy()} for facts in run_history(case)]


@cache
def snapshots_alone(case: RandomCase | Script) -> list[dict[str, object]]:
    """Return the snapshots if each name is evaluated alone, and its view is built at once."""
    lazy_view = BalancerPresenter.view
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Groups, "may_share", lambda *_: False)
        patch.setattr(BalancerPresenter, "view", lambda *args: LazyView.of(lazy_view(*args).get()))
        return snapshots(case)


def first_difference(case: RandomCase | Script) -> tuple[int, str, object, object] | None:
    """Return the step, the fact, and its values alone and in groups."""
    pairs = zip(snapshots_alone(case), snapshots(case), strict=True)
    differences = (
        (step, fact, alone[fact], shared[fact])
        for step, (alone, shared) in enumerate(pairs)
        for fact in alone
        if alone[fact] != shared[fact]
    )
    return next(differences, None)


@pytest.mark.parametrize(("seed", "kind"), [*enumerate(get_args(Kind.__value__) * 2)])
def test_each_name_gets_the_result_that_it_would_get_alone(seed: int, kind: Kind) -> None:
    assert first_difference(RandomCase(seed, kind)) is None


KEY_METHOD_BY_PART = {
    **dict.fromkeys(GroupKey._fields, (Groups, "key_of")),
    **dict.fromkeys(Memory._fields, (Balancer, "memory")),
    **dict.fromkeys(PlanKey._fields, (SharedPlans, "key_of")),
}


@pytest.mark.parametrize("part", KEY_METHOD_BY_PART)
def test_comparison_notices_a_key_that_omits_a_part(part: str, monkeypatch) -> None:
    assert first_difference(SCRIPT_BY_PART[part]) is None
    owner, method = KEY_METHOD_BY_PART[part]
    complete = getattr(owner, method)
    monkeypatch.setattr(owner, method, lambda *args: complete(*args)._replace(**{part: None}))
    assert first_difference(SCRIPT_BY_PART[part]) is not None


@pytest.fixture
def evaluated_names(monkeypatch) -> list[str]:
    names: list[str] = []
    evaluate = Balancer.evaluate

    def record_evaluation(balancer, context):
        names.append(balancer.lb.name)
        return evaluate(balancer, context)

    monkeypatch.setattr(Balancer, "evaluate", record_evaluation)
    return names


def websites(*addresses: str) -> ControllerSim:
    """Start names whose first results arrive at different times."""
    hosts = [f"[{address}]" if ":" in address else address for address in addresses]
    urls_by_name = {name: [f"http://{host}:80/{name}" for host in hosts] for name in NAMES}
    lbs = [make_balancer(name, *urls) for name, urls in urls_by_name.items()]
    sim = ControllerSim(settings(*lbs, agents=("a1",), guard=GuardSettings(1.0)), ZONES).start()
    for urls in urls_by_name.values():
        sim.vote_all(dict.fromkeys(urls, "up"))
        sim.wait(12)
    sim.wait(20)
    return sim


def assert_failover_is_shared(sim: ControllerSim, evaluated_names: list[str]) -> None:
    evaluated_names.clear()
    sim.vote_all({A: "down"})
    assert not any(A in sim.dns(name) for name in NAMES)
    assert N0 in evaluated_names
    assert N3 not in evaluated_names


@pytest.mark.parametrize("ipv6", [(), IPV6_BY_SERVER.values()], ids=["ipv4", "dual-stack"])
def test_equal_names_share_a_failover(ipv6, evaluated_names) -> None:
    assert_failover_is_shared(websites(*SERVERS, *ipv6), evaluated_names)


@pytest.mark.parametrize("is_drained", [False, True], ids=["all-in-service", "drained-server"])
def test_equal_names_in_several_zones_share_a_plan(is_drained: bool, monkeypatch) -> None:
    sim = websites(*SERVERS)
    if is_drained:
        sim.command("drain", B)
    planned_names = []

    def record_request(draft, diff):
        planned_names.append(diff.key.name)
        return withdrawals.to_withdrawal(draft, diff)

    monkeypatch.setattr(plan, "to_withdrawal", record_request)
    sim.vote_all({A: "down"})
    assert set(planned_names) == {N0}
    assert sim.state.guard.window.withdrawn == {(name, A) for name in NAMES}


def test_large_change_builds_no_view_before_the_write(monkeypatch) -> None:
    sim = websites(*SERVERS)
    monkeypatch.setattr("dnslb.decide.writes.work_order.SMALL_CHANGE_NAMES_MAX", 2)
    monkeypatch.setattr("dnslb.decide.status.pacing._FEW_CHANGES_MAX", 2)
    viewed_records = []
    get = LazyView.get

    def record_view(lazy_view):
        viewed_records.append((view := get(lazy_view)).published)
        return view

    monkeypatch.setattr(LazyView, "get", record_view)
    sim.vote_all({A: "down"})
    assert set(viewed_records) == {(B, C)}


def test_drained_server_does_not_end_the_sharing(evaluated_names) -> None:
    sim = websites(*SERVERS)
    sim.command("drain", B)
    assert_failover_is_shared(sim, evaluated_names)
    for name, view in sim.status.loadbalancers.items():
        assert [e.override.lb for e in view.endpoints if e.override] == [name]


@pytest.mark.parametrize("failure_count", [1, 2], ids=["failed", "flapped"])
def test_websites_that_failed_one_by_one_share_again(failure_count, evaluated_names) -> None:
    sim = websites(*SERVERS)
    for vote in ("down", "up") * failure_count:
        sim.wait(20 - sim.now.mono % 10)
        for name in NAMES:
            sim.vote_all({f"http://{B}:80/{name}": vote})
            sim.wait(0.5)
    sim.wait(20)
    assert_failover_is_shared(sim, evaluated_names)
