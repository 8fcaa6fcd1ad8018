"""The real check schedule, against servers that fail a share of their requests."""

import random
from dataclasses import replace

import pytest

from dnslb.control.metrics.alerts import unstable_series
from dnslb.control.why import why_message
from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.daemon.alerters.reported_errors import ReportedErrors
from dnslb.daemon.alerters.unstable_servers import UPDATE_INTERVAL_S, UnstableServerAlerter
from dnslb.sources.prober.result import PASS_RESULT, timed_out
from tests.decide.controller_sim import make_balancer, make_endpoint
from tests.decide.interruptions import A, B, healthy_sim
from tests.sources.prober.schedule_sim import ScheduleSim

FIRST_NAME = "n0.example.org"


def page_check(address, number, interval_s):
    endpoint = make_endpoint(f"http://{address}:80/{number}")
    return replace(endpoint, monitor=replace(endpoint.monitor, interval_s=interval_s))


class Installation:
    """Names on the servers A and B, which stay in DNS."""

    def __init__(self, name_count=1, interval_s=10.0, server_names=()):
        lbs = (
            make_balancer(f"n{n}.example.org", *(page_check(a, n, interval_s) for a in (A, B)))
            for n in range(name_count)
        )
        self.sim = healthy_sim(*(replace(lb, server_names=server_names) for lb in lbs))
        self.random = random.Random(1)
        self.error_rate = 0.0
        self.broken_path = None
        self.checks = ScheduleSim(self.sim.settings.monitors, self.respond)
        self.alerts = ActiveAlerts(lambda: self.sim.now.wall, lambda: None)
        self.alerter = UnstableServerAlerter(self.alerts, "a1", ReportedErrors(float))
        self.run(360, error_rate=0)

    def respond(self, monitor, _now):
        is_broken = monitor.host == A and self.broken_path in (None, monitor.path)
        fails = is_broken and self.random.random() < self.error_rate
        return timed_out(1) if fails else PASS_RESULT, 0.001

    @property
    def status(self):
        return self.alerts.merge_into(self.sim.status)

    @property
    def warnings(self):
        return [alert for alert in self.status.attention if alert.kind == "unstable"]

    def run(self, seconds, error_rate):
        """Return the servers that had a warning at any time."""
        self.error_rate = error_rate
        servers = set()
        for _ in range(round(seconds / UPDATE_INTERVAL_S)):
            self.checks.run_until(self.checks.now + UPDATE_INTERVAL_S)
            list(self.alerter.update(self.sim.status, self.sim.settings, self.checks.schedule))
            servers.update(alert.subject for alert in self.warnings)
        return servers


SIZES = [(1, 1.0), (1, 10.0), (10, 10.0), pytest.param(80, 80.0, marks=pytest.mark.slow)]


@pytest.mark.slow
@pytest.mark.parametrize(("name_count", "interval_s"), SIZES)
def test_30_percent_of_errors_give_one_warning_within_six_minutes(name_count, interval_s):
    installation = Installation(name_count, interval_s)
    assert installation.run(360, error_rate=0.3) == {A}
    (warning,) = installation.warnings
    assert "http checks by agent a1 failed" in warning.sentence
    assert warning.next.endswith(f"dnslbctl drain {A} --reason unstable")
    status = installation.status
    why = why_message(status, status.loadbalancers[warning.facts.name], status.at)
    assert warning.sentence in why["notes"]
    assert unstable_series(status.attention) == {("warning", A): 1}


@pytest.mark.slow
@pytest.mark.parametrize(("name_count", "interval_s"), SIZES)
def test_2_percent_of_errors_and_two_reboots_give_no_warning(name_count, interval_s):
    installation = Installation(name_count, interval_s)
    for _ in range(2):
        assert installation.run(90, error_rate=1) == set()
        assert installation.run(90, error_rate=0) == set()
    assert installation.run(900, error_rate=0.02) == set()


def test_working_names_do_not_hide_a_broken_one():
    installation = Installation(10)
    installation.broken_path = "/0"
    assert installation.run(360, error_rate=0.3) == {A}
    assert installation.warnings[0].facts.affected_names == (FIRST_NAME,)


def test_retries_are_not_counted():
    installation = Installation()
    installation.run(5, error_rate=0)
    installation.run(100, error_rate=1)
    monitor = page_check(A, 0, 10.0).monitor
    assert installation.checks.schedule.recent_checks(monitor, 36) == (36, 10, 1, 0, 0)


def test_warning_ends_after_the_errors():
    installation = Installation()
    assert installation.run(360, error_rate=0.3) == {A}
    installation.run(360, error_rate=0)
    assert installation.warnings == []


def test_drained_server_has_no_warning_and_starts_afresh():
    installation = Installation()
    assert installation.run(360, error_rate=0.3) == {A}
    assert installation.sim.command("drain", A).ok
    assert installation.run(360, error_rate=0.3) == set()
    assert installation.sim.command("clear", A).ok
    installation.sim.wait(10)
    assert installation.run(60, error_rate=0) == set()


@pytest.mark.slow
@pytest.mark.parametrize("failing", [[A], [A, B]])
def test_votes_give_one_warning_per_server_which_a_page_covers(failing):
    installation = Installation(3)
    for vote in ["down", "up"] * 4:
        installation.sim.vote_all(dict.fromkeys(failing, vote))
        installation.sim.wait(20)
    installation.run(5, error_rate=0)
    warnings = [alert for alert in installation.warnings if alert.severity == "warning"]
    assert [alert.subject for alert in warnings] == failing
    assert "a majority of the agents has voted it down 4 times" in warnings[0].sentence
    assert warnings[0].part_of == (FIRST_NAME if B in failing else None)


def test_warning_suggests_a_drain_of_the_whole_named_server():
    installation = Installation(server_names=((A, "web1"),))
    assert installation.run(360, error_rate=0.3) == {A}
    (warning,) = installation.warnings
    assert warning.sentence.startswith(f"web1 ({A}) is unstable")
    assert warning.next.endswith("dnslbctl drain web1 --reason unstable")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("other", "failure_count", "suggests_drain"),
    [(B, 1, True), (B, 2, False), ("2001:db8::1", 2, True)],
)
def test_drain_is_not_suggested_once_another_server_flaps(other, failure_count, suggests_drain):
    sim = healthy_sim(make_balancer(FIRST_NAME, A, B, "2001:db8::1"))
    for address in [other] * failure_count + [A] * 4:
        for vote in ("down", "up"):
            sim.vote_all({address: vote})
            sim.wait(8)
    alerts = ActiveAlerts(lambda: sim.now.wall, lambda: None)
    list(
        UnstableServerAlerter(alerts, "a1", ReportedErrors(float)).update(
            sim.status, sim.settings, None
        )
    )
    (warning,) = (a for a in alerts.merge_into(sim.status).attention if a.kind == "unstable")
    assert ("dnslbctl drain" in warning.next) == suggests_drain


def test_errors_during_maintenance_raise_no_warning_afterwards():
    installation = Installation()
    sim = installation.sim
    assert sim.command("maintenance", "n0.example.org", expires_wall=sim.now.wall + 5).ok
    assert installation.run(360, error_rate=0.3) == set()
    sim.wait(10)
    assert installation.run(60, error_rate=0) == set()
