"""A response that replaces the application's fails a server, unless it may be intended."""

import time
from email.utils import formatdate

import pytest

from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.codec import CheckResponse
from dnslb.sources.prober.checks.web.request_target import first_target
from dnslb.sources.prober.result import CheckResult
from dnslb.sources.prober.scheduling.peers import history
from dnslb.sources.prober.scheduling.websites import WebsiteMemory
from tests.sources.prober.schedule_sim import ScheduleSim

NAME, A, B = "www.example.org", "192.0.2.1", "192.0.2.2"
DAY_S = 86_400


def response(status: int, headers: str, body: str = "") -> CheckResponse:
    return CheckResponse(status, True, raw_data=f"{headers}\r\n\r\n{body}".encode())


def static_file(body: str, age_s: int = 30 * DAY_S) -> CheckResponse:
    """Return a file as nginx serves it."""
    modified = int(time.time()) - age_s
    date = formatdate(modified, usegmt=True)
    return response(200, f'Last-Modified: {date}\r\nETag: "{modified:x}-2a"', body)


def only_headers_of(file: CheckResponse) -> CheckResponse:
    head = file.raw_data.removesuffix(file.body_prefix)
    return file._replace(raw_data=head, received=b"HTTP/1.1 200 OK\r\n" + head)


PAGE = response(200, "Content-Type: text/html")
ERROR_FILE = static_file("<title>Site Maintenance</title>")
CONVERTED = static_file("<title>Our new shop</title>")
STOPPED = None


class Website:
    """Two servers with an auto-detected check, which has had these responses for a minute."""

    def __init__(self, first, second, *, status=200, memory=None, generation=0) -> None:
        self._responses = {A: first, B: second}
        servers = (template_endpoint(NAME, host, generation=generation) for host in (A, B))
        pages = tuple(expand_check(server, AutoCheck("http", 80, status))[0] for server in servers)
        monitors = MonitorList.of([LoadBalancer(NAME, pages)])
        self.sim = ScheduleSim(monitors, self._respond, memory=memory)
        self.initial_votes = self.serve(first, second)

    def _respond(self, monitor: Monitor, _now: float) -> tuple[CheckResult, float]:
        received = self._responses[monitor.host]
        if received is STOPPED:
            return CheckResult(False, Reason("refused")), 0.01
        result = http.evaluate_response(monitor, first_target(monitor), received, ())
        assert isinstance(result, CheckResult)
        return result, 0.01

    def serve(self, first, second, seconds: float = 60) -> list[int]:
        self._responses = {A: first, B: second}
        self.sim.run_until(self.sim.now + seconds)
        return list(self.sim.schedule.report.votes)


def test_error_page_with_status_200_fails_each_time_until_the_application_returns() -> None:
    website = Website(PAGE, PAGE)
    for _ in range(2):
        assert website.serve(ERROR_FILE, PAGE, 21) == [DOWN, UP]
        assert website.serve(PAGE, PAGE, 11) == [UP, UP]


def test_error_page_on_all_servers_fails_only_the_one_that_keeps_it() -> None:
    website = Website(PAGE, PAGE)
    website.serve(ERROR_FILE, ERROR_FILE)
    assert website.sim.schedule.counts.failed == 0
    assert website.serve(ERROR_FILE, PAGE) == [DOWN, UP]


def test_failure_outlasts_a_restart_but_not_learn() -> None:
    memory = WebsiteMemory({}, {})
    Website(PAGE, PAGE, memory=memory).serve(ERROR_FILE, PAGE)
    restarted = Website(ERROR_FILE, PAGE, memory=memory)
    assert next(votes for _, votes, is_complete in restarted.sim.reports if is_complete)[0] != UP
    assert restarted.initial_votes == [DOWN, UP]
    assert Website(ERROR_FILE, PAGE, memory=memory, generation=1).initial_votes == [UP, UP]
    restarted.serve(PAGE, PAGE)
    assert Website(ERROR_FILE, PAGE, memory=memory).initial_votes == [UP, UP]


def test_failure_of_the_other_server_is_no_recovery() -> None:
    memory = WebsiteMemory({}, {})
    website = Website(PAGE, PAGE, memory=memory)
    website.serve(ERROR_FILE, PAGE)
    assert website.serve(ERROR_FILE, STOPPED) == [DOWN, DOWN]
    restarted = Website(ERROR_FILE, STOPPED, memory=memory)
    assert restarted.initial_votes == [DOWN, DOWN]
    assert restarted.serve(ERROR_FILE, PAGE) == [DOWN, UP]


def test_error_page_that_all_servers_show_passes_when_the_other_server_fails() -> None:
    memory = WebsiteMemory({}, {})
    website = Website(PAGE, PAGE, memory=memory)
    website.serve(ERROR_FILE, PAGE)
    assert website.serve(ERROR_FILE, ERROR_FILE) == [UP, UP]
    assert website.serve(ERROR_FILE, STOPPED) == [UP, DOWN]
    assert Website(ERROR_FILE, STOPPED, memory=memory).initial_votes == [UP, DOWN]


def test_standby_that_has_always_apologized_passes() -> None:
    assert Website(ERROR_FILE, PAGE).initial_votes == [UP, UP]


@pytest.mark.parametrize("age_s", [5, 30 * DAY_S])
@pytest.mark.parametrize(("title", "vote"), [("Our new shop", UP), ("Back soon", DOWN)])
def test_only_an_error_page_fails_whatever_the_age_of_the_file(title, vote, age_s) -> None:
    page = response(200, "Content-Type: text/html", "<title>Shop</title>")
    file = static_file(f"<title>{title}</title>", age_s)
    assert Website(page, page).serve(file, page) == [vote, UP]


def test_converted_website_may_keep_a_word_of_the_applications_title() -> None:
    page = response(200, "Content-Type: text/html", "<title>Boiler maintenance</title>")
    file = static_file("<title>Home | Boiler Maintenance</title>")
    assert Website(page, page).serve(file, page) == [UP, UP]


@pytest.mark.parametrize("heading", ["<h1>Garden maintenance</h1>", "<p>Garden maintenance</p>"])
def test_converted_website_may_keep_a_word_of_the_applications_heading(heading) -> None:
    body = f"<title>Miller and Sons</title>{heading}"
    page = response(200, "Content-Type: text/html", body)
    website = Website(page, page)
    website.serve(only_headers_of(page), page)
    assert website.serve(static_file(body), page) == [UP, UP]


def test_word_that_the_application_no_longer_shows_marks_an_error_page() -> None:
    website = Website(response(200, "Content-Type: text/html", "<h1>Maintenance</h1>"), PAGE)
    website.serve(response(200, "Content-Type: text/html", "<h1>Shop</h1>"), PAGE)
    assert website.serve(ERROR_FILE, PAGE) == [DOWN, UP]


def test_converted_website_replaces_an_error_page() -> None:
    website = Website(PAGE, PAGE)
    assert website.serve(ERROR_FILE, PAGE) == [DOWN, UP]
    assert website.serve(CONVERTED, PAGE) == [UP, UP]


def test_file_whose_text_has_not_arrived_changes_nothing() -> None:
    website = Website(PAGE, PAGE)
    assert website.serve(only_headers_of(ERROR_FILE), PAGE) == [UP, UP]
    assert website.serve(ERROR_FILE, PAGE) == [DOWN, UP]
    assert website.serve(only_headers_of(ERROR_FILE), PAGE) == [DOWN, UP]


@pytest.mark.parametrize("initial", [ERROR_FILE, PAGE], ids=["static", "converted"])
def test_static_website_passes_when_its_maintenance_ends_first(initial, monkeypatch) -> None:
    monkeypatch.setattr(history, "STATIC_FILE_ALERT_S", 600)
    website = Website(initial, initial)
    website.serve(ERROR_FILE, ERROR_FILE, 660 if initial is PAGE else 60)
    website.serve(PAGE, PAGE)
    assert website.serve(ERROR_FILE, PAGE) == [UP, UP]


def test_stale_copy_passes() -> None:
    assert Website(PAGE, PAGE).serve(response(200, "X-Cache: STALE"), PAGE) == [UP, UP]


JSON_404 = response(404, "Content-Type: application/json", '{"detail": "Not Found"}')
HTML_404 = response(404, "Content-Type: text/html", "<h1>Not Found</h1>")
TRAEFIK_404 = response(404, "Content-Type: text/plain; charset=utf-8", "404 page not found\n")
NGINX_404 = response(404, "Content-Type: text/html", "<hr><center>nginx</center>")
CADDY_404 = response(404, "Server: Caddy\r\nContent-Length: 0")


@pytest.mark.parametrize("stock_page", [TRAEFIK_404, NGINX_404, CADDY_404])
@pytest.mark.parametrize("own_page", [JSON_404, HTML_404])
def test_proxy_that_has_lost_its_route_fails(own_page, stock_page) -> None:
    api = Website(own_page, own_page, status=404)
    assert api.serve(stock_page, own_page, 21) == [DOWN, UP]
    assert api.serve(own_page, own_page, 11) == [UP, UP]


@pytest.mark.parametrize(
    "phases",
    [
        pytest.param([(HTML_404, HTML_404), (JSON_404, HTML_404)], id="new error handler"),
        pytest.param([(TRAEFIK_404, TRAEFIK_404), (TRAEFIK_404, JSON_404)], id="application in Go"),
        pytest.param([(JSON_404, JSON_404), (PAGE, JSON_404)], id="new front page"),
        pytest.param([(NGINX_404, NGINX_404), (PAGE, PAGE), (NGINX_404, PAGE)], id="maintenance"),
    ],
)
def test_rollout_of_another_response_fails_no_server(phases) -> None:
    api = Website(*phases[0], status=404)
    for phase in phases[1:]:
        assert api.serve(*phase) == [UP, UP]
    assert api.sim.schedule.counts.failed == 0
