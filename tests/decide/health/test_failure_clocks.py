"""Safety rule 4.15: only a majority that finds an address healthy ends its failure."""

import pytest

from dnslb.decide.events_and_actions import LeaseChanged, LoopStalled, SettingsChanged
from dnslb.decide.health.failure_clocks import address_states
from dnslb.model.state.tables import RowChange
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

WWW = "www.example.org"
A, B, IP_C = (f"192.0.2.{n}" for n in range(1, 4))


def www(*endpoints, down_after_s=15):
    return settings(make_balancer(WWW, *endpoints, down_after_s=down_after_s))


def failing_sim(down_s: float) -> ControllerSim:
    """Simulate that A has been down for this long, with `down-after = 15`."""
    sim = ControllerSim(www(A, B)).start()
    sim.vote_all("up")
    sim.wait(70)
    sim.vote_all({A: "down"})
    sim.wait(down_s)
    return sim


def restarted(sim: ControllerSim, downtime_s: float = 1.0) -> ControllerSim:
    now = sim.now.advanced_by(downtime_s)
    return ControllerSim(sim.settings, records=sim.records, state=sim.state, now=now).start()


def assert_withdrawn_after(sim: ControllerSim, delay_s: float) -> None:
    sim.wait(delay_s - 0.1)
    assert A in sim.dns(WWW)
    sim.wait(0.2)
    assert A not in sim.dns(WWW)


def test_down_after_continues_with_a_new_port():
    sim = failing_sim(10)
    failed_wall = sim.now.wall - 10
    sim.feed(SettingsChanged(www(f"tcp://{A}:8080", B)))
    sim.wait(2)
    sim.vote_all({A: "down"})
    view = sim.status.loadbalancers[WWW]
    assert view.down_since == {A: failed_wall}
    assert view.endpoints[0].settles_wall == sim.now.wall + 5
    assert_withdrawn_after(sim, 5)


@pytest.mark.slow
def test_withdrawn_address_does_not_wait_for_down_after_again_after_a_restart():
    policy = {"down_after_s": 15, "when_all_down": "fallback", "fallback": (IP_C,)}
    sim = ControllerSim(settings(make_balancer(WWW, A, B, **policy))).start()
    sim.vote_all("up")
    sim.wait(70)
    sim.vote_all({A: "down"})
    sim.wait(20)
    sim.vote_all({B: "down"})
    sim.wait(10)
    sim = restarted(sim)
    sim.vote_all("down")
    sim.wait(4)
    assert sim.dns(WWW) == (B,)
    sim.wait(4)
    assert sim.dns(WWW) == (IP_C,)


@pytest.mark.slow
def test_unknown_health_pauses_down_after_and_never_withdraws():
    sim = failing_sim(14)
    sim.vote_all({A: "unknown"})
    sim.wait(300)
    assert sim.dns(WWW) == (A, B)
    sim.vote_all({A: "down"})
    assert_withdrawn_after(sim, 1)


def test_majority_for_the_address_resets_its_clock():
    sim = failing_sim(14)
    sim.vote_all({A: "up"})
    sim.vote_all({A: "down"})
    assert sim.status.loadbalancers[WWW].down_since == {A: sim.now.wall}
    assert_withdrawn_after(sim, 15)


def test_stall_does_not_count_after_a_pause():
    sim = failing_sim(5)
    sim.vote_all({A: "unknown"})
    sim.vote_all({A: "down"})
    sim.wait(1.1)
    sim.feed(LoopStalled(1.1, sim.now.mono))
    assert_withdrawn_after(sim, 9.9)


def test_down_after_continues_when_the_address_is_removed_and_awaits_its_replacement():
    sim = failing_sim(10)
    sim.feed(SettingsChanged(www(IP_C, B)))
    assert_withdrawn_after(sim, 5)


@pytest.mark.slow
@pytest.mark.parametrize(("absent_s", "remaining_s"), [(60, 5), (600, 15)])
def test_clock_outlives_its_name_for_ten_minutes(absent_s, remaining_s):
    sim = failing_sim(10)
    sim.feed(SettingsChanged(settings()))
    sim.wait(absent_s)
    sim.feed(SettingsChanged(www(A, B)))
    sim.vote_all({A: "down", B: "up"})
    assert_withdrawn_after(sim, remaining_s)


def test_follower_keeps_the_clock_for_its_takeover():
    leader = failing_sim(0)
    sim = ControllerSim(leader.settings, records=leader.records, state=leader.state)
    sim.start(with_lease=False).vote_all({A: "down", B: "up"})
    sim.wait(10)
    sim.feed(LeaseChanged(sim.make_lease(term=2)))
    assert_withdrawn_after(sim, 5)


@pytest.mark.slow
def test_down_after_adds_up_over_restarts():
    sim = failing_sim(6.5)
    failed_wall = sim.now.wall - 6.5
    sim = restarted(sim)
    sim.vote_all({A: "down", B: "up"})
    sim.wait(6.5)
    stored_down_s = sim.state.failures[f"{WWW} {A}"].down_s
    assert 12 <= stored_down_s <= 13
    sim = restarted(sim)
    sim.wait(30)
    assert sim.dns(WWW) == (A, B)
    sim.vote_all({A: "down", B: "up"})
    assert sim.status.loadbalancers[WWW].down_since == {A: pytest.approx(failed_wall)}
    assert_withdrawn_after(sim, 15 - stored_down_s)
    sim.wait(5)
    assert sim.state.failures == {}


def test_stored_clock_ends_with_a_recovery():
    sim = restarted(failing_sim(10.5))
    sim.commit_errors.append("disk full")
    sim.vote_all("up")
    assert sim.state.failures
    sim.vote_all({A: "down"})
    assert_withdrawn_after(sim, 15)


def test_stored_clock_expires_after_ten_minutes_of_downtime():
    sim = restarted(failing_sim(10.5), downtime_s=600)
    sim.vote_all({A: "down", B: "up"})
    assert_withdrawn_after(sim, 15)


@pytest.mark.slow
def test_stored_clock_of_a_lasting_failure_is_renewed_before_it_expires():
    sim = failing_sim(0)
    sim.vote_all({B: "down"})
    failed_wall = sim.now.wall
    sim.wait(70)
    commit_count = len(sim.commits)
    sim.wait(1000)
    assert len(sim.commits) == commit_count + 3
    sim = restarted(sim, downtime_s=200)
    sim.vote_all("down")
    assert sim.status.loadbalancers[WWW].down_since[A] == pytest.approx(failed_wall)
    assert "all-down" in sim.alert_kinds()


def test_normal_failover_stores_no_clock():
    sim = ControllerSim(www(A, B, down_after_s=0)).start()
    sim.vote_all("up")
    sim.wait(70)
    sim.vote_all({A: "down"})
    sim.wait(70)
    assert sim.dns(WWW) == (B,)
    changes = [change for commit in sim.commits for change in commit.changes]
    assert not [c for c in changes if isinstance(c, RowChange) and c.updated.failures]


def test_unknown_health_pauses_up_after():
    sim = ControllerSim(settings(make_balancer(WWW, A, B, up_after_s=10))).start()
    sim.vote_all({A: "down", B: "up"})
    sim.wait(20)
    for _ in range(3):
        sim.vote_all({A: "up"})
        sim.wait(3)
        sim.vote_all({A: "unknown"})
        sim.wait(20)
    sim.vote_all({A: "up"})
    sim.wait(0.9)
    assert sim.dns(WWW) == (B,)
    sim.wait(0.2)
    assert sim.dns(WWW) == (A, B)


@pytest.mark.parametrize(
    ("priorities", "states", "expected"),
    [
        ((0, 0), (UP, DOWN), DOWN),
        ((0, 0), (DOWN, UNKNOWN), DOWN),
        ((0, 0), (UNKNOWN, UP), UNKNOWN),
        ((0, 1), (DOWN, UP), UP),
        ((0, 1), (UP, UNKNOWN), UP),
        ((0, 1), (UNKNOWN, DOWN), UNKNOWN),
        ((0, 1), (DOWN, DOWN), DOWN),
    ],
)
def test_address_is_down_only_if_each_priority_has_a_failed_check(priorities, states, expected):
    endpoints = [make_endpoint(f"tcp://{A}:{80 + i}", priority=p) for i, p in enumerate(priorities)]
    assert address_states(endpoints, states) == {A: expected}


@pytest.mark.parametrize("interruption", ["new port", "restart", "unknown health"])
def test_endpoint_is_down_since_its_address_failed(interruption):
    sim = failing_sim(10)
    failed_wall = sim.now.wall - 10
    if interruption == "new port":
        sim.feed(SettingsChanged(www(f"tcp://{A}:8080", B)))
    elif interruption == "restart":
        sim = restarted(sim)
    else:
        sim.vote_all({A: "unknown"})
    sim.vote_all({A: "down", B: "up"})
    view = sim.status.loadbalancers[WWW].endpoints[0]
    assert view.since_wall == pytest.approx(failed_wall, abs=0.01)


def test_outage_alert_knows_a_stored_failure_after_a_restart():
    sim = failing_sim(0)
    sim.holds_writes = True
    sim.wait(20)
    sim = restarted(sim)
    sim.vote_all({A: "down", B: "up"})
    sim.wait(5)
    (sentence,) = [alert.sentence for alert in sim.status.attention if alert.kind == "outage"]
    assert sentence.startswith(f"{A} in {WWW} failed and was withdrawn from DNS")


@pytest.mark.slow
def test_restart_does_not_split_an_outage_of_stored_and_withdrawn_addresses():
    other_lb = make_balancer("api.example.org", "192.0.2.3", "192.0.2.4")
    sim = ControllerSim(settings(make_balancer(WWW, A, B), other_lb)).start()
    sim.vote_all("up")
    sim.wait(70)
    votes = {A: "down", B: "down", "192.0.2.3": "down", "192.0.2.4": "up"}
    sim.vote_all(votes)
    sim.wait(60)
    sim = restarted(sim)
    sim.vote_all(votes)
    sim.wait(20)
    assert [alert.kind for alert in sim.status.attention].count("outage") == 1
