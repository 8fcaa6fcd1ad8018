"""The fencing rules of `safety.md` 2.1 to 2.3 and 3.1: the marker is taken before any write."""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from dnslb.decide.events_and_actions import (
    Action,
    ClaimMarker,
    Event,
    LeaseChanged,
    MarkerClaimEnded,
    ReadZone,
    SettingsChanged,
    ZonesPossiblyChanged,
)
from dnslb.model.dns.records import Capabilities, Failure, ZoneReading
from dnslb.model.election.lease import FencingToken
from dnslb.model.state.decision_settings import ProviderSettings
from tests.decide.test_safety_rules import NAME, THREE, started
from tests.decide.world import World, balancer, settings

FENCED = Capabilities(fenced=True, marked=True, shared=True)
NET = "www.example.net"
THEIRS = FencingToken("others", 9, 9, "x")


def two_zones(capabilities: Capabilities = FENCED) -> World:
    balancers = balancer(NAME, *THREE), balancer(NET, *THREE)
    world = World(settings(*balancers, capabilities=capabilities), ("example.org", "example.net"))
    world.start()
    world.vote_all("up")
    world.wait(4)
    assert (world.dns(NAME), world.dns(NET)) == (THREE, THREE)
    return world


def fenced(**options: object) -> World:
    return started(capabilities=FENCED, **options)


def test_deposed_writer_is_fenced_out_and_changes_nothing() -> None:
    """Rule 2.1 of `safety.md`."""
    world = fenced()
    world.markers["example.org"] = world.token._replace(term=1, nonce="n2")
    world.vote_all({"192.0.2.1": "down"})
    assert world.dns(NAME) == THREE
    assert len(world.resigned) == 1
    assert world.kinds()[0] == "resigned"
    world.vote_all({"192.0.2.2": "down"})
    world.wait(600)
    assert (world.dns(NAME), len(world.resigned), world.fences) == (THREE, 1, 1)
    del world.markers["example.org"]
    world.feed(LeaseChanged(world.lease(term=2, nonce="n3")))
    world.wait(4)
    assert world.dns(NAME) == THREE[2:]
    assert "resigned" not in world.kinds()


def test_marker_is_acquired_once_per_lease() -> None:
    """Rule 2.2 of `safety.md`."""
    world = fenced()
    assert world.markers == {"example.org": world.token}
    world.wait(900)
    world.command("sync")
    world.settings = settings(
        balancer(NAME, *THREE), balancer("api.example.org", "192.0.2.9"), capabilities=FENCED
    )
    world.feed(SettingsChanged(world.settings))
    world.vote_all("up")
    world.wait(4)
    assert world.dns("api.example.org") == ("192.0.2.9",)
    assert world.fences == 1


@pytest.mark.parametrize(
    "stands",
    [None, FencingToken("owner", 0, 0, "a person's"), FencingToken("owner", 1, 0, "r1.before")],
    ids=["gone", "adopted", "restored"],
)
def test_missing_or_older_marker_is_reacquired(
    stands: FencingToken | None,
) -> None:
    """Rule 2.2: a recreated or restored zone affects only that zone, and needs no operator."""
    world = two_zones()
    world.runs = frozenset({"r1.before", world.token.nonce})
    world.markers.pop("example.org")
    if stands is not None:
        world.markers["example.org"] = stands
    world.publish(NAME)
    world.vote_all({"192.0.2.1": "down"})
    world.wait(300)
    assert (world.dns(NAME), world.dns(NET)) == (THREE[1:], THREE[1:])
    assert world.markers["example.org"] == world.token
    assert world.resigned == []
    assert {*world.kinds()} == {"drift-restored", "outage", "degraded"}


def test_marker_from_a_cloned_state_directory_fences_this_instance_out() -> None:
    """Rule 2.2: the clone took the marker with our epoch and term, so one of the two must stop."""
    world = two_zones()
    world.runs = frozenset({"r1.before", world.token.nonce})
    copy = world.markers["example.org"] = world.token._replace(nonce="r2.copy")
    world.vote_all({"192.0.2.1": "down"})
    world.wait(600)
    assert (world.markers["example.org"], world.dns(NAME)) == (copy, THREE)
    assert len(world.resigned) == 1
    row = world.status.attention[0]
    assert (row.kind, row.severity) == ("resigned", "critical")
    assert "a copy of this state directory" in row.sentence
    assert "dnslb fence reset ZONE --config FILE" in row.next


def test_foreign_marker_blocks_writes_only_in_its_zone() -> None:
    """Rule 2.3 of `safety.md`."""
    world = two_zones()
    world.markers["example.org"] = THEIRS
    world.vote_all({"192.0.2.1": "down"})
    world.wait(300)
    assert (world.dns(NAME), world.dns(NET)) == (THREE, THREE[1:])
    assert (world.markers["example.org"], world.resigned) == (THEIRS, [])
    (row,) = [row for row in world.status.attention if row.kind == "zone-error"]
    assert "dnslb adopt example.org --config FILE" in row.sentence


def test_a_foreign_marker_is_noticed_before_a_failover() -> None:
    """Rule 2.3 of `safety.md`."""
    world = two_zones()
    world.markers["example.org"] = THEIRS
    world.feed(ZonesPossiblyChanged(("example.org",)))
    (row,) = [row for row in world.status.attention if row.kind == "zone-error"]
    assert "dnslb adopt example.org --config FILE" in row.sentence
    world.vote_all({"192.0.2.1": "down"})
    world.wait(300)
    assert (world.dns(NAME), world.dns(NET)) == (THREE, THREE[1:])
    assert (world.markers["example.org"], world.resigned) == (THEIRS, [])


@pytest.mark.parametrize("stands", [THEIRS, None], ids=["foreign", "gone"])
def test_periodic_read_checks_the_marker_if_writes_are_not_fenced(
    stands: FencingToken | None,
) -> None:
    """Rule 2.2 of `safety.md`."""
    world = two_zones(Capabilities(marked=True, shared=True))
    world.wait(900)
    assert (world.kinds(), world.fences) == ([], 2)
    if stands is None:
        del world.markers["example.org"]
    else:
        world.markers["example.org"] = stands
    world.wait(300)
    assert world.markers["example.org"] == (stands or world.token)
    assert world.kinds() == ([] if stands is None else ["zone-error"])
    assert (world.resigned, world.dns(NAME)) == ([], THREE)


def test_a_newer_marker_of_ours_is_noticed_before_a_failover() -> None:
    """Rule 2.2 of `safety.md`."""
    world = two_zones()
    world.markers["example.org"] = world.token._replace(term=1, nonce="n2")
    world.feed(ZonesPossiblyChanged(("example.org",)))
    assert len(world.resigned) == 1
    assert world.kinds()[0] == "resigned"


def test_a_marker_that_cannot_be_read_or_is_still_ours_changes_nothing() -> None:
    """Rule 2.2 of `safety.md`."""
    world = two_zones()
    before = world.kinds()
    world.feed(ZonesPossiblyChanged(("example.org", "example.net")))
    world.markers["example.org"] = THEIRS
    world.fail_marker.append(Failure("temporary", "the server is busy"))
    world.feed(ZonesPossiblyChanged(("example.org",)))
    assert not world.fail_marker
    assert (world.kinds(), world.resigned, world.fences) == (before, [], 2)
    world.markers["example.org"] = world.token
    world.vote_all({"192.0.2.1": "down"})
    world.wait(4)
    assert (world.dns(NAME), world.fences) == (THREE[1:], 2)


def test_newer_marker_found_during_acquisition_fences_out_without_retry() -> None:
    """Rule 2.2 of `safety.md`."""
    world = World(settings(balancer(NAME, *THREE), capabilities=FENCED))
    world.markers["example.org"] = FencingToken("owner", 1, 5, "n9")
    world.start()
    world.vote_all("up")
    world.wait(600)
    assert (world.applied, world.fences, len(world.resigned)) == ([], 1, 1)


def test_marker_acquisition_with_unknown_outcome_is_retried() -> None:
    """Rule 2.2 of `safety.md`."""
    world = World(settings(balancer(NAME, *THREE), capabilities=FENCED))
    world.fail_fence.append(Failure("unknown", "sent, and no answer came"))
    world.start()
    world.vote_all("up")
    world.wait(10)
    assert (world.dns(NAME), world.fences) == (THREE, 2)


def test_foreign_marker_at_startup_is_kept_and_blocks_no_other_zone() -> None:
    """Rule 2.3 of `safety.md`."""
    balancers = balancer(NAME, *THREE), balancer("www.example.net", "192.0.2.9")
    world = World(settings(*balancers, capabilities=FENCED), ("example.org", "example.net"))
    world.markers["example.org"] = THEIRS
    world.start()
    world.vote_all("up")
    world.wait(600)
    assert world.dns(NAME) == ()
    assert world.markers["example.org"] == THEIRS
    assert world.dns("www.example.net") == ("192.0.2.9",)
    assert world.resigned == []
    (row,) = [row for row in world.status.attention if row.kind == "zone-error"]
    assert row.severity == "critical"
    assert "dnslb adopt example.org --config FILE" in row.sentence
    world.markers["example.org"] = FencingToken("owner", 0, 0, "adopted")
    world.command("sync")
    assert world.dns(NAME) == THREE


def test_the_marker_is_taken_before_the_zone_is_read() -> None:
    """Rule 3.1 of `safety.md`."""
    world = World(settings(balancer(NAME, *THREE), capabilities=FENCED))
    world.fail_fence.append(Failure("temporary", "the server is busy"))
    intents: list[Action] = world.start(lease=False).feed(LeaseChanged(world.lease()))
    assert [type(i) for i in intents if isinstance(i, ClaimMarker | ReadZone)] == [ClaimMarker]
    world.wait(0.3)
    assert world.fences == 1
    world.vote_all("up")
    world.wait(4)
    assert world.dns(NAME) == THREE


def test_zone_read_before_the_marker_was_acquired_is_read_again() -> None:
    """Rule 3.1 of `safety.md`."""
    world = fenced()
    world.hold_reads = True
    world.command("sync")
    world.publish(NAME, "192.0.2.3")
    world.feed(LeaseChanged(world.lease(term=1, nonce="n2")))
    (asked,) = world.reads_held
    world.finish_read(ZoneReading("example.org", asked.names, {}))
    assert world.applied[1:] == []
    assert len(world.reads_held) == 1
    world.finish_read()
    assert world.dns(NAME) == THREE
    assert world.markers["example.org"].term == 1


def test_a_zone_is_read_again_after_its_marker_was_taken_again() -> None:
    """Rule 3.1 of `safety.md`."""
    world = started(capabilities=Capabilities(marked=True, shared=True))
    world.hold_reads = True
    del world.markers["example.org"]
    world.wait(300)
    world.finish_read()
    assert world.markers == {"example.org": world.token}
    assert len(world.reads_held) == 1


def test_the_marker_is_taken_at_once_and_the_zone_read_after_the_wait() -> None:
    """Rule 2.4: a predecessor that is still running is fenced out during the wait."""
    marked = Capabilities(marked=True, shared=True, write_s_max=10.0)
    world = World(settings(balancer(NAME, *THREE), capabilities=marked)).start(lease=False)
    world.vote_all("up")
    world.wait(4)
    world.hold_reads = True
    world.feed(LeaseChanged(world.lease(clean=False)))
    assert world.markers == {"example.org": world.token}
    world.wait(9.9)
    assert world.reads_held == []
    world.wait(0.2)
    assert len(world.reads_held) == 1


class SlowFence(World):
    """A slow fence. ``taking`` has the tokens whose marker update has no response yet."""

    def _carry_out(self, intent: Action) -> Iterable[Event]:
        if not isinstance(intent, ClaimMarker):
            return super()._carry_out(intent)
        self.__dict__.setdefault("taking", []).append(intent.token)
        return []


def test_slow_marker_acquisition_is_requested_once_per_lease() -> None:
    """Rule 2.2: the response to an older lease's request does not count for the newer lease."""
    world = SlowFence(settings(balancer(NAME, *THREE), capabilities=FENCED))
    world.start()
    world.wait(60)
    old = world.token
    world.feed(LeaseChanged(world.lease(term=1, nonce="n2")))
    world.hold_reads = True
    world.feed(MarkerClaimEnded("example.org", old, None))
    world.wait(60)
    assert world.taking == [old, world.token]  # type: ignore[attr-defined]
    assert world.reads_held == []
    world.feed(MarkerClaimEnded("example.org", world.token, None))
    assert len(world.reads_held) == 1


def test_nothing_is_written_while_the_marker_is_being_taken_again() -> None:
    """Rule 3.1 of `safety.md`."""
    marked = Capabilities(marked=True, shared=True)
    world = SlowFence(settings(balancer(NAME, *THREE), capabilities=marked))
    world.start()
    world.markers["example.org"] = world.token
    world.feed(MarkerClaimEnded("example.org", world.token, None))
    world.vote_all("up")
    world.wait(4)
    assert world.dns(NAME) == THREE
    del world.markers["example.org"]
    world.wait(300)
    world.vote_all({"192.0.2.1": "down"})
    world.wait(4)
    assert world.dns(NAME) == THREE
    world.markers["example.org"] = world.token
    world.feed(MarkerClaimEnded("example.org", world.token, None))
    assert world.dns(NAME) == THREE[1:]


def test_marker_lists_all_names_even_if_their_zone_lookups_finish_separately() -> None:
    names = ("old.example.org", "www.example.org")
    marked = ProviderSettings("bind", capabilities=Capabilities(fenced=True, marked=True))
    lbs = [balancer(name, "192.0.2.1") for name in names]
    world = World(settings(*lbs, providers=(marked,))).start()
    assert world.listed["example.org"] == names
