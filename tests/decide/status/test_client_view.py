"""The status shows what clients get: failover times, long TTLs, and zones that were not read."""

import pytest

from dnslb.control.served_records import served_dns_message
from dnslb.model.dns.records import Capabilities
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.reasons import decode_reasons

WWW, IP_A, IP_B = "www.example.org", "192.0.2.1", "192.0.2.2"


def healthy_sim(**policy: object) -> ControllerSim:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B, **policy))).start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


def failover_times_s(sim: ControllerSim) -> list[float]:
    return [change.failover_s for change in sim.status.changes if change.failover_s is not None]


def test_failover_time_includes_the_time_a_change_was_held() -> None:
    sim = healthy_sim(max_withdraw=0.0)
    sim.vote_all({IP_B: "down"})
    sim.wait(12)
    sim.command("approve", *sim.held_ids())
    sim.vote_all("up")
    sim.wait(10)
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert failover_times_s(sim) == [pytest.approx(12, abs=0.1)]


def test_failover_time_counts_from_the_first_failed_check() -> None:
    sim = healthy_sim()
    sim.vote(sim.settings.agents[0], {}, reasons=decode_reasons({1: "no answer"}))
    sim.wait(0.5, keep_fresh=False)
    sim.vote_all({IP_B: "down"})
    assert failover_times_s(sim) == [pytest.approx(0.5, abs=0.1)]


def test_agent_that_failed_long_before_the_majority_does_not_start_the_clock() -> None:
    sim = healthy_sim()
    sim.vote(sim.settings.agents[0], {IP_B: "down"})
    sim.wait(600)
    sim.vote_all({IP_B: "down"})
    assert failover_times_s(sim) == [pytest.approx(0, abs=0.1)]


def test_drain_is_not_counted_as_a_failover() -> None:
    sim = healthy_sim()
    sim.command("drain", IP_B)
    assert (sim.dns(WWW), failover_times_s(sim)) == ((IP_A,), [])


def test_follower_reports_the_long_ttl_that_the_leader_stored() -> None:
    lb = make_balancer(WWW, IP_A, IP_B, keeps_ttl=True)
    leader = ControllerSim(settings(lb, capabilities=Capabilities(ttl_min=600)))
    leader.publish(WWW, IP_A, IP_B, ttl=86400)
    leader.start().vote_all("up")
    leader.wait(5)
    follower = ControllerSim(leader.settings, state=leader.state).start(with_lease=False)
    follower.vote_all("up")
    follower.wait(5)
    assert follower.status.loadbalancers[WWW].ttl == 600
    assert follower.alert_kinds() == ["long-ttl"]


def test_outage_alert_claims_nothing_about_dns_if_the_zone_is_unreadable() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B)))
    sim.publish(WWW, IP_A, IP_B)
    sim.refuse_reads("connection refused")
    sim.start().vote_all({IP_A: "up", IP_B: "down"})
    sim.wait(5)
    (outage_alert,) = [alert for alert in sim.status.attention if alert.kind == "outage"]
    assert outage_alert.sentence == (
        f"{IP_B} in {WWW} has been down since checks began; 1 of 2 endpoints healthy"
    )


def test_address_in_dns_that_fails_without_a_majority_may_affect_clients() -> None:
    sim = healthy_sim()
    sim.vote_all({IP_B: "unknown"})
    assert served_dns_message(sim.status)["impact"]["level"] == "none"
    sim.vote(sim.settings.agents[0], {IP_B: "down"})
    assert served_dns_message(sim.status)["impact"] == {
        "level": "possible",
        "sentence": f"clients may be affected: {IP_B} is in DNS for {WWW} and fails a check, "
        "but its health counts as unknown",
    }


@pytest.mark.slow
def test_health_events_account_for_every_name_of_a_shared_server() -> None:
    lbs = (make_balancer(f"n{index:02}.example.org", IP_A) for index in range(21))
    sim = ControllerSim(settings(*lbs)).start()
    sim.vote_all("up")
    assert [text for kind, text in sim.log if kind == "verdict"][-1].endswith("in 1 more name")
