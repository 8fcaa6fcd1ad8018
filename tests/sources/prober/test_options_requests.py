"""Some regular checks send OPTIONS, to notice a failed application behind a cache."""

from __future__ import annotations

import itertools
from dataclasses import replace

import pytest

from dnslb.model.balancers.auto_checks import expand_check, page_interval_s, template_endpoint
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, failed
from dnslb.sources.prober.scheduling.websites import WebsiteMemory
from tests.sources.prober.hosting_sim import HTTPS, A, B
from tests.sources.prober.schedule_sim import ScheduleSim, monitor_list

HANG = "hang"
CLOSED = "closed"


class CacheSim(ScheduleSim):
    """Two servers. ``statuses`` has the first one's response to each method, by default 200."""

    def __init__(self, name_count=1, memory=None, options_path="", path="/", **statuses):
        self.interval_s = page_interval_s(name_count) if name_count > 10 else 10.0
        servers = (
            template_endpoint(f"s{n}.example.org", address, path, interval_s=self.interval_s)
            for n in range(name_count)
            for address in (A, B)
        )
        endpoints = (e for server in servers for e in expand_check(server, HTTPS, options_path))
        monitors = dict.fromkeys(endpoint.monitor for endpoint in endpoints)
        self.pages = [m for m in monitors if m.host == A and m.kind == "website"]
        self.statuses = statuses
        self.requests = []
        super().__init__(
            monitor_list(*monitors), self._respond, accepts_connections=True, memory=memory
        )

    def _respond(self, monitor, now):
        if monitor.protocol == "tcp":
            return PASS_RESULT, 0.01
        method = monitor.http.method if monitor.http else "GET"
        status = self.statuses.get(method, 200) if monitor.host == A else 200
        if monitor.host == A and monitor.kind == "website":
            self.requests.append((now, method))
        if status == HANG:
            return None
        if status == CLOSED:
            return failed("the server closed the connection"), 0.01
        ranges = zip(monitor.expect[::2], monitor.expect[1::2], strict=True)
        is_expected = any(low <= status <= high for low, high in ranges)
        return CheckResult(is_expected, Reason("status", status=status)), 0.01

    def run(self, seconds, **statuses):
        """Run with other responses, if any are given, and keep only the requests of that time."""
        self.statuses |= statuses
        self.requests = []
        self.run_until(self.now + seconds)
        return self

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
