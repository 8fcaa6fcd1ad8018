"""Checks the models of the limiters, and how health checks meet them."""

import pytest
import trio

from dnslb.model.balancers.auto_checks.responses import OK_RANGES
from dnslb.model.checks.monitor import Monitor
from tests.generated.network import MEMBER
from tests.scorecard.checks import CheckedServers, ModelledChecks
from tests.scorecard.limiters import LIMITERS
from tests.scorecard.request_log import RequestLog
from tests.scorecard.world import Change

WEB1, WEB2 = "192.0.2.1", "192.0.2.2"
WEBSITE = Monitor("https", WEB1, 443, "/", 10, 10, "s1.example.org", OK_RANGES, kind="website")
PORT = Monitor("tcp", WEB1, 443, kind="port")


def admitted_count(limiter, count, *, since=0, gap_s=0):
    return sum(limiter.admits(since + index * gap_s) for index in range(count))


@pytest.mark.parametrize(
    ("name", "burst"), [("bucket-503", 11), ("bucket-429", 6), ("window", 20), ("ban", 2)]
)
def test_limiter_admits_only_its_burst_at_once(name, burst):
    assert admitted_count(LIMITERS[name](), 50) == burst


@pytest.mark.parametrize("name", LIMITERS)
def test_every_limiter_admits_fewer_than_two_requests_a_second(name):
    assert admitted_count(LIMITERS[name](), 500, gap_s=0.51) == 500


@pytest.mark.parametrize(("name", "requests_per_s"), [("bucket-503", 5), ("bucket-429", 2)])
def test_bucket_refills_although_requests_are_rejected(name, requests_per_s):
    bucket = LIMITERS[name]()
    admitted_count(bucket, 50)
    assert admitted_count(bucket, 160, since=1 / 16, gap_s=1 / 16) == 10 * requests_per_s


def test_rejected_requests_keep_the_window_closed():
    window = LIMITERS["window"]()
    assert admitted_count(window, 240, gap_s=0.25) == 20
    assert not window.admits(64)
    assert window.admits(66)


def test_ban_ends_only_after_a_pause():
    ban = LIMITERS["ban"]()
    admitted_count(ban, 3)
    assert admitted_count(ban, 10, since=9, gap_s=9) == 0
    assert ban.admits(100)


def test_each_member_has_its_own_limit_at_each_address():
    servers = CheckedServers(0, None, "ban")
    assert [servers.receive("m1", WEB1, 0) for _ in range(3)] == [None, None, 403]
    assert servers.receive("m2", WEB1, 0) is None
    assert servers.receive("m1", WEB2, 0) is None


def test_peak_is_that_of_one_member_and_one_address():
    log = RequestLog()
    assert log.peak(1) == 0
    for at in (0.5, 1.25, 1.5, 10.5, 9):
        log.add("m1", WEB1, at)
    log.add("m2", WEB1, 1.25)
    log.add("m1", WEB2, 1.25)
    assert (log.peak(1), log.peak(10)) == (2, 4)


@pytest.fixture
async def open_checks(nursery):
    def open_checks(servers):
        token = MEMBER.set("m1")
        checks = ModelledChecks(servers, None, nursery, None, lambda: None)
        MEMBER.reset(token)
        return checks

    return open_checks


def set_state(servers, checks, state):
    servers.world.apply(Change(0, (1,), state))
    checks.on_change()


@pytest.mark.parametrize(
    ("name", "status", "is_healthy"),
    [("bucket-503", 503, False), ("window", 429, True), ("ban", 403, False)],
)
async def test_rejection_hides_a_hung_application(
    open_checks, autojump_clock, name, status, is_healthy
):
    servers = CheckedServers(0, None, name)
    checks = open_checks(servers)
    set_state(servers, checks, "hang")
    first, *_, last = (checks.start(key, WEBSITE, ()).result for key in range(30))
    assert first is None
    assert last.healthy == is_healthy
    assert (last.status if is_healthy else last.reason.status) == status


async def test_port_checks_are_neither_counted_nor_rejected(open_checks, autojump_clock):
    servers = CheckedServers(0, None, "ban")
    checks = open_checks(servers)
    assert all(checks.start(key, PORT, ()).healthy for key in range(30))
    assert checks.start("website", WEBSITE, ()).result.status == 200
    assert servers.requests.peak(10) == 1


@pytest.mark.parametrize("state", ["hang", "silent"])
@pytest.mark.parametrize("name", ["", "ban"])
async def test_request_that_waits_for_its_server_counts_once(
    open_checks, autojump_clock, name, state
):
    servers = CheckedServers(0, None, name)
    checks = open_checks(servers)
    set_state(servers, checks, state)
    request = checks.start("website", WEBSITE, ())
    await trio.sleep(2)
    set_state(servers, checks, "up")
    checks.on_change()
    await trio.sleep(2)
    assert request.result.healthy
    assert servers.requests.peak(10) == 1
