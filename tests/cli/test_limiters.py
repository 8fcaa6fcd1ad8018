"""``dnslb check`` and ``init`` slow down for a limiter, and do not blame the websites."""

from dataclasses import replace
from unittest.mock import AsyncMock

import pytest
import trio

from dnslb.cli.check import first_results
from dnslb.cli.check.endpoints import CHECK_S_MAX, check_endpoints_once
from dnslb.cli.init.dns_queries import ExistingRecords
from dnslb.cli.init.findings import findings_of
from dnslb.cli.init.probes import web_probe
from dnslb.cli.init.survey import SurveyedName, probe_names
from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.auto_checks.endpoints import template_endpoint
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.net.http.client import ClientResponse
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.one_off_budget import OneOffBudget
from tests.cli.init.sample_data import BIND_ZONE_LOCATION
from tests.scorecard.limiters import LIMITERS, Ban, TokenBucket
from tests.sources.prober.guarded_sim import result_of

ADDRESS, OTHER_ADDRESS = "192.0.2.1", "192.0.2.2"
NAMES = [f"s{number}.example.org" for number in range(30)]


class Server:
    """Responds in place of the network."""

    def __init__(self):
        self.limiter = None
        self.status_by_name = {}
        self.status_by_host = {}
        """What the other addresses return, which have no limiter."""
        self.delay_s_by_protocol = {}
        self.own_statuses = []
        """The names that are requested first always return these."""
        self.request_times = []

    async def respond(self, name):
        now = trio.current_time()
        self.request_times.append(now)
        is_admitted = self.limiter is None or self.limiter.admits(now)
        if self.own_statuses and name not in self.status_by_name:
            self.status_by_name[name] = self.own_statuses.pop()
        await trio.sleep(0.01 + len(self.request_times) * 1e-6)  # Responses keep their order.
        return self.status_by_name.get(name, 200) if is_admitted else self.limiter.status

    async def check_once(self, monitor, context):
        await context.pace()
        await trio.sleep(self.delay_s_by_protocol.get(monitor.protocol, 0))
        status = self.status_by_host.get(monitor.host) or await self.respond(monitor.host_header)
        return result_of(monitor, status)

    async def send_request(self, auto_check, host, address, path, headers):
        return ClientResponse(await self.respond(host), {}, b"")

    async def fetch_page(self, monitor, pace):
        await pace()
        return await self.respond(monitor.host_header), monitor.host_header.encode()


@pytest.fixture
def server(monkeypatch):
    server = Server()
    monkeypatch.setattr(first_results, "check_once", server.check_once)
    monkeypatch.setattr("dnslb.cli.check.http_diagnosis.check_once", server.check_once)
    monkeypatch.setattr(web_probe, "check_once", server.check_once)
    monkeypatch.setattr(web_probe.WebProber, "_send_request", server.send_request)
    monkeypatch.setattr(web_probe.WebProber, "_fetch_page", server.fetch_page)
    monkeypatch.setattr(web_probe.WebProber, "load_ca_certificates", AsyncMock())
    monkeypatch.setattr(TrustStore, "reload_cas", AsyncMock())
    return server


def load_balancers(path="/", addresses=(ADDRESS,)):
    check_sets = {
        name: checks_before_detection([template_endpoint(name, a, path) for a in addresses])
        for name in NAMES
    }
    return [LoadBalancer(name, checks.checks, visits=checks) for name, checks in check_sets.items()]


def surveyed_names():
    location = replace(BIND_ZONE_LOCATION, zone="example.org")
    return [SurveyedName(name, location, ExistingRecords((ADDRESS,)), 0) for name in NAMES[:8]]


async def test_check_is_not_paced_without_a_rejection(server, autojump_clock):
    summary = await check_endpoints_once(load_balancers())
    assert (summary.n_up, summary.notices) == (len(NAMES), ())
    assert set(server.request_times) == {0}


@pytest.mark.parametrize("limiter_name", LIMITERS)
async def test_check_reports_the_limiter_within_its_time_limit(
    server, autojump_clock, limiter_name
):
    server.limiter = LIMITERS[limiter_name]()
    summary = await check_endpoints_once(load_balancers())
    assert trio.current_time() <= CHECK_S_MAX
    assert summary.failures == ()
    (notice,) = summary.notices
    assert f"{ADDRESS} seems to have a rate limit" in notice.sentence
    assert f"HTTP {server.limiter.status}" in notice.sentence
    assert summary.n_up == summary.n_run < len(NAMES)
    assert sum(at > 0.1 for at in server.request_times) < 2 * CHECK_S_MAX


@pytest.mark.parametrize("failed_count", [1, len(NAMES)])
async def test_check_still_reports_websites_that_return_503(server, autojump_clock, failed_count):
    server.status_by_name = dict.fromkeys(NAMES[:failed_count], 503)
    summary = await check_endpoints_once(load_balancers())
    assert {failure.name for failure in summary.failures} == set(NAMES[:failed_count])
    assert (summary.n_run, summary.notices) == (len(NAMES), ())
    assert trio.current_time() < 7


@pytest.mark.parametrize("own_count", [1, 2, 3, 4, 8])
@pytest.mark.parametrize(
    "new_limiter",
    [
        pytest.param(lambda: Ban(403, requests_max=30, window_s=10, pause_s=10), id="ban"),
        pytest.param(lambda: TokenBucket(503, requests_per_s=5, burst=30), id="bucket"),
    ],
)
async def test_check_reports_a_limiter_whose_status_some_websites_return_too(
    server, autojump_clock, new_limiter, own_count
):
    server.limiter = new_limiter()
    server.own_statuses = [server.limiter.status] * own_count
    summary = await check_endpoints_once(load_balancers())
    assert summary.failures == ()
    (notice,) = summary.notices
    assert f"{ADDRESS} seems to have a rate limit" in notice.sentence


async def test_ban_is_noticed_after_many_responses_with_its_status(autojump_clock):
    budget = OneOffBudget(trio.CapacityLimiter(1))
    banned_until = 0

    async def send(status):
        async def request(pace):
            await pace()
            return 403 if trio.current_time() < banned_until else status

        return await budget.send(ADDRESS, request, int)

    assert [await send(status) for status in (200, *[403] * 40)] == [200, *[403] * 40]
    assert not budget.limiter_status(ADDRESS)
    assert trio.current_time() < 12, "only a few of them are repeated"
    banned_until = trio.current_time() + 10
    assert await send(200) == 200
    assert budget.limiter_status(ADDRESS) == 403


async def test_requests_that_waited_for_a_test_are_sent_after_it(autojump_clock):
    budget = OneOffBudget(trio.CapacityLimiter(10))
    may_respond = trio.Event()
    statuses = []

    async def send(status):
        async def request(_):
            if trio.current_time():
                await may_respond.wait()
            return status

        statuses.append(await budget.send(ADDRESS, request, int))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(send, 403)
        await trio.sleep(5)
        for _ in range(3):
            nursery.start_soon(send, 200)
        await trio.sleep(1)
        may_respond.set()
        for _ in range(100):  # No time would pass while the tasks keep waking each other.
            await trio.lowlevel.checkpoint()
        nursery.cancel_scope.cancel()
    assert statuses == [403, 200, 200, 200]


@pytest.mark.parametrize("status", [403, 429])
async def test_check_does_not_pass_an_address_that_rejects_every_request(
    server, autojump_clock, status
):
    server.status_by_name = dict.fromkeys(NAMES, status)
    summary = await check_endpoints_once(load_balancers())
    assert (summary.n_up, summary.failures) == (0, ())
    (notice,) = summary.notices
    assert f"rejected every request with HTTP {status}" in notice.sentence


async def test_check_still_reports_a_path_that_is_forbidden_everywhere(server, autojump_clock):
    server.status_by_name = dict.fromkeys(NAMES, 403)
    summary = await check_endpoints_once(load_balancers(path="/health"))
    assert {failure.name for failure in summary.failures} == set(NAMES)


async def test_init_learns_a_403_that_outlasts_the_quiet_period(server, autojump_clock):
    server.status_by_name = dict.fromkeys(NAMES, 403)
    surveys = await probe_names(surveyed_names())
    assert {(s.web.auto_check.status, s.web.limiters) for s in surveys} == {(403, ())}


@pytest.mark.parametrize("limiter_name", ["window", "ban"])
async def test_check_reports_the_failures_that_it_saw_before_a_limiter_closed(
    server, autojump_clock, limiter_name
):
    server.limiter = LIMITERS[limiter_name]()
    server.status_by_name = dict.fromkeys(NAMES, 500)
    server.delay_s_by_protocol["http"] = 0.005
    summary = await check_endpoints_once(load_balancers())
    assert len(summary.failures) == {"window": 20, "ban": 2}[limiter_name]
    assert all("https 500" in failure.sentence for failure in summary.failures)


async def test_limiter_is_not_named_after_the_error_that_preceded_its_ban(server, autojump_clock):
    server.limiter = LIMITERS["ban"]()
    server.status_by_name = dict.fromkeys(NAMES, 503)
    summary = await check_endpoints_once(load_balancers())
    (notice,) = summary.notices
    assert "HTTP 403" in notice.sentence


async def test_check_does_not_blame_a_server_that_it_has_skipped(server, autojump_clock):
    server.status_by_name = dict.fromkeys(NAMES, 429)
    server.status_by_host[OTHER_ADDRESS] = 502
    summary = await check_endpoints_once(load_balancers(addresses=(ADDRESS, OTHER_ADDRESS)))
    failures = {(failure.endpoint, failure.sentence) for failure in summary.failures}
    assert failures == {(OTHER_ADDRESS, "https 502, http 502")}


async def test_check_passes_a_single_website_that_returns_429(server, autojump_clock):
    server.status_by_name = {NAMES[0]: 429}
    summary = await check_endpoints_once(load_balancers()[:1])
    assert (summary.n_up, summary.notices) == (1, ())


async def test_init_waits_for_the_end_of_an_earlier_ban(server, autojump_clock):
    """The operator has just run ``dnslb check``."""
    server.limiter = LIMITERS["ban"]()
    assert [server.limiter.admits(0) for _ in range(3)] == [True, True, False]
    surveys = await probe_names(surveyed_names())
    assert {survey.web.auto_check.status for survey in surveys} == {200}


@pytest.mark.slow
@pytest.mark.parametrize("limiter_name", LIMITERS)
async def test_init_detects_every_website_behind_a_limiter(server, autojump_clock, limiter_name):
    server.limiter = LIMITERS[limiter_name]()
    surveys = await probe_names(surveyed_names())
    for survey in surveys:
        assert (survey.web.auto_check.protocol, survey.web.auto_check.status) == ("https", 200)
        assert findings_of(survey)[0].level == ""
    assert any("seems to have a rate limit" in f.text for s in surveys for f in findings_of(s))
    last_times = server.request_times[-20:]
    assert last_times[-1] - last_times[0] > 10
