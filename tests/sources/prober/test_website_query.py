"""Checks of a front page add a changing query, to notice a failed application behind a cache."""

import itertools
from dataclasses import replace
from itertools import pairwise

import pytest

from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.endpoints import (
    detection_checks,
    expand_check,
    template_endpoint,
)
from dnslb.model.balancers.auto_checks.rates import page_interval_s
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.refusals import REFUSAL_GAP_S
from dnslb.sources.prober.result import PASS_RESULT, RETRY_RESULT, failed
from dnslb.sources.prober.scheduling.websites import WebsiteMemory
from tests.sources.prober.guarded_sim import result_of
from tests.sources.prober.hosting_sim import HTTPS, A, B
from tests.sources.prober.schedule_sim import ScheduleSim, monitor_list

HANG = "hang"
CLOSED = "closed"
HTTP = AutoCheck("http", 80)
API = HTTPS._replace(status=404)
FIRST_NAME = "s0.example.org"


class CacheSim(ScheduleSim):
    """Two servers. ``statuses`` has the first one's response to a ``query`` and a ``plain`` GET.

    Both are 200 by default. ``other`` has the second server's, and ``query_by_name`` the exceptions
    on both.
    """

    def __init__(self, name_count=1, memory=None, check=HTTPS, settings=(), other=(), **statuses):
        self.interval_s = page_interval_s(name_count) if name_count > 10 else 10.0
        self.servers = [
            template_endpoint(f"s{n}.example.org", a, interval_s=self.interval_s, **dict(settings))
            for n in range(name_count)
            for a in (A, B)
        ]
        monitors = dict.fromkeys(e.monitor for s in self.servers for e in expand_check(s, check))
        self.pages = [m for m in monitors if m.host == A and m.kind == "website"]
        self.statuses = statuses
        self.other = dict(other)
        self.query_by_name = {}
        self.has_idle_connection = False
        self.requests = []
        super().__init__(
            monitor_list(*monitors), self._respond, accepts_connections=True, memory=memory
        )

    def _respond(self, monitor, now):
        if monitor.protocol == "tcp":
            return PASS_RESULT, 0.01
        kind = "query" if monitor.bypasses_caches else "plain"
        status = (self.statuses if monitor.host == A else self.other).get(kind, 200)
        if kind == "query":
            status = self.query_by_name.get(monitor.host_header, status)
        if monitor.host == A:
            self.requests.append((now, kind, status))
        if status == HANG:
            return None
        if status == CLOSED:
            return failed("the server closed the connection"), 0.01
        result = result_of(monitor, status)
        is_retried = monitor.host == A and (kind == "plain" or status >= 500)
        if self.has_idle_connection and is_retried and not result.healthy:
            self.has_idle_connection = False
            self.statuses = {"query": 200} if status == 403 else self.statuses
            return RETRY_RESULT, 0.01
        return result, 0.01

    def run(self, seconds, *, both=False, **statuses):
        """Run with other responses, if any are given, and keep only the history of that time."""
        self.statuses |= statuses
        self.other |= statuses if both else {}
        self.requests = []
        self.reports.clear()
        self.run_until(self.now + seconds)
        return self

    def switch_to(self, endpoints, generation=0):
        monitors = [replace(e.monitor, generation=generation) for e in endpoints]
        self.pages = [m for m in monitors if m.host == A and m.kind == "website"]
        self.schedule.set_monitors(monitor_list(*monitors), self.now)
        return self

    def learn(self):
        return self.switch_to(detection_checks(self.servers), generation=1)

    def settled(self):
        return self.run(2 * self.interval_s + 3)

    @property
    def kinds(self):
        return [kind for _, kind, _ in self.requests]

    @property
    def query_times(self):
        return [at for at, kind, _ in self.requests if kind == "query"]

    @property
    def votes(self):
        return {self.schedule.probes[page].vote.reported_value for page in self.pages}

    def ever_voted(self):
        indexes = [self.schedule.probes[page].index for page in self.pages]
        return {votes[index] for _, votes, _ in self.reports for index in indexes} | self.votes


def gaps(times):
    return [later - at for at, later in itertools.pairwise(times)]


@pytest.mark.slow
@pytest.mark.parametrize("name_count", [1, 12, 60])
def test_every_check_sends_the_query_and_none_is_added(name_count):
    with_query = CacheSim(name_count).run(400).kinds
    without_query = CacheSim(name_count, settings={"path": "/health"}).run(400).kinds
    assert with_query == ["query"] * len(without_query)
    assert set(without_query) == {"plain"}


def test_configured_root_path_is_sent_as_written():
    assert set(CacheSim(settings={"bypasses_caches": False}).run(60).kinds) == {"plain"}


@pytest.mark.slow
@pytest.mark.parametrize(("failure", "limit_s"), [(502, 12), (503, 14), (HANG, 25)])
@pytest.mark.parametrize("name_count", [1, 3, 12, 60])
def test_failure_behind_a_cache_lasts_until_the_query_passes(name_count, failure, limit_s):
    sim = CacheSim(name_count).settled()
    assert sim.run(limit_s + min(name_count, 3), query=failure).votes == {DOWN}
    assert "plain" not in sim.kinds
    assert sim.run(200).ever_voted() == {DOWN}
    assert sim.run(25, query=200).votes == {UP}


@pytest.mark.parametrize("failure", [502, HANG])
@pytest.mark.parametrize("name_count", [1, 5, 12])
def test_server_that_has_failed_before_the_first_start_is_never_up(name_count, failure):
    sim = CacheSim(name_count, query=failure).run(90)
    assert sim.votes == {DOWN}
    if failure != HANG:  # The other websites get plain checks while the first trial hangs.
        assert UP not in sim.ever_voted()


def test_failure_counts_once_another_server_passes_with_the_query():
    sim = CacheSim(query=502, other={"query": 502, "plain": 502}).run(30)
    assert sim.votes == {UP}
    sim.other.clear()
    assert sim.run(15).votes == {DOWN}


def test_cached_page_does_not_end_the_failure_after_a_restart():
    memory = WebsiteMemory({}, {})
    CacheSim(memory=memory).settled()
    sim = CacheSim(memory=memory, query=502, other={"query": 502}).run(60)
    assert sim.votes == {DOWN}
    assert "plain" not in sim.kinds


@pytest.mark.slow
@pytest.mark.parametrize("response", [404, 500, HANG, CLOSED])
def test_website_that_rejects_the_query_stays_up_and_gets_it_ever_less(response):
    sim = CacheSim(query=response, other={"query": response}).run(1100)
    assert sim.votes == {UP}
    assert DOWN not in sim.ever_voted()
    assert gaps(sim.query_times) == pytest.approx([60, 120, 240, 480], abs=25)


def test_query_is_omitted_for_at_most_a_day():
    sim = CacheSim(query=400).run(30)
    query = sim.schedule.probes[sim.pages[0]].query
    for _ in range(20):
        query.omit(query.omitted_for, 0.0)
    assert query.omitted_until == 86_400


def test_pass_with_the_query_resets_the_omission():
    sim = CacheSim(query=404).run(500).run(500, query=200)
    assert gaps(sim.run(100, query=404).query_times) == pytest.approx([65], abs=10)


@pytest.mark.parametrize("failure", [404, CLOSED])
def test_plain_get_replaces_the_confirmation(failure):
    sim = CacheSim().settled()
    sim.statuses = {"query": failure, "plain": failure}
    while sim.votes == {UP}:
        sim.run_until(sim.now + 0.1)
    assert sim.kinds[-3:] == ["query", "query", "plain"]
    assert set(sim.run(100).kinds) == {"plain"}
    assert sim.run(15, query=200, plain=200).kinds[:2] == ["plain", "query"]


def test_only_the_plain_get_counts_if_one_failure_decides():
    sim = CacheSim(settings={"fall": 1}).settled()
    assert sim.run(100, query=404).ever_voted() == {UP}


@pytest.mark.slow
@pytest.mark.parametrize("has_passed", [False, True])
@pytest.mark.parametrize("check", [HTTPS, API])
@pytest.mark.parametrize("refusal", [401, 403, 405])
def test_address_gets_one_refusal_in_eleven_minutes(refusal, check, has_passed):
    sim = CacheSim(30, check=check).settled() if has_passed else CacheSim(30, check=check)
    times = sim.run(2100, query=refusal).query_times
    assert len(times) >= 3
    assert min(gaps(times)) >= REFUSAL_GAP_S
    assert DOWN not in sim.ever_voted()
    assert not sim.schedule.probes[sim.pages[0]].website.budget.limiter_status(sim.now)


@pytest.mark.slow
@pytest.mark.parametrize("has_passed", [False, True])
@pytest.mark.parametrize("name_count", [1, 30])
def test_address_gets_two_bad_requests_in_eleven_minutes(name_count, has_passed):
    sim = CacheSim(name_count).settled() if has_passed else CacheSim(name_count)
    times = sim.run(2100, query=400).query_times
    assert len(times) >= 4
    assert min(map(sum, pairwise(gaps(times)))) >= REFUSAL_GAP_S
    assert DOWN not in sim.ever_voted()


def test_first_website_with_a_bad_request_does_not_hide_the_failure_of_the_others():
    sim = CacheSim(3)
    first_name = min(sim.pages, key=lambda page: sim.schedule.probes[page].due_at).host_header
    sim.query_by_name[first_name] = 400
    sim.run(200).run(15, query=502)
    down = [page for page in sim.pages if sim.schedule.probes[page].vote.value == DOWN]
    assert len(down) == 2


def test_restart_provokes_no_further_refusal():
    memory = WebsiteMemory({}, {})
    assert len(CacheSim(12, memory).settled().run(60, query=403).query_times) == 1
    assert not CacheSim(12, memory, query=403).run(600).query_times


def test_website_that_refuses_the_query_does_not_hide_the_failure_of_the_others():
    memory = WebsiteMemory({}, {})
    sim = CacheSim(3, memory)
    last_name = max(sim.pages, key=lambda page: sim.schedule.probes[page].due_at).host_header
    for sim in (sim, CacheSim(3, memory)):  # noqa: B020
        sim.query_by_name[last_name] = 403
        sim.run(30).run(15, query=502)
        down = [page for page in sim.pages if sim.schedule.probes[page].vote.value == DOWN]
        assert len(down) == 2


def test_new_refusal_does_not_end_the_failure_of_another_website():
    sim = CacheSim(2).settled()
    sim.query_by_name[FIRST_NAME] = 502
    sim.run(15).run(100, query=403)
    assert sim.schedule.probes[sim.pages[0]].vote.value == DOWN


@pytest.mark.parametrize(("check", "status"), [(HTTPS, 401), (API, 403), (API, 405)])
def test_status_that_the_plain_get_has_too_is_no_refusal(check, status):
    settings = {"usual_statuses": (status,)}
    sim = CacheSim(3, check=check, settings=settings, query=status, plain=status).run(40)
    assert set(sim.run(100).kinds) == {"query"}
    assert sim.run(15, query=502).votes == {DOWN}


@pytest.mark.parametrize("ban", [403, 429])
def test_short_ban_does_not_end_the_failure(ban):
    sim = CacheSim().settled().run(15, query=502)
    assert sim.run(8, query=ban, plain=ban).ever_voted() == {DOWN}
    assert sim.run(90, query=502, plain=200).ever_voted() == {DOWN}


def test_403_that_an_idle_connection_has_caused_is_no_refusal():
    sim = CacheSim().settled()
    sim.has_idle_connection = True
    assert sim.run(30, query=403, plain=403).kinds[:4] == ["query", "plain", "plain", "query"]


def test_failure_that_an_idle_connection_may_have_caused_is_retried_with_the_query():
    sim = CacheSim().settled()
    sim.has_idle_connection = True
    assert set(sim.run(15, query=502).kinds) == {"query"}
    assert sim.votes == {DOWN}


@pytest.mark.parametrize("check", [HTTP, HTTPS])
@pytest.mark.parametrize("failure", [502, HANG])
def test_learn_does_not_end_the_failure_of_one_server(check, failure):
    sim = CacheSim(check=check).settled().run(40, query=failure)
    assert UP not in sim.learn().run(90).ever_voted()
    assert sim.run(40, query=200).votes == {UP}


@pytest.mark.parametrize("failure", [500, HANG])
def test_learn_accepts_that_the_query_fails_on_all_servers(failure):
    sim = CacheSim().settled()
    assert sim.run(40, both=True, query=failure).votes == {DOWN}
    assert sim.learn().run(60).votes == {UP}


def test_move_to_https_does_not_end_the_failure():
    sim = CacheSim(check=HTTP).settled().run(15, query=502)
    sim.switch_to(e for server in sim.servers for e in expand_check(server, HTTPS))
    assert UP not in sim.run(60).ever_voted()


@pytest.mark.parametrize("failure", [502, HANG])
def test_cache_is_looked_for_only_if_all_servers_have_failed(failure):
    sim = CacheSim().settled()
    assert not sim.run(40, query=failure).schedule.report.diagnosis_queue
    assert len(sim.run(50, both=True, query=failure).schedule.report.diagnosis_queue) == 2
