"""A server fails if it shows a sign of failure while another server of the name does not."""

import math

import pytest

from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.checks.service_base import TlsPass
from dnslb.sources.prober.result import PASS_RESULT, REFUSED, CheckResult
from tests.sources.prober.schedule_sim import ScheduleSim

A, B, C = "192.0.2.1", "192.0.2.2", "2001:db8::3"


class MailServers:
    """Servers with ``imaps://`` checks, whose certificates expire at the given times."""

    def __init__(self, expiry_by_host: dict[str, float], *, shares_name: bool = True) -> None:
        self.expiry_by_host = expiry_by_host
        self.stopped: set[str] = set()
        specs = [
            EndpointSpec(Monitor("tcp", host, 993, service="imaps", interval_s=10), host)
            for host in expiry_by_host
        ]
        lbs = [LoadBalancer("mail.example.org", tuple(specs))]
        if not shares_name:
            lbs = [LoadBalancer(f"m{n}.example.org", (spec,)) for n, spec in enumerate(specs)]
        self.sim = ScheduleSim(MonitorList.of(lbs), self._respond)

    def _respond(self, monitor: Monitor, now: float) -> tuple[CheckResult, float]:
        if monitor.host in self.stopped:
            return CheckResult(False, REFUSED), 0.01
        success = TlsPass(*PASS_RESULT)
        success.has_expired = now >= self.expiry_by_host[monitor.host]
        return success, 0.01

    def votes_at(self, at: float) -> list[int]:
        self.sim.run_until(at)
        return list(self.sim.schedule.report.votes)


def test_expired_certificate_fails_within_two_intervals_until_it_is_renewed() -> None:
    servers = MailServers({A: 30, B: math.inf})
    assert servers.votes_at(29) == [UP, UP]
    assert servers.votes_at(51) == [DOWN, UP]
    reason = servers.sim.schedule.report.reasons[0]
    assert str(reason) == "the certificate has expired, but another server's has not"
    servers.expiry_by_host[A] = math.inf
    assert servers.votes_at(62) == [UP, UP]


@pytest.mark.parametrize("expires_at", [30, 33, 36, 39])
def test_shared_certificate_that_expires_fails_no_server_even_briefly(expires_at: float) -> None:
    servers = MailServers({A: expires_at, B: expires_at})
    assert servers.votes_at(100) == [UP, UP]
    assert servers.sim.schedule.counts.failed == 0


@pytest.mark.parametrize("expired_host", [A, B])
def test_first_complete_report_has_the_failure_in_either_order(expired_host: str) -> None:
    servers = MailServers({A: math.inf, B: math.inf} | {expired_host: -1})
    servers.votes_at(5)
    votes = next(votes for _, votes, is_complete in servers.sim.reports if is_complete)
    assert [vote == UP for vote in votes] == [host != expired_host for host in (A, B)]


def test_server_returns_when_the_only_better_one_fails() -> None:
    servers = MailServers({A: -1, B: math.inf})
    assert servers.votes_at(20) == [DOWN, UP]
    servers.stopped.add(B)
    assert servers.votes_at(45) == [UP, DOWN]


def test_expired_certificate_counts_only_while_the_name_is_not_proxied() -> None:
    servers = MailServers({A: -1, B: math.inf})
    servers.sim.is_proxied = True
    assert servers.votes_at(60) == [UP, UP]
    servers.sim.is_proxied = False
    assert servers.votes_at(90) == [DOWN, UP]


def test_server_of_another_name_is_no_peer() -> None:
    assert MailServers({A: -1, B: math.inf}, shares_name=False).votes_at(60) == [UP, UP]


def test_ipv4_outdoes_ipv6_but_not_the_reverse() -> None:
    assert MailServers({A: -1, C: math.inf}).votes_at(60) == [UP, UP]
    assert MailServers({A: math.inf, C: -1}).votes_at(60) == [UP, DOWN]
