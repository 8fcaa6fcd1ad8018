"""The per-agent results from which auto-detection chooses a check."""

from dnslb.decide.health.votes import VoteDetails
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP, Report


def test_down_vote_without_a_reason_is_not_taken_for_a_success():
    monitors = MonitorList((Monitor("https", "192.0.2.1", 443),), (0,))
    not_found_reason = Reason("status", status=404)
    reports = [
        Report("a", monitors, bytes([vote]), 0.0, 0.0, reasons_by_index)
        for vote, reasons_by_index in ((UP, {}), (DOWN, {0: not_found_reason}), (DOWN, {}))
    ]
    vote_details = VoteDetails(monitors, tuple((report.votes, report) for report in reports))
    assert vote_details.agent_results(0) == [None, not_found_reason]
