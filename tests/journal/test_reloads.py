"""History queries work after any sequence of configuration reloads."""

from dataclasses import replace
from itertools import permutations

import pytest

from dnslb.control.why import why_message
from dnslb.decide.events_and_actions import EndpointsDiscovered, SettingsChanged
from dnslb.journal.queries import JournalArchive
from dnslb.journal.replay import replay_journal
from dnslb.journal.what_if.config import simulate_what_if
from dnslb.journal.what_if.outage import simulate_outage
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import (
    ANY_ADDRESS,
    EndpointSource,
    EndpointSpec,
    LoadBalancer,
)
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.checks.monitor import Monitor
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.journal.recorded import attach_recorder

NAME, SOURCE_PATH = "www.example.org", "/etc/dnslb/web.json"
TEMPLATE_ENDPOINT = EndpointSpec(
    replace(Monitor.from_url("tcp://192.0.2.1:80"), host=ANY_ADDRESS), ANY_ADDRESS
)
STATIC_LB = make_balancer(NAME, "192.0.2.1", "192.0.2.2")
CONFIGURATIONS = {
    "listed": settings(STATIC_LB),
    "from a file": settings(
        LoadBalancer(NAME, (), sources=(EndpointSource(SOURCE_PATH, (TEMPLATE_ENDPOINT,)),))
    ),
    "another name": settings(make_balancer("api.example.org", "192.0.2.2", "2001:db8::1")),
    "no names": settings(),
    "no agents": settings(STATIC_LB, agents=()),
    "no provider": settings(STATIC_LB, providers=()),
}


@pytest.mark.slow
@pytest.mark.parametrize("is_discovered", [False, True])
def test_history_queries_work_after_every_pair_of_configurations(tmp_path, is_discovered) -> None:
    sim = attach_recorder(ControllerSim(CONFIGURATIONS["listed"]), tmp_path).start()
    wall_times = []
    for pair in permutations(CONFIGURATIONS, 2):
        for name in pair:
            sim.settings = CONFIGURATIONS[name]
            sim.feed(SettingsChanged(sim.settings))
            if is_discovered:
                sim.feed(
                    EndpointsDiscovered(
                        Discovered(endpoints={SOURCE_PATH: (Target("192.0.2.2", 80),)})
                    )
                )
            sim.vote_all("up")
            sim.wait(5)
            wall_times.append(sim.now.wall)
    archive = JournalArchive(tmp_path)
    for at_wall in wall_times:
        status, now = archive.status_at(at_wall)
        for lb in status.loadbalancers.values():
            assert why_message(status, lb, now)["name"] == lb.name
    assert archive.changes(0)
    assert archive.health(0).timelines
    assert all(step.actual == step.recorded for step in replay_journal(tmp_path))
    assert (
        simulate_outage(archive.state_at(wall_times[0]), wall_times[0], ["agent:a1"]).changes == []
    )
    for candidate_settings in (None, *CONFIGURATIONS.values()):
        assert simulate_what_if(archive, candidate_settings, archive.earliest_complete_time())
