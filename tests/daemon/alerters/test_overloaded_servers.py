"""The real check schedule, against servers that all reject a share of their requests."""

import random
from dataclasses import replace

import pytest

from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.daemon.alerters.reported_errors import ReportedErrors
from dnslb.daemon.alerters.unstable_servers import UPDATE_INTERVAL_S, UnstableServerAlerter
from dnslb.model.balancers.auto_checks.endpoints import template_endpoint
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.votes.health import UP, Report
from dnslb.model.votes.server_errors import WINDOW_S, ErrorCount
from dnslb.sources.prober.error_counts import ErrorCounter
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, timed_out
from dnslb.sources.receiver.codec import WireMonitors, encode_statuses, parse_monitors
from tests.decide.controller_sim import make_balancer
from tests.decide.interruptions import A, B, healthy_sim
from tests.sources.prober.schedule_sim import ScheduleSim

pytestmark = pytest.mark.slow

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
        self.alerter = UnstableServerAlerter(self.alerts, "a1", ReportedErrors(float))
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

    def update(self):
        list(self.alerter.update(self.sim.status, self.sim.settings, self.checks.schedule))

    def run(self, seconds, rate_by_host):
        """Return whether there was a page at any time."""
        self.rate_by_host = rate_by_host
        has_paged = False
        for _ in range(round(seconds / UPDATE_INTERVAL_S)):
            self.checks.run_until(self.checks.now + UPDATE_INTERVAL_S)
            self.update()
            has_paged |= bool(self.pages)
        return has_paged


class AgentlessInstallation(Installation):
    """Standalone agents post the counts of one schedule, or no errors unless they are affected."""

    def __init__(self, affected, *, go_agents=(), silent=()):
        super().__init__()
        self.affected, self.go_agents, self.silent = affected, go_agents, silent
        self.settings = replace(self.sim.settings, agents=("a1", "a2", "a3"))
        self.errors = ReportedErrors(lambda: self.checks.now)
        self.alerter = UnstableServerAlerter(self.alerts, "one", self.errors)
        self.counter = ErrorCounter()
        self.wire = WireMonitors(self.settings.monitors)
        self.update = self.post_and_update

    def post_and_update(self):
        now = self.checks.now
        counts = self.counter.counts_by_index(self.checks.schedule, now)
        for agent in sorted(set(self.settings.agents).difference(self.silent)):
            is_rich = agent not in self.go_agents
            list_body = self.wire.rich_body if is_rich else self.wire.legacy_body
            fetched = parse_monitors(list_body, is_rich=is_rich, interval_s=1)
            votes = bytes([UP] * len(fetched.monitors))
            own_counts = counts if agent in self.affected else {}
            body = encode_statuses(fetched, votes, {}, error_counts=own_counts)
            match = self.wire.match(body, is_rich=is_rich)
            report = Report(agent, self.wire.monitors, match.votes, now, now)
            self.errors.add_report(replace(report, error_counts=match.error_counts))
        list(self.alerter.update(self.sim.status, self.settings, None))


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


@pytest.mark.parametrize(
    ("affected", "others", "pages"),
    [
        (["a2", "a3"], {}, True),
        (["a2", "a3"], {"silent": ["a1"]}, True),
        (["a2"], {"go_agents": ["a1", "a3"]}, True),
        (["a2"], {}, False),
        (["a2"], {"silent": ["a1", "a3"]}, False),
        (["a2"], {"go_agents": ["a1"]}, False),
    ],
)
def test_instance_without_an_agent_needs_a_majority_of_those_that_count(affected, others, pages):
    installation = AgentlessInstallation(affected, **others)
    assert installation.run(360, {A: 0.2, B: 0.2}) == pages
    assert all("by agent a2 got HTTP 5xx" in page.sentence for page in installation.pages)
    installation.run(360, {})
    assert not installation.pages


def test_counts_of_agents_that_stop_reporting_expire():
    installation = AgentlessInstallation(["a1", "a2"])
    assert installation.run(360, {A: 0.2, B: 0.2})
    installation.silent = ["a1", "a2"]
    installation.run(installation.settings.report_max_age_s + UPDATE_INTERVAL_S, {})
    assert not installation.pages


def test_reported_errors_of_planned_work_do_not_count_afterwards():
    settings = Installation().sim.settings
    agent, monitor, now = settings.agents[0], settings.monitors.monitors[0], 0.0
    errors = ReportedErrors(lambda: now)

    def count(reported, *, is_planned=False):
        votes, counts = bytes(len(settings.monitors)), {0: ErrorCount(reported, 100)}
        errors.add_report(Report(agent, settings.monitors, votes, now, now, error_counts=counts))
        return errors.by_agent(settings, lambda _: is_planned)[agent][monitor].errors

    assert [count(2), count(9, is_planned=True), count(9), count(12)] == [2, 2, 2, 5]
    now += WINDOW_S
    assert count(12) == 12
