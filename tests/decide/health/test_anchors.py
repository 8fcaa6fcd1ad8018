"""An agent that cannot reach any anchor has no vote."""

from itertools import cycle

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.checks.monitor import Monitor
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.reasons import decode_reasons

ANCHOR_IPS = ("192.0.2.201", "192.0.2.202")
ENDPOINT_IPS = ("192.0.2.1", "192.0.2.2", "192.0.2.3")


def anchored_settings(*anchor_ips: str, **options) -> object:
    monitors = tuple(Monitor.from_url(f"tcp://{anchor}:53") for anchor in anchor_ips)
    return settings(make_balancer("www.example.org", *ENDPOINT_IPS), anchors=monitors, **options)


@pytest.fixture
def sim() -> ControllerSim:
    new_sim = ControllerSim(anchored_settings(*ANCHOR_IPS)).start()
    new_sim.vote_all("up")
    new_sim.wait(30)
    return new_sim


def isolate_agents(sim: ControllerSim, *agents: str) -> None:
    for agent in agents:
        sim.vote(agent, "down")


def test_network_loss_at_one_of_three_agents_leaves_dns_unchanged(sim) -> None:
    isolate_agents(sim, "a1")
    sim.wait(60)
    assert sim.dns("www.example.org") == ENDPOINT_IPS
    (alert,) = sim.status.attention
    assert (alert.kind, alert.subject) == ("agent-silent", "a1")
    assert "a1 cannot reach any anchor" in alert.sentence
    assert "that the anchors are up" not in alert.next
    for agent in ("a2", "a3"):
        sim.vote(agent, {"192.0.2.1": "down"})
    assert sim.dns("www.example.org") == ENDPOINT_IPS[1:]


@pytest.mark.slow
def test_network_loss_at_two_of_three_agents_loses_quorum_and_freezes_dns(sim) -> None:
    isolate_agents(sim, "a1", "a2")
    sim.wait(60)
    assert sim.dns("www.example.org") == ENDPOINT_IPS
    assert "no-quorum-of-agents" in sim.alert_kinds()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.alert_kinds() == []


def test_alerts_advise_checking_the_anchors_when_no_agent_reaches_one(sim) -> None:
    for agent in ("a1", "a2", "a3"):
        sim.vote(agent, dict.fromkeys(ANCHOR_IPS, "down"))
    sim.wait(5)
    assert sim.alert_kinds().count("agent-silent") == 3
    for alert in sim.status.attention:
        if alert.kind in ("agent-silent", "no-quorum-of-agents"):
            assert "that the anchors are up" in alert.next
        if alert.kind == "no-quorum-of-agents":
            assert alert.sentence.startswith("0 of 3 agents reach an anchor (quorum 2)")


def test_agents_that_never_reported_are_not_said_to_miss_the_anchors() -> None:
    anchors = (Monitor.from_url(f"tcp://{ANCHOR_IPS[0]}:53"),)
    sim = ControllerSim(
        settings(make_balancer("www.example.org", *ENDPOINT_IPS), anchors=anchors)
    ).start()
    sim.vote("a1", "up")
    sim.wait(20)
    (alert,) = (alert for alert in sim.status.attention if alert.kind == "no-quorum-of-agents")
    assert alert.sentence.startswith("1 of 3 agents reporting")
    assert alert.next.startswith("start the missing agents (a2, a3)")


def test_alerts_name_the_sysctl_when_no_agent_reaches_a_ping_anchor() -> None:
    anchors = (Monitor.from_url(f"ping://{ANCHOR_IPS[0]}"),)
    sim = ControllerSim(
        settings(make_balancer("www.example.org", *ENDPOINT_IPS), anchors=anchors)
    ).start()
    sim.vote_all(dict.fromkeys(ENDPOINT_IPS, "up"))  # The anchor stays unknown.
    sim.wait(60)
    alert_kinds = ("agent-silent", "no-quorum-of-agents")
    next_steps = [alert.next for alert in sim.status.attention if alert.kind in alert_kinds]
    assert len(next_steps) == 4
    assert all("net.ipv4.ping_group_range" in step for step in next_steps)


def test_agent_that_reaches_one_anchor_keeps_its_vote(sim) -> None:
    for agent in ("a1", "a2"):
        sim.vote(agent, {ANCHOR_IPS[0]: "down", "192.0.2.1": "down"})
    sim.wait(5)
    assert sim.dns("www.example.org") == ENDPOINT_IPS[1:]


def test_failed_endpoint_is_withdrawn_immediately_while_anchors_are_reachable(sim) -> None:
    sim.vote_all({"192.0.2.1": "down"})
    assert sim.dns("www.example.org") == ENDPOINT_IPS[1:]


@pytest.mark.slow
def test_single_agent_withdraws_nothing_while_no_anchor_responds() -> None:
    sim = ControllerSim(anchored_settings(*ANCHOR_IPS, agents=("a1",))).start()
    sim.vote_all("up")
    sim.wait(30)
    no_response_flags = [
        m.host in (ENDPOINT_IPS[0], *ANCHOR_IPS) for m in sim.status.monitors.monitors
    ]
    messages_by_index = {
        index: "no answer yet" for index, is_pending in enumerate(no_response_flags) if is_pending
    }
    sim.vote("a1", {"192.0.2.1": "down"}, reasons=decode_reasons(messages_by_index))
    sim.wait(1)
    sim.vote("a1", "down")
    sim.wait(60)
    for up_addresses in (ANCHOR_IPS, ENDPOINT_IPS[:1], ENDPOINT_IPS):
        sim.vote("a1", dict.fromkeys(up_addresses, "up"))
        sim.wait(1)
    assert sim.dns("www.example.org") == ENDPOINT_IPS
    sim.wait(30)
    sim.vote("a1", {"192.0.2.1": "down"})
    assert sim.dns("www.example.org") == ENDPOINT_IPS[1:]


def test_endpoints_failing_before_and_recovering_after_anchors_are_not_withdrawn(sim) -> None:
    """Each is checked at its own time."""
    for down_addresses in (ENDPOINT_IPS[:1], ENDPOINT_IPS, ANCHOR_IPS):
        for agent in ("a1", "a2"):
            sim.vote(agent, dict.fromkeys(down_addresses, "down"))
        sim.wait(1)
    assert "no-quorum-of-agents" in sim.alert_kinds()
    for up_addresses in (ANCHOR_IPS, ENDPOINT_IPS[:1], ENDPOINT_IPS):
        for agent in ("a1", "a2"):
            sim.vote(agent, dict.fromkeys(up_addresses, "up"))
        sim.wait(1)
    assert sim.alert_kinds() == []
    assert len(sim.applied_plans) == 1  # nothing has left since the beginning


@pytest.mark.parametrize("is_disputed", [False, True])
def test_later_failures_do_not_renew_the_wait_for_the_anchors(is_disputed: bool) -> None:
    """Rule 4.2 of `votes.md`: after a start, and while another agent sees the endpoints up."""
    sim = ControllerSim(anchored_settings(*ANCHOR_IPS)).start()
    sim.publish("www.example.org", *ENDPOINT_IPS)
    sim.vote_all("up")
    sim.wait(30 if is_disputed else 0)
    agents, start_mono = ("a1", "a2") if is_disputed else ("a1", "a2", "a3"), sim.now.mono
    (anchor, _) = sim.settings.anchors
    wait_s = anchor.interval_s + anchor.fall * anchor.timeout_s + 1
    flapping_votes = cycle(("down", "up"))
    while sim.now.mono < start_mono + wait_s:
        assert ENDPOINT_IPS[0] in sim.dns("www.example.org")
        votes_by_host = {ENDPOINT_IPS[0]: "down", ENDPOINT_IPS[1]: next(flapping_votes)}
        for agent in agents:
            sim.vote(agent, votes_by_host)
        sim.wait(0.5)
    assert sim.dns("www.example.org") == ENDPOINT_IPS[1:]


def test_each_failure_waits_for_its_own_check_of_the_anchors(sim) -> None:
    """Rule 4.2 of `votes.md`."""
    (anchor, _) = sim.settings.anchors
    for address in ENDPOINT_IPS[:2]:
        for agent in ("a1", "a2"):
            sim.vote(agent, {address: "down"})
        sim.wait(1)
    sim.wait(anchor.interval_s + anchor.fall * anchor.timeout_s - 0.5)
    assert sim.dns("www.example.org") == ENDPOINT_IPS[1:]
    sim.wait(1)
    assert sim.dns("www.example.org") == ENDPOINT_IPS[2:]


@pytest.mark.slow
def test_watchdog_does_not_wait_for_slow_anchors() -> None:
    anchors = (Monitor("tcp", ANCHOR_IPS[0], 53, interval_s=60),)
    sim = ControllerSim(
        settings(make_balancer("www.example.org", *ENDPOINT_IPS), anchors=anchors)
    ).start()
    sim.vote_all("up")
    sim.wait(90)
    for agent in ("a1", "a2"):
        sim.vote(agent, {ENDPOINT_IPS[0]: "down"})
    sim.wait(30.1)
    (alert,) = (alert for alert in sim.status.attention if alert.kind == "failover-blocked")
    assert alert.sentence.startswith(f"{ENDPOINT_IPS[0]} is down but not withdrawn")
    assert alert.sentence.endswith("once the agents have checked the anchors again")
    sim.wait(60)
    assert sim.dns("www.example.org") == ENDPOINT_IPS[1:]
    assert "failover-blocked" not in sim.alert_kinds()


def test_anchors_are_not_counted_as_endpoints(sim) -> None:
    assert [agent.healthy for agent in sim.status.agents] == [3, 3, 3]
    assert [lb_view.total for lb_view in sim.status.loadbalancers.values()] == [3]


def test_agents_keep_their_vote_while_new_anchors_are_unchecked() -> None:
    sim = ControllerSim(anchored_settings()).start()
    sim.vote_all("up")
    sim.wait(30)
    sim.settings = anchored_settings(*ANCHOR_IPS)
    sim.feed(SettingsChanged(sim.settings))
    assert [agent.fresh for agent in sim.status.agents] == [True] * 3


def test_anchors_can_be_added_before_an_agent_has_reported() -> None:
    sim = ControllerSim(anchored_settings()).start()
    sim.settings = anchored_settings(*ANCHOR_IPS)
    sim.feed(SettingsChanged(sim.settings))
    sim.vote_all("up")
    sim.wait(30)
    assert sim.dns("www.example.org") == ENDPOINT_IPS


def test_an_agent_that_starts_without_a_network_has_no_vote() -> None:
    sim = ControllerSim(anchored_settings(*ANCHOR_IPS)).start()
    sim.vote_all(dict.fromkeys(ENDPOINT_IPS, "down"))
    assert not any(agent.fresh for agent in sim.status.agents)


def reload_with_another_name(sim: ControllerSim, address: str) -> None:
    other_lb = make_balancer("a.example.org", address)
    lbs = (other_lb, *sim.settings.loadbalancers)
    sim.feed(SettingsChanged(settings(*lbs, anchors=sim.settings.anchors)))


@pytest.mark.parametrize("new_address", ["192.0.1.9", "192.0.3.9"])
def test_reload_neither_ends_nor_renews_the_wait_for_the_anchors(sim, new_address: str) -> None:
    """Rule 4.2 of `votes.md`."""
    (anchor, _) = sim.settings.anchors
    for agent in ("a1", "a2"):
        sim.vote(agent, {ENDPOINT_IPS[0]: "down"})
    sim.wait(1)
    reload_with_another_name(sim, new_address)
    sim.wait(anchor.interval_s + anchor.fall * anchor.timeout_s - 0.1)
    assert sim.dns("www.example.org") == ENDPOINT_IPS
    sim.wait(0.2)
    assert sim.dns("www.example.org") == ENDPOINT_IPS[1:]


def test_removing_the_anchors_ends_the_wait_for_them(sim) -> None:
    for agent in ("a1", "a2"):
        sim.vote(agent, {ENDPOINT_IPS[0]: "down"})
    sim.feed(SettingsChanged(anchored_settings()))
    assert sim.dns("www.example.org") == ENDPOINT_IPS[1:]
