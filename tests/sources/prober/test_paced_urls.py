"""URL checks that take turns at a port still notice the failure of their server at once."""

import pytest

from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.balancers.paced_urls import with_paced_urls
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.result import PASS_RESULT, REFUSED, CheckResult
from tests.sources.prober.hosting_sim import BAD_GATEWAY, UNAVAILABLE, A
from tests.sources.prober.schedule_sim import ScheduleSim


def status(code):
    return CheckResult(False, Reason("status", status=code))


class UrlSim(ScheduleSim):
    """One server, whose names each have a URL check with the default interval."""

    def __init__(self, name_count):
        names = [f"s{n}.example.org" for n in range(name_count)]
        lbs = tuple(
            LoadBalancer(
                name,
                (EndpointSpec(Monitor("http", A, 80, "/", host_header=name), A),),
                has_own_interval=False,
            )
            for name in names
        )
        monitors = MonitorList.of(with_paced_urls(lbs, {}))
        self.all_monitors = monitors.monitors
        self.urls = monitors.monitors[:name_count]
        self.faults = {}
        super().__init__(monitors, lambda m, _: self.faults.get(m, (PASS_RESULT, 0.01)))
        self.run(30 + name_count)

    def run(self, seconds):
        self.start_times_by_monitor.clear()
        self.run_until(self.now + seconds)
        return self

    def fail(self, monitors, result):
        self.faults = dict.fromkeys(monitors, (result, 0.01))

    @property
    def votes(self):
        return [self.schedule.probes[url].vote.value for url in self.urls]

    @property
    def request_count(self):
        return sum(len(self.start_times_by_monitor.get(url, ())) for url in self.urls)


@pytest.mark.parametrize("name_count", [2, 3, 10, 12, 60])
def test_server_gets_at_most_one_request_a_second(name_count):
    assert 30 <= UrlSim(name_count).run(60).request_count <= 61


@pytest.mark.parametrize("failure", [BAD_GATEWAY, UNAVAILABLE])
@pytest.mark.parametrize("name_count", [2, 3, 10])
def test_failed_application_leaves_a_few_names_within_two_seconds(name_count, failure):
    sim = UrlSim(name_count)
    sim.fail(sim.urls, failure)
    assert set(sim.run(2).votes) == {DOWN}


def test_one_broken_url_costs_three_more_requests():
    sim = UrlSim(10)
    sim.fail(sim.urls[:1], BAD_GATEWAY)
    assert sim.run(20).request_count == 20 + 3


def test_429_of_one_url_is_a_failure_as_on_a_vault_standby():
    sim = UrlSim(2)
    sim.fail(sim.urls[:1], status(429))
    assert sim.run(2.2).votes == [DOWN, UP]


@pytest.mark.parametrize("code", [403, 429])
def test_ban_of_all_urls_pauses_the_checks_instead_of_failing_them(code):
    sim = UrlSim(4)
    sim.fail(sim.urls, status(code))
    assert set(sim.run(6).votes) == {UP}
    assert sim.run(8).request_count == 0


@pytest.mark.parametrize("outcome", [(CheckResult(False, REFUSED), 0.01), None])
def test_many_urls_follow_their_port(outcome):
    sim = UrlSim(60)
    sim.faults = dict.fromkeys(sim.all_monitors, outcome)
    assert set(sim.run(3).votes) == {DOWN}
    sim.faults = {}
    assert set(sim.run(4).votes) == {UP}
