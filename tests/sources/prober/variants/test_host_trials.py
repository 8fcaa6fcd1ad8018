"""A URL check also sends the published name, to the servers that pass with it."""

import pytest

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.checks.web.codec import CheckResponse
from dnslb.sources.prober.checks.web.http import HttpSuccess
from dnslb.sources.prober.refusals import REFUSAL_GAP_S
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from dnslb.sources.prober.scheduling.websites import WebsiteMemory
from tests.sources.prober.schedule_sim import ScheduleSim, monitor_list

A, B = "192.0.2.1", "192.0.2.2"
WWW = "www.example.org"
URL = {"port": 8080, "path": "/", "other_host": WWW}
FRONT_PAGE = {**URL, "port": 80, "kind": "website", "host_header": WWW, "interval_s": 10.0}
HEALTH_PATH = {**URL, "path": "/health"}
DEFAULT_PAGE = b"Content-Type: text/html\r\nContent-Length: 900\r\n\r\n<title>web</title>"
NAMED_PAGE = DEFAULT_PAGE.replace(b"web", b"shop")


def success_with(page, status=200):
    success = HttpSuccess(*PASS_RESULT)
    success.status, success.is_https, success.host = status, False, WWW
    success.response = CheckResponse(status, is_expected=True, raw_data=page)
    return success


class HostSim(ScheduleSim):
    """Two servers. ``plain`` and ``named`` have their statuses for the two requests."""

    def __init__(self, plain=(200, 200), named=(200, 200), memory=None, fields=URL):
        self.plain = dict(zip((A, B), plain, strict=True))
        self.named = dict(zip((A, B), named, strict=True))
        self.named_page = NAMED_PAGE
        self.named_duration_s = 0.01
        self.named_times = []
        """When server A got each named request."""
        self.memory = memory or WebsiteMemory({}, {})
        monitors = monitor_list(*(Monitor("http", host, **fields) for host in (A, B)))
        super().__init__(monitors, self._respond, accepts_connections=True, memory=self.memory)

    def _respond(self, request, now):
        is_named = request.host_header == WWW
        if is_named and request.host == A:
            self.named_times.append(now)
        status = (self.named if is_named else self.plain)[request.host]
        reason = status if isinstance(status, Reason) else Reason("status", status=status)
        failure = CheckResult(False, reason)
        success = success_with(self.named_page if is_named else DEFAULT_PAGE, status)
        is_expected = status == 200 or (status == 404 and request.kind == "website")
        return (
            success if is_expected else failure,
            self.named_duration_s if is_named else 0.01,
        )

    def votes_after(self, duration_s):
        self.run_until(self.now + duration_s)
        return list(self.schedule.report.votes)

    @property
    def reason(self):
        return str(next(iter(self.schedule.probes.values())).vote.reason)

    @property
    def was_ever_up(self):
        return any(votes[0] == UP for _, votes, _ in self.reports)


@pytest.mark.parametrize(
    ("plain", "named", "reason"),
    [
        (200, 502, f"HTTP 502 for {WWW}"),
        (200, Reason("certificate-expired"), f"the certificate has expired for {WWW}"),
        (404, 200, "HTTP 404"),
        (503, 503, "HTTP 503"),
        (404, 404, "HTTP 404"),
    ],
)
@pytest.mark.parametrize("failed_at", [10, 11])
def test_server_is_down_while_either_request_fails(plain, named, reason, failed_at):
    sim = HostSim()
    assert sim.votes_after(failed_at) == [UP, UP]
    sim.plain[A], sim.named[A] = plain, named
    assert sim.votes_after(2.5) == [DOWN, UP]
    sim.reports.clear()
    sim.votes_after(30)
    assert (sim.was_ever_up, sim.reason) == (False, reason)
    sim.plain[A] = sim.named[A] = 200
    assert sim.votes_after(2) == [UP, UP]
    sim.named[A] = 502
    assert sim.votes_after(2.5) == [DOWN, UP]


def test_alternating_adds_no_requests():
    sim = HostSim()
    sim.votes_after(100)
    assert all(len(times) <= 103 for times in sim.start_times_by_monitor.values())


@pytest.mark.slow
@pytest.mark.parametrize("status", [400, 403, 404, 421])
@pytest.mark.parametrize("other_status", [200, 403])
def test_port_that_rejects_the_name_stays_up_and_earns_no_ban(status, other_status):
    sim = HostSim(named=(status, other_status))
    assert sim.votes_after(2500) == [UP, UP]
    assert not any(DOWN in votes for _, votes, _ in sim.reports)
    first, second, third = sim.named_times
    assert third - second > second - first >= REFUSAL_GAP_S


def test_port_that_begins_to_reject_the_name_stays_up():
    sim = HostSim()
    sim.votes_after(10)
    sim.named[A] = 400
    sim.named_times.clear()
    assert sim.votes_after(600) == [UP, UP]
    assert len(sim.named_times) == 1
    assert not any(DOWN in votes for _, votes, _ in sim.reports)


@pytest.mark.parametrize("is_hardened_later", [False, True])
@pytest.mark.parametrize(
    ("fields", "page"),
    [(URL, DEFAULT_PAGE), (HEALTH_PATH, DEFAULT_PAGE), (HEALTH_PATH, NAMED_PAGE)],
    ids=["front page", "health path", "health path with a default host"],
)
def test_management_port_may_reject_unknown_hosts_with_503(fields, page, is_hardened_later):
    sim = HostSim(named=(200 if is_hardened_later else 503, 200), fields=fields)
    sim.named_page = page
    sim.votes_after(60)
    sim.named[A] = 503
    sim.votes_after(300)
    sim.named[B] = 503
    assert sim.votes_after(300) == [UP, UP]
    assert not any(DOWN in votes for _, votes, _ in sim.reports)


@pytest.mark.parametrize(
    ("port", "page", "vote"),
    [
        (80, DEFAULT_PAGE, DOWN),
        (8080, DEFAULT_PAGE.replace(b"text/html", b"application/json"), DOWN),
        (8080, DEFAULT_PAGE.replace(b"900", b"9000"), DOWN),
        (8080, b"Last-Modified: Fri, 01 Jan 2027 00:00:00 GMT\r\n" + DEFAULT_PAGE, DOWN),
        (8080, DEFAULT_PAGE.replace(b"900", b"917") + b"12:00:01", UP),
        (8080, DEFAULT_PAGE.removesuffix(b"<title>web</title>"), UP),
        (8080, b"Content-Ty", UP),
    ],
)
def test_name_counts_on_a_web_port_or_with_a_page_of_its_own(port, page, vote):
    sim = HostSim(fields={**URL, "port": port})
    sim.named_page = page
    sim.votes_after(10)
    sim.named[A] = 503
    assert sim.votes_after(30) == [vote, UP]


def test_restart_does_not_repeat_a_refused_trial():
    sim = HostSim(named=(403, 403))
    sim.votes_after(10)
    restarted = HostSim(named=(403, 403), memory=sim.memory)
    assert (restarted.votes_after(600), restarted.named_times) == ([UP, UP], [])


@pytest.mark.parametrize(("other_status", "vote"), [(200, DOWN), (502, UP)])
def test_error_in_a_trial_counts_only_if_another_server_has_passed(other_status, vote):
    assert HostSim(named=(502, other_status)).votes_after(5) == [vote, UP]


def test_name_that_is_nearly_too_slow_for_the_timeout_does_not_count():
    sim = HostSim()
    sim.named_duration_s = 0.9
    sim.votes_after(30)
    sim.named_duration_s = 5.0
    assert sim.votes_after(300) == [UP, UP]
    assert not any(DOWN in votes for _, votes, _ in sim.reports)


@pytest.mark.parametrize("fields", [URL, HEALTH_PATH])
def test_name_alone_decides_on_servers_that_know_no_other_host(fields):
    sim = HostSim(plain=(404, 404), fields=fields)
    assert sim.votes_after(10) == [UP, UP]
    assert not any(DOWN in votes for _, votes, _ in sim.reports)
    sim.named[A] = 404
    assert sim.votes_after(2) == [DOWN, UP]


@pytest.mark.parametrize(("plain", "named"), [(200, 502), (404, 200)])
def test_restart_does_not_publish_a_server_that_fails_one_request(plain, named):
    sim = HostSim()
    sim.votes_after(10)
    restarted = HostSim((plain, 200), (named, 200), sim.memory)
    assert (restarted.votes_after(10), restarted.was_ever_up) == ([DOWN, UP], False)


@pytest.mark.parametrize("fields", [URL, FRONT_PAGE], ids=["URL", "discovered port"])
def test_lost_front_page_fails_only_while_another_server_has_it(fields):
    sim = HostSim(fields=fields)
    sim.votes_after(40)
    sim.named[A] = 404
    assert sim.votes_after(40) == [DOWN, UP]
    sim.reports.clear()
    sim.votes_after(2 * REFUSAL_GAP_S)
    assert (sim.was_ever_up, "HTTP 404" in sim.reason) == (False, True)
    sim = HostSim(named=(404, 200), memory=sim.memory, fields=fields)
    assert (sim.votes_after(40), sim.was_ever_up) == ([DOWN, UP], False)
    sim.named[B] = 404
    assert sim.votes_after(90) == [UP, UP]
    assert not any(votes[1] == DOWN for _, votes, _ in sim.reports)


@pytest.mark.parametrize(
    ("fields", "first", "later"),
    [
        (URL, (200, 200), (404, 404)),
        (FRONT_PAGE, (200, 200), (404, 404)),
        (FRONT_PAGE, (404, 200), (404, 200)),
        ({**HEALTH_PATH, "port": 80}, (200, 200), (404, 200)),
    ],
    ids=["all URLs", "all discovered ports", "from the start", "health path"],
)
def test_404_that_may_be_intended_does_not_fail(fields, first, later):
    sim = HostSim(named=first, fields=fields)
    sim.votes_after(40)
    sim.named = dict(zip((A, B), later, strict=True))
    assert sim.votes_after(100) == [UP, UP]
    assert not any(DOWN in votes for _, votes, _ in sim.reports)


def test_name_that_all_servers_have_lost_goes_back_to_rare_trials():
    sim = HostSim()
    sim.votes_after(10)
    sim.named[A] = sim.named[B] = 404
    sim.votes_after(REFUSAL_GAP_S + 30)
    sim.named_times.clear()
    assert (sim.votes_after(600), sim.named_times) == ([UP, UP], [])


def test_front_page_of_a_discovered_port_counts_once_it_has_passed():
    sim = HostSim(named=(200, 400), fields=FRONT_PAGE)
    assert sim.votes_after(30) == [UP, UP]
    reasons = [probe.vote.reason for probe in sim.schedule.probes.values()]
    assert [reason and reason.kind for reason in reasons] == [None, "connect-only"]
    sim.named[A] = 502
    assert sim.votes_after(15) == [DOWN, UP]
