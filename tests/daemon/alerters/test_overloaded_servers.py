"""The real check schedule, against servers that all reject a share of their requests."""

import random

import pytest

from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.daemon.alerters.unstable_servers import UPDATE_INTERVAL_S, UnstableServerAlerter
from dnslb.model.balancers.auto_checks import template_endpoint
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, timed_out
from tests.decide.controller_sim import make_balancer
from tests.decide.interruptions import A, B, healthy_sim
from tests.sources.prober.schedule_sim import ScheduleSim

NAMES = [f"n{number}.example.org" for number in range(6)]
BAD_GATEWAY = CheckResult(False, Reason("status", status=502))


class Installation:
    def __init__(self):
        lbs = (make_balancer(name, *(template_endpoint(name, a) for a in (A, B))) for name in NAMES)
        self.sim = healthy_sim(*lbs)
        self.random = random.Random(1)
        self.rate_by_host = {}
        self.failure = BAD_GATEWAY
        self.checks = ScheduleSim(self.sim.settings.monitors, self.respond)
        self.alerts = ActiveAlerts(lambda: self.sim.now.wall, lambda: None)
        self.alerter = UnstableServerAlerter(self.alerts, "a1")
        self.run(360, {})

    def respond(self, monitor, _now):
        fails = self.random.random() < self.rate_by_host.get(monitor.host, 0)
        return self.failure if fails else PASS_RESULT, 0.001

    @property
    def unstable(self):
        attention = self.alerts.merge_into(self.sim.status).attention
        return [alert for alert in attention if alert.kind == "unstable"]

    @property
    def pages(self):
        return [alert for alert in self.unstable if alert.severity == "critical"]

    def run(self, seconds, rate_by_host):
        """Return whether there was a page at any time."""
        self.rate_by_host = rate_by_host
        has_paged = False
        for _ in range(round(seconds / UPDATE_INTERVAL_S)):
            self.checks.run_until(self.checks.now + UPDATE_INTERVAL_S)
            list(self.alerter.update(self.sim.status, self.sim.settings, self.checks.schedule))
            has_paged |= bool(self.pages)
        return has_paged


def test_errors_on_all_servers_page_until_they_stop():
    installation = Installation()
    assert installation.run(360, {A: 0.2, B: 0.2})
    assert [page.subject for page in installation.pages] == NAMES
    assert "Overload is a likely cause" in installation.pages[0].sentence
    warnings = [alert for alert in installation.unstable if alert.severity == "warning"]
    assert {cause.subject for alert in warnings for cause in alert.facts.causes} == set(NAMES)
    installation.run(360, {})
    assert not installation.pages


@pytest.mark.parametrize("rate_by_host", [{A: 0.3}, {A: 0.02, B: 0.02}], ids=["one server", "rare"])
def test_other_errors_do_not_page(rate_by_host):
    assert not Installation().run(1800, rate_by_host)


def test_timeouts_do_not_page_because_the_agent_may_be_losing_packets():
    installation = Installation()
    installation.failure = timed_out(10)
    assert not installation.run(600, {A: 0.2, B: 0.2})


def test_outages_of_a_shared_database_do_not_count():
    installation = Installation()
    for _ in range(2):
        assert not installation.run(20, {A: 1, B: 1})
        assert not installation.run(60, {})
