"""Which notes on HTTP responses raise a warning."""

import pytest

from dnslb.daemon.alerters.drained_checks import is_check_drained
from dnslb.daemon.alerters.shallow_http_check_alerts import ResponseOriginAlerter
from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.auto_checks.endpoints import template_endpoint
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.checks.response_origin import STATIC_FILE_ALERT_S, OriginNote
from dnslb.model.state.notified_incidents import OpenAlert
from dnslb.model.votes.health import DOWN, UP, Report
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.providers.alert_recorder import AlertRecorder

MONITORS = MonitorList((Monitor("http", "192.0.2.1", 80, "/", host_header="example.org"),), (0,))


class FakeAlerts(dict[str, str]):
    def __init__(self) -> None:
        self._subjects: dict[str, str] = {}

    def put(self, severity: str, kind: str, subject: str, sentence: str, next_step: str) -> None:
        assert severity == ("warning" if kind.startswith("response-") else "info")
        self[kind] = sentence
        self._subjects[kind] = subject

    def in_open_incidents(self, kind: str) -> dict[str, OpenAlert]:
        return {}

    def clear(self, kind: str, subject: str) -> None:
        if self._subjects.get(kind) == subject:
            self.pop(kind, None)


def make_report(agent: str, note: OriginNote | None, vote: int = UP) -> Report:
    return Report(agent, MONITORS, bytes([vote]), 0.0, 0.0, origins={0: note} if note else {})


@pytest.mark.parametrize(
    ("note", "alert_kinds"),
    [
        ("stale", ["response-stale"]),
        ("became-file", ["response-static"]),
        ("file", ["check-static"]),
        ("cache", ["check-cached"]),
        ("proxy", ["check-proxy"]),
        ("redirect", ["check-proxy"]),
    ],
)
def test_signs_of_a_failed_application_are_warnings_and_other_signs_are_info(
    note: OriginNote, alert_kinds: list[str]
) -> None:
    alerts = FakeAlerts()
    ResponseOriginAlerter(alerts).add_report(make_report("a", note), ["a"])
    assert list(alerts) == alert_kinds
    assert all("http://example.org/ at 192.0.2.1" in text for text in alerts.values())


@pytest.mark.parametrize(
    ("last_report", "agents"),
    [
        (make_report("a", None), "ab"),
        (make_report("a", "stale", DOWN), "ab"),
        (make_report("b", None), "b"),
    ],
    ids=["recovered", "check-fails", "agent-removed"],
)
def test_warning_lasts_while_an_agent_reports_it(last_report: Report, agents: str) -> None:
    fake_alerts = FakeAlerts()
    origin_alerts = ResponseOriginAlerter(fake_alerts)
    origin_alerts.add_report(make_report("a", "stale"), "ab")
    origin_alerts.add_report(make_report("b", None), "ab")
    assert list(fake_alerts) == ["response-stale"]
    origin_alerts.add_report(last_report, agents)
    assert not fake_alerts


def test_no_alert_for_a_site_whose_options_check_is_not_passing_yet() -> None:
    template = template_endpoint("example.org", "192.0.2.1")
    lb = LoadBalancer("example.org", (template,), visits=checks_before_detection([template], "/"))
    alerts = FakeAlerts()
    ResponseOriginAlerter(alerts).add_report(make_report("a", "file"), ["a"], [lb])
    assert not alerts


@pytest.mark.parametrize(
    ("host", "vote", "expects_warning"),
    [("example.org", UP, False), ("example.org", DOWN, True), ("example.net", UP, True)],
)
def test_no_warning_while_another_check_reaches_the_application(
    host: str, vote: int, expects_warning: bool
) -> None:
    other_monitor = Monitor("http", "192.0.2.1", 80, "/health", host_header=host)
    monitors = MonitorList((*MONITORS.monitors, other_monitor), (0, 1))
    alerts = FakeAlerts()
    stale_report = Report("a", monitors, bytes([UP, vote]), 0.0, 0.0, origins={0: "stale"})
    ResponseOriginAlerter(alerts).add_report(stale_report, ["a"])
    assert bool(alerts) == expects_warning


STATIC_KEY = ("response-static", "health checks")


@pytest.mark.parametrize("restarted", ["agent", "daemon"])
@pytest.mark.parametrize(("last_note", "end_wall"), [(None, 0.0), ("file", STATIC_FILE_ALERT_S)])
def test_static_file_warning_outlasts_a_restart(restarted, last_note, end_wall) -> None:
    now_wall = 0.0
    alerts = AlertRecorder()
    alerter = ResponseOriginAlerter(alerts, lambda: now_wall)
    alerter.add_report(make_report("a", "became-file"), ["a"])
    alerts.open_incidents()
    if restarted == "daemon":
        alerts.restart()
        alerter = ResponseOriginAlerter(alerts, lambda: now_wall)
    alerter.add_report(make_report("a", "file"), ["a"])
    assert STATIC_KEY in alerts.alerts_by_key
    now_wall = end_wall
    alerter.add_report(make_report("a", last_note), ["a"])
    assert STATIC_KEY not in alerts.alerts_by_key


def test_site_that_was_always_static_does_not_prolong_the_warning() -> None:
    monitors = MonitorList((*MONITORS.monitors, Monitor("http", "192.0.2.2", 80, "/")), (0, 1))
    alerts = AlertRecorder()
    alerter = ResponseOriginAlerter(alerts, lambda: 0.0)
    for origins in ({0: "became-file", 1: "file"}, {1: "file"}):
        alerter.add_report(Report("a", monitors, bytes([UP, UP]), 0.0, 0.0, origins=origins), ["a"])
        alerts.open_incidents()
    assert STATIC_KEY not in alerts.alerts_by_key


@pytest.mark.parametrize("note", ["stale", "became-file"])
@pytest.mark.parametrize(("command", "ends"), [("drain", True), ("force-up", False)])
def test_warning_that_advises_a_drain_ends_once_all_names_of_its_check_have_one(
    note: OriginNote, command: str, ends: bool
) -> None:
    names = ("a.example.org", "b.example.org")
    lbs = [make_balancer(name, "192.0.2.1", "192.0.2.2") for name in names]
    sim = ControllerSim(settings(*lbs)).start()
    sim.vote_all("up")
    alerts = FakeAlerts()
    alerter = ResponseOriginAlerter(
        alerts, is_drained=lambda check: is_check_drained(check, sim.settings, sim.status.operator)
    )
    report = Report("a", sim.settings.monitors, bytes([UP, UP]), 0.0, 0.0, origins={0: note})

    def warns_after(verb: str, name: str) -> bool:
        assert sim.command(verb, "192.0.2.1", lb=name).ok
        alerter.add_report(report, ["a"])
        return bool(alerts)

    assert warns_after(command, names[0])
    assert warns_after(command, names[1]) is not ends
    assert warns_after("clear", names[0])
