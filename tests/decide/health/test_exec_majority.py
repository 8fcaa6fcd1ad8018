"""The majority of an ``exec`` check is counted among the instances, which alone run it."""

from dataclasses import replace

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.monitor import Monitor
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

DB, WWW = "db.example.org", "www.example.org"
DB_A, DB_B, WWW_A, WWW_B = (f"192.0.2.{n}" for n in range(1, 5))


def start_sim(instances: tuple[str, ...], agent_count: int = 3) -> ControllerSim:
    """Start with all checks passing on the agents that run them."""
    monitors = [Monitor.from_url(f"exec://{a}/bin/true", allow_exec=True) for a in (DB_A, DB_B)]
    lbs = (
        make_balancer(DB, *(EndpointSpec(monitor, monitor.host) for monitor in monitors)),
        make_balancer(WWW, WWW_A, WWW_B),
    )
    agents = tuple(f"a{n}" for n in range(1, agent_count + 1))
    sim = ControllerSim(settings(*lbs, agents=agents, instances=instances)).start()
    for agent in agents:
        sim.vote(agent, "up" if agent in instances else {WWW_A: "up", WWW_B: "up"})
    sim.wait(5)
    assert sim.dns(DB) == (DB_A, DB_B)
    return sim


def test_single_instance_decides_only_its_exec_checks() -> None:
    sim = start_sim(("a1",))
    sim.vote("a1", {DB_A: "down", WWW_A: "down"})
    sim.wait(5)
    assert (sim.dns(DB), sim.dns(WWW)) == ((DB_B,), (WWW_A, WWW_B))
    db = sim.status.loadbalancers[DB]
    assert [tuple(e.verdict) for e in db.endpoints] == [("down", 0, 1, 0), ("up", 1, 0, 0)]


def test_cluster_needs_most_of_its_instances() -> None:
    sim = start_sim(("a1", "a2", "a3"), agent_count=5)
    sim.vote("a1", {DB_A: "down"})
    sim.vote("a2", {DB_A: "unknown"})
    sim.vote("a3", {DB_A: "unknown"})
    sim.wait(5)
    assert sim.dns(DB) == (DB_A, DB_B)
    sim.vote("a2", {DB_A: "down"})
    sim.wait(5)
    assert sim.dns(DB) == (DB_B,)


def test_nonvoters_that_run_the_check_can_outvote_the_instance() -> None:
    sim = start_sim(("a1",))
    sim.vote("a2", "up")
    sim.vote("a3", "up")
    sim.vote("a1", {DB_A: "down"})
    sim.wait(5)
    assert sim.dns(DB) == (DB_A, DB_B)


def test_removing_an_instance_recounts_the_same_votes() -> None:
    sim = start_sim(("a1", "a2"))
    sim.vote("a2", {DB_A: "unknown"})
    sim.vote("a1", {DB_A: "down"})
    sim.wait(5)
    assert sim.dns(DB) == (DB_A, DB_B)
    sim.feed(SettingsChanged(replace(sim.settings, instances=("a1",))))
    sim.wait(5)
    assert sim.dns(DB) == (DB_B,)
