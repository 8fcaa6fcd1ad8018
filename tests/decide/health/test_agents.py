"""Which agents' reports count: freshness, clock skew and report ordering."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.checks.monitor import Monitor
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings
from tests.reasons import decode_reasons

WWW = "www.example.org"
IP_A, IP_B = "192.0.2.1", "192.0.2.2"


def start_sim() -> ControllerSim:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B))).start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


def test_bootstrap_raises_no_alert_while_the_agents_join_one_by_one() -> None:
    base_settings = settings(make_balancer(WWW, IP_A, IP_B))
    sim = ControllerSim(replace(base_settings, agents=())).start()
    sim.wait(60, keep_fresh=False)
    assert not sim.status.attention
    for agent_count in (1, 2, 3):
        sim.feed(SettingsChanged(replace(base_settings, agents=base_settings.agents[:agent_count])))
        sim.wait(1, keep_fresh=False)
        assert [alert for alert in sim.status.attention if alert.severity != "info"] == []
        sim.vote(f"a{agent_count}", {IP_A: "up", IP_B: "up"})


def test_added_agent_that_never_reports_raises_an_alert() -> None:
    base_settings = settings(make_balancer(WWW, IP_A, IP_B))
    sim = ControllerSim(replace(base_settings, agents=("a1",))).start()
    sim.wait(20, keep_fresh=False)
    sim.vote("a1", {IP_A: "up", IP_B: "up"})
    sim.feed(SettingsChanged(replace(base_settings, agents=("a1", "a2"))))
    sim.wait(16, keep_fresh=False)
    alert_keys = {(alert.kind, alert.subject) for alert in sim.status.attention}
    assert {("no-quorum-of-agents", "agents"), ("agent-silent", "a2")} <= alert_keys


def test_an_old_stored_report_does_not_replace_a_younger_live_one() -> None:
    """A report that is found late, after a reconnect, has the age that its Time field gives."""
    sim = start_sim()
    for agent in ("a1", "a2"):
        sim.vote(agent, {IP_A: "down"}, stored=True, sent_wall=sim.now.wall - 20)
    assert sim.dns(WWW) == (IP_A, IP_B)
    for agent in ("a1", "a2"):
        sim.vote(agent, {IP_A: "down"}, stored=True, sent_wall=sim.now.wall)
    assert sim.dns(WWW) == (IP_B,)


def test_agent_votes_again_as_soon_as_its_clock_skew_is_corrected() -> None:
    sim = start_sim()
    for agent in ("a1", "a2"):
        sim.vote(agent, {IP_A: "down"}, sent_wall=sim.now.wall + 3600)
    assert sim.dns(WWW) == (IP_A, IP_B)
    messages = [agent.sentence for agent in sim.status.agents if agent.name != "a3"]
    assert all("3600 s ahead of this host's" in message for message in messages)
    for agent in ("a1", "a2"):
        sim.vote(agent, {IP_A: "down"}, sent_wall=sim.now.wall)
    assert sim.dns(WWW) == (IP_B,)


def test_single_delayed_report_is_not_treated_as_clock_skew() -> None:
    """A report that is fifteen seconds late has that age, and counts until it expires."""
    sim = start_sim()
    for agent in ("a1", "a2"):
        sim.vote(agent, {}, sent_wall=sim.now.wall)
        sim.vote(agent, {IP_A: "down"}, sent_wall=sim.now.wall - 15)
    assert sim.dns(WWW) == (IP_B,)
    sim.wait(29, keep_fresh=False)
    assert not sim.status.gate
    assert [agent.fresh for agent in sim.status.agents][:2] == [True, True]
    sim.wait(2, keep_fresh=False)
    assert [agent.fresh for agent in sim.status.agents][:2] == [False, False]


def test_stored_report_from_the_same_second_replaces_the_previous_report() -> None:
    """A change between the loss of a watch and its return, too soon for its Time to show it."""
    sim = start_sim()
    sent_wall = float(int(sim.now.wall))
    for delay_s in (0.0, 0.9):
        sim.now = sim.now.advanced_by(delay_s)
        for agent in ("a1", "a2"):
            sim.vote(agent, {}, sent_wall=sent_wall)
    sim.now = sim.now.advanced_by(0.05)
    for agent in ("a1", "a2"):
        sim.vote(agent, {IP_A: "down"}, stored=True, sent_wall=sent_wall)
    assert sim.dns(WWW) == (IP_B,)
    for agent in ("a1", "a2"):
        sim.vote(agent, {IP_A: "up"}, stored=True, sent_wall=sent_wall - 1)
    assert sim.dns(WWW) == (IP_B,)


def test_report_that_is_stale_on_arrival_is_shown_as_stale_not_as_missing() -> None:
    """Behind a healthd whose clock was set back, reports arrive but none of them counts."""
    sim = start_sim()
    sim.vote("a1", {}, sent_wall=sim.now.wall)
    sim.vote("a1", {}, sent_wall=sim.now.wall - 300)
    (agent_view,) = [agent for agent in sim.status.agents if agent.name == "a1"]
    assert not agent_view.fresh
    assert (
        agent_view.sentence
        == "a1 is ignored, because its latest report was already 300 s old on arrival"
    )


def test_future_dated_stored_report_is_shown_as_future_dated_not_as_missing() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B))).start()
    sim.vote("a1", {}, stored=True, sent_wall=sim.now.wall + 120)
    messages = [agent.sentence for agent in sim.status.agents if agent.name == "a1"]
    assert messages == ["a1 is ignored, because its latest report was dated 120 s in the future"]


def test_an_agent_that_alone_sees_most_endpoints_down_is_suspect() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B, "192.0.2.3", "192.0.2.4"))).start()
    sim.vote_all("up")
    sim.wait(5)

    def suspect_agents() -> list[str]:
        return [agent.name for agent in sim.status.agents if agent.is_suspect]

    sim.vote("a1", {IP_A: "down", IP_B: "down"})
    assert suspect_agents() == [], "half is not most"
    sim.vote("a1", {"192.0.2.3": "down"})
    assert suspect_agents() == ["a1"]
    (alert,) = (alert for alert in sim.status.attention if alert.kind == "agent-suspect")
    assert alert.severity == "warning"
    assert alert.sentence.startswith("a1 is the only agent that reports most endpoints down")
    sim.vote("a2", {IP_A: "down", IP_B: "down"})
    assert suspect_agents() == [], "it is not alone any more"
    sim.vote("a1", {"192.0.2.4": "down"})
    assert suspect_agents() == ["a1"], "others see life, and it sees none"
    messages_by_index = dict.fromkeys(range(4), "status code is 500")
    sim.vote("a1", {IP_A: "down"}, reasons=decode_reasons(messages_by_index))
    (alert,) = (alert for alert in sim.status.attention if alert.kind == "agent-suspect")
    assert (
        alert.sentence
        == "a1 reports all endpoints down while other agents do not: status code is 500"
    )


def test_disconnected_agent_has_no_vote_until_it_reports_again() -> None:
    sim = start_sim()
    sim.vote("a1", {}, is_cut_off=True)
    sim.vote("a2", {}, is_cut_off=True)
    sim.vote("a3", {IP_A: "down"})
    assert [agent.fresh for agent in sim.status.agents] == [False, False, True]
    assert "a1 is not reporting" in sim.status.agents[0].sentence
    assert sim.status.loadbalancers[WWW].healthy_count == 0
    assert sim.dns(WWW) == (IP_A, IP_B)
    for agent in ("a1", "a2"):
        sim.vote(agent, {IP_A: "down"}, age_s=3.0)
    assert sim.dns(WWW) == (IP_B,)


@pytest.mark.slow
def test_alerts_about_disconnected_agents_keep_their_severity() -> None:
    sim = start_sim()
    sim.wait(20)
    sim.vote("a1", {}, is_cut_off=True)
    sim.vote("a2", {}, is_cut_off=True)
    for _ in range(15):
        sim.vote("a3", {IP_A: "up"})
        severity_by_kind = {alert.kind: alert.severity for alert in sim.status.attention}
        assert severity_by_kind.pop("failover-blocked", "critical") == "critical"
        assert severity_by_kind == {
            "no-quorum-of-agents": "critical",
            "agent-silent": "warning",
            "unknown": "warning",
        }
        sim.wait(10, keep_fresh=False)


def test_agent_with_only_inconclusive_checks_raises_a_warning() -> None:
    anchor = Monitor("tcp", "192.0.2.53", 53)
    lb = make_balancer(WWW, IP_A, IP_B, make_endpoint("none://192.0.2.9:80"))
    sim = ControllerSim(settings(lb, anchors=(anchor,))).start()
    sim.vote_all("up")
    sim.wait(20)
    reasons_by_index = {0: "not checked: no route", 1: "not checked: no route"}
    sim.vote("a1", {IP_A: "unknown", IP_B: "unknown"}, reasons=decode_reasons(reasons_by_index))
    (alert,) = sim.status.attention
    assert (alert.severity, alert.kind, alert.subject) == ("warning", "agent-suspect", "a1")
    assert alert.sentence == ("all health checks of agent a1 are inconclusive: no route")
    sim.vote("a1", {IP_A: "unknown", IP_B: "unknown"}, complete=False)
    assert not sim.alert_kinds(), "it has just begun to check"
    sim.vote("a1", {IP_A: "up"})
    assert not sim.alert_kinds()


def test_displayed_failure_reason_follows_the_latest_report() -> None:
    """A stopped server restarts, and responds with an error."""
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B), agents=("a1",))).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.vote("a1", {IP_A: "down"})
    reset_template = "read tcp 10.0.0.1:{}->192.0.2.1:80: connection reset by peer"
    for reason in ("status code is `401`", "status code is `503`", reset_template.format(40001)):
        sim.vote("a1", {}, reasons=decode_reasons({0: reason}))
        (down_endpoint, _) = sim.status.loadbalancers[WWW].endpoints
        assert down_endpoint.reason == f"health check failed ({decode_reasons({0: reason})[0]})"
    lb_view = sim.status.loadbalancers[WWW]
    sim.vote("a1", {}, reasons=decode_reasons({0: reset_template.format(40002)}))
    assert sim.status.loadbalancers[WWW] is lb_view, "nothing is worth a line in the journal"


def test_missing_agents_raise_no_warning_during_the_startup_grace_period() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B))).start()
    sim.wait(5, keep_fresh=False)
    assert sim.status.attention == ()
    sim.wait(60, keep_fresh=False)
    assert {"critical", "warning"} <= {alert.severity for alert in sim.status.attention}


def test_member_without_a_list_of_agents_yet_does_not_count_them() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A), agents=())).start()
    assert sim.status.gate == "DNS updates wait until every endpoint has been checked"
