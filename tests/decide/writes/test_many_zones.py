"""Large changes are split into short steps, so that other events are handled in between."""

from collections import deque

import pytest

from dnslb.decide.events_and_actions import (
    ApplyPlan,
    DeadlineReached,
    Event,
    LoopStalled,
    PublicationChecked,
    ReportArrived,
    ZoneResultBatch,
)
from dnslb.model.dns.records import VerificationReport
from dnslb.model.state.decision_settings import GuardSettings
from dnslb.model.state.stored_state import RecordDecisions
from dnslb.model.votes.health import DOWN, UP, Report
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

pytestmark = pytest.mark.slow

SHARED_IP = "192.0.2.1"
ZONE_COUNT = 130


def many_zones_sim(withdrawal_limit: float = 1.0, zone_count: int = ZONE_COUNT) -> ControllerSim:
    """Simulate so many zones that evaluation takes several steps; all share an address."""
    zones = tuple(f"z{i}.example" for i in range(zone_count))
    shared_endpoint = make_endpoint(f"tcp://{SHARED_IP}:80")
    lbs = [
        make_balancer(f"www.{zone}", f"none://10.0.{i // 250}.{i % 250 + 1}:80", shared_endpoint)
        for i, zone in enumerate(zones)
    ]
    guard = GuardSettings(max_withdraw_total=withdrawal_limit)
    sim = ControllerSim(settings(*lbs, agents=("a1",), guard=guard), zones=zones).start()
    sim.vote_all("up")
    sim.wait(5)
    assert published_count(sim) == zone_count
    return sim


def published_count(sim: ControllerSim) -> int:
    return sum(SHARED_IP in values for _, values in sim.records.values())


def make_report_event(sim: ControllerSim, vote: int = DOWN) -> ReportArrived:
    """Build a report with ``vote`` on the shared address."""
    monitors, now = sim.settings.monitors, sim.now
    votes = bytes(vote if m.host == SHARED_IP else UP for m in monitors.monitors)
    return ReportArrived(Report("a1", monitors, votes, now.mono, now.wall))


def test_withdrawals_complete_despite_repeated_stalls() -> None:
    """If planning restarted after each stall, nothing would ever be written."""
    sim = many_zones_sim()
    for _ in range(60):
        # The agents are heard again, and there is time for one more step before the next stall.
        queue: deque[Event] = deque([LoopStalled(2.0), make_report_event(sim), DeadlineReached()])
        while queue:
            for action in sim.controller.step(queue.popleft(), sim.now):
                queue.extend(sim._execute(action))
        sim.now = sim.now.advanced_by(2.0)
    assert published_count(sim) == 0


@pytest.mark.parametrize("withdrawal_limit", [0.1, 0.5])
def test_withdrawal_limit_covers_a_mass_failure_that_spans_many_steps(
    withdrawal_limit: float,
) -> None:
    sim = many_zones_sim(withdrawal_limit)
    sim.feed(make_report_event(sim))
    assert ZONE_COUNT - published_count(sim) == round(withdrawal_limit * 2 * ZONE_COUNT)


def test_nothing_is_withdrawn_after_a_stall_that_comes_between_two_steps() -> None:
    sim = many_zones_sim()
    sim.controller.step(make_report_event(sim), sim.now)
    assert sim.controller.deadline() == sim.now.mono
    actions = sim.feed(LoopStalled(2.0))
    assert not [action for action in actions if isinstance(action, ApplyPlan)]
    assert published_count(sim) == ZONE_COUNT
    sim.feed(make_report_event(sim))
    assert published_count(sim) == 0


def test_planned_withdrawal_is_cancelled_if_the_endpoint_recovers_first() -> None:
    """The writes are planned and wait for the store. When it responds, only some of the names have
    been evaluated again.
    """
    sim = many_zones_sim()
    sim.holds_commits = True
    sim.feed(make_report_event(sim))
    sim.controller.step(make_report_event(sim, UP), sim.now)
    assert sim.controller.deadline() == sim.now.mono
    sim.finish_commits()
    assert published_count(sim) == ZONE_COUNT
    sim.wait(1)
    assert not [change for change in sim.status.changes if change.state == "pending"]


def test_many_writes_share_one_state_store_record() -> None:
    """Each record carries the whole memory of the guard."""
    sim = many_zones_sim()
    commit_count = len(sim.commits)
    sim.feed(make_report_event(sim))
    assert published_count(sim) == 0
    records = [change for commit in sim.commits[commit_count:] for change in commit.changes]
    assert all(isinstance(record, RecordDecisions) for record in records)
    assert sum(any(o and o.intended for o in r.owned.values()) for r in records) == 1


def test_name_server_responses_do_not_delay_writes() -> None:
    """After a failure the servers of all zones are queried, and the address may recover soon."""
    sim = many_zones_sim()
    verification_batch = ZoneResultBatch(
        tuple(PublicationChecked(VerificationReport(zone, unasked=("ns",))) for zone in sim.zones)
    )
    queue: deque[Event] = deque([make_report_event(sim)])
    for _ in range(60):
        for event in (queue.popleft() if queue else DeadlineReached(), verification_batch):
            for action in sim.controller.step(event, sim.now):
                queue.extend(sim._execute(action))
    assert published_count(sim) == 0


def test_second_failure_of_a_written_name_does_not_wait_for_other_zones() -> None:
    zones = tuple(f"z{i}.example" for i in range(260))
    lbs = [make_balancer(zone, SHARED_IP, "192.0.2.2", "192.0.2.3") for zone in zones]
    sim = ControllerSim(settings(*lbs, agents=("a1",), guard=GuardSettings(1.0)), zones).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.holds_writes = True
    sim.vote_all({SHARED_IP: "down"})
    sim.holds_commits = True
    sim.vote_all({"192.0.2.2": "down"})
    first_plan = sim.queued_plans.pop()
    sim.feed(sim._write(first_plan))
    sim.finish_commits()
    sim.wait(1)
    (plan,) = (plan for plan in sim.queued_plans if plan.zone == first_plan.zone)
    assert plan.changes[0].after.values == ("192.0.2.3",)


@pytest.mark.parametrize(("zone_count", "is_planned_again"), [(3, True), (20, False)])
def test_slow_commit_does_not_discard_the_plans_of_many_zones(
    zone_count: int, is_planned_again: bool
) -> None:
    sim = many_zones_sim(zone_count=zone_count)
    sim.holds_commits = True
    sim.vote_all({SHARED_IP: "down"})
    planned_boot = sim.now.boot
    sim.wait(15)
    sim.finish_commits()
    assert published_count(sim) == 0
    assert (sim.applied_plans[-1].created_boot > planned_boot) == is_planned_again
