"""What dnslb knows ends only with evidence or at a stated expiry (`safety.md`, "Principles")."""

import pytest

from dnslb.decide.events_and_actions import (
    LeaderChanged,
    LeaseChanged,
    PublicationChecked,
    SettingsChanged,
    StateLoaded,
)
from dnslb.decide.selection.ipv6_loss import LAST_IPV6_WAIT_S
from dnslb.decide.watchdog import timer_rows
from dnslb.model.dns.records import ConfirmedRRset, Failure, RRsetKey, ServerLag, VerificationReport
from dnslb.model.state.decision_settings import GuardSettings
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.interruptions import (
    WWW,
    A,
    B,
    blocked_sentences,
    dispute,
    healthy_sim,
    remove_and_restore,
    successor_of,
)

pytestmark = pytest.mark.slow

ZONE = "example.org"
IP_C, IP_D = "192.0.2.3", "192.0.2.4"
IPV6 = "2001:db8::1"
WWW_KEY = RRsetKey(WWW, "A")


def verified_for_s(sim: ControllerSim, key: RRsetKey = WWW_KEY) -> float:
    """Return how much of `verify-timeout` the name's record has used."""
    return sim.now.mono - sim.expected_rrsets_by_zone[ZONE][key].applied_mono


def test_verify_timeout_continues_under_a_new_leader():
    leader = healthy_sim(unverified=None)
    follower = successor_of(leader).start(with_lease=False)
    leader.vote_all({A: "down"})
    follower.feed(StateLoaded(leader.state, 0.0))
    follower.wait(40)
    follower.feed(LeaseChanged(follower.make_lease(term=2)))
    assert verified_for_s(follower) == 40


def test_verify_timeout_continues_when_the_writer_leads_again():
    sim = healthy_sim(unverified=None)
    sim.vote_all({A: "down"})
    sim.feed(LeaseChanged(None))
    sim.feed(LeaderChanged(2))
    sim.wait(40)
    sim.feed(LeaseChanged(sim.make_lease(term=3)))
    assert verified_for_s(sim) == 40


@pytest.mark.parametrize("failed_address", [A, IPV6])
def test_verify_timeout_continues_over_restarts_until_the_name_servers_catch_up(failed_address):
    """The second address is the last of its RRset, which is therefore deleted."""
    key = RRsetKey(WWW, "A" if failed_address == A else "AAAA")
    lag = ServerLag("ns2", False, "returns the old records", (str(key),), 1, 0.0, False)
    sim = healthy_sim(make_balancer(WWW, A, B, f"tcp://[{IPV6}]:80"), unverified=None)
    sim.vote_all({failed_address: "down"})
    if failed_address == IPV6:
        sim.wait(LAST_IPV6_WAIT_S)
    sim.feed(PublicationChecked(VerificationReport(ZONE, lagging=(lag,))))
    for _ in range(5):
        sim.wait(20)
        sim = successor_of(sim).start()
    assert verified_for_s(sim, key) == pytest.approx(100, abs=0.01)
    confirmations = (ConfirmedRRset(e, 1.0) for e in sim.expected_rrsets_by_zone[ZONE].values())
    sim.feed(PublicationChecked(VerificationReport(ZONE, tuple(confirmations))))
    sim.wait(1)
    assert sim.state.lagging_rrsets == {}


def test_verify_timeout_continues_when_a_removed_name_returns():
    sim = healthy_sim(unverified=None)
    sim.vote_all({A: "down"})
    sim.feed(SettingsChanged(settings(unverified=None)))
    sim.wait(40)
    assert not sim.expected_rrsets_by_zone[ZONE]
    sim.feed(SettingsChanged(sim.settings))
    assert verified_for_s(sim) == 40


def report_lag(sim: ControllerSim) -> None:
    """Report an overdue name server that still returns A."""
    lag = ServerLag("ns2", False, f"returns {A}", (str(WWW_KEY),), 1, 0.0, True)
    report = VerificationReport(ZONE, lagging=(lag,), served_ips=((WWW_KEY, (A, B)),))
    sim.feed(PublicationChecked(report))


def sim_with_removed_failure() -> ControllerSim:
    """Simulate a leader whose configuration has just lost A, which had failed and is withdrawn."""
    sim = healthy_sim(unverified=None)
    sim.vote_all({A: "down"})
    sim.wait(200)
    sim.settings = settings(make_balancer(WWW, B), unverified=None)
    sim.feed(SettingsChanged(sim.settings))
    return sim


@pytest.mark.parametrize("restart_count", [0, 2])
def test_name_server_that_returns_a_removed_failed_address_fires_for_ten_minutes(restart_count):
    sim = sim_with_removed_failure()
    report_lag(sim)
    for index in range(2):
        sim.wait(290)
        if index < restart_count:
            sim = successor_of(sim).start()
            sim.vote_all("up")
            report_lag(sim)
    sim.wait(19.9)
    (sentence,) = blocked_sentences(sim)
    assert sentence.startswith(f"{A} was last seen down, and may still be in")
    sim.wait(0.2)
    assert blocked_sentences(sim) == []
    sim.wait(2)
    assert sim.state.failures == {}


def test_removed_failed_address_that_is_put_back_and_cannot_be_withdrawn_fires():
    sim = sim_with_removed_failure()
    # The zone is polled once the verifier has reported that it cannot notice a change.
    sim.feed(PublicationChecked(VerificationReport(ZONE, unverified="no name server responds")))
    sim.wait(1)
    sim.holds_writes = True
    sim.publish(WWW, A, B)
    sim.wait(20 + 30)
    (sentence,) = blocked_sentences(sim)
    assert sentence == (
        f"{A} was last seen down, and is still in {WWW}: the provider has not "
        "responded to the update yet"
    )
    sim.finish_writes()
    assert blocked_sentences(sim) == []


def test_last_response_of_a_lagging_name_server_is_passed_to_the_next_verifier():
    sim = healthy_sim(unverified=None)
    sim.vote_all({A: "down"})
    report_lag(sim)
    for _ in range(2):
        sim.wait(5)
        sim = successor_of(sim).start()
        response = sim.expected_rrsets_by_zone[ZONE][WWW_KEY].last_response
        assert (response.servers, response.withdrawn_values) == (("ns2",), (A,))


@pytest.mark.parametrize("interruption", ["restart", "removal", "no votes"])
def test_minute_of_a_possible_failure_ends_only_with_a_majority(interruption):
    sim = healthy_sim()
    for _ in range(5):
        dispute(sim)
        sim.wait(10)
        if interruption == "restart":
            sim = successor_of(sim).start()
        elif interruption == "removal":
            remove_and_restore(sim, absent_s=0)
        else:
            sim.vote_all({A: "unknown"})
    dispute(sim)
    sim.wait(9.9)
    assert "possibly-down" not in sim.alert_kinds()
    sim.wait(0.2)
    assert "possibly-down" in sim.alert_kinds()
    sim.vote_all("up")
    sim.wait(3)
    assert sim.state.disputes == {}


def test_unknown_health_adds_up_over_restarts():
    sim = healthy_sim()
    for _ in range(5):
        sim.vote_all("unknown")
        sim.wait(10)
        sim = successor_of(sim).start()
    sim.vote_all("unknown")
    sim.wait(9.9)
    assert "failover-blocked" not in sim.alert_kinds()
    sim.wait(0.2)
    assert "failover-blocked" in sim.alert_kinds()


def test_new_process_has_time_for_its_first_checks_whatever_is_stored():
    sim = healthy_sim()
    sim.vote_all("unknown")
    sim.wait(90)
    sim = successor_of(sim).start()
    sim.wait(4.9)
    assert "failover-blocked" not in sim.alert_kinds()
    sim.vote_all("up")
    sim.wait(1)
    assert sim.state.unknown_names == {}


def test_zone_error_becomes_critical_on_time_after_a_clock_step():
    sim = healthy_sim()
    sim.refuse_writes(Failure("temporary", "HTTP 500"))
    sim.vote_all({A: "down"})
    sim.now = sim.now._replace(wall=sim.now.wall - 3600)
    sim.wait(15.1)
    assert [a.severity for a in sim.status.attention if a.kind == "zone-error"] == ["critical"]


def test_manual_failback_outlives_a_removal_of_the_name():
    sim = healthy_sim(make_balancer(WWW, A, B, failback="manual"))
    sim.vote_all({A: "down"})
    remove_and_restore(sim)
    sim.vote_all("up")
    sim.wait(30)
    assert sim.dns(WWW) == (B,)


def test_held_withdrawal_outlives_a_removal_of_the_name():
    sim = healthy_sim(make_balancer(WWW, A, B, IP_C, IP_D, max_withdraw=0.25))
    sim.vote_all({A: "down", B: "down"})
    held_ids = sim.held_ids()
    remove_and_restore(sim, absent_s=400)
    sim.vote_all({A: "down", B: "down", IP_C: "up", IP_D: "up"})
    assert (sim.dns(WWW), sim.held_ids()) == ((B, IP_C, IP_D), held_ids)


@pytest.mark.parametrize("remaining_lbs", [(), (make_balancer(WWW, B),)])
@pytest.mark.parametrize(("absent_s", "flap_count"), [(5, 2), (600, 0)])
def test_flaps_outlive_a_removal_for_ten_minutes(remaining_lbs, absent_s, flap_count):
    sim = healthy_sim()
    for _ in range(3):
        sim.vote_all({A: "down"})
        sim.vote_all({A: "up"})
        sim.wait(20)
    remove_and_restore(sim, *remaining_lbs, absent_s=absent_s)
    assert sim.status.loadbalancers[WWW].endpoints[0].flap_count == flap_count


@pytest.mark.parametrize(("term", "active_digest"), [(0, "new"), (2, "old")])
def test_reload_takes_effect_after_a_brief_loss_of_the_lease(term, active_digest):
    sim = healthy_sim(digest="old")
    sim.feed(LeaseChanged(None))
    sim.feed(SettingsChanged(settings(make_balancer(WWW, A, B, IP_C), digest="new")))
    sim.feed(LeaseChanged(sim.make_lease(term=term)))
    assert sim.state.active_config.digest == active_digest


@pytest.mark.parametrize("fails_during_pause", [False, True])
def test_down_after_continues_over_a_restart_during_a_pause(fails_during_pause):
    sim = healthy_sim(make_balancer(WWW, A, B, down_after_s=60))
    if not fails_during_pause:
        sim.vote_all({A: "down"})
        sim.wait(10)
    assert sim.command("pause").ok
    sim.vote_all({A: "down"})
    sim.wait(70)
    sim = successor_of(sim).start()
    sim.vote_all({A: "down", B: "up"})
    sim.wait(15)
    assert sim.dns(WWW) == (A, B)
    assert sim.command("resume").ok
    sim.wait(5)
    assert sim.dns(WWW) == (B,)
    assert sim.state.failures == {}


def test_pause_does_not_store_the_failure_of_a_withdrawn_address():
    sim = healthy_sim()
    sim.vote_all({A: "down"})
    assert sim.command("pause").ok
    sim.wait(10)
    assert sim.state.failures == {}


def test_down_after_continues_over_a_restart_during_a_force_up():
    sim = healthy_sim(make_balancer(WWW, A, B, down_after_s=60))
    assert sim.command("force-up", A, is_confirmed=True).ok
    sim.vote_all({A: "down"})
    sim.wait(70)
    sim = successor_of(sim).start()
    sim.vote_all({A: "down", B: "up"})
    sim.wait(15)
    assert sim.dns(WWW) == (A, B)
    assert sim.command("clear", A, is_confirmed=True).ok
    sim.wait(5)
    assert sim.dns(WWW) == (B,)
    assert sim.state.failures == {}


def test_failure_in_a_rejected_withdrawal_keeps_its_start_over_a_restart():
    sim = healthy_sim(make_balancer(WWW, A, B, max_withdraw=0.0), guard=GuardSettings(1.0))
    sim.vote_all({A: "down"})
    failed_wall = sim.now.wall
    sim.wait(10)
    assert sim.command("drop", *sim.held_ids()).ok
    sim.wait(70)
    sim = successor_of(sim).start()
    sim.vote_all({A: "down", B: "up"})
    sim.wait(15)
    assert sim.dns(WWW) == (A, B)
    assert sim.status.loadbalancers[WWW].down_since == {A: pytest.approx(failed_wall, abs=0.01)}


def test_failures_kept_on_purpose_leave_room_for_a_pending_failover(monkeypatch):
    monkeypatch.setattr(timer_rows, "ROWS_MAX", 2)
    kept_lbs = [make_balancer(f"n{i}.{ZONE}", IP_C, IP_D) for i in range(3)]
    sim = healthy_sim(*kept_lbs, make_balancer(WWW, A, B))
    assert sim.command("force-up", IP_C, is_confirmed=True).ok
    sim.vote_all({IP_C: "down"})
    sim.wait(10)
    assert len(sim.state.failures) == 2
    sim.refuse_writes(Failure("temporary", "HTTP 500"))
    sim.vote_all({A: "down"})
    sim.wait(10)
    assert sorted(sim.state.failures) == [f"n0.{ZONE} {IP_C}", f"{WWW} {A}"]
