"""A 4xx on a shared server is evidence only for the checks of the same path."""

from collections.abc import Iterable

import pytest

from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.balancers.paced_urls import with_paced_urls
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from tests.sources.prober.hosting_sim import BAD_GATEWAY, A, B, HostingSim
from tests.sources.prober.schedule_sim import ScheduleSim

pytestmark = pytest.mark.slow

NOT_FOUND = CheckResult(False, Reason("status", status=404))


class SharedUrlSim(ScheduleSim):
    """Two servers, on which sixty names have a URL with one path, and three have another."""

    def __init__(self) -> None:
        paths = ["/healthz"] * 3 + ["/app"] * 60
        lbs = tuple(_balancer(f"s{n}.example.org", path) for n, path in enumerate(paths))
        monitors = MonitorList.of(with_paced_urls(lbs, {}))
        self.shared = [m for m in monitors.monitors if (m.host, m.path) == (A, "/app")]
        self.others = [m for m in monitors.monitors if (m.host, m.path) == (A, "/healthz")]
        self.faults: dict[Monitor, CheckResult] = {}
        super().__init__(monitors, lambda m, _: (self.faults.get(m, PASS_RESULT), 0.01))

    def run(self, seconds: float) -> SharedUrlSim:
        self.run_until(self.now + seconds)
        return self


def _balancer(name: str, path: str) -> LoadBalancer:
    monitors = (Monitor("http", host, 80, path, host_header=name) for host in (A, B))
    endpoints = tuple(EndpointSpec(monitor, monitor.host) for monitor in monitors)
    return LoadBalancer(name, endpoints, has_own_interval=False)


def out_count(sim: ScheduleSim, checks: Iterable[Monitor]) -> int:
    return sum(sim.schedule.probes[check].vote.is_out for check in checks)


@pytest.mark.parametrize("running_s", [0, 2, 5, 10, 25, 200, 230])
def test_404_withdraws_the_server_from_all_names_with_that_path_and_no_others(running_s):
    sim = SharedUrlSim().run(running_s)
    sim.faults = dict.fromkeys(sim.shared, NOT_FOUND)
    for second in range(1, 100):
        assert out_count(sim.run(1), sim.others) == 0
        assert second < 16 or out_count(sim, sim.shared) == len(sim.shared)
    sim.faults = {}
    assert out_count(sim.run(45), sim.shared) == 0


def test_502_is_evidence_for_other_paths_too():
    sim = SharedUrlSim().run(200)
    sim.faults = dict.fromkeys(sim.shared + sim.others, BAD_GATEWAY)
    assert out_count(sim.run(12), sim.faults) == len(sim.faults)


def test_502_counts_for_other_paths_while_one_path_returns_404():
    sim = SharedUrlSim().run(200)
    sim.faults = dict.fromkeys(sim.shared, NOT_FOUND)
    sim.run(15).faults = dict.fromkeys(sim.shared + sim.others, BAD_GATEWAY)
    assert out_count(sim.run(45), sim.others) == len(sim.others)


@pytest.mark.parametrize("running_s", [3, 20])
def test_websites_that_all_begin_to_return_404_after_a_start_leave_together(running_s):
    sim = HostingSim(name_count=200).run(running_s)
    sim.fail(sim.pages, NOT_FOUND)
    assert out_count(sim.run(16), sim.pages) == len(sim.pages)


def test_many_urls_that_are_not_set_up_leave_the_working_ones_in_dns():
    sim = SharedUrlSim().run(4)
    unchecked = [url for url in sim.shared if not sim.schedule.probes[url].has_result]
    sim.faults = dict.fromkeys(unchecked, NOT_FOUND)
    working = {*sim.shared, *sim.others} - set(unchecked)
    for _ in range(100):
        assert out_count(sim.run(1), working) == 0
