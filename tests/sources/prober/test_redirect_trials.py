"""A check that accepts a redirect to ``www`` follows it once the server hosts that website."""

import itertools

import pytest

from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from dnslb.model.balancers.auto_checks.kinds import accepts_redirect
from dnslb.model.balancers.auto_checks.rates import WEBSITE_REQUESTS_PER_S, page_interval_s
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.checks.web.http import REDIRECT_LOOP_RESULT
from dnslb.sources.prober.refusals import REFUSAL_GAP_S
from dnslb.sources.prober.result import PASS_RESULT, REFUSED, CheckResult, inconclusive
from dnslb.sources.prober.scheduling.turn_costs import take_redirect_turn
from dnslb.sources.prober.scheduling.websites import WebsiteMemory
from tests.sources.prober.guarded_sim import result_of
from tests.sources.prober.hosting_sim import HTTPS, A, B
from tests.sources.prober.schedule_sim import ScheduleSim, monitor_list

pytestmark = pytest.mark.slow

HANG = "hang"
MAINTENANCE = "a page of the same host"
NO_BURST = "503 within a second of the redirect"
WRONG_CERTIFICATE = CheckResult(False, Reason("certificate-name"))
NO_CAS = inconclusive("this machine has no CA certificates")
EXTERNAL = CheckResult(False, Reason("external-redirect", status=302, leads_to="https://login"))
UNFOLLOWED = (NO_CAS, EXTERNAL, REDIRECT_LOOP_RESULT)
"""The results for which a check sends no second request."""


class RedirectSim(ScheduleSim):
    """Two servers that redirect each name. ``www`` has what they return behind the redirect."""

    def __init__(self, www, name_count=1, memory=None, generation=0):
        self.interval_s = page_interval_s(name_count) if name_count > 10 else 10.0
        settings = {"interval_s": self.interval_s, "usual_statuses": (), "generation": generation}
        servers = (
            template_endpoint(f"s{n}.example.org", address, **settings)
            for n in range(name_count)
            for address in (A, B)
        )
        check = HTTPS._replace(leads_to="https://www.example.org")
        monitors = dict.fromkeys(e.monitor for s in servers for e in expand_check(s, check))
        self.pages = [m for m in monitors if m.host == A and m.kind == "website"]
        self.www = {A: www, B: www}
        self.apex_failure = None
        self.request_times = []
        """When server A got each request, including those for ``www``."""
        self.www_times = []
        super().__init__(
            monitor_list(*monitors), self._respond, accepts_connections=True, memory=memory
        )

    def _start_check(self, check):
        self._probe, self._wait_s = check.probe, 0.0
        super()._start_check(check)
        self.handles[-1].delayed_s = self._wait_s

    def _respond(self, monitor, now):
        if monitor.protocol == "tcp":
            return PASS_RESULT, 0.01
        if monitor.host == A:
            self.request_times.append(now)
            if self.apex_failure:
                return self.apex_failure, 0.01
        if accepts_redirect(monitor):
            return result_of(monitor, 301), 0.01
        response = self.www[monitor.host]
        if response in UNFOLLOWED:
            return response, 0.01
        turn_at = take_redirect_turn(self._probe, self._probe.website, now)
        self._wait_s = turn_at - now
        if monitor.host == A:
            self.request_times.append(turn_at)
            self.www_times.append(turn_at)
        if response == HANG:
            return None
        if response == NO_BURST:
            response = 503 if self._wait_s < 1 else 200
        result = response
        if not isinstance(response, CheckResult):
            result = result_of(monitor, 200 if response == MAINTENANCE else response)
        if result.healthy:
            result.host = ("" if response == MAINTENANCE else "www.") + monitor.host_header
        return result, self._wait_s + 0.01

    def run(self, seconds, a=None, b=None):
        """Run with other responses for ``www``, and keep only the history of that time."""
        self.www = {A: a or self.www[A], B: b or self.www[B]}
        self.request_times, self.www_times = [], []
        self.reports.clear()
        self.run_until(self.now + seconds)
        return self

    def settled(self):
        return self.run(3 * self.interval_s + 3)

    @property
    def votes(self):
        return {self.schedule.probes[page].vote.reported_value for page in self.pages}

    @property
    def reasons(self):
        return {self.schedule.probes[page].vote.reason for page in self.pages}

    def ever_voted(self):
        indexes = [self.schedule.probes[page].index for page in self.pages]
        return {votes[index] for _, votes, _ in self.reports for index in indexes} | self.votes


def gaps(times):
    return [later - earlier for earlier, later in itertools.pairwise(sorted(times))]


@pytest.mark.parametrize("failure", [502, 503, HANG])
@pytest.mark.parametrize("name_count", [1, 3, 30])
def test_failure_behind_the_redirect_counts_once_www_has_worked(name_count, failure):
    sim = RedirectSim(WRONG_CERTIFICATE, name_count).settled()
    assert sim.run(300, 200, 200).reasons == {Reason("response", status=200)}
    assert sim.run(60, failure).votes == {DOWN}
    assert sim.run(200).ever_voted() == {DOWN}
    assert sim.run(60, 200).votes == {UP}


@pytest.mark.parametrize(
    "response", [WRONG_CERTIFICATE, 403, 404, 421, 429, 502, 503, HANG, MAINTENANCE, *UNFOLLOWED]
)
def test_www_that_is_hosted_elsewhere_never_fails_the_check(response):
    sim = RedirectSim(response).run(5)
    assert sim.run(1000).ever_voted() == {UP}
    assert sim.schedule.counts.failed == 0
    assert sim.reasons == {None}
    assert len(sim.www_times) <= 5


@pytest.mark.parametrize("response", [404, HANG])
@pytest.mark.parametrize("name_count", [5, 30])
def test_address_gets_one_refusal_a_minute_and_few_extra_requests(name_count, response):
    without_trials = RedirectSim(EXTERNAL, name_count).settled().run(600)
    sim = RedirectSim(response, name_count).settled().run(600)
    assert len(sim.www_times) >= 5
    assert min(gaps(sim.www_times)) >= 60
    assert min(gaps(sim.request_times)) >= 0.99 / WEBSITE_REQUESTS_PER_S
    assert len(sim.request_times) <= len(without_trials.request_times) + 2 * len(sim.www_times)


def test_trial_is_repeated_at_least_every_hour():
    sim = RedirectSim(404).run(12_000)
    assert 3600 <= max(gaps(sim.www_times)) <= 3620


def test_rate_limit_without_a_burst_neither_hides_www_nor_fails_the_check():
    sim = RedirectSim(NO_BURST).run(5)
    assert sim.run(200).ever_voted() == {UP}
    assert sim.run(30, 502).votes == {DOWN}


def test_server_whose_www_never_worked_fails_once_that_of_another_does():
    sim = RedirectSim(502).settled()
    assert sim.votes == {UP}
    assert sim.run(140, b=200).votes == {DOWN}
    assert sim.run(30, a=200).votes == {UP}


def test_server_that_does_not_host_www_stays_up_although_another_does():
    sim = RedirectSim(404).settled()
    assert sim.run(600, b=200).ever_voted() == {UP}
    assert min(gaps(sim.www_times)) >= 60


def test_www_that_moves_elsewhere_causes_no_failure_and_no_burst_of_refusals():
    sim = RedirectSim(200, 5).run(120)
    assert sim.run(400, 404, 404).ever_voted() == {UP}
    assert min(gaps(sim.www_times)) >= 60


def test_restart_keeps_following_and_learn_starts_again():
    memory = WebsiteMemory({}, {})
    RedirectSim(200, memory=memory).settled()
    restarted = RedirectSim(502, memory=memory).run(30)
    assert restarted.votes == {DOWN}
    assert UP not in restarted.ever_voted()
    assert RedirectSim(502, memory=memory, generation=1).run(30).votes == {UP}


def test_restart_of_the_web_server_does_not_end_a_failure_behind_the_redirect():
    sim = RedirectSim(200).settled().run(30, 502, 502)
    sim.apex_failure = CheckResult(False, REFUSED)
    assert sim.run(15).ever_voted() == {DOWN}
    sim.apex_failure = None
    assert sim.run(100).ever_voted() == {DOWN}


@pytest.mark.parametrize("status", [403, 429])
def test_short_ban_does_not_end_a_failure_behind_the_redirect(status):
    sim = RedirectSim(200).settled().run(30, 502)
    assert sim.run(8, status).ever_voted() == {DOWN}
    assert sim.run(100, 502).ever_voted() == {DOWN}


@pytest.mark.parametrize(
    ("refusal", "has_followed"), [(400, False), (403, False), (405, False), (405, True)]
)
def test_address_that_refuses_www_gets_one_trial_in_eleven_minutes(refusal, has_followed):
    sim = RedirectSim(200 if has_followed else refusal, name_count=30).settled()
    sim.run(60, a=refusal, b=refusal).run(2100)
    assert len(sim.www_times) >= 2
    assert min(gaps(sim.www_times)) >= REFUSAL_GAP_S
    assert sim.votes == {UP}


def test_refused_redirect_trial_does_not_keep_the_query_from_other_websites():
    memory = WebsiteMemory({}, {})
    RedirectSim(403, memory=memory).settled()
    sim = RedirectSim(403, name_count=6, memory=memory).run(REFUSAL_GAP_S + 30)
    assert all(sim.schedule.probes[page].query.is_admitted for page in sim.pages)
