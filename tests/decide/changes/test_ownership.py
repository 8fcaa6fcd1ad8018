"""Which RRsets are ours: unmanaged records, adoption, drift and competing writers."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.changes.record_diff import earlier_possible_values
from dnslb.decide.events_and_actions import LeaseChanged, ZonesPossiblyChanged
from dnslb.decide.status import explanations
from dnslb.model.dns.records import Failure, RRsetKey
from dnslb.model.state.stored_state import EARLIER_MAX, OwnedRRset
from tests.decide.world import World, balancer, settings

WWW = "www.example.org"
A, B, C, D, FOREIGN = *(f"192.0.2.{i}" for i in range(1, 5)), "203.0.113.9"


def test_unmanaged_record_is_not_adopted_while_health_is_unknown() -> None:
    """With unknown health, the desired set equals the existing one, which does not make it ours."""
    world = World(settings(balancer(WWW, A, B)))
    world.publish(WWW, FOREIGN)
    world.start()
    world.vote_all("up")
    assert not world.held()
    world.wait(5)
    assert world.dns(WWW) == (FOREIGN,)
    assert world.kinds() == ["held-first-contact"]
    assert world.command("approve", *world.held()).ok
    assert world.dns(WWW) == (A, B)


def test_unmanaged_record_is_not_adopted_while_all_endpoints_are_down() -> None:
    world = World(settings(balancer(WWW, A, B)))
    world.publish(WWW, FOREIGN)
    world.start()
    world.vote_all("down")
    world.wait(1)
    world.vote_all("up")
    world.wait(5)
    assert world.dns(WWW) == (FOREIGN,)
    assert world.kinds() == ["held-first-contact"]


@pytest.mark.parametrize("edit", [(A,), (FOREIGN,), ()])
def test_external_edit_while_health_is_unknown_is_still_drift(edit: tuple[str, ...]) -> None:
    """The drift policy still applies when health is known again."""
    world = World(settings(balancer(WWW, A, B), drift="hold")).start()
    world.vote_all("up")
    world.wait(5)
    world.wait(60, keep_fresh=False)
    world.publish(WWW, *edit)
    world.command("sync")
    world.vote_all("up")
    world.wait(5)
    assert world.dns(WWW) == edit
    assert world.kinds() == ["held-drift"]


def drifted(policy: str, **options: object) -> World:
    """Return a world in which another writer has added and removed an address of our RRset."""
    world = World(settings(balancer(WWW, A, B), drift=policy, **options)).start()
    world.vote_all("up")
    world.wait(5)
    world.publish(WWW, A, FOREIGN)
    world.command("sync")
    return world


def test_drift_is_reverted_and_given_as_the_reason_for_the_change() -> None:
    world = drifted("restore")
    assert world.dns(WWW) == (A, B)
    change = world.applied[-1].changes[0]
    assert change.cause == "drift"
    assert "reverting a change made outside dnslb" in change.reason


@pytest.mark.parametrize(
    ("there", "told"),
    [
        ((A, FOREIGN), f" to {A}, {FOREIGN}"),
        ((), " (it was deleted)"),
        ((A, B, C, D, FOREIGN), f" (it has {FOREIGN})"),
        ((A, B, C, FOREIGN), f" (it has {FOREIGN} instead of {D})"),
        ((A, B, C), f" to {A}, {B}, {C}"),
        ((A, B, C, D), " (it has a different TTL)"),
    ],
)
def test_drift_description_names_the_edit_even_among_many_addresses(
    there: tuple[str, ...], told: str
) -> None:
    assert explanations.describe_external_edit(there, (A, B, C, D)) == told


def test_an_older_serial_is_raised_though_no_address_differs() -> None:
    """Secondaries would otherwise ignore the other writer's changes to the zone."""
    world = World(settings(balancer(WWW, A, B), balancer("api.example.org", A))).start()
    world.vote_all("up")
    world.wait(5)
    written = len(world.applied)
    world.serial_fell = True
    world.command("sync")
    world.wait(5)
    (plan,) = world.applied[written:]
    (change,) = plan.changes
    assert change.before == change.after
    assert "serial" in change.reason
    assert world.kinds() == []


@pytest.mark.parametrize("because", ["report", "pause", "nothing of ours"])
def test_older_serial_is_not_raised_when_writing_is_not_allowed(because: str) -> None:
    drift = "report" if because == "report" else "restore"
    world = World(settings(balancer(WWW, A, B), drift=drift))
    if because == "nothing of ours":
        world.publish(WWW, FOREIGN)
    world.start()
    world.vote_all("up")
    world.wait(5)
    if because == "pause":
        assert world.command("pause", reason="a test").ok
    written = len(world.applied)
    world.serial_fell = True
    world.command("sync")
    world.wait(5)
    assert world.applied[written:] == []
    if because == "pause":
        assert world.command("resume").ok
        world.wait(5)
        assert len(world.applied) == written + 1


@pytest.mark.parametrize("subject", [WWW, "example.org"])
def test_sync_immediately_reverts_the_edit_of_a_competing_writer(subject: str) -> None:
    world = drifted("restore")
    for i in range(5):
        world.publish(WWW, f"203.0.113.{i}")
        world.feed(ZonesPossiblyChanged(("example.org",)))
    world.wait(5)
    assert world.dns(WWW) == ("203.0.113.4",)
    (row,) = [row for row in world.status.attention if row.kind == "rival-writer"]
    assert "dnslbctl sync" in row.next
    world.command("sync", subject)
    assert world.dns(WWW) == (A, B)


def test_report_policy_alerts_on_drift_without_reverting_it() -> None:
    world = drifted("report")
    world.wait(3600)
    assert world.dns(WWW) == (A, FOREIGN)
    assert world.kinds() == ["drift"]


def test_drift_approval_is_valid_for_one_repair_only() -> None:
    """The write consumes the approval, so the same edit a minute later is held again."""
    world = drifted("hold")
    assert world.dns(WWW) == (A, FOREIGN)
    assert world.command("approve", *world.held()).ok
    assert world.dns(WWW) == (A, B)
    assert not world.state.operator.approvals
    world.publish(WWW, A, FOREIGN)
    world.command("sync")
    assert world.dns(WWW) == (A, FOREIGN)
    assert {*world.kinds()} == {"held-drift", "drift-restored"}


def test_adding_and_removing_the_same_address_have_different_change_ids() -> None:
    """An id stands for a change with its direction."""

    def asked(b_state: str, *edit: str) -> list[str]:
        world = World(settings(balancer(WWW, A, B), drift="hold")).start()
        world.vote_all({A: "up", B: b_state})
        world.wait(5)
        world.publish(WWW, *edit)
        world.command("sync")
        return world.held()

    adding, removing = asked("up", A), asked("down", A, B)
    assert len(adding) == len(removing) == 1
    assert adding != removing


def test_approved_adoption_bypasses_the_guard_and_consumes_the_approval() -> None:
    """An approved change is written as approved, however small the budget."""
    world = World(settings(balancer(WWW, A, B, max_withdraw=0.0)))
    world.publish(WWW, FOREIGN, "203.0.113.10")
    world.start()
    world.vote_all("up")
    world.wait(5)
    assert world.kinds() == ["held-first-contact"]
    assert world.command("approve", *world.held()).ok
    assert world.dns(WWW) == (A, B)
    assert not world.state.operator.approvals
    assert not world.held()


def test_change_reason_mentions_that_it_replaces_an_unmanaged_record() -> None:
    world = World(settings(balancer(WWW, A), adopt_existing=True))
    world.publish(WWW, FOREIGN)
    world.start()
    world.vote_all("up")
    world.wait(5)
    reason = world.applied[-1].changes[0].reason
    assert f"withdraws {FOREIGN}: replacing an unmanaged record" in reason


def test_a_write_whose_outcome_is_unknown_is_never_taken_for_drift() -> None:
    """This holds whether or not it was applied, and whatever is desired next."""
    for landed in (True, False):
        world = World(settings(balancer(WWW, A, B), drift="report")).start()
        world.vote_all("up")
        world.wait(5)
        world.lose_answers(landed, 2)
        world.vote_all({A: "down"})
        world.vote_all({A: "up"})
        world.wait(60)
        assert world.dns(WWW) == (A, B)
        assert world.kinds() == []


@pytest.mark.parametrize("drift", ["restore", "report", "hold"])
@pytest.mark.parametrize("landed", [True, False])
def test_desired_state_reverting_during_an_in_flight_write_is_not_drift(
    landed: bool, drift: str
) -> None:
    """Until the write has ended, DNS may already contain its result."""
    world = World(settings(balancer(WWW, A, B), drift=drift, upload_interval_s=1.0)).start()
    world.vote_all("up")
    world.wait(5)
    world.slow = True
    world.vote_all({A: "down"})
    (under_way,) = world.waiting
    world.command("force-up", A, lb=WWW)
    world.waiting, world.slow = [], False
    world.lose_answers(landed)
    world.feed(world._write(under_way))
    world.wait(60)
    assert world.dns(WWW) == (A, B)
    assert "drift" not in " ".join(world.kinds())
    assert not [text for kind, text in world.log if "outside dnslb" in text]


@pytest.mark.parametrize("drift", ["restore", "report", "hold"])
@pytest.mark.parametrize("landed", [True, False])
@pytest.mark.parametrize("loses_lease", [True, False])
def test_new_desired_state_during_an_in_flight_write_is_not_drift(
    landed: bool, drift: str, loses_lease: bool
) -> None:
    """The later plan has its own write intent, and the first one's result is still ours."""
    world = World(settings(balancer(WWW, A, B, C), drift=drift)).start()
    world.vote_all("up")
    world.wait(5)
    world.slow = True
    world.vote_all({A: "down"})
    world.wait(4)
    world.vote_all({B: "down"})
    world.slow = False
    world.lose_answers(landed)
    world.finish_writes()
    if loses_lease:
        world.feed(LeaseChanged(None))
        world.feed(LeaseChanged(world.lease(1)))
    world.wait(60)
    assert world.dns(WWW) == (C,)
    assert not [text for kind, text in world.log if "outside dnslb" in text]


def overlapping(drift: str = "report") -> World:
    """Return a world with two overlapping writes.

    A, B and C are published. A fails, and B fails while that write is in flight. The second write
    is stored and queued behind the first.
    """
    world = World(settings(balancer(WWW, A, B, C, max_withdraw=1.0), drift=drift)).start()
    world.vote_all("up")
    world.wait(5)
    world.slow = True
    world.vote_all({A: "down"})
    world.wait(4)
    world.vote_all({B: "down"})
    world.wait(4)
    assert [[c.after and c.after.values for c in p.changes] for p in world.waiting] == [
        [(B, C)],
        [(C,)],
    ]
    return world


def heir_of(world: World) -> World:
    """Return another instance, which knows only the stored state and the content of DNS."""
    heir = World(world.settings, records=world.records, state=world.state, now=world.now)
    heir.start()
    heir.vote_all({A: "down", B: "down", C: "up"})
    heir.wait(8)
    return heir


@pytest.mark.parametrize("landed", [(A, B, C), (B, C), (C,)])
@pytest.mark.parametrize("drift", ["restore", "report", "hold"])
def test_new_leader_does_not_treat_in_flight_writes_of_the_old_leader_as_drift(
    landed: tuple[str, ...], drift: str
) -> None:
    """The leader fails with two writes of one RRset in flight, of which any may have been
    applied.
    """
    world = overlapping(drift)
    world.publish(WWW, *landed)
    heir = heir_of(world)
    assert heir.dns(WWW) == (C,)
    assert not [text for kind, text in heir.log if "outside dnslb" in text]
    assert "drift" not in " ".join(heir.kinds())


@pytest.mark.parametrize("b_state", ["up", "down"])
def test_confirming_one_write_keeps_the_stored_intent_of_a_later_write(b_state: str) -> None:
    """The first write is confirmed and stored while the second has passed the gate.

    The second may no longer be desired, because B has recovered.
    """
    world = overlapping("report")
    first, world.waiting = world.waiting[0], []
    world.vote_all({B: b_state})
    world.wait(400)
    world.feed(world._write(first))
    assert first in world.applied
    known = world.state.checkpoint.owned[RRsetKey(WWW, "A")]
    assert known.values == (B, C)
    assert (C,) in known.possible_values


def test_record_that_matches_no_in_flight_write_is_still_drift() -> None:
    world = overlapping("report")
    world.publish(WWW, A, FOREIGN)
    assert "drift" in heir_of(world).kinds()


def test_write_intents_that_were_never_applied_are_forgotten() -> None:
    """A hundred health changes while writes fail do not leave a hundred stored intents.

    A read that shows the desired records clears them all.
    """
    world = World(settings(balancer(WWW, A, B, C, max_withdraw=1.0))).start()
    world.vote_all("up")
    world.wait(5)
    world.refuse_writes(Failure("unknown", "sent, and no answer came"))
    for dead in (A, B, C) * 4:
        world.vote_all({A: "up", B: "up", C: "up"} | {dead: "down"})
        world.wait(30)
    [owned] = world.state.checkpoint.owned.values()
    assert len(owned.earlier) <= EARLIER_MAX
    world.refuse_writes(None)
    world.vote_all("up")
    world.wait(400)
    assert world.state.checkpoint.owned[RRsetKey(WWW, "A")] == OwnedRRset(
        "example.org", 60, (A, B, C)
    )


def test_earlier_write_intents_are_bounded_and_have_no_duplicates() -> None:
    known = OwnedRRset("example.org", 60, (A,))
    for last in range(2, 20):
        intended = (f"192.0.2.{last}",)
        earlier = earlier_possible_values(intended, known.values, known)
        assert len(set(known.possible_values)) == len(known.possible_values)
        known = replace(known, intended=intended, earlier=earlier)
    assert known.earlier == tuple((f"192.0.2.{last}",) for last in (18, 17, 16, 15))


def test_held_drift_alert_names_the_ttl_if_only_the_ttl_differs() -> None:
    world = World(settings(balancer(WWW, A, B), drift="hold")).start()
    world.vote_all("up")
    world.wait(5)
    world.publish(WWW, A, B, ttl=300)
    world.command("sync")
    (row,) = [row for row in world.status.attention if row.kind == "held-drift"]
    assert row.sentence.endswith("approval would change only its TTL, from 300 to 60 s")


def test_without_a_ttl_in_the_configuration_a_record_keeps_its_own() -> None:
    world = World(settings(balancer(WWW, A, B, keeps_ttl=True)))
    world.publish(WWW, A, B, ttl=300)
    world.start()
    world.vote_all("up")
    world.wait(5)
    assert not world.status.attention
    assert world.status.loadbalancers[WWW].ttl == 300
    world.vote_all({A: "down"})
    world.wait(5)
    assert world.records[RRsetKey(WWW, "A")] == (300, (B,))
    world.publish(WWW, B, ttl=900)
    world.wait(400)
    assert world.records[RRsetKey(WWW, "A")] == (300, (B,))


def test_records_shadowed_by_another_zone_stay_owned() -> None:
    """This also holds if nothing is desired there meanwhile, so that no difference is visible."""
    lb = balancer(WWW, A, B, when_all_down="none")
    world = World(settings(lb)).start()
    world.vote_all("up")
    world.wait(5)
    assert world.dns(WWW) == (A, B)
    world.hidden = frozenset({WWW})
    world.wait(301)
    world.vote_all("down")
    world.wait(301)
    assert world.dns(WWW) == (A, B)
    world.hidden = frozenset()
    world.wait(301)
    assert world.dns(WWW) == ()
    assert world.held() == []
