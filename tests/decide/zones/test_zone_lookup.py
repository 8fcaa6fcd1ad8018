"""Zone lookup for many names reads each zone once, not once per name."""

from __future__ import annotations

from collections.abc import Iterable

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
from tests.decide.world import World, balancer, settings

COUNT = 100


class Seeker(World):
    """A world in which zone lookups are slow."""

    def find(self, seconds_each: float) -> list[Action]:
        """Complete the initial zone lookups one by one."""
        seen: list[Action] = []
        for name in self.asked:
            self.now = self.now.later(seconds_each)
            seen += self.feed(ZoneLookupEnded(name, "example.org"))
        return seen

    def _carry_out(self, intent: Action) -> Iterable[Event]:
        if isinstance(intent, FindZones):
            self.asked = intent.names
            return []
        return super()._carry_out(intent)


def seeker() -> Seeker:
    names = [balancer(f"n{i}.example.org", "192.0.2.1", "192.0.2.2") for i in range(COUNT)]
    world = Seeker(settings(*names))
    world.start()
    world.vote_all("up")
    return world


def reads_in(intents: list[Action]) -> list[ReadZone]:
    return [intent for intent in intents if isinstance(intent, ReadZone)]


def test_fast_zone_lookups_cause_one_zone_read() -> None:
    world = seeker()
    (read,) = reads_in(world.find(0.001))
    assert len(read.names) == COUNT
    world.wait(4)
    assert all(world.dns(name) for name in world.asked)


def test_slow_zone_lookups_cause_at_most_one_zone_read_per_second() -> None:
    world = seeker()
    reads = reads_in(world.find(0.02))
    assert 2 <= len(reads) <= COUNT * 0.02 + 1
    assert len(reads[-1].names) == COUNT


def test_stuck_zone_lookup_does_not_block_other_names() -> None:
    world = seeker()
    last, world.asked = world.asked[-1], world.asked[:-1]
    assert reads_in(world.find(0.001)) == []
    world.wait(6)
    assert all(world.dns(name) for name in world.asked)
    world.feed(ZoneLookupEnded(last, Failure("temporary", "it took too long")))
    assert world.dns(last) == ()


def test_reread_after_a_conflict_does_not_wait_for_a_pending_zone_lookup() -> None:
    world = seeker()
    last, world.asked = world.asked[-1], world.asked[:-1]
    world.find(0.001)
    world.wait(6)
    world.fail_write.append(Failure("conflict", "somebody was quicker"))
    world.vote_all({"192.0.2.2": "down"})
    assert all(world.dns(name) == ("192.0.2.1",) for name in world.asked)
    assert world.dns(last) == ()


def test_former_leader_shows_the_records_written_by_the_new_leader() -> None:
    """It does not read; the others' writes reach it with the stored state."""
    made = settings(balancer("www.example.org", "192.0.2.1", "192.0.2.2"))
    other, this = World(made).start(), World(made).start()

    def shown() -> tuple[str, ...] | None:
        return this.status.loadbalancers["www.example.org"].published

    for world in (other, this):
        world.vote_all("up")
        world.wait(5)
    assert shown() == ("192.0.2.1", "192.0.2.2")
    this.feed(LeaseChanged(None))
    assert shown() == ("192.0.2.1", "192.0.2.2")
    other.vote_all({"192.0.2.1": "down"})
    other.wait(5)
    this.feed(StateLoaded(other.state, 0.0))
    assert shown() == ("192.0.2.2",)
    rows = this.status.loadbalancers["www.example.org"].endpoints
    assert [row.published for row in rows] == [False, True]
    this.feed(LeaseChanged(this.lease(term=2)))
    this.wait(5)
    assert shown() == ("192.0.2.1", "192.0.2.2"), "its own reading and writing count again"


def published(**options: object) -> World:
    """Two addresses at one name, written a while ago."""
    made = settings(balancer("www.example.org", "192.0.2.1", "192.0.2.2"), **options)
    world = World(made).start()
    world.vote_all("up")
    world.wait(5)
    assert world.dns("www.example.org") == ("192.0.2.1", "192.0.2.2")
    return world


def test_a_zone_that_the_provider_saw_change_is_read_at_once() -> None:
    world = published()
    world.publish("www.example.org", "192.0.2.66")
    world.wait(30)
    assert world.dns("www.example.org") == ("192.0.2.66",), "nobody has noticed yet"
    world.feed(ZonesPossiblyChanged(("example.org", "not-ours.example")))
    assert world.dns("www.example.org") == ("192.0.2.1", "192.0.2.2")


def test_change_notification_during_a_zone_read_causes_one_more_read() -> None:
    world = published()
    world.hold_reads = True
    for _ in range(3):
        world.feed(ZonesPossiblyChanged(("example.org",)))
    assert len(world.reads_held) == 1
    world.finish_read()
    assert len(world.reads_held) == 1
    world.finish_read()
    assert world.reads_held == []


def test_change_notification_does_not_delay_a_withdrawal() -> None:
    world = published()
    world.hold_reads = True
    world.feed(ZonesPossiblyChanged(("example.org",)))
    world.vote_all({"192.0.2.1": "down"})
    assert world.dns("www.example.org") == ("192.0.2.2",)


def test_a_zone_that_could_not_be_read_is_tried_at_once_when_it_changes() -> None:
    world = published()
    world.fail_read.extend([Failure("refused", "the server refuses queries for example.org")] * 2)
    world.feed(ZonesPossiblyChanged(("example.org",)))
    assert "zone-error" in world.kinds()
    world.wait(5)
    assert "zone-error" in world.kinds()
    world.feed(ZonesPossiblyChanged(("example.org",)))
    assert "zone-error" not in world.kinds()


def test_refused_change_is_retried_at_once_when_the_zone_changes_externally() -> None:
    """It was frozen, edited and thawed."""
    world = published()
    world.refuse_writes(Failure("refused", "the zone is frozen"))
    world.vote_all({"192.0.2.1": "down"})
    world.wait(200)
    world.refuse_writes(None)
    world.wait(1)
    assert world.dns("www.example.org") == ("192.0.2.1", "192.0.2.2")
    world.feed(ZonesPossiblyChanged(("example.org",)))
    assert world.dns("www.example.org") == ("192.0.2.2",)


def test_zone_read_back_off_ends_once_another_zone_reaches_the_server() -> None:
    one, other = "a.example", "b.example"
    lbs = [balancer(f"www.{zone}", "192.0.2.1") for zone in (one, other)]
    world = World(settings(*lbs), zones=(one, other))
    world.hold_reads = True
    world.start()

    def answer(results: dict[str, Failure | None]) -> None:
        held, world.reads_held = {read.zone: read.names for read in world.reads_held}, []
        assert held.keys() == results.keys()
        for zone, result in results.items():
            world.feed(ZoneRead(ReadOutcome(zone, result or world._read(zone, held[zone]))))

    silent = Failure("temporary", "no answer")
    for _ in range(8):
        answer({one: silent, other: silent})
        assert not world.reads_held
        world.wait(45, keep_fresh=False)
    answer({other: silent, one: None})
    answer({other: silent})  # retried at once

    # One that fails while the server responds for others keeps waiting.
    world.feed(ZonesPossiblyChanged((one,)))
    answer({one: None})
    assert not world.reads_held
