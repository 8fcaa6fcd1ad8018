"""The time to detect a failure, and the time to update DNS."""

import pytest

from dnslb.journal.failover_time import estimate_detection_time, measure_update_time
from dnslb.model.checks.monitor import Monitor
from dnslb.model.dns.records import RRsetKey
from dnslb.model.views.status import ChangeView


def monitor(url: str = "http://192.0.2.1:80", **options) -> Monitor:
    return Monitor.from_url(url, **{"interval_s": 10.0, "timeout_s": 2.0, "fall": 3, **options})


@pytest.mark.parametrize(
    ("monitors", "on_exit_s", "on_timeout_s", "has_idle_connection"),
    [
        ([monitor()], (0.1, 10.1), (2.1, 12.1), True),
        ([monitor("tcp://192.0.2.1:80", fall=1)], (0, 10), (2, 12), False),
        ([monitor(), monitor(interval_s=60.0, timeout_s=1.0)], (0.1, 60.1), (1.1, 61.1), True),
        ([monitor(), monitor(hold=False)], (0.1, 10.1), (2.1, 12.1), False),
    ],
)
def test_failure_detection_time_is_estimated_from_check_settings(
    monitors, on_exit_s, on_timeout_s, has_idle_connection
) -> None:
    estimate = estimate_detection_time(monitors)
    assert estimate.on_exit == pytest.approx(on_exit_s)
    assert estimate.on_timeout == pytest.approx(on_timeout_s)
    assert estimate.uses_idle_connection == has_idle_connection


def make_change(
    decided_to_applied_s: float | None, publish_delay_s: float | None = None
) -> ChangeView:
    return ChangeView(
        "id",
        "example.org",
        RRsetKey("www.example.org", "A"),
        (),
        (),
        60,
        "why",
        "health",
        "applied",
        100.0,
        applied_wall=100.0,
        published_wall=None if publish_delay_s is None else 100.0 + publish_delay_s,
        decided_to_applied_s=decided_to_applied_s,
    )


def test_write_time_is_estimated_from_recent_writes_without_outliers() -> None:
    changes = [
        make_change(None),
        make_change(900.0),
        *[make_change(0.1, 0.5)] * 18,
        make_change(0.3),
        make_change(0.001),
    ]
    assert measure_update_time(changes) == (pytest.approx((0.3, 0.6)), 20)
    assert measure_update_time(changes[:2]) == ((900, 900), 1)
    assert measure_update_time(changes[:1]) is None
