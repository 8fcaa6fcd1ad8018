"""Safety rule 4.15: time during which no instance ran does not count towards an alert."""

from dataclasses import replace

import pytest
from msgspec import structs

from dnslb.control.served_records import served_dns_message
from tests.decide.controller_sim import make_balancer
from tests.decide.interruptions import (
    WWW,
    A,
    B,
    blocked_sentences,
    dispute,
    healthy_sim,
    successor_of,
)


def restarted_after(sim, downtime_s):
    sim.now = sim.now.advanced_by(downtime_s)
    successor = successor_of(sim)
    successor.holds_writes = sim.holds_writes
    return successor.start()


def failing_for(duration_s, **policy):
    sim = healthy_sim(make_balancer(WWW, A, B, **policy))
    sim.holds_writes = True
    sim.vote_all({A: "down"})
    sim.wait(duration_s)
    return sim


@pytest.mark.slow
@pytest.mark.parametrize("vote", ["down", "unknown"])
@pytest.mark.parametrize("down_after_s", [0, 15, 600])
def test_deadline_continues_where_the_last_process_stopped(down_after_s, vote):
    sim = restarted_after(failing_for(9, down_after_s=down_after_s), 200)
    sim.vote_all({A: vote, B: "up"})
    sim.wait(down_after_s + 18)
    assert blocked_sentences(sim) == []
    sim.wait(3)
    assert blocked_sentences(sim)


@pytest.mark.slow
def test_observed_time_adds_up_across_restarts():
    sim = failing_for(5)
    alert_counts = []
    for _ in range(6):
        sim = restarted_after(sim, 100)
        sim.vote_all({A: "down", B: "up"})
        sim.wait(5)
        alert_counts.append(len(blocked_sentences(sim)))
    assert alert_counts[:3] == [0, 0, 0]
    assert alert_counts[4:] == [1, 1]


@pytest.mark.parametrize(
    ("cast_votes", "kind"),
    [(lambda sim: sim.vote_all("unknown"), "failover-blocked"), (dispute, "possibly-down")],
)
def test_downtime_is_not_counted_as_unknown_health(cast_votes, kind):
    sim = healthy_sim()
    cast_votes(sim)
    sim.wait(20)
    sim = restarted_after(sim, 200)
    cast_votes(sim)
    sim.wait(36)
    assert kind not in sim.alert_kinds()
    sim.wait(4.1)
    assert kind in sim.alert_kinds()


def test_row_of_an_older_release_keeps_all_its_time():
    """That release renewed no row, so its age is no sign of downtime."""
    sim = failing_for(3)
    rows = {key: replace(row, renewal_s=None) for key, row in sim.state.failures.items()}
    sim.state = structs.replace(sim.state, failures=rows)
    sim = restarted_after(sim, 100)
    sim.vote_all({A: "down", B: "up"})
    assert blocked_sentences(sim)


@pytest.mark.slow
def test_remembered_failure_is_worded_as_last_seen_down():
    sim = restarted_after(failing_for(40), 100)
    assert sim.status.loadbalancers[WWW].endpoints[0].reason.endswith("; last seen down")
    sim.vote_all({B: "up"})
    sim.wait(6)
    assert blocked_sentences(sim)[0].startswith(f"{A} was last seen down")
    assert "last seen down" in served_dns_message(sim.status)["impact"]["sentence"]
    sim.vote_all({A: "down"})
    assert "last seen" not in sim.status.loadbalancers[WWW].endpoints[0].reason
    assert "last seen" not in served_dns_message(sim.status)["impact"]["sentence"]
