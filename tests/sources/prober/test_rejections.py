"""A limiter responds without asking the application, so its response is no evidence."""

import itertools
import math

import pytest

from dnslb.model.balancers.auto_checks.responses import OK_RANGES
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.sources.prober.checks.web.codec import CheckResponse
from dnslb.sources.prober.checks.web.http import HttpSuccess
from dnslb.sources.prober.limiter_rules import QUIET_S
from dnslb.sources.prober.request_pacer import RequestPacer
from dnslb.sources.prober.result import PASS_RESULT, REFUSED, RETRY_RESULT, CheckResult
from tests.sources.prober.hosting_sim import BAD_GATEWAY, A, HostingSim
from tests.sources.prober.schedule_sim import ScheduleSim, monitor_list

TOO_MANY_REQUESTS = HttpSuccess(*PASS_RESULT)
TOO_MANY_REQUESTS.response = CheckResponse(429, is_expected=True)
TOO_MANY_REQUESTS.status = 429

PAGE = (PASS_RESULT, 0.005)
ERROR = (BAD_GATEWAY, 0.005)
HANG = None
REJECTION = (TOO_MANY_REQUESTS, 0.001)


class LimitedServer:
    """Like nginx's ``limit_req`` without a burst, it rejects requests for ``gap_s`` after one."""

    def __init__(self, gap_s):
        self.gap_s = gap_s
        self.response = PAGE
        self.admitted_at = -math.inf

    def respond(self, _monitor, now):
        if now < self.admitted_at + self.gap_s:
            return REJECTION
        self.admitted_at = now
        return self.response


def simulate(server, interval_s=10, expect=OK_RANGES):
    monitor = Monitor(
        "http",
        A,
        80,
        interval_s=interval_s,
        timeout_s=10,
        expect=expect,
        kind="website",
        has_own_expect=expect != OK_RANGES,
    )
    sim = ScheduleSim(monitor_list(monitor), server.respond, accepts_connections=True)
    sim.run_until(2 * interval_s)
    return monitor, sim


def distinct_votes(sim, index=0):
    votes = (votes[index] for _, votes, _ in sim.reports)
    known_votes = itertools.dropwhile(lambda vote: vote == UNKNOWN, votes)
    return [vote for vote, _ in itertools.groupby(known_votes)]


@pytest.mark.parametrize("failure", [ERROR, HANG], ids=["error", "hang"])
@pytest.mark.parametrize(
    ("interval_s", "gap_s"), [(1, 0.1), (1, 1), (10, 0.1), (10, 1), (10, 6), (100, 1)]
)
def test_application_behind_a_rate_limit_fails_and_recovers_once(interval_s, gap_s, failure):
    server = LimitedServer(gap_s)
    _, sim = simulate(server, interval_s)
    server.response = failure
    sim.run_until(sim.now + interval_s + 30)
    assert distinct_votes(sim) == [UP, DOWN]
    sim.run_until(sim.now + 300)
    server.response = PAGE
    sim.run_until(sim.now + interval_s + 30)
    assert distinct_votes(sim) == [UP, DOWN, UP]


@pytest.mark.parametrize("interval_s", [10, 100])
@pytest.mark.parametrize(("response", "expected_vote"), [(ERROR, DOWN), (PAGE, UP)])
def test_clear_waits_for_a_response_from_the_application(interval_s, response, expected_vote):
    server = LimitedServer(1)
    monitor, sim = simulate(server, interval_s)
    sim.run_until(server.admitted_at + interval_s + 0.1)
    server.response = response
    cleared_at = sim.now
    while not sim.schedule.rechecks.has_settled_since(monitor, cleared_at, sim.now):
        assert sim.now < cleared_at + 5
        sim.run_until(sim.now + 0.02)
    assert server.admitted_at > cleared_at
    assert sim.schedule.probes[monitor].vote.value == expected_vote


def test_clear_does_not_accept_a_rejection_because_of_an_old_one():
    server = LimitedServer(1)
    monitor, sim = simulate(server, 80)
    server.response = REJECTION
    sim.run_until(sim.now + 110)
    server.response, server.admitted_at = ERROR, sim.now
    cleared_at = sim.now
    while not sim.schedule.rechecks.has_settled_since(monitor, cleared_at, sim.now):
        assert sim.now < cleared_at + 5
        sim.run_until(sim.now + 0.02)
    assert sim.schedule.probes[monitor].vote.value != UP


@pytest.mark.parametrize(
    ("expect", "votes"), [(OK_RANGES, [UP, DOWN]), ((200, 299, 429, 429), [UP, DOWN, UP])]
)
def test_server_that_changes_to_429_for_good_recovers_only_if_expect_lists_it(expect, votes):
    """Like Vault, which comes back as a standby."""
    server = LimitedServer(0)
    _, sim = simulate(server, expect=expect)
    server.response = (CheckResult(False, REFUSED), 0.001)
    sim.run_until(sim.now + 30)
    server.response = REJECTION
    sim.run_until(sim.now + 300)
    assert distinct_votes(sim) == votes


def test_new_agent_votes_a_failed_application_down():
    server = LimitedServer(1)
    server.response = ERROR
    _, sim = simulate(server)
    assert distinct_votes(sim) == [DOWN]


@pytest.mark.parametrize("earlier_response", [PAGE, REJECTION], ids=["page", "rejection"])
def test_rejected_retry_does_not_cancel_a_failure_beside_an_idle_connection(earlier_response):
    server = LimitedServer(1)
    _, sim = simulate(server)
    server.response = earlier_response
    sim.run_until(35)
    server.response = (RETRY_RESULT, 0.005)
    sim.run_until(server.admitted_at + 10.01)
    server.response = ERROR
    sim.run_until(sim.now + QUIET_S + 6)
    assert distinct_votes(sim) == [UP, DOWN]


def test_healthy_server_stays_up_behind_a_limit_below_its_regular_checks():
    monitor, sim = simulate(LimitedServer(25))
    sim.start_times_by_monitor.clear()
    sim.run_until(sim.now + 100)
    assert len(sim.start_times_by_monitor[monitor]) <= 20
    assert distinct_votes(sim) == [UP]


@pytest.mark.parametrize("failure", [ERROR, HANG], ids=["error", "hang"])
@pytest.mark.parametrize("offset_s", [0.1, 0.4])
def test_agents_that_share_a_limit_agree_on_a_failure_if_their_checks_coincide(offset_s, failure):
    """Agents behind one NAT address, which were started together."""
    server = LimitedServer(1)
    monitor = Monitor("http", A, 80, interval_s=10, timeout_s=10, expect=OK_RANGES, kind="website")
    agents = [
        ScheduleSim(monitor_list(monitor), server.respond, accepts_connections=True)
        for _ in range(3)
    ]
    for number, agent in enumerate(agents):
        agent.schedule.stagger_checks(number * offset_s / monitor.interval_s, 0.0, agent.now)

    def run_all(duration_s):
        for _ in range(duration_s * 20):
            for agent in agents:
                agent.run_until(agent.now + 0.05)

    run_all(60)
    server.response = failure
    run_all(10 + (20 if failure is HANG else 3))
    for _ in range(100):
        assert [agent.reports[-1][1][0] for agent in agents].count(DOWN) >= 2
        run_all(1)


class LimitedHostingSim(HostingSim):
    """All pages of server A share one rate limit, and are paced as in `CheckRunner`."""

    def __init__(self, server, **settings):
        self.server = server
        self.pacer = RequestPacer()
        self.static_pages = set()
        super().__init__(**settings)

    def _respond(self, request, now):
        monitor = self._probe.monitor
        if monitor.host != A or monitor.protocol == "tcp" or monitor in self.faults:
            return super()._respond(request, now)
        wait_s = self.pacer.reserve_slot(monitor, now)
        response = self.server.respond(monitor, now + wait_s)
        if response is not REJECTION and monitor in self.static_pages:
            response = PAGE
        if response is HANG:
            return HANG
        if response is REJECTION:
            self.pacer.record_result(monitor, TOO_MANY_REQUESTS, now + wait_s)
        result, duration_s = response
        return result, wait_s + duration_s


def limit_running_server(gap_s, **settings):
    """The limit starts after the first checks: a page that only ever returns 429 counts as up."""
    server = LimitedServer(0)
    sim = LimitedHostingSim(server, **settings).run(20)
    server.gap_s = gap_s
    return server, sim.run(140)


@pytest.mark.slow
@pytest.mark.parametrize("failure", [ERROR, HANG], ids=["error", "hang"])
@pytest.mark.parametrize("gap_s", [0.1, 1])
@pytest.mark.parametrize(("name_count", "interval_s"), [(5, 10.0), (60, 80.0)])
def test_all_pages_of_a_failed_application_stay_down_if_they_share_a_rate_limit(
    name_count, interval_s, gap_s, failure
):
    server, sim = limit_running_server(gap_s, name_count=name_count, interval_s=interval_s)
    server.response = failure
    assert sim.run(60).reported(sim.pages) == {DOWN}
    sim.reports[:-1] = []
    assert sim.run(200).ever_reported(sim.pages) == {DOWN}
    assert sim.request_count(sim.pages) / 200 < 20
    server.response = PAGE
    assert sim.run(30).reported(sim.pages) == {UP}


def test_static_websites_do_not_bring_failed_pages_back():
    server, sim = limit_running_server(1, name_count=20, interval_s=20.0)
    sim.static_pages = set(sim.pages[::5])
    server.response = ERROR
    for _ in range(500):
        sim.run(1)
        # In an outage, a static page may be presumed down until its own check passes.
        assert {sim.schedule.probes[page].vote.value for page in sim.static_pages} == {UP}
    assert sim.reported(sim.static_pages) == {UP}
    for page in set(sim.pages) - sim.static_pages:
        assert distinct_votes(sim, sim.schedule.probes[page].index) == [UP, DOWN]


@pytest.mark.parametrize(("name_count", "interval_s"), [(2, 10.0), (60, 80.0)])
def test_pages_that_always_return_429_start_and_recover_beside_a_broken_one(name_count, interval_s):
    server = LimitedServer(0)
    server.response = REJECTION
    sim = LimitedHostingSim(server, name_count=name_count, interval_s=interval_s)
    broken_page, *pages = sim.pages
    sim.fail([broken_page])
    assert sim.started().reported(pages) == {UP}
    sim.restart_server()
    sim.fail([broken_page])
    assert sim.run(20).reported(pages) == {UP}
