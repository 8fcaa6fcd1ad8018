"""Which RRsets are ours: unmanaged records, adoption, drift and competing writers."""

from dataclasses import replace

import pytest

from dnslb.decide.changes.record_diff import earlier_possible_values
from dnslb.decide.events_and_actions import LeaseChanged, ZonesPossiblyChanged
from dnslb.decide.status import explanations
from dnslb.model.dns.records import Failure, RRsetKey
from dnslb.model.state.decision_rows import UNCONFIRMED_MAX, OwnedRRset
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW = "www.example.org"
IP_A, IP_B, IP_C, IP_D, FOREIGN_IP = *(f"192.0.2.{i}" for i in range(1, 5)), "203.0.113.9"


def test_unmanaged_record_is_not_adopted_while_health_is_unknown() -> None:
    """With unknown health, the desired set equals the existing one, which does not make it ours."""
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B)))
    sim.publish(WWW, FOREIGN_IP)
    sim.start()
    sim.vote_all("up")
    assert not sim.held_ids()
    sim.wait(5)
    assert sim.dns(WWW) == (FOREIGN_IP,)
    assert sim.alert_kinds() == ["held-first-contact"]
    assert sim.command("approve", *sim.held_ids()).ok
    assert sim.dns(WWW) == (IP_A, IP_B)


def test_unmanaged_record_is_not_adopted_while_all_endpoints_are_down() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B)))
    sim.publish(WWW, FOREIGN_IP)
    sim.start()
    sim.vote_all("down")
    sim.wait(1)
    sim.vote_all("up")
    sim.wait(5)
    assert sim.dns(WWW) == (FOREIGN_IP,)
    assert sim.alert_kinds() == ["held-first-contact"]


@pytest.mark.parametrize("edited_addresses", [(IP_A,), (FOREIGN_IP,), ()])
def test_external_edit_while_health_is_unknown_is_still_drift(
    edited_addresses: tuple[str, ...],
) -> None:
    """The drift policy still applies when health is known again."""
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B), drift="hold")).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.wait(60, keep_fresh=False)
    sim.publish(WWW, *edited_addresses)
    sim.command("sync")
    sim.vote_all("up")
    sim.wait(5)
    assert sim.dns(WWW) == edited_addresses
    assert sim.alert_kinds() == ["held-drift"]


def drifted_sim(drift_policy: str, **options: object) -> ControllerSim:
    """Return a simulation in which another writer has added and removed an address of our RRset."""
    sim = ControllerSim(
        settings(make_balancer(WWW, IP_A, IP_B), drift=drift_policy, **options)
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.publish(WWW, IP_A, FOREIGN_IP)
    sim.command("sync")
    return sim


def test_drift_is_reverted_and_given_as_the_reason_for_the_change() -> None:
    sim = drifted_sim("restore")
    assert sim.dns(WWW) == (IP_A, IP_B)
    change = sim.applied_plans[-1].changes[0]
    assert change.cause == "drift"
    assert "reverting a change made outside dnslb" in change.reason


@pytest.mark.parametrize(
    ("addresses", "expected_text"),
    [
        ((IP_A, FOREIGN_IP), f" to {IP_A}, {FOREIGN_IP}"),
        ((), " (it was deleted)"),
        ((IP_A, IP_B, IP_C, IP_D, FOREIGN_IP), f" (it has {FOREIGN_IP})"),
        ((IP_A, IP_B, IP_C, FOREIGN_IP), f" (it has {FOREIGN_IP} instead of {IP_D})"),
        ((IP_A, IP_B, IP_C), f" to {IP_A}, {IP_B}, {IP_C}"),
        ((IP_A, IP_B, IP_C, IP_D), " (it has a different TTL)"),
    ],
)
def test_drift_description_names_the_edit_even_among_many_addresses(
    addresses: tuple[str, ...], expected_text: str
) -> None:
    assert explanations.describe_external_edit(addresses, (IP_A, IP_B, IP_C, IP_D)) == expected_text


def test_an_older_serial_is_raised_though_no_address_differs() -> None:
    """Secondaries would otherwise ignore the other writer's changes to the zone."""
    sim = ControllerSim(
        settings(make_balancer(WWW, IP_A, IP_B), make_balancer("api.example.org", IP_A))
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    plan_count = len(sim.applied_plans)
    sim.has_serial_decreased = True
    sim.command("sync")
    sim.wait(5)
    (plan,) = sim.applied_plans[plan_count:]
    (change,) = plan.changes
    assert change.before == change.after
    assert "serial" in change.reason
    assert sim.alert_kinds() == []


@pytest.mark.parametrize("cause", ["report", "pause", "nothing of ours"])
def test_older_serial_is_not_raised_when_writing_is_not_allowed(cause: str) -> None:
    drift_policy = "report" if cause == "report" else "restore"
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B), drift=drift_policy))
    if cause == "nothing of ours":
        sim.publish(WWW, FOREIGN_IP)
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    if cause == "pause":
        assert sim.command("pause", reason="a test").ok
    plan_count = len(sim.applied_plans)
    sim.has_serial_decreased = True
    sim.command("sync")
    sim.wait(5)
    assert sim.applied_plans[plan_count:] == []
    if cause == "pause":
        assert sim.command("resume").ok
        sim.wait(5)
        assert len(sim.applied_plans) == plan_count + 1


@pytest.mark.parametrize("sync_scope", [WWW, "example.org"])
def test_sync_immediately_reverts_the_edit_of_a_competing_writer(sync_scope: str) -> None:
    sim = drifted_sim("restore")
    for i in range(5):
        sim.publish(WWW, f"203.0.113.{i}")
        sim.feed(ZonesPossiblyChanged(("example.org",)))
    sim.wait(5)
    assert sim.dns(WWW) == ("203.0.113.4",)
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "rival-writer"]
    assert "dnslbctl sync" in alert.next
    sim.command("sync", sync_scope)
    assert sim.dns(WWW) == (IP_A, IP_B)


@pytest.mark.slow
def test_report_policy_alerts_on_drift_without_reverting_it() -> None:
    sim = drifted_sim("report")
    sim.wait(3600)
    assert sim.dns(WWW) == (IP_A, FOREIGN_IP)
    assert sim.alert_kinds() == ["drift"]


def test_drift_approval_is_valid_for_one_repair_only() -> None:
    """The write consumes the approval, so the same edit a minute later is held again."""
    sim = drifted_sim("hold")
    assert sim.dns(WWW) == (IP_A, FOREIGN_IP)
    assert sim.command("approve", *sim.held_ids()).ok
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert not sim.state.operator.approvals
    sim.publish(WWW, IP_A, FOREIGN_IP)
    sim.command("sync")
    assert sim.dns(WWW) == (IP_A, FOREIGN_IP)
    assert {*sim.alert_kinds()} == {"held-drift", "drift-restored"}


def test_adding_and_removing_the_same_address_have_different_change_ids() -> None:
    """An id stands for a change with its direction."""

    def held_ids_after_edit(b_vote: str, *edited_addresses: str) -> list[str]:
        sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B), drift="hold")).start()
        sim.vote_all({IP_A: "up", IP_B: b_vote})
        sim.wait(5)
        sim.publish(WWW, *edited_addresses)
        sim.command("sync")
        return sim.held_ids()

    addition_ids, removal_ids = (
        held_ids_after_edit("up", IP_A),
        held_ids_after_edit("down", IP_A, IP_B),
    )
    assert len(addition_ids) == len(removal_ids) == 1
    assert addition_ids != removal_ids


def test_approved_adoption_bypasses_the_guard_and_consumes_the_approval() -> None:
    """An approved change is written as approved, however small the budget."""
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B, max_withdraw=0.0)))
    sim.publish(WWW, FOREIGN_IP, "203.0.113.10")
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.alert_kinds() == ["held-first-contact"]
    assert sim.command("approve", *sim.held_ids()).ok
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert not sim.state.operator.approvals
    assert not sim.held_ids()


def test_change_reason_mentions_that_it_replaces_an_unmanaged_record() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A), adopt_existing=True))
    sim.publish(WWW, FOREIGN_IP)
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    reason = sim.applied_plans[-1].changes[0].reason
    assert f"withdraws {FOREIGN_IP}: replacing an unmanaged record" in reason


@pytest.mark.slow
def test_a_write_whose_outcome_is_unknown_is_never_taken_for_drift() -> None:
    """This holds whether or not it was applied, and whatever is desired next."""
    for is_applied in (True, False):
        sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B), drift="report")).start()
        sim.vote_all("up")
        sim.wait(5)
        sim.lose_responses(is_applied, 2)
        sim.vote_all({IP_A: "down"})
        sim.vote_all({IP_A: "up"})
        sim.wait(60)
        assert sim.dns(WWW) == (IP_A, IP_B)
        assert sim.alert_kinds() == []


@pytest.mark.slow
@pytest.mark.parametrize("drift_policy", ["restore", "report", "hold"])
@pytest.mark.parametrize("is_applied", [True, False])
def test_desired_state_reverting_during_an_in_flight_write_is_not_drift(
    is_applied: bool, drift_policy: str
) -> None:
    """Until the write has ended, DNS may already contain its result."""
    sim = ControllerSim(
        settings(make_balancer(WWW, IP_A, IP_B), drift=drift_policy, upload_interval_s=1.0)
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.holds_writes = True
    sim.vote_all({IP_A: "down"})
    (pending_plan,) = sim.queued_plans
    sim.command("force-up", IP_A, lb=WWW)
    sim.queued_plans, sim.holds_writes = [], False
    sim.lose_responses(is_applied)
    sim.feed(sim._write(pending_plan))
    sim.wait(60)
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert "drift" not in " ".join(sim.alert_kinds())
    assert not [text for kind, text in sim.log if "outside dnslb" in text]


@pytest.mark.slow
@pytest.mark.parametrize("drift_policy", ["restore", "report", "hold"])
@pytest.mark.parametrize("is_applied", [True, False])
@pytest.mark.parametrize("loses_lease", [True, False])
def test_new_desired_state_during_an_in_flight_write_is_not_drift(
    is_applied: bool, drift_policy: str, loses_lease: bool
) -> None:
    """The later plan has its own write intent, and the first one's result is still ours."""
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B, IP_C), drift=drift_policy)).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.holds_writes = True
    sim.vote_all({IP_A: "down"})
    sim.wait(4)
    sim.vote_all({IP_B: "down"})
    sim.holds_writes = False
    sim.lose_responses(is_applied)
    sim.finish_writes()
    if loses_lease:
        sim.feed(LeaseChanged(None))
        sim.feed(LeaseChanged(sim.make_lease(1)))
    sim.wait(60)
    assert sim.dns(WWW) == (IP_C,)
    assert not [text for kind, text in sim.log if "outside dnslb" in text]


def overlapping_writes_sim(drift: str = "report") -> ControllerSim:
    """Return a simulation with two overlapping writes.

    A, B and C are published. A fails, and B fails while that write is in flight. The second write
    is stored and queued behind the first.
    """
    sim = ControllerSim(
        settings(make_balancer(WWW, IP_A, IP_B, IP_C, max_withdraw=1.0), drift=drift)
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.holds_writes = True
    sim.vote_all({IP_A: "down"})
    sim.wait(4)
    sim.vote_all({IP_B: "down"})
    sim.wait(4)
    assert [[c.after and c.after.values for c in p.changes] for p in sim.queued_plans] == [
        [(IP_B, IP_C)],
        [(IP_C,)],
    ]
    return sim


def start_successor(sim: ControllerSim) -> ControllerSim:
    """Return another instance, which knows only the stored state and the content of DNS."""
    successor = ControllerSim(sim.settings, records=sim.records, state=sim.state, now=sim.now)
    successor.start()
    successor.vote_all({IP_A: "down", IP_B: "down", IP_C: "up"})
    successor.wait(8)
    return successor


@pytest.mark.slow
@pytest.mark.parametrize("applied_addresses", [(IP_A, IP_B, IP_C), (IP_B, IP_C), (IP_C,)])
@pytest.mark.parametrize("drift_policy", ["restore", "report", "hold"])
def test_new_leader_does_not_treat_in_flight_writes_of_the_old_leader_as_drift(
    applied_addresses: tuple[str, ...], drift_policy: str
) -> None:
    """The leader fails with two writes of one RRset in flight, of which any may have been
    applied.
    """
    sim = overlapping_writes_sim(drift_policy)
    sim.publish(WWW, *applied_addresses)
    successor = start_successor(sim)
    assert successor.dns(WWW) == (IP_C,)
    assert not [text for kind, text in successor.log if "outside dnslb" in text]
    assert "drift" not in " ".join(successor.alert_kinds())


@pytest.mark.slow
@pytest.mark.parametrize("b_vote", ["up", "down"])
def test_confirming_one_write_keeps_the_stored_intent_of_a_later_write(b_vote: str) -> None:
    """The first write is confirmed and stored while the second has passed the gate.

    The second may no longer be desired, because B has recovered.
    """
    sim = overlapping_writes_sim("report")
    first_plan, sim.queued_plans = sim.queued_plans[0], []
    sim.vote_all({IP_B: b_vote})
    sim.wait(400)
    sim.feed(sim._write(first_plan))
    assert first_plan in sim.applied_plans
    owned_rrset = sim.state.owned[RRsetKey(WWW, "A")]
    assert owned_rrset.values == (IP_B, IP_C)
    assert (IP_C,) in owned_rrset.possible_values


def test_record_that_matches_no_in_flight_write_is_still_drift() -> None:
    sim = overlapping_writes_sim("report")
    sim.publish(WWW, IP_A, FOREIGN_IP)
    assert "drift" in start_successor(sim).alert_kinds()


@pytest.mark.slow
def test_write_intents_that_were_never_applied_are_forgotten() -> None:
    """A hundred health changes while writes fail do not leave a hundred stored intents.

    A read that shows the desired records clears them all.
    """
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B, IP_C, max_withdraw=1.0))).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.refuse_writes(Failure("unknown", "sent, and no answer came"))
    for down_address in (IP_A, IP_B, IP_C) * 4:
        sim.vote_all({IP_A: "up", IP_B: "up", IP_C: "up"} | {down_address: "down"})
        sim.wait(30)
    [owned_rrset] = sim.state.owned.values()
    assert len(owned_rrset.earlier) <= UNCONFIRMED_MAX
    sim.refuse_writes(None)
    sim.vote_all("up")
    sim.wait(400)
    assert sim.state.owned[RRsetKey(WWW, "A")] == OwnedRRset("example.org", 60, (IP_A, IP_B, IP_C))


def test_earlier_write_intents_are_bounded_and_have_no_duplicates() -> None:
    owned_rrset = OwnedRRset("example.org", 60, (IP_A,))
    for octet in range(2, 20):
        intended_values = (f"192.0.2.{octet}",)
        earlier_values = earlier_possible_values(intended_values, owned_rrset.values, owned_rrset)
        assert len(set(owned_rrset.possible_values)) == len(owned_rrset.possible_values)
        owned_rrset = replace(owned_rrset, intended=intended_values, earlier=earlier_values)
    assert owned_rrset.earlier == tuple((f"192.0.2.{octet}",) for octet in (18, 17, 16, 15))


def test_held_drift_alert_names_the_ttl_if_only_the_ttl_differs() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B), drift="hold")).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.publish(WWW, IP_A, IP_B, ttl=300)
    sim.command("sync")
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "held-drift"]
    assert alert.sentence.endswith("approval would change only its TTL, from 300 to 60 s")


@pytest.mark.slow
@pytest.mark.parametrize(("existing_ttl", "ttl"), [(10, 10), (60, 60), (61, 60), (86400, 60)])
def test_without_a_configured_ttl_a_record_gets_at_most_60_s(existing_ttl: int, ttl: int) -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B, keeps_ttl=True)))
    sim.publish(WWW, IP_A, IP_B, ttl=existing_ttl)
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    assert not sim.status.attention
    assert sim.status.loadbalancers[WWW].ttl == ttl
    sim.vote_all({IP_A: "down"})
    sim.wait(5)
    assert sim.records[RRsetKey(WWW, "A")] == (ttl, (IP_B,))
    sim.publish(WWW, IP_B, ttl=900)
    sim.wait(400)
    assert sim.records[RRsetKey(WWW, "A")] == (ttl, (IP_B,))


@pytest.mark.parametrize("drift", ["restore", "hold", "report"])
def test_long_ttl_that_is_already_owned_is_lowered_without_approval(drift: str) -> None:
    old_sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B, ttl=3600))).start()
    old_sim.vote_all("up")
    old_sim.wait(10)
    new_settings = settings(make_balancer(WWW, IP_A, IP_B, keeps_ttl=True), drift=drift)
    sim = ControllerSim(new_settings, records=old_sim.records, state=old_sim.state).start()
    sim.vote_all("up")
    sim.wait(30)
    assert (sim.records[RRsetKey(WWW, "A")], sim.alert_kinds()) == ((60, (IP_A, IP_B)), [])


@pytest.mark.slow
def test_records_shadowed_by_another_zone_stay_owned() -> None:
    """This also holds if nothing is desired there meanwhile, so that no difference is visible."""
    lb = make_balancer(WWW, IP_A, IP_B, when_all_down="none")
    sim = ControllerSim(settings(lb)).start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_B)
    sim.hidden = frozenset({WWW})
    sim.wait(301)
    sim.vote_all("down")
    sim.wait(301)
    assert sim.dns(WWW) == (IP_A, IP_B)
    sim.hidden = frozenset()
    sim.wait(301)
    assert sim.dns(WWW) == ()
    assert sim.held_ids() == []
