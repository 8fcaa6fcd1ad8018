"""Failed addresses are reported even if no process runs for a whole hold-down."""

from __future__ import annotations

import pytest

from dnslb.alerts.problems import Problem
from dnslb.alerts.tracker import IncidentTracker
from dnslb.api.alert_kinds import Kind
from dnslb.model.current_time import Now
from dnslb.model.views.status import StatusAlert

START = Now(1000.0, 1000.0, 1_700_000_000.0)


@pytest.mark.parametrize("kind", [Kind.ALL_DOWN, Kind.FAILOVER_BLOCKED])
@pytest.mark.parametrize(
    ("uptime_s", "failure_age_s", "is_sent"),
    [(1, 30, True), (12, 30, True), (1, 5, False), (60, 30, False)],
)
def test_only_a_new_process_reports_an_old_failure_at_once(kind, uptime_s, failure_age_s, is_sent):
    tracker = IncidentTracker((), "example", lambda: 1, START)
    now = START.advanced_by(uptime_s)
    alert = StatusAlert.new("critical", kind, "www", "www is down", "look")
    problems = {(kind, "www"): Problem(alert, (kind, "www"), failed_wall=now.wall - failure_age_s)}
    tracker.update(problems, now, is_leader=True, can_send=True)
    assert [message.state for _, message in tracker.due(now, None)] == ["firing"] * is_sent
