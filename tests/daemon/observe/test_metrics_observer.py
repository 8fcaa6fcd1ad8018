"""The metrics that the daemon derives from events."""

from dnslb.control.metrics.families import Counters
from dnslb.daemon.observe.metrics_observer import MetricsObserver
from dnslb.decide.events_and_actions import PublicationChecked
from dnslb.model.dns.records import ConfirmedRRset, ExpectedRRset, RRsetKey, VerificationReport


def test_applied_to_published_time_is_recorded_per_change() -> None:
    counters = Counters()
    expected_rrset = ExpectedRRset(RRsetKey("www.example.org", "A"), None, "plan", 0.0, 0.0)
    confirmations = (ConfirmedRRset(expected_rrset, 0.5), ConfirmedRRset(expected_rrset, 1.5))
    observer = MetricsObserver(counters)
    observer.record_event(PublicationChecked(VerificationReport("example.org", confirmations)))
    confirmations_without_plan = (ConfirmedRRset(expected_rrset._replace(plan_id=None), 60.0),)
    observer.record_event(
        PublicationChecked(VerificationReport("example.org", confirmations_without_plan))
    )
    histogram = counters.applied_to_published_s
    assert histogram.count == 2
    assert "dnslb_applied_to_published_seconds_sum 2\n" in histogram.text()
