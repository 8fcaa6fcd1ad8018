"""The controller's contract with the event loop: deadlines advance, and it becomes idle."""

import pytest

from dnslb.decide.events_and_actions import (
    DeadlineReached,
    LeaseChanged,
    LoopStalled,
    SettingsChanged,
    ZonesPossiblyChanged,
)
from dnslb.model.dns.records import Failure
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW = "www.example.org"
IP_A, IP_B = "192.0.2.1", "192.0.2.2"


def overwrite_repeatedly(sim: ControllerSim) -> None:
    """Let another writer overwrite the RRset repeatedly, until dnslb delays its repairs."""
    for octet in range(7, 12):
        sim.publish(WWW, f"203.0.113.{octet}")
        sim.feed(ZonesPossiblyChanged(("example.org",)))


@pytest.mark.parametrize("options", [{}, {"providers": ()}])
def test_override_expires_on_time(options: dict[str, object]) -> None:
    """Health states and overrides also work without a provider."""
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B), **options)).start()
    sim.vote_all("up")
    sim.command("force-up", IP_A, expires_wall=sim.now.wall + 30)
    sim.wait(29)
    assert sim.status.operator.overrides
    sim.wait(1)
    assert not sim.status.operator.overrides


def test_deadlines_keep_advancing_without_the_lease() -> None:
    """An expiry that only the lease holder may act on must not cause a busy loop in the others."""
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B))).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.command("force-up", IP_A, expires_wall=sim.now.wall + 30)
    overwrite_repeatedly(sim)
    assert "rival-writer" in sim.alert_kinds()
    sim.feed(LeaseChanged(None))
    sim.wait(600)


@pytest.mark.slow
def test_deadlines_keep_advancing_while_a_zone_is_unreadable() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B))).start()
    sim.vote_all("up")
    sim.wait(5)
    overwrite_repeatedly(sim)
    assert "rival-writer" in sim.alert_kinds()
    sim.refuse_reads("unreachable")
    sim.command("sync")
    sim.wait(600)


@pytest.mark.slow
def test_override_without_expiry_raises_a_reminder_alert_on_time() -> None:
    sim = ControllerSim(
        settings(make_balancer(WWW, IP_A, IP_B), download_interval_s=86400.0)
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.command("force-up", IP_A).ok
    assert sim.command("drain", IP_B).ok
    sim.wait(3599)
    assert "endless-force-up" not in sim.alert_kinds()
    sim.wait(1)
    assert "endless-force-up" in sim.alert_kinds()
    sim.now = sim.now.advanced_by(7 * 86400 - 3601)
    sim.feed(DeadlineReached())
    assert "endless-drain" not in sim.alert_kinds()
    sim.wait(1, keep_fresh=False)
    assert "endless-drain" in sim.alert_kinds()


@pytest.mark.slow
def test_drain_raises_a_warning_before_it_expires() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B))).start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.command("drain", IP_A, expires_wall=sim.now.wall + 600).ok
    sim.wait(539)
    assert sim.alert_kinds() == []
    sim.wait(1)
    (alert,) = sim.status.attention
    assert (alert.severity, alert.kind) == ("warning", "ending-drain")
    assert "drain" in alert.next
    sim.wait(60)
    assert sim.alert_kinds() == []
    # One of five minutes ends without a warning, which would come too late to be of use.
    assert sim.command("drain", IP_A, expires_wall=sim.now.wall + 300).ok
    sim.wait(299)
    assert sim.alert_kinds() == []


@pytest.mark.parametrize("operation", ["read", "write"])
def test_fenced_out_instance_stops_writing(operation: str) -> None:
    """This also holds before the elector gives up the lease, however often that is extended."""
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B))).start()
    sim.vote_all("up")
    sim.wait(5)
    failure = Failure("fenced", "the marker of example.org holds the token of another writer")
    (sim.read_failures if operation == "read" else sim.write_failures).append(failure)
    sim.command("sync")
    sim.vote_all({IP_A: "down"})
    assert sim.fence_out_reasons == [failure.sentence]
    assert failure.sentence in " ".join(alert.sentence for alert in sim.status.attention)
    for _ in range(3):
        sim.feed(LeaseChanged(sim.make_lease()))
        sim.wait(30)
    assert sim.status.lease is None
    assert sim.dns(WWW) == (IP_A, IP_B)
    sim.feed(LeaseChanged(sim.make_lease(term=1, nonce="n2")))
    assert sim.dns(WWW) == (IP_B,)


@pytest.mark.slow
def test_zone_without_managed_names_is_forgotten_with_its_alerts_and_held_changes() -> None:
    """Its error, held changes and reads could otherwise never be resolved."""
    removed_lb, kept_lb = (
        make_balancer("www.old.org", IP_A, IP_B, max_withdraw=0.0),
        make_balancer(WWW, IP_B),
    )
    sim = ControllerSim(settings(removed_lb, kept_lb), zones=("example.org", "old.org")).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.vote_all({IP_A: "down"})
    sim.refuse_reads("unreachable")
    sim.command("sync")
    assert set(sim.alert_kinds()) >= {"held-withdrawal", "zone-error"}
    sim.settings = settings(kept_lb)
    sim.feed(SettingsChanged(sim.settings))
    assert sim.command("release", "www.old.org").ok
    sim.refuse_reads(None)
    sim.command("sync")
    sim.wait(1000)
    assert list(sim.status.zones) == ["example.org"]
    assert sim.alert_kinds() == []
    assert not sim.held_ids()


def test_follower_lists_no_held_changes() -> None:
    """Held changes are requested from the lease holder; a follower's copy would become stale."""
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B, max_withdraw=0.0))).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.vote_all({IP_A: "down"})
    held_ids = sim.held_ids()
    assert held_ids
    sim.feed(LeaseChanged(None))
    assert not sim.held_ids()
    assert "held-withdrawal" not in sim.alert_kinds()
    sim.feed(LeaseChanged(sim.make_lease(term=1, nonce="n2")))
    assert sim.held_ids() == held_ids


def test_check_round_reported_just_before_a_stall_is_discarded() -> None:
    """Even if reported at the same instant, checks that were in flight prove nothing."""
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B))).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.holds_writes = True
    sim.vote_all({IP_A: "down"})
    sim.holds_writes = False
    sim.refuse_writes(Failure("gated", "replaced"))
    sim.finish_writes()
    sim.refuse_writes(None)
    sim.feed(LoopStalled(5.0))
    sim.wait(1)
    assert sim.status.gate is not None
    assert sim.dns(WWW) == (IP_A, IP_B)
    sim.vote_all({IP_A: "down"})
    assert sim.dns(WWW) == (IP_B,)


def test_short_stalls_are_logged_once_a_minute() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B))).start()
    for stall_s in (0.2, 0.5, 0.3, 2.5):
        sim.feed(LoopStalled(stall_s))
    sim.feed(LoopStalled(0.2))
    sim.wait(61)
    sim.feed(LoopStalled(0.2))
    messages = [text.removeprefix("dnslb was unresponsive for ") for _, text in stall_logs(sim)]
    assert messages == [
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
    assert sim.status.counters["loop_stalls"] == 6


def stall_logs(sim: ControllerSim) -> list[tuple[str, str]]:
    return [entry for entry in sim.log if entry[0] == "stall"]


def test_change_of_the_healthy_set_increments_its_counter_once() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B))).start()
    sim.vote_all("up")
    sim.wait(60)
    old_count = sim.status.counters["living_changes"]
    sim.wait(60)
    assert sim.status.counters["living_changes"] == old_count
    sim.vote_all({IP_A: "down"})
    sim.wait(60)
    assert sim.status.counters["living_changes"] == old_count + 1
