"""Zone lookup for many names reads each zone once, not once per name."""

from collections.abc import Iterable

import pytest

from dnslb.decide.events_and_actions import (
    Action,
    Event,
    FindZones,
    LeaseChanged,
    ReadZone,
    StateLoaded,
    ZoneLookupEnded,
    ZoneRead,
    ZonesPossiblyChanged,
)
from dnslb.model.dns.records import Failure, ReadOutcome
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

NAME_COUNT = 100


class SlowLookupSim(ControllerSim):
    """A simulation in which zone lookups are slow."""

    def finish_lookups(self, lookup_s: float) -> list[Action]:
        """Complete the initial zone lookups one by one."""
        actions: list[Action] = []
        for name in self.pending_names:
            self.now = self.now.advanced_by(lookup_s)
            actions += self.feed(ZoneLookupEnded(name, "example.org"))
        return actions

    def _execute(self, intent: Action) -> Iterable[Event]:
        if isinstance(intent, FindZones):
            self.pending_names = intent.names
            return []
        return super()._execute(intent)


def slow_lookup_sim() -> SlowLookupSim:
    lbs = [make_balancer(f"n{i}.example.org", "192.0.2.1", "192.0.2.2") for i in range(NAME_COUNT)]
    sim = SlowLookupSim(settings(*lbs))
    sim.start()
    sim.vote_all("up")
    return sim


def zone_reads(actions: list[Action]) -> list[ReadZone]:
    return [action for action in actions if isinstance(action, ReadZone)]


@pytest.mark.slow
def test_fast_zone_lookups_cause_one_zone_read() -> None:
    sim = slow_lookup_sim()
    (read,) = zone_reads(sim.finish_lookups(0.001))
    assert len(read.names) == NAME_COUNT
    sim.wait(4)
    assert all(sim.dns(name) for name in sim.pending_names)


@pytest.mark.slow
def test_slow_zone_lookups_cause_at_most_one_zone_read_per_second() -> None:
    sim = slow_lookup_sim()
    reads = zone_reads(sim.finish_lookups(0.02))
    assert 2 <= len(reads) <= NAME_COUNT * 0.02 + 1
    assert len(reads[-1].names) == NAME_COUNT


@pytest.mark.slow
def test_stuck_zone_lookup_does_not_block_other_names() -> None:
    sim = slow_lookup_sim()
    stuck_name, sim.pending_names = sim.pending_names[-1], sim.pending_names[:-1]
    assert zone_reads(sim.finish_lookups(0.001)) == []
    sim.wait(6)
    assert all(sim.dns(name) for name in sim.pending_names)
    sim.feed(ZoneLookupEnded(stuck_name, Failure("temporary", "it took too long")))
    assert sim.dns(stuck_name) == ()


@pytest.mark.slow
def test_reread_after_a_conflict_does_not_wait_for_a_pending_zone_lookup() -> None:
    sim = slow_lookup_sim()
    pending_name, sim.pending_names = sim.pending_names[-1], sim.pending_names[:-1]
    sim.finish_lookups(0.001)
    sim.wait(6)
    sim.write_failures.append(Failure("conflict", "somebody was quicker"))
    sim.vote_all({"192.0.2.2": "down"})
    assert all(sim.dns(name) == ("192.0.2.1",) for name in sim.pending_names)
    assert sim.dns(pending_name) == ()


def test_former_leader_shows_the_records_written_by_the_new_leader() -> None:
    """It does not read; the others' writes reach it with the stored state."""
    sim_settings = settings(make_balancer("www.example.org", "192.0.2.1", "192.0.2.2"))
    new_leader, old_leader = (
        ControllerSim(sim_settings).start(),
        ControllerSim(sim_settings).start(),
    )

    def reported_addresses() -> tuple[str, ...] | None:
        return old_leader.status.loadbalancers["www.example.org"].published

    for sim in (new_leader, old_leader):
        sim.vote_all("up")
        sim.wait(5)
    assert reported_addresses() == ("192.0.2.1", "192.0.2.2")
    old_leader.feed(LeaseChanged(None))
    assert reported_addresses() == ("192.0.2.1", "192.0.2.2")
    new_leader.vote_all({"192.0.2.1": "down"})
    new_leader.wait(5)
    old_leader.feed(StateLoaded(new_leader.state, 0.0))
    assert reported_addresses() == ("192.0.2.2",)
    endpoints = old_leader.status.loadbalancers["www.example.org"].endpoints
    assert [endpoint_view.published for endpoint_view in endpoints] == [False, True]
    old_leader.feed(LeaseChanged(old_leader.make_lease(term=2)))
    old_leader.wait(5)
    assert reported_addresses() == ("192.0.2.1", "192.0.2.2"), (
        "its own reading and writing count again"
    )


def published_sim(**options: object) -> ControllerSim:
    """Two addresses at one name, written a while ago."""
    sim_settings = settings(make_balancer("www.example.org", "192.0.2.1", "192.0.2.2"), **options)
    sim = ControllerSim(sim_settings).start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.dns("www.example.org") == ("192.0.2.1", "192.0.2.2")
    return sim


def test_a_zone_that_the_provider_saw_change_is_read_at_once() -> None:
    sim = published_sim()
    sim.publish("www.example.org", "192.0.2.66")
    sim.wait(30)
    assert sim.dns("www.example.org") == ("192.0.2.66",), "nobody has noticed yet"
    sim.feed(ZonesPossiblyChanged(("example.org", "not-ours.example")))
    assert sim.dns("www.example.org") == ("192.0.2.1", "192.0.2.2")


def test_change_notification_during_a_zone_read_causes_one_more_read() -> None:
    sim = published_sim()
    sim.holds_reads = True
    for _ in range(3):
        sim.feed(ZonesPossiblyChanged(("example.org",)))
    assert len(sim.pending_reads) == 1
    sim.finish_read()
    assert len(sim.pending_reads) == 1
    sim.finish_read()
    assert sim.pending_reads == []


def test_change_notification_does_not_delay_a_withdrawal() -> None:
    sim = published_sim()
    sim.holds_reads = True
    sim.feed(ZonesPossiblyChanged(("example.org",)))
    sim.vote_all({"192.0.2.1": "down"})
    assert sim.dns("www.example.org") == ("192.0.2.2",)


def test_a_zone_that_could_not_be_read_is_tried_at_once_when_it_changes() -> None:
    sim = published_sim()
    sim.read_failures.extend([Failure("refused", "the server refuses queries for example.org")] * 2)
    sim.feed(ZonesPossiblyChanged(("example.org",)))
    assert "zone-error" in sim.alert_kinds()
    sim.wait(5)
    assert "zone-error" in sim.alert_kinds()
    sim.feed(ZonesPossiblyChanged(("example.org",)))
    assert "zone-error" not in sim.alert_kinds()


@pytest.mark.slow
def test_refused_change_is_retried_at_once_when_the_zone_changes_externally() -> None:
    """It was frozen, edited and thawed."""
    sim = published_sim()
    sim.refuse_writes(Failure("refused", "the zone is frozen"))
    sim.vote_all({"192.0.2.1": "down"})
    sim.wait(200)
    sim.refuse_writes(None)
    sim.wait(1)
    assert sim.dns("www.example.org") == ("192.0.2.1", "192.0.2.2")
    sim.feed(ZonesPossiblyChanged(("example.org",)))
    assert sim.dns("www.example.org") == ("192.0.2.2",)


@pytest.mark.slow
def test_zone_read_back_off_ends_once_another_zone_reaches_the_server() -> None:
    zone_a, zone_b = "a.example", "b.example"
    lbs = [make_balancer(f"www.{zone}", "192.0.2.1") for zone in (zone_a, zone_b)]
    sim = ControllerSim(settings(*lbs), zones=(zone_a, zone_b))
    sim.holds_reads = True
    sim.start()

    def finish_reads(failure_by_zone: dict[str, Failure | None]) -> None:
        names_by_zone, sim.pending_reads = {read.zone: read.names for read in sim.pending_reads}, []
        assert names_by_zone.keys() == failure_by_zone.keys()
        for zone, failure in failure_by_zone.items():
            sim.feed(ZoneRead(ReadOutcome(zone, failure or sim._read(zone, names_by_zone[zone]))))

    timeout_failure = Failure("temporary", "no answer")
    for _ in range(8):
        finish_reads({zone_a: timeout_failure, zone_b: timeout_failure})
        assert not sim.pending_reads
        sim.wait(45, keep_fresh=False)
    finish_reads({zone_b: timeout_failure, zone_a: None})
    finish_reads({zone_b: timeout_failure})  # retried at once

    # One that fails while the server responds for others keeps waiting.
    sim.feed(ZonesPossiblyChanged((zone_a,)))
    finish_reads({zone_a: None})
    assert not sim.pending_reads
