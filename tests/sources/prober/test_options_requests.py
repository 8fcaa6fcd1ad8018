"""Some regular checks send OPTIONS, to notice a failed application behind a cache."""

import itertools
from dataclasses import replace

import pytest

from dnslb.model.balancers.auto_checks import (
    AutoCheck,
    detection_checks,
    expand_check,
    page_interval_s,
    template_endpoint,
)
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.result import PASS_RESULT, RETRY_RESULT, CheckResult, failed
from dnslb.sources.prober.scheduling.websites import WebsiteMemory
from tests.sources.prober.hosting_sim import HTTPS, A, B
from tests.sources.prober.schedule_sim import ScheduleSim, monitor_list

HANG = "hang"
CLOSED = "closed"
HTTP = AutoCheck("http", 80)


class CacheSim(ScheduleSim):
    """Two servers. ``statuses`` has the first one's response to each method, by default 200.

    ``other_statuses`` has the second one's, and ``options_by_name`` the exceptions on both.
    """

    def __init__(
        self, name_count=1, memory=None, options_path="", path="/", check=HTTPS, **statuses
    ):
        self.interval_s = page_interval_s(name_count) if name_count > 10 else 10.0
        self.servers = [
            template_endpoint(f"s{n}.example.org", address, path, interval_s=self.interval_s)
            for n in range(name_count)
            for address in (A, B)
        ]
        endpoints = (
            e for server in self.servers for e in expand_check(server, check, options_path)
        )
        monitors = dict.fromkeys(endpoint.monitor for endpoint in endpoints)
        self.pages = [m for m in monitors if m.host == A and m.kind == "website"]
        self.statuses = statuses
        self.has_idle_connection = False
        self.other_statuses = {}
        self.options_by_name = {}
        self.requests = []
        super().__init__(
            monitor_list(*monitors), self._respond, accepts_connections=True, memory=memory
        )

    def _respond(self, monitor, now):
        if monitor.protocol == "tcp":
            return PASS_RESULT, 0.01
        method = monitor.http.method if monitor.http else "GET"
        status = (self.statuses if monitor.host == A else self.other_statuses).get(method, 200)
        if method == "OPTIONS":
            status = self.options_by_name.get(monitor.host_header, status)
        if monitor.host == A and monitor.kind == "website":
            self.requests.append((now, method))
        if status == HANG:
            return None
        if status == CLOSED:
            return failed("the server closed the connection"), 0.01
        ranges = zip(monitor.expect[::2], monitor.expect[1::2], strict=True)
        is_expected = any(low <= status <= high for low, high in ranges)
        if self.has_idle_connection and not is_expected:
            self.has_idle_connection = False
            return RETRY_RESULT, 0.01
        return CheckResult(is_expected, Reason("status", status=status)), 0.01

    def run(self, seconds, **statuses):
        """Run with other responses, if any are given, and keep only the requests of that time."""
        self.statuses |= statuses
        self.requests = []
        self.run_until(self.now + seconds)
        return self

    def switch_to(self, endpoints, generation=0):
        monitors = [replace(e.monitor, generation=generation) for e in endpoints]
        self.pages = [m for m in monitors if m.host == A and m.kind == "website"]
        self.schedule.set_monitors(monitor_list(*monitors), self.now)
        self.reports.clear()
        return self

    def learn(self, generation=1):
        return self.switch_to(detection_checks(self.servers), generation)

    @property
    def published(self):
        """The names in which the first server has a vote that does not withdraw it."""
        return {m.host_header for m in self.pages if not self.schedule.probes[m].vote.is_out}

    def settled(self):
        return self.run(4 * self.interval_s + 3)

    @property
    def methods(self):
        return [method for _, method in self.requests]

    @property
    def votes(self):
        return {self.schedule.probes[page].vote.reported_value for page in self.pages}

    def ever_voted(self):
        indexes = [self.schedule.probes[page].index for page in self.pages]
        return {votes[index] for _, votes, _ in self.reports for index in indexes} | self.votes


@pytest.mark.parametrize("name_count", [1, 2, 3, 12, 60])
def test_options_replaces_up_to_half_of_the_checks_and_adds_none(name_count):
    with_options = CacheSim(name_count).settled().run(240).methods
    without_options = CacheSim(name_count, path="/health").settled().run(240).methods
    assert len(with_options) == len(without_options)
    assert 0.3 <= with_options.count("OPTIONS") / len(with_options) <= 0.51
    assert "OPTIONS" not in without_options


@pytest.mark.parametrize(("failure", "limit_s"), [(502, 22), (503, 22), (HANG, 32)])
@pytest.mark.parametrize("name_count", [1, 3, 12, 60])
def test_failure_behind_a_cache_lasts_until_options_passes(name_count, failure, limit_s):
    sim = CacheSim(name_count).settled()
    assert sim.run(limit_s + 2 * min(name_count, 3), OPTIONS=failure).votes == {DOWN}
    sim.reports.clear()
    assert sim.run(200).ever_voted() == {DOWN}
    assert sim.run(25, OPTIONS=200).votes == {UP}


def test_reason_names_the_method():
    sim = CacheSim().settled().run(22, OPTIONS=502)
    assert str(sim.schedule.probes[sim.pages[0]].vote.reason) == "HTTP 502 for OPTIONS /"


@pytest.mark.parametrize("name_count", [12, 60])
def test_sample_keeps_to_get_if_only_that_fails(name_count):
    sim = CacheSim(name_count).settled()
    assert sim.run(13, GET=500).votes == {DOWN}
    assert "OPTIONS" not in sim.run(200).methods


def test_cached_page_does_not_end_the_failure_after_a_restart():
    memory = WebsiteMemory({}, {})
    CacheSim(memory=memory).settled().run(22, OPTIONS=502)
    sim = CacheSim(memory=memory, OPTIONS=502).run(60)
    assert sim.votes == {DOWN}
    assert UP not in sim.ever_voted()
    assert sim.run(10, OPTIONS=200, GET=404).votes == {DOWN}
    assert sim.run(15, GET=200).votes == {UP}


def test_pass_before_a_restart_makes_a_failure_count():
    memory = WebsiteMemory({}, {})
    CacheSim(memory=memory).settled()
    assert CacheSim(memory=memory, OPTIONS=502).run(22).votes == {DOWN}


@pytest.mark.parametrize("response", [301, 403, 404, 405, 429, 500, 501, 503, HANG, CLOSED])
def test_website_that_never_passes_options_gets_it_once_and_stays_up(response):
    sim = CacheSim(OPTIONS=response).run(600)
    assert sim.methods.count("OPTIONS") == 1
    assert sim.votes == {UP}
    assert DOWN not in sim.ever_voted()


@pytest.mark.parametrize(("response", "count"), [(405, 0), (502, 1)])
def test_only_a_refusal_is_remembered_after_a_restart(response, count):
    memory = WebsiteMemory({}, {})
    CacheSim(memory=memory, OPTIONS=response).run(60)
    assert CacheSim(memory=memory, OPTIONS=response).run(60).methods.count("OPTIONS") == count


@pytest.mark.parametrize("has_passed", [False, True])
@pytest.mark.parametrize("response", [403, 405])
def test_address_gets_one_refusal_a_minute(response, has_passed):
    sim = CacheSim(30).settled() if has_passed else CacheSim(30)
    times = [at for at, method in sim.run(600, OPTIONS=response).requests if method == "OPTIONS"]
    assert len(times) >= 8
    assert min(later - at for at, later in itertools.pairwise(times)) >= 60
    assert DOWN not in sim.ever_voted()


@pytest.mark.parametrize(("response", "limit_s"), [(405, 15), (403, 60)])
def test_refusal_ends_the_failure(response, limit_s):
    sim = CacheSim().settled().run(22, OPTIONS=502)
    assert sim.run(limit_s, OPTIONS=response).votes == {UP}


@pytest.mark.parametrize("ban", [403, 429])
def test_short_ban_does_not_end_the_failure(ban):
    sim = CacheSim().settled().run(22, OPTIONS=502)
    sim.reports.clear()
    sim.run(8, OPTIONS=ban, GET=ban).run(90, OPTIONS=502, GET=200)
    assert sim.votes == {DOWN}
    assert UP not in sim.ever_voted()


def test_requested_check_sends_get():
    sim = CacheSim().settled()
    for _ in range(4):
        sim.schedule.rechecks.force_recheck(sim.pages[0], sim.now)
        assert sim.run(10).methods[0] == "GET"


def test_failure_that_another_agent_reports_is_checked_with_both_methods():
    sim = CacheSim(60).settled()
    page = sim.pages[0]
    sim.statuses["OPTIONS"] = 502
    sim.schedule.rechecks.recheck_if_up(page, sim.now)
    assert sim.run(6).schedule.probes[page].vote.value == DOWN


def test_learn_ends_a_refusal():
    sim = CacheSim(OPTIONS=405).run(60)
    monitors = [replace(m, generation=1) if m.path else m for m in sim.schedule.probes]
    sim.schedule.set_monitors(monitor_list(*monitors), sim.now)
    assert sim.run(100, OPTIONS=200).methods.count("OPTIONS") >= 2


def test_options_path_makes_it_needless():
    assert set(CacheSim(options_path="/app").run(100).methods) == {"GET"}


@pytest.mark.parametrize("check", [HTTP, HTTPS])
@pytest.mark.parametrize("failure", [502, HANG])
def test_learn_does_not_end_the_failure_of_one_server(check, failure):
    sim = CacheSim(check=check).settled().run(40, OPTIONS=failure)
    for generation in (1, 2):
        assert UP not in sim.learn(generation).run(60).ever_voted()
    assert sim.run(40, OPTIONS=200).votes == {UP}


def test_move_to_https_does_not_end_the_failure():
    sim = CacheSim(check=HTTP).settled().run(22, OPTIONS=502)
    sim.switch_to(e for server in sim.servers for e in expand_check(server, HTTPS))
    assert UP not in sim.run(60).ever_voted()
    assert sim.run(25, OPTIONS=200).votes == {UP}


@pytest.mark.parametrize("check", [HTTP, HTTPS])
@pytest.mark.parametrize("response", [405, 500, HANG])
def test_learn_accepts_that_options_no_longer_works_on_any_server(check, response):
    sim = CacheSim(check=check).settled()
    sim.other_statuses["OPTIONS"] = response
    assert sim.run(60, OPTIONS=response).votes == ({UP} if response == 405 else {DOWN})
    sim.learn().run(40)
    assert {probe.vote.value for probe in sim.schedule.probes.values()} == {UP}
    assert DOWN not in sim.switch_to(detection_checks(sim.servers), 1).run(100).ever_voted()


def test_learn_accepts_a_failure_of_options_while_the_other_server_is_down():
    sim = CacheSim().settled()
    sim.other_statuses = {"GET": CLOSED, "OPTIONS": CLOSED}
    assert sim.run(22, OPTIONS=500).votes == {DOWN}
    assert sim.learn().run(40).votes == {UP}


def test_earlier_learn_does_not_excuse_a_later_failure_of_the_other_server():
    sim = CacheSim().settled().run(22, OPTIONS=502).learn().run(30)
    sim.other_statuses["OPTIONS"] = 502
    assert UP not in sim.run(100).ever_voted()


def partly_tried(memory=None):
    """Return servers with 100 names, of which about 15 have passed OPTIONS."""
    sim = CacheSim(100, memory).run(105)
    assert 10 <= sim.methods.count("OPTIONS") <= 20
    return sim


@pytest.mark.parametrize(("failure", "limit_s"), [(502, 15), (HANG, 45)])
def test_untried_websites_follow_a_server_that_fails_options(failure, limit_s):
    sim = partly_tried()
    assert not sim.run(limit_s, OPTIONS=failure).published
    sim.reports.clear()
    assert UP not in sim.run(400).ever_voted()
    assert sim.run(30, OPTIONS=200).votes == {UP}
    sim.run(6 * sim.interval_s)
    # Only the trial that has revealed the failure has to wait for an hour.
    assert sum(not sim.schedule.probes[page].options.has_passed for page in sim.pages) <= 1


@pytest.mark.parametrize("response", [200, 405])
def test_untried_website_that_needs_no_application_returns(response):
    sim = partly_tried()
    untried = [page for page in sim.pages if not sim.schedule.probes[page].options.has_passed]
    name = max(untried, key=lambda page: sim.schedule.probes[page].phase).host_header
    sim.options_by_name[name] = response
    assert sim.run(120, OPTIONS=502).published == {name}
    assert sim.run(400).published == {name}


def test_restart_does_not_return_the_untried_websites_of_a_failed_server():
    memory = WebsiteMemory({}, {})
    partly_tried(memory).run(30, OPTIONS=502)
    sim = CacheSim(100, memory, OPTIONS=502).run(300)
    assert not sim.published
    assert UP not in sim.ever_voted()
    assert CacheSim(100, memory).run(20).votes == {UP}


def test_website_that_always_fails_options_does_not_affect_its_server():
    sim = CacheSim(60)
    sim.options_by_name = {f"s{n}.example.org": 500 for n in range(0, 60, 3)}
    without_options = CacheSim(60, path="/health").run(600).methods
    assert len(sim.run(600).methods) <= len(without_options) + 2 * 10
    assert DOWN not in sim.ever_voted()


def test_failed_trial_does_not_provoke_a_refusal_from_every_website():
    sim = partly_tried()
    untried = [page for page in sim.pages if not sim.schedule.probes[page].options.has_passed]
    sim.options_by_name = {page.host_header: 500 for page in untried}
    assert sim.run(30, OPTIONS=405).methods.count("OPTIONS") == 2


def test_idle_connection_does_not_hide_a_failed_trial():
    sim = partly_tried()
    sim.has_idle_connection = True
    assert not sim.run(22, OPTIONS=502).published


def test_failure_that_an_idle_connection_may_have_caused_is_retried_with_options():
    sim = CacheSim().settled()
    sim.has_idle_connection = True
    methods = sim.run(22, OPTIONS=502).methods
    assert methods[methods.index("OPTIONS") + 1] == "OPTIONS"
    assert not sim.published


@pytest.mark.parametrize("response", [403, 405, 501])
def test_idle_connection_does_not_double_a_refusal(response):
    sim = CacheSim(OPTIONS=response)
    sim.has_idle_connection = True
    assert sim.run(600).methods.count("OPTIONS") == 1
