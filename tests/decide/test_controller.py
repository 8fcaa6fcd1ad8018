"""The controller's contract with the event loop: deadlines advance, and it becomes idle."""

from __future__ import annotations

import re
import sys
from pathlib import Path
from types import FrameType

import pytest

from dnslb.decide.events_and_actions import (
    DeadlineReached,
    LeaseChanged,
    LoopStalled,
    SettingsChanged,
    ZonesPossiblyChanged,
)
from dnslb.model.dns.records import Failure
from tests.decide.world import World, balancer, settings
from tests.tidy import ROOT

WWW = "www.example.org"
A, B = "192.0.2.1", "192.0.2.2"


def rivalled(world: World) -> None:
    """Let another writer overwrite the RRset repeatedly, until dnslb delays its repairs."""
    for last in range(7, 12):
        world.publish(WWW, f"203.0.113.{last}")
        world.feed(ZonesPossiblyChanged(("example.org",)))


@pytest.mark.parametrize("options", [{}, {"providers": ()}])
def test_override_expires_on_time(options: dict[str, object]) -> None:
    """Health states and overrides also work without a provider."""
    world = World(settings(balancer(WWW, A, B), **options)).start()
    world.vote_all("up")
    world.command("force-up", A, expires_wall=world.now.wall + 30)
    world.wait(29)
    assert world.status.operator.overrides
    world.wait(1)
    assert not world.status.operator.overrides


def test_deadlines_keep_advancing_without_the_lease() -> None:
    """An expiry that only the lease holder may act on must not cause a busy loop in the others."""
    world = World(settings(balancer(WWW, A, B))).start()
    world.vote_all("up")
    world.wait(5)
    world.command("force-up", A, expires_wall=world.now.wall + 30)
    rivalled(world)
    assert "rival-writer" in world.kinds()
    world.feed(LeaseChanged(None))
    world.wait(600)


def test_deadlines_keep_advancing_while_a_zone_is_unreadable() -> None:
    world = World(settings(balancer(WWW, A, B))).start()
    world.vote_all("up")
    world.wait(5)
    rivalled(world)
    assert "rival-writer" in world.kinds()
    world.refuse_reads("unreachable")
    world.command("sync")
    world.wait(600)


def test_override_without_expiry_raises_a_reminder_alert_on_time() -> None:
    world = World(settings(balancer(WWW, A, B), download_interval_s=86400.0)).start()
    world.vote_all("up")
    world.wait(5)
    assert world.command("force-up", A).ok
    assert world.command("drain", B).ok
    world.wait(3599)
    assert "endless-force-up" not in world.kinds()
    world.wait(1)
    assert "endless-force-up" in world.kinds()
    world.now = world.now.later(7 * 86400 - 3601)
    world.feed(DeadlineReached())
    assert "endless-drain" not in world.kinds()
    world.wait(1, keep_fresh=False)
    assert "endless-drain" in world.kinds()


def test_drain_raises_a_warning_before_it_expires() -> None:
    world = World(settings(balancer(WWW, A, B))).start()
    world.vote_all("up")
    world.wait(5)
    assert world.command("drain", A, expires_wall=world.now.wall + 600).ok
    world.wait(539)
    assert world.kinds() == []
    world.wait(1)
    (row,) = world.status.attention
    assert (row.severity, row.kind) == ("warning", "ending-drain")
    assert "drain" in row.next
    world.wait(60)
    assert world.kinds() == []
    # One of five minutes ends without a warning, which would come too late to be of use.
    assert world.command("drain", A, expires_wall=world.now.wall + 300).ok
    world.wait(299)
    assert world.kinds() == []


@pytest.mark.parametrize("where", ["read", "write"])
def test_fenced_out_instance_stops_writing(where: str) -> None:
    """This also holds before the elector gives up the lease, however often that is extended."""
    world = World(settings(balancer(WWW, A, B))).start()
    world.vote_all("up")
    world.wait(5)
    lost = Failure("fenced", "the marker of example.org holds the token of another writer")
    (world.fail_read if where == "read" else world.fail_write).append(lost)
    world.command("sync")
    world.vote_all({A: "down"})
    assert world.resigned == [lost.sentence]
    assert lost.sentence in " ".join(row.sentence for row in world.status.attention)
    for _ in range(3):
        world.feed(LeaseChanged(world.lease()))
        world.wait(30)
    assert world.status.lease is None
    assert world.dns(WWW) == (A, B)
    world.feed(LeaseChanged(world.lease(term=1, nonce="n2")))
    assert world.dns(WWW) == (B,)


def test_zone_without_managed_names_is_forgotten_with_its_alerts_and_held_changes() -> None:
    """Its error, held changes and reads could otherwise never be resolved."""
    old, new = balancer("www.old.org", A, B, max_withdraw=0.0), balancer(WWW, B)
    world = World(settings(old, new), zones=("example.org", "old.org")).start()
    world.vote_all("up")
    world.wait(5)
    world.vote_all({A: "down"})
    world.refuse_reads("unreachable")
    world.command("sync")
    assert set(world.kinds()) >= {"held-withdrawal", "zone-error"}
    world.settings = settings(new)
    world.feed(SettingsChanged(world.settings))
    assert world.command("release", "www.old.org").ok
    world.refuse_reads(None)
    world.command("sync")
    world.wait(1000)
    assert list(world.status.zones) == ["example.org"]
    assert world.kinds() == []
    assert not world.held()


def test_follower_lists_no_held_changes() -> None:
    """Held changes are requested from the lease holder; a follower's copy would become stale."""
    world = World(settings(balancer(WWW, A, B, max_withdraw=0.0))).start()
    world.vote_all("up")
    world.wait(5)
    world.vote_all({A: "down"})
    held = world.held()
    assert held
    world.feed(LeaseChanged(None))
    assert not world.held()
    assert "held-withdrawal" not in world.kinds()
    world.feed(LeaseChanged(world.lease(term=1, nonce="n2")))
    assert world.held() == held


def test_check_round_reported_just_before_a_stall_is_discarded() -> None:
    """Even if reported at the same instant, checks that were in flight prove nothing."""
    world = World(settings(balancer(WWW, A, B))).start()
    world.vote_all("up")
    world.wait(5)
    world.slow = True
    world.vote_all({A: "down"})
    world.slow = False
    world.refuse_writes(Failure("gated", "replaced"))
    world.finish_writes()
    world.refuse_writes(None)
    world.feed(LoopStalled(5.0))
    world.wait(1)
    assert world.status.gate is not None
    assert world.dns(WWW) == (A, B)
    world.vote_all({A: "down"})
    assert world.dns(WWW) == (B,)


def test_short_stalls_are_logged_once_a_minute() -> None:
    world = World(settings(balancer(WWW, A, B))).start()
    for seconds in (0.2, 0.5, 0.3, 2.5):
        world.feed(LoopStalled(seconds))
    world.feed(LoopStalled(0.2))
    world.wait(61)
    world.feed(LoopStalled(0.2))
    told = [text.removeprefix("dnslb was unresponsive for ") for _, text in stalls(world)]
    assert told == [
        "0.20 s (event loop stall); if this is frequent, check the host's CPU load",
        (
            "2.50 s (event loop stall), and 2 more times for up to 0.50 s "
            "since the last such message; check whether the host is overloaded or was suspended"
        ),
        (
            "0.20 s (event loop stall), and 1 more time for up to 0.20 s "
            "since the last such message; if this is frequent, check the host's CPU load"
        ),
    ]
    assert world.status.counters["loop_stalls"] == 6


def stalls(world: World) -> list[tuple[str, str]]:
    return [entry for entry in world.log if entry[0] == "stall"]


def test_change_of_the_healthy_set_increments_its_counter_once() -> None:
    world = World(settings(balancer(WWW, A, B))).start()
    world.vote_all("up")
    world.wait(60)
    before = world.status.counters["living_changes"]
    world.wait(60)
    assert world.status.counters["living_changes"] == before
    world.vote_all({A: "down"})
    world.wait(60)
    assert world.status.counters["living_changes"] == before + 1


def test_report_passes_only_through_stages_listed_in_the_architecture_doc() -> None:
    """A reader who wants to understand a decision needs only these files."""
    world = World(settings(balancer(WWW, A, B))).start()
    world.vote_all("up")
    world.wait(5)
    entered = set[str]()

    def note(frame: FrameType, event: str, argument: object) -> None:
        entered.add(frame.f_code.co_filename)

    before = sys.getprofile()
    sys.setprofile(note)
    try:
        world.vote_all({A: "up", B: "down"})
    finally:
        sys.setprofile(before)
    assert world.dns(WWW) == (A,)
    page = (ROOT / "docs/internals/architecture.md").read_text()
    way = page.partition("## From a report to DNS")[2].partition("\n## ")[0]
    decide = ROOT / "dnslb/decide"
    files = [path.relative_to(decide) for path in map(Path, entered) if decide in path.parents]
    assert Path("changes/holds.py") in files
    assert {path.parts[0] for path in files} <= set(re.findall(r"decide/([\w.]+)", way))
