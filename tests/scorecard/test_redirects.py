"""Checks the model of websites that redirect."""

import pytest
import trio

from dnslb.model.balancers.auto_checks.responses import OK_RANGES
from dnslb.model.checks.monitor import Monitor
from tests.scorecard import redirects
from tests.scorecard.checks import CheckedServers
from tests.scorecard.world import Change

WEBSITE = Monitor("https", "192.0.2.1", 443, "/", 10, 10, "s1.example.org", OK_RANGES)


class Server:
    """One server, and one check of its website."""

    def __init__(self, nursery, redirect_count, state="up", limiter=""):
        self._servers = CheckedServers(0, None, limiter)
        arguments = self._servers, None, nursery, None, lambda: None
        self._checks = redirects.RedirectedChecks(redirect_count, *arguments)
        self.set_state(state)
        self.check = self._checks.start("website", WEBSITE, ())

    @property
    def request_count(self):
        return self._servers.requests.peak(1000)

    def set_state(self, state):
        self._servers.world.apply(Change(0, (1,), state))
        self._checks.on_change()


@pytest.fixture(autouse=True)
def turn_after_one_second(monkeypatch):
    monkeypatch.setattr(redirects, "_take_redirect_turn", lambda _: trio.current_time() + 1)
    with redirects.modelled_requests():
        yield


@pytest.mark.parametrize("redirect_count", [0, 1, 2])
@pytest.mark.parametrize(("state", "status"), [("up", 200), ("error", 502), ("503", 503)])
async def test_only_the_last_request_reaches_the_application(
    nursery, autojump_clock, redirect_count, state, status
):
    server = Server(nursery, redirect_count, state)
    await trio.sleep(5)
    assert server.check.result.http_status == status
    assert server.request_count == redirect_count + 1


async def test_wait_for_a_turn_is_reported_as_it_passes(nursery, autojump_clock):
    server = Server(nursery, 2)
    await trio.sleep(0.5)
    assert server.check.delayed_s == pytest.approx(0.5, abs=0.01)
    await trio.sleep(5)
    assert server.check.delayed_s == pytest.approx(2)


@pytest.mark.parametrize(("limiter", "status"), [("bucket-503", 200), ("ban", 403)])
async def test_limiter_counts_each_redirect(nursery, autojump_clock, monkeypatch, limiter, status):
    monkeypatch.setattr(redirects, "_take_redirect_turn", lambda _: None)
    server = Server(nursery, 2, limiter=limiter)
    await trio.sleep(5)
    assert server.check.result.http_status == status


async def test_loop_fails_the_check(nursery, autojump_clock):
    server = Server(nursery, 0, "loop")
    await trio.sleep(30)
    assert server.check.result.healthy is False
    assert "redirect" in str(server.check.result.reason)


async def test_refused_connection_sends_no_request(nursery, autojump_clock):
    server = Server(nursery, 1, "refused")
    await trio.sleep(5)
    assert (server.check.result.reason.kind, server.request_count) == ("refused", 0)


@pytest.mark.parametrize(("state", "is_connected"), [("hang", True), ("silent", False)])
async def test_waiting_request_continues_when_the_server_recovers(
    nursery, autojump_clock, state, is_connected
):
    server = Server(nursery, 1, state)
    await trio.sleep(2)
    assert (server.check.result, server.check.is_connected) == (None, is_connected)
    server.set_state("up")
    await trio.sleep(5)
    assert server.check.result.healthy
    assert server.request_count == 2


async def test_cancelled_check_follows_no_redirect(nursery, autojump_clock):
    server = Server(nursery, 2)
    await trio.sleep(0.5)
    server.check.cancel()
    await trio.sleep(5)
    assert (server.check.result, server.request_count) == (None, 1)
