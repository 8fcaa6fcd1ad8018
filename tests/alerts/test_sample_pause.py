"""Slow samples of the alerts become rarer, but still count in full towards a page."""

from __future__ import annotations

import pytest

from dnslb.alerts.hold_down import SAMPLE_S, HoldDownTracker, sample_pause_s
from dnslb.api.alert_key import AlertKey

KEY = AlertKey("all-down", "www.example.org")


@pytest.mark.parametrize(("duration_s", "sample_count"), [(0.0, 10), (0.04, 10), (1.0, 3)])
def test_page_is_due_after_ten_seconds_with_fewer_samples(duration_s, sample_count) -> None:
    tracker = HoldDownTracker()
    gap_s = duration_s + sample_pause_s(duration_s) + SAMPLE_S
    remaining_times_s = []
    for index in range(sample_count):
        tracker.record_sample({KEY: "critical"}, 100 + index * gap_s)
        remaining_times_s.append(tracker.remaining_s(KEY, "critical"))
    assert remaining_times_s.index(0) == sample_count - 1
    assert (sample_count - 1) * gap_s <= 10
