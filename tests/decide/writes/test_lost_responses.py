"""If a write's response is lost, the next read of the zone shows whether it was applied."""

from __future__ import annotations

import pytest

from dnslb.decide.events_and_actions import LeaseChanged
from dnslb.model.dns.records import RRsetKey
from tests.decide.world import World, balancer, settings

WWW, ZONE = "www.example.org", "example.org"
A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
FOREIGN = "192.0.2.99"


def published(**options: object) -> World:
    """A, B and C are in DNS."""
    world = World(settings(balancer(WWW, A, B, C, max_withdraw=1.0), **options)).start()
    world.vote_all("up")
    world.wait(5)
    return world


def states(world: World) -> list[tuple[str, tuple[str, ...]]]:
    """Return the states of the changes since A, B and C were published, newest first."""
    return [(one.state, one.after) for one in world.status.changes][:-1]


@pytest.mark.parametrize("landed", [True, False])
def test_change_is_reported_as_applied_only_after_a_read_confirms_it(landed: bool) -> None:
    world = published(unverified=None)
    world.lose_answers(landed)
    world.refuse_reads("nobody answers")
    world.vote_all({A: "down"})
    world.wait(5)
    (waiting, _) = world.status.changes
    assert (waiting.state, waiting.error) == ("pending", "sent, and no answer came")
    world.refuse_reads(None)
    world.wait(60)
    (change, _) = world.status.changes
    assert (change.state, change.after, change.error) == ("applied", (B, C), None)
    assert change.applied_wall - change.created_wall >= 5
    assert change.plan_id == world.applied[-1].id
    assert change.attempts == (1 if landed else 2)
    assert ("lost" in change.reason) is landed
    assert sum("withdraws" in text for kind, text in world.log if kind == "applied") == 1
    # It is verified at the name servers, like any other change.
    assert world.expected[ZONE][RRsetKey(WWW, "A")].plan_id == change.plan_id


@pytest.mark.parametrize(
    ("landed", "told"),
    [
        ((A, B, C), [("applied", (C,))]),
        ((B, C), [("applied", (C,)), ("applied", (B, C))]),
        ((C,), [("applied", (C,))]),
    ],
)
def test_only_the_in_flight_writes_that_took_effect_are_reported_as_applied(landed, told) -> None:
    world = published()
    world.slow = True
    world.vote_all({A: "down"})
    world.wait(4)
    world.vote_all({B: "down"})
    world.wait(4)
    assert len(world.waiting) == 2
    world.slow = False
    world.lose_answers(False, 2)
    world.publish(WWW, *landed)
    world.finish_writes()
    world.wait(60)
    assert states(world) == told


def test_approval_is_consumed_by_a_write_whose_response_is_lost() -> None:
    """The same external edit, made again, needs another approval."""
    world = published(drift="hold")
    for _ in range(2):
        world.publish(WWW, FOREIGN)
        world.wait(301)
        assert len(world.held()) == 1
        world.lose_answers(True)
        assert world.command("approve", *world.held()).ok
        world.wait(60)
        assert world.dns(WWW) == (A, B, C)


def test_write_that_fails_after_lease_loss_is_not_listed_as_pending() -> None:
    world = published()
    world.slow = True
    world.vote_all({A: "down"})
    world.feed(LeaseChanged(None))
    world.lose_answers(True)
    world.finish_writes()
    world.wait(5)
    assert states(world) == []
