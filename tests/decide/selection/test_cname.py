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
from tests.decide.world import World, balancer, settings

WWW = "www.example.org"
A, B, C = "a.cdn.example.", "b.cdn.example.", "c.cdn.example."
ADDRESS = "192.0.2.1"


def cname(targets: dict[str, int], name: str = WWW, **policy: object) -> LoadBalancer:
    """Return a CNAME load balancer; ``targets`` has the priority of each target."""
    endpoints = (
        cname_endpoint(name, Endpoint(Monitor("tcp", target, 80), target, priority), target)
        for target, priority in targets.items()
    )
    return balancer(name, *endpoints, record="CNAME", **policy)


def running(*lbs: LoadBalancer, **options: object) -> World:
    world = World(settings(*lbs, **options)).start()
    vote(world, "up")
    return world


def vote(world: World, votes: dict[str, str] | str) -> tuple[str, ...]:
    """Let all agents vote, wait out the delays, and return the CNAME's values."""
    world.vote_all(votes)
    world.wait(30)
    return world.dns(WWW, "CNAME")


def reload(world: World, lb: LoadBalancer) -> None:
    world.settings = replace(world.settings, loadbalancers=(lb,))
    world.feed(SettingsChanged(world.settings))


def test_best_priority_is_published_and_among_equals_the_current_target_stays():
    world = running(cname({C: 1, A: 0, B: 0}))
    assert world.dns(WWW, "CNAME") == (A,)
    assert vote(world, {A: "down"}) == (B,)
    assert vote(world, {A: "up"}) == (B,)
    assert vote(world, {A: "down", B: "down"}) == (C,)
    assert vote(world, {B: "up"}) == (B,)
    assert {change.key.rtype for plan in world.applied for change in plan.changes} == {"CNAME"}


def test_record_stays_while_all_targets_are_down():
    world = running(cname({A: 0, B: 1}))
    vote(world, {A: "down"})
    assert vote(world, {B: "down"}) == (B,)
    assert "all-down" in world.kinds()


def test_unknown_target_is_neither_replaced_nor_published():
    world = running(cname({A: 0, B: 1}))
    assert vote(world, {A: "unknown"}) == (A,)
    assert "unknown" in world.kinds()
    assert vote(world, {A: "down", B: "unknown"}) == (A,)


def test_drain_by_target_name_switches_and_the_last_target_cannot_be_drained():
    world = running(cname({A: 0, B: 1}))
    assert world.command("drain", "a.cdn.example").ok
    assert world.dns(WWW, "CNAME") == (B,)
    assert not world.command("drain", "b.cdn.example").ok
    assert world.command("clear", "a.cdn.example").ok
    assert world.dns(WWW, "CNAME") == (A,)


def test_override_of_a_removed_target_can_be_cleared():
    world = running(cname({A: 0, B: 1}))
    world.command("drain", A)
    reload(world, cname({B: 1}))
    assert world.command("clear", "a.cdn.example").ok
    assert not world.state.operator.overrides


@pytest.mark.parametrize("target", [A, "abc.de."])
def test_override_is_stored_under_an_id_without_a_host_name(target: str):
    stored = encode_stored_subject(target)
    assert Monitor.from_url(stored).host == "0.0.0.0"
    assert decode_subject(stored) == target


@pytest.mark.parametrize(("kind", "published"), [("refused", A), ("unresolved", B)])
def test_force_up_publishes_a_target_only_if_it_resolves(kind, published):
    world = running(cname({A: 0, B: 1}))
    for agent in world.settings.agents:
        world.vote(agent, {A: "down"}, reasons={0: Reason(kind)})
    assert world.command("force-up", A).ok
    assert world.dns(WWW, "CNAME") == (published,)


def test_force_up_does_not_publish_a_target_that_no_agent_has_resolved_since_the_restart():
    before = running(cname({A: 0, B: 1}))
    for agent in before.settings.agents:
        before.vote(agent, {A: "down"}, reasons={0: Reason("unresolved")})
    assert before.command("force-up", A).ok
    world = World(before.settings, records=before.records, state=before.state, now=before.now)
    assert vote(world.start(), {A: "unknown", B: "up"}) == (B,)
    assert vote(world, {A: "down"}) == (A,)


def test_forced_target_stays_published_during_a_restart():
    before = running(cname({A: 0, B: 1}))
    vote(before, {A: "down"})
    assert before.command("force-up", A).ok
    world = World(before.settings, records=before.records, state=before.state, now=before.now)
    assert vote(world.start(), {A: "unknown", B: "up"}) == (A,)


def test_operator_can_switch_targets_while_the_agents_do_not_vote():
    world = running(cname({A: 0, B: 1}))
    vote(world, "unknown")
    assert world.command("force-up", B).ok
    assert world.command("force-down", A).ok
    assert vote(world, {}) == (B,)


def test_force_down_without_a_healthy_standby_names_the_command_that_switches():
    world = running(cname({A: 0, C: 2, B: 1}))
    vote(world, "unknown")
    answer = world.command("force-down", A)
    command = Command("force-down", (A,), "kim")
    (reply,) = describe_result({WWW: (A,)}, world.status, command, answer)
    assert "run dnslbctl force-up b.cdn.example " in reply
    assert world.command("force-up", B).ok
    assert world.dns(WWW, "CNAME") == (B,)


def test_held_switch_keeps_the_old_target_alone_until_it_is_approved():
    world = running(cname({A: 0, B: 1}, max_withdraw=0.0))
    assert vote(world, {A: "down"}) == (A,)
    (held,) = [one for one in world.status.changes if one.state == "held"]
    assert (held.before, held.after) == ((A,), (B,))
    world.command("approve", held.id)
    assert world.dns(WWW, "CNAME") == (B,)


@pytest.mark.parametrize("has_sites", [False, True])
def test_all_names_leave_a_failed_shared_target_and_return_without_approval(has_sites: bool):
    lbs = [cname({A: 0, B: 1}, f"n{i}.example.org") for i in range(12)]
    for i, lb in enumerate(lbs[:6] if has_sites else ()):
        endpoints = tuple(replace(one, site=one.address[0]) for one in lb.endpoints)
        lbs[i] = replace(lb, endpoints=endpoints)
    world = running(*lbs)
    for state, target in (("down", B), ("up", A)):
        vote(world, {A: state})
        assert {world.dns(lb.name, "CNAME") for lb in lbs} == {(target,)}
        assert not world.held()


def test_total_limit_of_zero_holds_every_switch():
    lbs = [cname({A: 0, B: 1}, f"n{i}.example.org") for i in range(12)]
    made = settings(*lbs)
    world = World(replace(made, guard=replace(made.guard, max_withdraw_total=0.0))).start()
    vote(world, "up")
    vote(world, {A: "down"})
    assert len(world.held()) == 12


def test_manual_failback_is_held_only_for_a_better_priority():
    world = running(cname({A: 0, B: 0, C: 1}, failback="manual"))
    vote(world, {A: "down"})
    assert (vote(world, {A: "up"}), world.held()) == ((B,), [])
    vote(world, {A: "down", B: "down"})
    assert vote(world, {B: "up"}) == (C,)
    (held,) = [one for one in world.status.changes if one.state == "held"]
    assert (held.before, held.after) == ((C,), (B,))
    world.command("approve", held.id)
    assert world.dns(WWW, "CNAME") == (B,)


@pytest.mark.parametrize(("existing", "is_held"), [(B, False), (C, True)])
def test_existing_cname_is_adopted_if_it_matches_and_held_otherwise(existing: str, is_held: bool):
    world = World(settings(cname({A: 0, B: 0})), cnames={WWW: existing[:-1]})
    world.publish(WWW, existing, rtype="CNAME")
    assert vote(world.start(), "up") == (existing,)
    assert bool(world.held()) == is_held


def test_replaced_target_stays_until_its_replacement_is_checked():
    world = running(cname({A: 0, B: 1}))
    reload(world, cname({C: 0, B: 1}))
    assert vote(world, {}) == (A,)
    assert vote(world, {C: "up"}) == (C,)


def test_new_leaders_other_target_is_held_whole():
    before = running(cname({A: 0, B: 1}), digest="old")
    made = settings(cname({C: 0, B: 1}), digest="new")
    world = World(made, records=before.records, state=before.state, now=before.now).start()
    assert vote(world, "up") == (A,)
    assert "held-configuration" in world.kinds()


def test_addresses_are_not_converted_until_the_operator_replaces_them():
    world = running(balancer(WWW, ADDRESS))
    reload(world, cname({A: 0, B: 1}))
    assert (vote(world, "up"), world.dns(WWW)) == ((), (ADDRESS,))
    assert "cname" in world.kinds()
    world.publish(WWW)
    world.publish(WWW, A, rtype="CNAME")
    world.feed(ZonesPossiblyChanged(("example.org",)))
    vote(world, {})
    assert vote(world, {A: "down"}) == (B,)
    assert list(world.state.checkpoint.owned) == [RRsetKey(WWW, "CNAME")]


def test_cname_is_not_converted_to_addresses():
    world = running(cname({A: 0}))
    reload(world, balancer(WWW, ADDRESS))
    assert (vote(world, "up"), world.dns(WWW)) == ((A,), ())
    assert "cname" in world.kinds()


def test_apex_gets_an_alert_instead_of_a_cname():
    world = running(cname({A: 0}, "example.org"))
    assert not world.applied
    assert "cname" in world.kinds()


def test_released_cname_can_be_deleted():
    world = running(cname({A: 0}))
    reload(world, balancer("other.example.org", ADDRESS))
    assert world.command("release", WWW, delete=True).ok
    assert vote(world, "up") == ()


def test_new_cname_waits_for_older_members_but_a_managed_one_keeps_failing_over():
    world = World(settings(cname({A: 0, B: 1}))).start()
    world.feed(MemberConfigsCompared("", ("m3",)))
    assert vote(world, "up") == ()
    (alert,) = [one for one in world.status.attention if one.kind == "cname"]
    assert "m3" in alert.sentence
    world.feed(MemberConfigsCompared("", ()))
    assert (world.dns(WWW, "CNAME"), world.kinds()) == ((A,), [])
    world.feed(MemberConfigsCompared("", ("m3",)))
    assert vote(world, {A: "down"}) == (B,)
