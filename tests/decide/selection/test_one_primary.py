"""A name with ``role = "primary"`` never gains a second Redis primary (`votes.md` 4.17)."""

from collections.abc import Mapping
from dataclasses import replace

import pytest

from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.checks.primary_claim import NOT_PROMOTED, PrimaryClaim, ReplicaIdentity
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.dual_stack import NAME, critical_kinds, published

A, A6, B, B6 = "192.0.2.1", "2001:db8::1", "192.0.2.2", "2001:db8::2"
REPLICA = Reason("wrong-role", "replica, not a primary")
STALLED = Reason("timeout")
type Role = PrimaryClaim | Reason | str
"""A primary's claim, the reason of a failure, or a vote without any reason."""


def new_sim(
    priorities: Mapping[str, int] = {A: 0, B: 0},
    server_names: tuple[tuple[str, str], ...] = (),
    **policy,
) -> ControllerSim:
    endpoints = (
        EndpointSpec(
            Monitor("tcp", address, 6379, service="redis", role="primary"), address, priority
        )
        for address, priority in priorities.items()
    )
    lb = make_balancer(NAME, *endpoints, **policy)
    lb = replace(lb, role="primary", server_names=server_names)
    return ControllerSim(settings(lb)).start()


def report(sim: ControllerSim, roles: Mapping[str, Role], wait_s: float = 5) -> None:
    votes, reasons = {}, {}
    for index, monitor in enumerate(sim.status.monitors.monitors):
        match roles[monitor.host]:
            case PrimaryClaim() as claim:
                votes[monitor.host], reasons[index] = "up", claim.to_reason()
            case Reason() as reason:
                votes[monitor.host], reasons[index] = "down", reason
            case vote:
                votes[monitor.host] = vote
    for _ in range(int(wait_s // 5)):
        for agent in sim.settings.agents:
            sim.vote(agent, votes, reasons=reasons)
        sim.wait(5, keep_fresh=False)


def restart(sim: ControllerSim) -> ControllerSim:
    state = from_bytes(to_bytes(SavedState(sim.state)), "state.json").state
    return ControllerSim(sim.settings, records=sim.records, state=state, now=sim.now).start()


@pytest.mark.slow
@pytest.mark.parametrize("should_restart", [False, True])
@pytest.mark.parametrize("standby_priority", [0, 1])
@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        (PrimaryClaim("a"), PrimaryClaim("b", 900), B),
        (PrimaryClaim("a", 500), PrimaryClaim("b", 900), B),
        (PrimaryClaim("a", 900), PrimaryClaim("b", 500), A),
        (PrimaryClaim("a", 900), PrimaryClaim("b"), A),
        (PrimaryClaim("a"), PrimaryClaim("b"), A),
    ],
    ids=["switchover", "second switchover", "old primary", "restarted", "restarted replica"],
)
def test_last_promoted_or_else_the_published_primary_is_selected(
    first: PrimaryClaim,
    second: PrimaryClaim,
    expected: str,
    standby_priority: int,
    should_restart: bool,
) -> None:
    sim = new_sim({B: 0, A: standby_priority})
    report(sim, {A: first, B: REPLICA}, 10)
    assert published(sim) == (A,)
    if should_restart:
        sim = restart(sim)
    report(sim, {A: first, B: second}, 10)
    assert (published(sim), sim.alert_kinds()) == ((expected,), [])
    assert all(len(c.after.values) == 1 for plan in sim.applied_plans for c in plan.changes)


def test_two_primaries_page_after_a_minute_until_one_is_demoted() -> None:
    sim = new_sim()
    roles = {A: PrimaryClaim("a"), B: PrimaryClaim("b")}
    report(sim, roles, 55)
    assert (published(sim), critical_kinds(sim)) == ((A,), set())
    report(sim, roles, 15)
    (alert,) = sim.status.attention
    assert (alert.severity, alert.kind) == ("critical", "several-primaries")
    assert alert.sentence == (
        f"{NAME} has had several possible Redis primaries for over 60 s ({A}, {B}), so writes may "
        f"be lost; dnslb has selected {A}"
    )
    view = sim.status.loadbalancers[NAME].endpoints[1]
    assert view.reason.startswith("counts as down, because another server may be the real Redis")
    report(sim, {**roles, B: REPLICA})
    assert sim.alert_kinds() == []


def test_promotion_is_noticed_although_no_vote_changes() -> None:
    sim = new_sim()
    report(sim, {A: PrimaryClaim("a"), B: PrimaryClaim("b")}, 10)
    report(sim, {A: PrimaryClaim("a"), B: PrimaryClaim("b", 7)})
    assert published(sim) == (B,)


@pytest.mark.slow
def test_new_process_adds_no_primary_until_the_published_one_has_a_result() -> None:
    sim = new_sim()
    report(sim, {A: PrimaryClaim("a", 900), B: REPLICA}, 10)
    sim = restart(sim)
    report(sim, {A: "unknown", B: PrimaryClaim("b", 500)}, 70)
    assert published(sim) == (A,)
    assert "several-primaries" in critical_kinds(sim)
    report(sim, {A: Reason("refused"), B: PrimaryClaim("b", 500)})
    assert published(sim) == (B,)


def test_later_promotion_replaces_a_primary_whose_health_has_become_unknown() -> None:
    sim = new_sim()
    report(sim, {A: PrimaryClaim("a", 500), B: REPLICA}, 10)
    report(sim, {A: "unknown", B: PrimaryClaim("b", 900)})
    assert published(sim) == (B,)


def test_two_published_primaries_without_a_promotion_both_stay_and_alert_at_once() -> None:
    sim = new_sim()
    sim.publish(NAME, A, B)
    sim.command("sync")
    report(sim, {A: PrimaryClaim("a"), B: PrimaryClaim("b")}, 10)
    (alert,) = sim.status.attention
    assert (published(sim), critical_kinds(sim)) == ((A, B), {"several-primaries"})
    assert alert.sentence == (
        f"{NAME} has several Redis primaries, and dnslb has selected more than one ({A}, {B}), so "
        "writes may be lost"
    )


@pytest.mark.parametrize(
    "roles",
    [{B: PrimaryClaim("b"), B6: PrimaryClaim("b")}, {A: "up", B: "up"}],
    ids=["two addresses of one server", "Redis Cluster"],
)
def test_these_are_no_conflict(roles: Mapping[str, Role]) -> None:
    sim = new_sim(dict.fromkeys(roles, 0))
    report(sim, roles, 70)
    assert (published(sim), sim.alert_kinds()) == (tuple(roles), [])


def test_force_up_of_a_second_primary_publishes_both_and_alerts_at_once() -> None:
    sim = new_sim()
    roles = {A: PrimaryClaim("a", 900), B: PrimaryClaim("b")}
    report(sim, roles, 10)
    assert sim.command("force-up", B).ok
    report(sim, roles)
    assert (published(sim), critical_kinds(sim)) == ((A, B), {"several-primaries"})
    assert sim.command("force-down", A).ok
    report(sim, roles)
    assert (published(sim), critical_kinds(sim)) == ((B,), set())


def sim_after_failover(old_offset: int = NOT_PROMOTED, **policy) -> ControllerSim:
    """Return a simulator in which A was the primary and has failed, and B was promoted."""
    sim = new_sim(**policy)
    report(sim, {A: PrimaryClaim("a", old_offset), B: REPLICA}, 10)
    report(sim, {A: STALLED, B: PrimaryClaim("b", 900)}, 10)
    assert published(sim) == (B,)
    return sim


@pytest.mark.slow
@pytest.mark.parametrize("should_restart", [False, True])
@pytest.mark.parametrize("has_returned_earlier", [False, True])
@pytest.mark.parametrize("old_claim", [PrimaryClaim("restarted"), PrimaryClaim("a", 500)])
def test_superseded_primary_stays_out_when_its_successor_fails(
    old_claim: PrimaryClaim, has_returned_earlier: bool, should_restart: bool
) -> None:
    sim = sim_after_failover(500)
    if has_returned_earlier:
        report(sim, {A: old_claim, B: PrimaryClaim("b", 900)}, 10)
    if should_restart:
        sim = restart(sim)
    report(sim, {A: old_claim, B: STALLED}, 70)
    assert published(sim) == (B,)
    pages = [alert for alert in sim.status.attention if alert.severity == "critical"]
    assert {alert.kind for alert in pages} - {"outage"} == {"all-down"}
    for alert in pages:
        assert f"{A} is a Redis primary, but counts as down" in alert.sentence
        assert f"dnslbctl force-up {A} --lb {NAME} --reason" in alert.next
    report(sim, {A: old_claim, B: PrimaryClaim("b restarted")}, 30)
    assert (published(sim), critical_kinds(sim)) == ((B,), set())


def test_superseded_primary_stays_out_of_a_deleted_record() -> None:
    sim = sim_after_failover(when_all_down="none")
    roles = {A: PrimaryClaim("a"), B: STALLED}
    report(sim, roles, 70)
    assert not published(sim)


def test_force_down_of_the_successor_does_not_publish_a_superseded_primary() -> None:
    sim = sim_after_failover()
    assert sim.command("force-down", B).ok
    report(sim, {A: PrimaryClaim("a"), B: STALLED}, 30)
    assert published(sim) == (B,)


@pytest.mark.slow
@pytest.mark.parametrize(
    "steps",
    [[PrimaryClaim("a", 950)], [PrimaryClaim("a", 15)], [REPLICA, PrimaryClaim("a")]],
    ids=["promoted", "promoted after the offsets were reset", "a replica in between"],
)
def test_superseded_primary_returns_after_its_own_promotion(steps: list[Role]) -> None:
    sim = sim_after_failover()
    for role in (PrimaryClaim("a"), *steps):
        report(sim, {A: role, B: STALLED}, 30)
    assert (published(sim), critical_kinds(sim)) == ((A,), set())


@pytest.mark.slow
@pytest.mark.parametrize("should_restart", [False, True])
@pytest.mark.parametrize(
    ("successor", "expected"),
    [
        (ReplicaIdentity("b", "data_of_a").to_reason(), A),
        (ReplicaIdentity("b", "other_data").to_reason(), B),
        (ReplicaIdentity("restarted", "data_of_a").to_reason(), A),
        (REPLICA, B),
    ],
    ids=["promotion undone", "replica of another server", "restarted", "INFO is refused"],
)
def test_superseded_primary_returns_once_its_successor_replicates_from_it(
    successor: Reason, expected: str, should_restart: bool
) -> None:
    sim = new_sim()
    original = PrimaryClaim("a", 500, "data_of_a")
    unsynchronized = ReplicaIdentity("b", "data_of_b").to_reason()
    for role in (REPLICA, PrimaryClaim("b", 900, "data_of_b"), unsynchronized):
        report(sim, {A: original, B: role}, 10)
    assert published(sim) == (B,)
    if should_restart:
        sim = restart(sim)
    report(sim, {A: original, B: successor}, 30)
    assert published(sim) == (expected,)
    assert ("all-down" in critical_kinds(sim)) == (expected == B)


def replica_of_a(run_id: str) -> Reason:
    return ReplicaIdentity(run_id, "data_of_a").to_reason()


@pytest.mark.slow
@pytest.mark.parametrize("should_restart", [False, True])
@pytest.mark.parametrize(
    "undecided",
    [STALLED, "unknown", REPLICA, ReplicaIdentity("c", "data_of_b").to_reason()],
    ids=["down", "unknown", "INFO is refused", "has the successor's writes"],
)
def test_superseded_primary_returns_once_all_other_servers_have_synchronized_from_it(
    undecided: Role, should_restart: bool
) -> None:
    third = "192.0.2.3"
    sim = new_sim({A: 0, B: 0, third: 0})
    roles = {A: PrimaryClaim("a", NOT_PROMOTED, "data_of_a"), third: replica_of_a("c")}
    for detached in (replica_of_a("b"), PrimaryClaim("b", 900, "data_of_b")):
        report(sim, {**roles, B: detached}, 10)
    for restarting in (STALLED, replica_of_a("restarted")):
        report(sim, {**roles, B: restarting, third: undecided}, 30)
    assert published(sim) == (B,)
    if should_restart:
        sim = restart(sim)
    report(sim, {**roles, B: replica_of_a("restarted")}, 15)
    assert (published(sim), critical_kinds(sim)) == ((A,), set())
    report(sim, {**roles, B: STALLED}, 30)
    assert (published(sim), critical_kinds(sim)) == ((A,), set())


def test_undone_promotion_counts_while_another_server_is_down() -> None:
    third = "192.0.2.3"
    sim = new_sim({A: 0, B: 0, third: 0})
    roles = {A: PrimaryClaim("a", NOT_PROMOTED, "data_of_a"), third: STALLED}
    for role in (replica_of_a("b"), PrimaryClaim("b", 900, "data_of_b"), replica_of_a("b")):
        report(sim, {**roles, B: role}, 15)
    assert published(sim) == (A,)


def test_one_address_shows_that_a_named_server_has_synchronized() -> None:
    sim = new_sim({A: 0, A6: 0, B: 0, B6: 0}, server_names=((B, "db2"), (B6, "db2")))
    original = PrimaryClaim("a", NOT_PROMOTED, "data_of_a")
    roles = {A: original, A6: original, B6: STALLED}
    report(sim, {**roles, B: PrimaryClaim("b", 900, "data_of_b")}, 30)
    assert published(sim) == (B,)
    report(sim, {**roles, B: replica_of_a("restarted")}, 15)
    assert published(sim) == (A, A6)


def test_only_the_latest_successor_can_hand_the_role_back() -> None:
    third = "192.0.2.3"
    sim = new_sim({A: 0, B: 0, third: 0})
    original = PrimaryClaim("a", 500, "data_of_a")
    report(sim, {A: original, B: PrimaryClaim("b", 900), third: REPLICA}, 10)
    report(sim, {A: STALLED, B: STALLED, third: PrimaryClaim("c", 950)}, 10)
    roles = {A: original, B: ReplicaIdentity("b", "data_of_a").to_reason()}
    report(sim, {**roles, third: STALLED}, 30)
    assert published(sim) == (third,)
    report(sim, {**roles, third: ReplicaIdentity("c", "data_of_a").to_reason()}, 30)
    assert published(sim) == (A,)


def test_new_replication_id_is_no_promotion() -> None:
    sim = sim_after_failover(500)
    report(sim, {A: PrimaryClaim("a", 500, "new_data"), B: STALLED}, 30)
    assert published(sim) == (B,)


def test_forced_up_primary_stays_after_the_override_is_cleared() -> None:
    sim = sim_after_failover()
    roles = {A: PrimaryClaim("a"), B: STALLED}
    report(sim, roles, 10)
    for command in ("force-up", "clear"):
        assert sim.command(command, A).ok
        report(sim, roles, 10)
        assert (published(sim), critical_kinds(sim)) == ((A,), set())


def test_only_primary_is_healthy_again_after_its_restart() -> None:
    sim = new_sim()
    for role in (PrimaryClaim("a", 500), STALLED, PrimaryClaim("restarted")):
        report(sim, {A: role, B: REPLICA}, 30)
    assert (published(sim), sim.alert_kinds()) == ((A,), [])


def test_stalled_primary_is_not_superseded_by_one_that_was_never_promoted() -> None:
    sim = sim_after_failover()
    report(sim, {A: REPLICA, B: PrimaryClaim("b", 900)})
    for role in (STALLED, PrimaryClaim("b", 900)):
        report(sim, {A: PrimaryClaim("restarted"), B: role}, 30)
    assert published(sim) == (B,)


def test_superseded_primary_is_no_alternative_for_a_drain() -> None:
    sim = sim_after_failover()
    report(sim, {A: PrimaryClaim("a"), B: PrimaryClaim("b", 900)}, 10)
    assert not sim.command("drain", B).ok


def test_replica_does_not_degrade_a_name_that_needs_the_primary():
    sim = new_sim()
    report(sim, {A: "up", B: REPLICA}, wait_s=120)
    assert sim.status.loadbalancers[NAME].state == "healthy"
