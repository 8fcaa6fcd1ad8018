"""The controller's decisions for a load balancer that publishes a CNAME."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.compat.address_override_encoding import decode_subject, encode_stored_subject
from dnslb.daemon.commands.outcome import describe_result
from dnslb.decide.events_and_actions import (
    MemberConfigsCompared,
    SettingsChanged,
    ZonesPossiblyChanged,
)
from dnslb.model.balancers.loadbalancer import Endpoint, LoadBalancer, cname_endpoint
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import Command
from tests.decide.controller_sim import ControllerSim, balancer, settings

WWW = "www.example.org"
A, B, C = "a.cdn.example.", "b.cdn.example.", "c.cdn.example."
ADDRESS = "192.0.2.1"


def cname_lb(targets: dict[str, int], name: str = WWW, **policy: object) -> LoadBalancer:
    """Return a CNAME load balancer; ``targets`` has the priority of each target."""
    endpoints = (
        cname_endpoint(name, Endpoint(Monitor("tcp", target, 80), target, priority), target)
        for target, priority in targets.items()
    )
    return balancer(name, *endpoints, record="CNAME", **policy)


def start_sim(*lbs: LoadBalancer, **options: object) -> ControllerSim:
    sim = ControllerSim(settings(*lbs, **options)).start()
    vote(sim, "up")
    return sim


def vote(sim: ControllerSim, votes: dict[str, str] | str) -> tuple[str, ...]:
    """Let all agents vote, wait out the delays, and return the CNAME's values."""
    sim.vote_all(votes)
    sim.wait(30)
    return sim.dns(WWW, "CNAME")


def reload(sim: ControllerSim, lb: LoadBalancer) -> None:
    sim.settings = replace(sim.settings, loadbalancers=(lb,))
    sim.feed(SettingsChanged(sim.settings))


def test_best_priority_is_published_and_among_equals_the_current_target_stays():
    sim = start_sim(cname_lb({C: 1, A: 0, B: 0}))
    assert sim.dns(WWW, "CNAME") == (A,)
    assert vote(sim, {A: "down"}) == (B,)
    assert vote(sim, {A: "up"}) == (B,)
    assert vote(sim, {A: "down", B: "down"}) == (C,)
    assert vote(sim, {B: "up"}) == (B,)
    assert {change.key.rtype for plan in sim.applied_plans for change in plan.changes} == {"CNAME"}


def test_record_stays_while_all_targets_are_down():
    sim = start_sim(cname_lb({A: 0, B: 1}))
    vote(sim, {A: "down"})
    assert vote(sim, {B: "down"}) == (B,)
    assert "all-down" in sim.kinds()


def test_unknown_target_is_neither_replaced_nor_published():
    sim = start_sim(cname_lb({A: 0, B: 1}))
    assert vote(sim, {A: "unknown"}) == (A,)
    assert "unknown" in sim.kinds()
    assert vote(sim, {A: "down", B: "unknown"}) == (A,)


def test_drain_by_target_name_switches_and_the_last_target_cannot_be_drained():
    sim = start_sim(cname_lb({A: 0, B: 1}))
    assert sim.command("drain", "a.cdn.example").ok
    assert sim.dns(WWW, "CNAME") == (B,)
    assert not sim.command("drain", "b.cdn.example").ok
    assert sim.command("clear", "a.cdn.example").ok
    assert sim.dns(WWW, "CNAME") == (A,)


def test_override_of_a_removed_target_can_be_cleared():
    sim = start_sim(cname_lb({A: 0, B: 1}))
    sim.command("drain", A)
    reload(sim, cname_lb({B: 1}))
    assert sim.command("clear", "a.cdn.example").ok
    assert not sim.state.operator.overrides


@pytest.mark.parametrize("target", [A, "abc.de."])
def test_override_is_stored_under_an_id_without_a_host_name(target: str):
    stored = encode_stored_subject(target)
    assert Monitor.from_url(stored).host == "0.0.0.0"
    assert decode_subject(stored) == target


@pytest.mark.parametrize(("kind", "published"), [("refused", A), ("unresolved", B)])
def test_force_up_publishes_a_target_only_if_it_resolves(kind, published):
    sim = start_sim(cname_lb({A: 0, B: 1}))
    for agent in sim.settings.agents:
        sim.vote(agent, {A: "down"}, reasons={0: Reason(kind)})
    assert sim.command("force-up", A).ok
    assert sim.dns(WWW, "CNAME") == (published,)


def test_force_up_does_not_publish_a_target_that_no_agent_has_resolved_since_the_restart():
    old_sim = start_sim(cname_lb({A: 0, B: 1}))
    for agent in old_sim.settings.agents:
        old_sim.vote(agent, {A: "down"}, reasons={0: Reason("unresolved")})
    assert old_sim.command("force-up", A).ok
    sim = ControllerSim(
        old_sim.settings, records=old_sim.records, state=old_sim.state, now=old_sim.now
    )
    assert vote(sim.start(), {A: "unknown", B: "up"}) == (B,)
    assert vote(sim, {A: "down"}) == (A,)


def test_forced_target_stays_published_during_a_restart():
    old_sim = start_sim(cname_lb({A: 0, B: 1}))
    vote(old_sim, {A: "down"})
    assert old_sim.command("force-up", A).ok
    sim = ControllerSim(
        old_sim.settings, records=old_sim.records, state=old_sim.state, now=old_sim.now
    )
    assert vote(sim.start(), {A: "unknown", B: "up"}) == (A,)


def test_operator_can_switch_targets_while_the_agents_do_not_vote():
    sim = start_sim(cname_lb({A: 0, B: 1}))
    vote(sim, "unknown")
    assert sim.command("force-up", B).ok
    assert sim.command("force-down", A).ok
    assert vote(sim, {}) == (B,)


def test_force_down_without_a_healthy_standby_names_the_command_that_switches():
    sim = start_sim(cname_lb({A: 0, C: 2, B: 1}))
    vote(sim, "unknown")
    response = sim.command("force-down", A)
    command = Command("force-down", (A,), "kim")
    (reply,) = describe_result({WWW: (A,)}, sim.status, command, response)
    assert "run dnslbctl force-up b.cdn.example " in reply
    assert sim.command("force-up", B).ok
    assert sim.dns(WWW, "CNAME") == (B,)


def test_held_switch_keeps_the_old_target_alone_until_it_is_approved():
    sim = start_sim(cname_lb({A: 0, B: 1}, max_withdraw=0.0))
    assert vote(sim, {A: "down"}) == (A,)
    (held_change,) = [one for one in sim.status.changes if one.state == "held"]
    assert (held_change.before, held_change.after) == ((A,), (B,))
    sim.command("approve", held_change.id)
    assert sim.dns(WWW, "CNAME") == (B,)


@pytest.mark.parametrize("has_sites", [False, True])
def test_all_names_leave_a_failed_shared_target_and_return_without_approval(has_sites: bool):
    lbs = [cname_lb({A: 0, B: 1}, f"n{i}.example.org") for i in range(12)]
    for i, lb in enumerate(lbs[:6] if has_sites else ()):
        endpoints = tuple(replace(one, site=one.address[0]) for one in lb.endpoints)
        lbs[i] = replace(lb, endpoints=endpoints)
    sim = start_sim(*lbs)
    for state, target in (("down", B), ("up", A)):
        vote(sim, {A: state})
        assert {sim.dns(lb.name, "CNAME") for lb in lbs} == {(target,)}
        assert not sim.held_ids()


def test_total_limit_of_zero_holds_every_switch():
    lbs = [cname_lb({A: 0, B: 1}, f"n{i}.example.org") for i in range(12)]
    config = settings(*lbs)
    sim = ControllerSim(
        replace(config, guard=replace(config.guard, max_withdraw_total=0.0))
    ).start()
    vote(sim, "up")
    vote(sim, {A: "down"})
    assert len(sim.held_ids()) == 12


def test_manual_failback_is_held_only_for_a_better_priority():
    sim = start_sim(cname_lb({A: 0, B: 0, C: 1}, failback="manual"))
    vote(sim, {A: "down"})
    assert (vote(sim, {A: "up"}), sim.held_ids()) == ((B,), [])
    vote(sim, {A: "down", B: "down"})
    assert vote(sim, {B: "up"}) == (C,)
    (held_change,) = [one for one in sim.status.changes if one.state == "held"]
    assert (held_change.before, held_change.after) == ((C,), (B,))
    sim.command("approve", held_change.id)
    assert sim.dns(WWW, "CNAME") == (B,)


@pytest.mark.parametrize(("existing", "is_held"), [(B, False), (C, True)])
def test_existing_cname_is_adopted_if_it_matches_and_held_otherwise(existing: str, is_held: bool):
    sim = ControllerSim(settings(cname_lb({A: 0, B: 0})), cnames={WWW: existing[:-1]})
    sim.publish(WWW, existing, rtype="CNAME")
    assert vote(sim.start(), "up") == (existing,)
    assert bool(sim.held_ids()) == is_held


def test_replaced_target_stays_until_its_replacement_is_checked():
    sim = start_sim(cname_lb({A: 0, B: 1}))
    reload(sim, cname_lb({C: 0, B: 1}))
    assert vote(sim, {}) == (A,)
    assert vote(sim, {C: "up"}) == (C,)


def test_new_leaders_other_target_is_held_whole():
    old_sim = start_sim(cname_lb({A: 0, B: 1}), digest="old")
    config = settings(cname_lb({C: 0, B: 1}), digest="new")
    sim = ControllerSim(
        config, records=old_sim.records, state=old_sim.state, now=old_sim.now
    ).start()
    assert vote(sim, "up") == (A,)
    assert "held-configuration" in sim.kinds()


def test_addresses_are_not_converted_until_the_operator_replaces_them():
    sim = start_sim(balancer(WWW, ADDRESS))
    reload(sim, cname_lb({A: 0, B: 1}))
    assert (vote(sim, "up"), sim.dns(WWW)) == ((), (ADDRESS,))
    assert "cname" in sim.kinds()
    sim.publish(WWW)
    sim.publish(WWW, A, rtype="CNAME")
    sim.feed(ZonesPossiblyChanged(("example.org",)))
    vote(sim, {})
    assert vote(sim, {A: "down"}) == (B,)
    assert list(sim.state.checkpoint.owned) == [RRsetKey(WWW, "CNAME")]


def test_cname_is_not_converted_to_addresses():
    sim = start_sim(cname_lb({A: 0}))
    reload(sim, balancer(WWW, ADDRESS))
    assert (vote(sim, "up"), sim.dns(WWW)) == ((A,), ())
    assert "cname" in sim.kinds()


def test_apex_gets_an_alert_instead_of_a_cname():
    sim = start_sim(cname_lb({A: 0}, "example.org"))
    assert not sim.applied_plans
    assert "cname" in sim.kinds()


def test_released_cname_can_be_deleted():
    sim = start_sim(cname_lb({A: 0}))
    reload(sim, balancer("other.example.org", ADDRESS))
    assert sim.command("release", WWW, delete=True).ok
    assert vote(sim, "up") == ()


def test_new_cname_waits_for_older_members_but_a_managed_one_keeps_failing_over():
    sim = ControllerSim(settings(cname_lb({A: 0, B: 1}))).start()
    sim.feed(MemberConfigsCompared("", ("m3",)))
    assert vote(sim, "up") == ()
    (alert,) = [one for one in sim.status.attention if one.kind == "cname"]
    assert "m3" in alert.sentence
    sim.feed(MemberConfigsCompared("", ()))
    assert (sim.dns(WWW, "CNAME"), sim.kinds()) == ((A,), [])
    sim.feed(MemberConfigsCompared("", ("m3",)))
    assert vote(sim, {A: "down"}) == (B,)
