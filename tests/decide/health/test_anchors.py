"""An agent that cannot reach any anchor has no vote."""

from __future__ import annotations

from itertools import cycle

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.checks.monitor import Monitor
from tests.decide.world import World, balancer, settings
from tests.reasons import decoded

ANCHORS = ("192.0.2.201", "192.0.2.202")
ENDPOINTS = ("192.0.2.1", "192.0.2.2", "192.0.2.3")


def with_anchors(*anchors: str, **options) -> object:
    monitors = tuple(Monitor.from_url(f"tcp://{anchor}:53") for anchor in anchors)
    return settings(balancer("www.example.org", *ENDPOINTS), anchors=monitors, **options)


@pytest.fixture
def world() -> World:
    made = World(with_anchors(*ANCHORS)).start()
    made.vote_all("up")
    made.wait(30)
    return made


def cut_off(world: World, *agents: str) -> None:
    for agent in agents:
        world.vote(agent, "down")


def test_network_loss_at_one_of_three_agents_leaves_dns_unchanged(world) -> None:
    cut_off(world, "a1")
    world.wait(60)
    assert world.dns("www.example.org") == ENDPOINTS
    (row,) = world.status.attention
    assert (row.kind, row.subject) == ("agent-silent", "a1")
    assert "a1 cannot reach any anchor" in row.sentence
    assert "that the anchors are up" not in row.next
    for agent in ("a2", "a3"):
        world.vote(agent, {"192.0.2.1": "down"})
    assert world.dns("www.example.org") == ENDPOINTS[1:]


def test_network_loss_at_two_of_three_agents_loses_quorum_and_freezes_dns(world) -> None:
    cut_off(world, "a1", "a2")
    world.wait(60)
    assert world.dns("www.example.org") == ENDPOINTS
    assert "no-quorum-of-agents" in world.kinds()
    world.vote_all("up")
    world.wait(5)
    assert world.kinds() == []


def test_alerts_advise_checking_the_anchors_when_no_agent_reaches_one(world) -> None:
    for agent in ("a1", "a2", "a3"):
        world.vote(agent, dict.fromkeys(ANCHORS, "down"))
    world.wait(5)
    assert world.kinds().count("agent-silent") == 3
    for row in world.status.attention:
        if row.kind in ("agent-silent", "no-quorum-of-agents"):
            assert "that the anchors are up" in row.next
        if row.kind == "no-quorum-of-agents":
            assert row.sentence.startswith("0 of 3 agents reach an anchor (quorum 2)")


def test_agents_that_never_reported_are_not_said_to_miss_the_anchors() -> None:
    anchors = (Monitor.from_url(f"tcp://{ANCHORS[0]}:53"),)
    world = World(settings(balancer("www.example.org", *ENDPOINTS), anchors=anchors)).start()
    world.vote("a1", "up")
    world.wait(20)
    (alert,) = (row for row in world.status.attention if row.kind == "no-quorum-of-agents")
    assert alert.sentence.startswith("1 of 3 agents reporting")
    assert alert.next.startswith("start the missing agents (a2, a3)")


def test_alerts_name_the_sysctl_when_no_agent_reaches_a_ping_anchor() -> None:
    anchors = (Monitor.from_url(f"ping://{ANCHORS[0]}"),)
    world = World(settings(balancer("www.example.org", *ENDPOINTS), anchors=anchors)).start()
    world.vote_all(dict.fromkeys(ENDPOINTS, "up"))  # The anchor stays unknown.
    world.wait(60)
    kinds = ("agent-silent", "no-quorum-of-agents")
    steps = [row.next for row in world.status.attention if row.kind in kinds]
    assert len(steps) == 4
    assert all("net.ipv4.ping_group_range" in step for step in steps)


def test_agent_that_reaches_one_anchor_keeps_its_vote(world) -> None:
    for agent in ("a1", "a2"):
        world.vote(agent, {ANCHORS[0]: "down", "192.0.2.1": "down"})
    world.wait(5)
    assert world.dns("www.example.org") == ENDPOINTS[1:]


def test_failed_endpoint_is_withdrawn_immediately_while_anchors_are_reachable(world) -> None:
    world.vote_all({"192.0.2.1": "down"})
    assert world.dns("www.example.org") == ENDPOINTS[1:]


def test_single_agent_withdraws_nothing_while_no_anchor_responds() -> None:
    world = World(with_anchors(*ANCHORS, agents=("a1",))).start()
    world.vote_all("up")
    world.wait(30)
    silent = [m.host in (ENDPOINTS[0], *ANCHORS) for m in world.status.monitors.monitors]
    messages = {index: "no answer yet" for index, is_silent in enumerate(silent) if is_silent}
    world.vote("a1", {"192.0.2.1": "down"}, reasons=decoded(messages))
    world.wait(1)
    world.vote("a1", "down")
    world.wait(60)
    for seen in (ANCHORS, ENDPOINTS[:1], ENDPOINTS):
        world.vote("a1", dict.fromkeys(seen, "up"))
        world.wait(1)
    assert world.dns("www.example.org") == ENDPOINTS
    world.wait(30)
    world.vote("a1", {"192.0.2.1": "down"})
    assert world.dns("www.example.org") == ENDPOINTS[1:]


def test_endpoints_failing_before_and_recovering_after_anchors_are_not_withdrawn(world) -> None:
    """Each is checked at its own time."""
    for missing in (ENDPOINTS[:1], ENDPOINTS, ANCHORS):
        for agent in ("a1", "a2"):
            world.vote(agent, dict.fromkeys(missing, "down"))
        world.wait(1)
    assert "no-quorum-of-agents" in world.kinds()
    for seen in (ANCHORS, ENDPOINTS[:1], ENDPOINTS):
        for agent in ("a1", "a2"):
            world.vote(agent, dict.fromkeys(seen, "up"))
        world.wait(1)
    assert world.kinds() == []
    assert len(world.applied) == 1  # nothing has left since the beginning


@pytest.mark.parametrize("is_disputed", [False, True])
def test_later_failures_do_not_renew_the_wait_for_the_anchors(is_disputed: bool) -> None:
    """Rule 4.2 of `safety.md`: after a start, and while another agent sees the endpoints up."""
    world = World(with_anchors(*ANCHORS)).start()
    world.publish("www.example.org", *ENDPOINTS)
    world.vote_all("up")
    world.wait(30 if is_disputed else 0)
    agents, began = ("a1", "a2") if is_disputed else ("a1", "a2", "a3"), world.now.mono
    (anchor, _) = world.settings.anchors
    wait_s = anchor.interval_s + anchor.fall * anchor.timeout_s + 1
    restarting = cycle(("down", "up"))
    while world.now.mono < began + wait_s:
        assert ENDPOINTS[0] in world.dns("www.example.org")
        votes = {ENDPOINTS[0]: "down", ENDPOINTS[1]: next(restarting)}
        for agent in agents:
            world.vote(agent, votes)
        world.wait(0.5)
    assert world.dns("www.example.org") == ENDPOINTS[1:]


def test_each_failure_waits_for_its_own_check_of_the_anchors(world) -> None:
    """Rule 4.2 of `safety.md`."""
    (anchor, _) = world.settings.anchors
    for address in ENDPOINTS[:2]:
        for agent in ("a1", "a2"):
            world.vote(agent, {address: "down"})
        world.wait(1)
    world.wait(anchor.interval_s + anchor.fall * anchor.timeout_s - 0.5)
    assert world.dns("www.example.org") == ENDPOINTS[1:]
    world.wait(1)
    assert world.dns("www.example.org") == ENDPOINTS[2:]


def test_watchdog_does_not_wait_for_slow_anchors() -> None:
    anchors = (Monitor("tcp", ANCHORS[0], 53, interval_s=60),)
    world = World(settings(balancer("www.example.org", *ENDPOINTS), anchors=anchors)).start()
    world.vote_all("up")
    world.wait(90)
    for agent in ("a1", "a2"):
        world.vote(agent, {ENDPOINTS[0]: "down"})
    world.wait(30.1)
    (row,) = (row for row in world.status.attention if row.kind == "failover-blocked")
    assert row.sentence.startswith(f"{ENDPOINTS[0]} is down but not withdrawn")
    assert row.sentence.endswith("once the agents have checked the anchors again")
    world.wait(60)
    assert world.dns("www.example.org") == ENDPOINTS[1:]
    assert "failover-blocked" not in world.kinds()


def test_anchors_are_not_counted_as_endpoints(world) -> None:
    assert [agent.healthy for agent in world.status.agents] == [3, 3, 3]
    assert [view.total for view in world.status.loadbalancers.values()] == [3]


def test_agents_keep_their_vote_while_new_anchors_are_unchecked() -> None:
    world = World(with_anchors()).start()
    world.vote_all("up")
    world.wait(30)
    world.settings = with_anchors(*ANCHORS)
    world.feed(SettingsChanged(world.settings))
    assert [agent.fresh for agent in world.status.agents] == [True] * 3


def test_anchors_can_be_added_before_an_agent_has_reported() -> None:
    world = World(with_anchors()).start()
    world.settings = with_anchors(*ANCHORS)
    world.feed(SettingsChanged(world.settings))
    world.vote_all("up")
    world.wait(30)
    assert world.dns("www.example.org") == ENDPOINTS


def test_an_agent_that_starts_without_a_network_has_no_vote() -> None:
    world = World(with_anchors(*ANCHORS)).start()
    world.vote_all(dict.fromkeys(ENDPOINTS, "down"))
    assert not any(agent.fresh for agent in world.status.agents)
