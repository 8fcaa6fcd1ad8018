"""If a write's response is lost, the next read of the zone shows whether it was applied."""

import pytest

from dnslb.decide.events_and_actions import LeaseChanged
from dnslb.model.dns.records import RRsetKey
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW, ZONE = "www.example.org", "example.org"
IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
FOREIGN_IP = "192.0.2.99"


def published_sim(**options: object) -> ControllerSim:
    """A, B and C are in DNS."""
    sim = ControllerSim(
        settings(make_balancer(WWW, IP_A, IP_B, IP_C, max_withdraw=1.0), **options)
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


def change_states(sim: ControllerSim) -> list[tuple[str, tuple[str, ...]]]:
    """Return the states of the changes since A, B and C were published, newest first."""
    return [(change.state, change.after) for change in sim.status.changes][:-1]


@pytest.mark.parametrize("was_applied", [True, False])
def test_change_is_reported_as_applied_only_after_a_read_confirms_it(was_applied: bool) -> None:
    sim = published_sim(unverified=None)
    sim.lose_responses(was_applied)
    sim.refuse_reads("nobody answers")
    sim.vote_all({IP_A: "down"})
    sim.wait(5)
    (pending_change, _) = sim.status.changes
    assert (pending_change.state, pending_change.error) == ("pending", "sent, and no answer came")
    sim.refuse_reads(None)
    sim.wait(60)
    (change, _) = sim.status.changes
    assert (change.state, change.after, change.error) == ("applied", (IP_B, IP_C), None)
    assert change.applied_wall - change.created_wall >= 5
    assert change.plan_id == sim.applied_plans[-1].id
    assert change.attempts == (1 if was_applied else 2)
    assert ("lost" in change.reason) is was_applied
    assert sum("withdraws" in text for kind, text in sim.log if kind == "applied") == 1
    # It is verified at the name servers, like any other change.
    assert sim.expected_rrsets_by_zone[ZONE][RRsetKey(WWW, "A")].plan_id == change.plan_id


@pytest.mark.slow
@pytest.mark.parametrize(
    ("applied_addresses", "expected_states"),
    [
        ((IP_A, IP_B, IP_C), [("applied", (IP_C,))]),
        ((IP_B, IP_C), [("applied", (IP_C,)), ("applied", (IP_B, IP_C))]),
        ((IP_C,), [("applied", (IP_C,))]),
    ],
)
def test_only_the_in_flight_writes_that_took_effect_are_reported_as_applied(
    applied_addresses, expected_states
) -> None:
    sim = published_sim()
    sim.holds_writes = True
    sim.vote_all({IP_A: "down"})
    sim.wait(4)
    sim.vote_all({IP_B: "down"})
    sim.wait(4)
    assert len(sim.queued_plans) == 2
    sim.holds_writes = False
    sim.lose_responses(False, 2)
    sim.publish(WWW, *applied_addresses)
    sim.finish_writes()
    sim.wait(60)
    assert change_states(sim) == expected_states


@pytest.mark.slow
def test_approval_is_consumed_by_a_write_whose_response_is_lost() -> None:
    """The same external edit, made again, needs another approval."""
    sim = published_sim(drift="hold")
    for _ in range(2):
        sim.publish(WWW, FOREIGN_IP)
        sim.wait(301)
        assert len(sim.held_ids()) == 1
        sim.lose_responses(True)
        assert sim.command("approve", *sim.held_ids()).ok
        sim.wait(60)
        assert sim.dns(WWW) == (IP_A, IP_B, IP_C)


def test_write_that_fails_after_lease_loss_is_not_listed_as_pending() -> None:
    sim = published_sim()
    sim.holds_writes = True
    sim.vote_all({IP_A: "down"})
    sim.feed(LeaseChanged(None))
    sim.lose_responses(True)
    sim.finish_writes()
    sim.wait(5)
    assert change_states(sim) == []
