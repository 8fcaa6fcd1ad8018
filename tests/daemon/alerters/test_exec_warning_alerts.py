"""The notice about exec checks that keep exiting with 1."""

import pytest

from dnslb.daemon.alerters.exec_warning_alerts import ExecWarningAlerter
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import UP, Report
from tests.providers.alert_recorder import AlertRecorder

MONITORS = MonitorList((Monitor("exec", "192.0.2.1", 5432, "/bin/false", interval_s=10),))
NOTICE = (
    "the exec check of 192.0.2.1 keeps exiting with 1, which counts as healthy unless dead-codes "
    "lists it"
)


def report(agent, mono, exit_code):
    reasons = {0: Reason("warning")} if exit_code else {}
    return Report(agent, MONITORS, bytes([UP]), mono, mono, reasons)


@pytest.mark.parametrize(
    ("exit_codes", "has_notice"),
    [((1, 1), False), ((1, 1, 1), True), ((1, 0, 1, 1), False), ((1, 1, 1, 0), False)],
)
def test_notice_lasts_while_the_command_keeps_exiting_with_1(exit_codes, has_notice):
    alerts = AlertRecorder()
    alerter = ExecWarningAlerter(alerts)
    for index, exit_code in enumerate(exit_codes):
        alerter.add_report(report("a", 10 * index, exit_code), ("a", "b"))
        alerter.add_report(report("b", 10 * index, 0), ("a", "b"))
    assert list(alerts.alerts_by_key.values()) == [("info", NOTICE)] * has_notice


def test_notice_ends_when_its_agent_is_removed():
    alerts = AlertRecorder()
    alerter = ExecWarningAlerter(alerts)
    for mono in (0, 20):
        alerter.add_report(report("a", mono, 1), ("a", "b"))
    assert alerts.alerts_by_key
    alerter.add_report(report("b", 21, 0), ("b",))
    assert not alerts.alerts_by_key
