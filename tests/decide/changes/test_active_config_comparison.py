"""Which parts of a change two different configurations agree on, and what is stored about each."""

import pytest

from dnslb.decide.changes.config_digests import load_balancer_digests
from dnslb.decide.guard.withdrawal_guard import WithdrawalGuard
from dnslb.election import state_codec
from dnslb.election.raft.storage import command_codec, state_machine
from dnslb.model.state.stored_state import RecordDecisions, replace_fields
from tests.decide.changes.active_config_setup import (
    FOREIGN_IP,
    IP_A,
    IP_B,
    IP_C,
    IP_D,
    WWW,
    endpoint_at,
    sim_with_active_config,
    start_next_leader,
    www_lb,
)


def test_endpoint_failing_a_check_that_is_not_yet_active_is_not_withdrawn() -> None:
    """A wrong path in one file looks like a failure, but the active check has not failed."""
    sim = start_next_leader(
        sim_with_active_config(www_lb(endpoint_at(IP_A), endpoint_at(IP_B))),
        www_lb(endpoint_at(IP_A), endpoint_at(IP_B, path="typo")),
    )
    sim.vote_all({IP_B: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert "held-configuration" in sim.alert_kinds()
    sim.vote_all({IP_A: "down", IP_B: "up"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_B,)


def test_unapproved_priority_change_moves_no_traffic() -> None:
    sim = start_next_leader(
        sim_with_active_config(www_lb(endpoint_at(IP_A), endpoint_at(IP_B, 1))),
        www_lb(endpoint_at(IP_A, 1), endpoint_at(IP_B)),
    )
    assert sim.dns(WWW) == (IP_A,)
    sim.vote_all({IP_A: "down"})
    sim.wait(5)
    # Its failure does not depend on priorities, but its replacement does: in doubt it stays.
    assert sim.dns(WWW) == (IP_A,)
    assert "held-configuration" in sim.alert_kinds()


def test_priority_failover_works_if_both_configs_have_the_same_priorities() -> None:
    """The configurations differ in another setting of the name."""
    old_sim = sim_with_active_config(
        www_lb(endpoint_at(IP_A), endpoint_at(IP_B, 1), min_published=1)
    )
    sim = start_next_leader(
        old_sim, www_lb(endpoint_at(IP_A), endpoint_at(IP_B, 1), up_after_s=4.0)
    )
    sim.holds_writes = True
    sim.vote_all({IP_A: "down"})
    sim.wait(5)
    assert not sim.held_ids()
    sim.holds_writes = False
    sim.finish_writes()
    assert sim.dns(WWW) == (IP_B,)
    sim.vote_all({IP_A: "up"})
    sim.wait(20)
    assert sim.dns(WWW) == (IP_A,)
    assert not sim.held_ids()


@pytest.mark.slow
def test_fallback_works_if_both_configs_have_it() -> None:
    policy_options = {"when_all_down": "fallback", "fallback": (IP_D,)}
    sim = start_next_leader(
        sim_with_active_config(www_lb(IP_A, **policy_options)),
        www_lb(IP_A, up_after_s=4.0, **policy_options),
    )
    sim.vote_all({IP_A: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_D,)
    sim.vote_all({IP_A: "up"})
    sim.wait(20)
    assert sim.dns(WWW) == (IP_A,)
    sim = start_next_leader(sim_with_active_config(www_lb(IP_A)), www_lb(IP_A, **policy_options))
    sim.vote_all({IP_A: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A,)


def test_overrides_and_drift_repair_work_while_a_config_change_is_held() -> None:
    sim = start_next_leader(sim_with_active_config(www_lb(IP_A, IP_B, IP_C)), www_lb(IP_A, IP_B))
    assert sim.command("drain", IP_A, reason="a new disk").ok
    assert sim.dns(WWW) == (IP_B, IP_C)
    sim.publish(WWW, IP_C, FOREIGN_IP, ttl=900)
    sim.command("sync")
    assert sim.dns(WWW) == (IP_B, IP_C)
    assert sim.records[next(iter(sim.records))][0] == 60
    assert sim.command("clear", IP_A).ok
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_B, IP_C)


def test_drift_repair_and_drain_work_on_an_endpoint_whose_config_differs() -> None:
    """The previous writer published it, so republishing it does not depend on the configuration."""
    sim = start_next_leader(
        sim_with_active_config(www_lb(endpoint_at(IP_A), endpoint_at(IP_B))),
        www_lb(endpoint_at(IP_A), endpoint_at(IP_B, path="other")),
    )
    sim.publish(WWW, IP_A)
    sim.command("sync")
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert sim.command("drain", IP_B, reason="a new disk").ok
    assert sim.dns(WWW) == (IP_A,)


def test_endpoint_order_does_not_affect_the_config_fingerprint() -> None:
    assert load_balancer_digests(www_lb(IP_A, IP_B)) == load_balancer_digests(www_lb(IP_B, IP_A))
    assert load_balancer_digests(www_lb(IP_A, IP_B)) != load_balancer_digests(
        www_lb(IP_A, IP_B, ttl=61)
    )
    assert load_balancer_digests(www_lb(IP_A, IP_B)) != load_balancer_digests(www_lb(IP_A, IP_C))


def test_active_config_is_stored_and_replicated() -> None:
    sim = sim_with_active_config(www_lb(IP_A, IP_B))
    active_config = sim.state.active_config
    saved_state = state_codec.SavedState(sim.state)
    assert state_codec.from_bytes(state_codec.to_bytes(saved_state), "here").state == sim.state
    change = replace_fields(active_config=active_config)
    entry_bytes = command_codec.encode_cmd((change,), proposer="n1", now_wall=1.0)
    apply_result = state_machine.ReplicatedStateMachine().apply(
        1, command_codec.COMMAND_VERSION, entry_bytes
    )
    assert apply_result.active_config == active_config
    last_change = sim.commits[-1].changes[0]
    assert isinstance(last_change, RecordDecisions)
    assert last_change.apply(apply_result).active_config == active_config


def test_held_config_changes_do_not_use_the_withdrawal_budget() -> None:
    sim = start_next_leader(
        sim_with_active_config(www_lb(IP_A, IP_B, IP_C, IP_D)),
        www_lb(IP_A, IP_B, max_withdraw=0.25),
    )
    guard: WithdrawalGuard = sim.controller._store.decisions.guard
    assert guard.version == WithdrawalGuard().version
    sim.vote_all({IP_B: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_C, IP_D)
