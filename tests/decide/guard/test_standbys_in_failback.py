"""The guard does not count healthy standbys that leave in a failback (`guard.md` 4.4)."""

import pytest
from msgspec import structs

from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged, StateLoaded
from dnslb.model.state.decision_settings import GuardSettings, Settings
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

pytestmark = pytest.mark.slow

IP_A, IP_B, IP_C, IPV6 = "192.0.2.1", "192.0.2.2", "192.0.2.3", "2001:db8::2"
NAMES = [f"n{i}.example.org" for i in range(10)]


def tiered_settings(*addresses: str, total: float = 0.49, **policy_fields: object) -> Settings:
    """Return ten names that have ``addresses`` in order of priority.

    The limit allows five withdrawals. At 50%, it would not apply to a failed, shared server.
    """
    hosts = [f"[{a}]" if ":" in a else a for a in addresses]
    endpoints = [make_endpoint(f"tcp://{host}:80", priority=p) for p, host in enumerate(hosts)]
    lbs = (make_balancer(name, *endpoints, **policy_fields) for name in NAMES)
    return settings(*lbs, guard=GuardSettings(total))


def published_addresses(sim: ControllerSim) -> set[tuple[str, ...]]:
    return {sim.dns(name) + sim.dns(name, "AAAA") for name in NAMES}


def start_sim(config: Settings, **votes: str) -> ControllerSim:
    sim = ControllerSim(config).start()
    sim.vote_all({**dict.fromkeys((IP_A, IP_B, IP_C, IPV6), "up"), **votes})
    sim.wait(70)
    return sim


def failed_over_sim(config: Settings) -> ControllerSim:
    """Return a simulation in which A has failed, and the operator has approved the failover."""
    sim = start_sim(config)
    sim.vote_all({IP_A: "down"})
    sim.wait(3)  # After a refusal, a fallback's port is checked once more.
    assert sim.command("approve", *sim.held_ids()).ok
    assert (IP_A,) not in published_addresses(sim)
    return sim


@pytest.mark.parametrize("outage_s", [5, 1200])
@pytest.mark.parametrize("standby", [IP_B, IPV6])
def test_names_return_to_their_recovered_primary(outage_s: float, standby: str) -> None:
    sim = failed_over_sim(tiered_settings(IP_A, standby))
    sim.wait(outage_s)
    sim.vote_all({IP_A: "up"})
    assert (published_addresses(sim), sim.alert_kinds()) == ({(IP_A,)}, [])


def test_failback_is_not_held_if_the_primary_recovers_while_the_failover_is_written() -> None:
    endpoints = [
        make_endpoint(f"tcp://{ip}:80", priority=int(ip != IP_A)) for ip in (IP_A, IP_B, IP_C)
    ]
    sim = start_sim(settings(make_balancer(NAMES[0], *endpoints, max_withdraw=0.5)))
    sim.holds_writes = True
    sim.vote_all({IP_A: "down"})
    sent_plans, sim.queued_plans = sim.queued_plans, []  # It is too late to cancel this write.
    sim.vote_all({IP_A: "up"})
    sim.queued_plans, sim.holds_writes = sent_plans, False
    sim.finish_writes()
    sim.wait(5)
    assert (sim.dns(NAMES[0]), sim.alert_kinds()) == ((IP_A,), [])


def test_failback_leaves_the_limit_to_the_next_failure() -> None:
    sim = failed_over_sim(tiered_settings(IP_A, IP_B))
    sim.wait(70)
    sim.vote_all({IP_A: "up"})
    sim.vote_all({IP_A: "down"})
    assert len(sim.held_ids()) == 5


@pytest.mark.parametrize("limit_options", [{"total": 0.0}, {"max_withdraw": 0.0}])
def test_limit_of_zero_holds_a_failback(limit_options: dict[str, float]) -> None:
    sim = failed_over_sim(tiered_settings(IP_A, IP_B, **limit_options))
    sim.vote_all({IP_A: "up"})
    assert (published_addresses(sim), len(sim.held_ids())) == ({(IP_A, IP_B)}, 10)


def test_standbys_count_if_the_primary_was_never_published() -> None:
    sim = start_sim(tiered_settings(IP_A, IP_B), **{IP_A: "down"})
    sim.vote_all({IP_A: "up"})
    sim.wait(5)
    assert len(sim.held_ids()) == 5


def test_standbys_count_if_the_primary_is_only_forced_up() -> None:
    sim = failed_over_sim(tiered_settings(IP_A, IP_B))
    sim.wait(70)
    assert sim.command("force-up", IP_A).ok
    assert len(sim.held_ids()) == 5


def test_standby_that_an_external_edit_added_counts() -> None:
    endpoints = [
        make_endpoint(f"tcp://{ip}:80", priority=int(ip == IP_C)) for ip in (IP_A, IP_B, IP_C)
    ]
    sim = start_sim(settings(make_balancer(NAMES[0], *endpoints)))
    sim.vote_all({IP_A: "down"})
    assert sim.command("pause").ok
    sim.publish(NAMES[0], IP_B, IP_C)
    sim.wait(400)
    sim.vote_all({IP_A: "up"})
    assert sim.command("resume").ok
    sim.wait(5)
    assert sim.dns(NAMES[0]) == (IP_A, IP_B)
    window = sim.state.guard.window
    assert window is not None
    assert window.withdrawn == {(NAMES[0], IP_C)}


def test_standby_of_unknown_health_counts() -> None:
    sim = failed_over_sim(tiered_settings(IP_A, IP_B))
    sim.wait(70)
    sim.vote_all({IP_A: "up", IP_B: "unknown"})
    assert len(sim.held_ids()) == 5


@pytest.mark.parametrize("standby_vote", ["down", "unknown"])
def test_held_withdrawal_of_a_standby_becomes_a_failback_when_it_recovers(
    standby_vote: str,
) -> None:
    sim = failed_over_sim(tiered_settings(IP_A, IP_B))
    sim.wait(70)
    sim.vote_all({IP_A: "up", IP_B: standby_vote})
    assert len(sim.held_ids()) == 5
    sim.vote_all({IP_B: "up"})
    sim.wait(20)
    assert (published_addresses(sim), sim.held_ids()) == ({(IP_A,)}, [])


def test_standby_leaves_after_a_brief_total_outage_with_min_published() -> None:
    endpoints = [
        make_endpoint(f"tcp://{ip}:80", priority=int(ip == IP_C)) for ip in (IP_A, IP_B, IP_C)
    ]
    lbs = (make_balancer(name, *endpoints, min_published=2) for name in NAMES)
    sim = start_sim(settings(*lbs, guard=GuardSettings(0.5)))
    for votes in ({IP_A: "down", IP_B: "down"}, {IP_C: "down"}, {IP_A: "up", IP_B: "up"}):
        sim.vote_all(votes)
        sim.wait(15)
    sim.vote_all({IP_C: "up"})
    sim.wait(20)
    assert (published_addresses(sim), sim.held_ids()) == ({(IP_A, IP_B)}, [])


def test_held_withdrawal_of_a_healthy_standby_is_judged_again_when_it_fails() -> None:
    sim = start_sim(tiered_settings(IP_A, IP_B), **{IP_A: "down"})
    sim.vote_all({IP_A: "up"})
    sim.wait(70)
    assert len(sim.held_ids()) == 5
    sim.vote_all({IP_B: "down"})
    assert (published_addresses(sim), sim.held_ids()) == ({(IP_A,)}, [])


def test_withdrawal_that_is_still_over_the_limit_stays_the_same_held_change() -> None:
    sim = start_sim(tiered_settings(IP_A, IP_B, total=0.0), **{IP_A: "down"})
    sim.vote_all({IP_A: "up"})
    sim.wait(5)
    held_ids = sim.held_ids()
    sim.vote_all({IP_B: "down"})
    assert sim.held_ids() == held_ids != []


@pytest.mark.parametrize("new_address_order", [(IP_B, IP_A), (IP_C, IP_A, IP_B)])
def test_change_of_priorities_counts_although_an_address_failed_earlier(
    new_address_order: tuple[str, ...],
) -> None:
    sim = failed_over_sim(tiered_settings(IP_A, IP_B))
    sim.vote_all({IP_A: "up"})
    sim.vote_all({IP_B: "down"})
    sim.vote_all({IP_B: "up"})
    sim.wait(70)
    sim.feed(SettingsChanged(tiered_settings(*new_address_order)))
    sim.vote_all("up")
    sim.wait(5)
    assert len(sim.held_ids()) == 5


def test_failback_after_maintenance_under_a_drain_is_not_held() -> None:
    sim = start_sim(tiered_settings(IP_A, IP_B))
    assert sim.command("drain", IP_A).ok
    for vote in ("down", "up"):
        sim.vote_all({IP_A: vote})
        sim.wait(5)
    assert sim.command("clear", IP_A).ok
    assert published_addresses(sim) == {(IP_A,)}


def test_new_leader_knows_the_failover_that_it_followed() -> None:
    leader = start_sim(tiered_settings(IP_A, IP_B))
    follower = ControllerSim(leader.settings, records=leader.records, state=leader.state).start(
        with_lease=False
    )
    follower.vote_all("up")
    leader.vote_all({IP_A: "down"})
    assert leader.command("approve", *leader.held_ids()).ok
    follower.state = leader.state
    follower.feed(StateLoaded(leader.state, 0.0))
    follower.vote_all({IP_A: "down"})
    follower.wait(1200)
    follower.feed(LeaseChanged(follower.make_lease(term=2)))
    follower.vote_all({IP_A: "up"})
    assert published_addresses(follower) == {(IP_A,)}


def test_restarted_instance_knows_the_recent_failovers() -> None:
    old_sim = start_sim(tiered_settings(IP_A, IP_B, total=1.0))
    old_sim.vote_all({IP_A: "down"})
    sim = ControllerSim(
        tiered_settings(IP_A, IP_B), records=old_sim.records, state=old_sim.state
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    assert published_addresses(sim) == {(IP_A,)}


@pytest.mark.parametrize("outage_s", [5, 1200])
@pytest.mark.parametrize("fallback_ips", [(IP_B,), (IP_B, IP_C), (IPV6,)])
def test_fallback_leaves_without_approval_when_an_endpoint_recovers(
    outage_s: float, fallback_ips: tuple[str, ...]
) -> None:
    sim = failed_over_sim(tiered_settings(IP_A, when_all_down="fallback", fallback=fallback_ips))
    sim.wait(outage_s)
    sim.vote_all({IP_A: "up"})
    assert (published_addresses(sim), sim.alert_kinds()) == ({(IP_A,)}, [])


@pytest.mark.parametrize("limit_options", [{"total": 0.0}, {"max_withdraw": 0.0}])
def test_limit_of_zero_holds_the_fallback(limit_options: dict[str, float]) -> None:
    sim = failed_over_sim(
        tiered_settings(IP_A, when_all_down="fallback", fallback=(IP_B,), **limit_options)
    )
    sim.vote_all({IP_A: "up"})
    assert (published_addresses(sim), len(sim.held_ids())) == ({(IP_A, IP_B)}, 10)


def test_failed_endpoint_counts_although_it_is_also_the_fallback() -> None:
    sim = start_sim(tiered_settings(IP_A, IP_B, when_all_down="fallback", fallback=(IP_A,)))
    sim.vote_all({IP_A: "down"})
    assert len(sim.held_ids()) == 5


def restarted(sim: ControllerSim) -> ControllerSim:
    return ControllerSim(sim.settings, records=sim.records, state=sim.state, now=sim.now).start()


def test_held_withdrawal_of_a_standby_is_judged_again_if_it_fails_during_a_restart() -> None:
    sim = start_sim(tiered_settings(IP_A, IP_B), **{IP_A: "down"})
    sim.vote_all({IP_A: "up"})
    sim.wait(70)
    sim = restarted(sim)
    sim.vote_all({IP_A: "up", IP_B: "down"})
    sim.wait(5)
    assert (published_addresses(sim), sim.held_ids()) == ({(IP_A,)}, [])
    assert sim.state.hold_reasons == {}


@pytest.mark.parametrize("is_reason_stored", [True, False])
def test_restart_does_not_release_a_hold_whose_reason_is_unchanged(is_reason_stored: bool) -> None:
    sim = start_sim(tiered_settings(IP_A, IP_B))
    sim.vote_all({IP_A: "down"})
    sim.wait(70)
    held_ids = sim.held_ids()
    if not is_reason_stored:
        sim.state = structs.replace(sim.state, hold_reasons={})
    sim = restarted(sim)
    sim.vote_all({IP_A: "down", IP_B: "up"})
    sim.wait(5)
    assert sim.held_ids() == held_ids != []
    assert len(sim.state.hold_reasons) == 5
