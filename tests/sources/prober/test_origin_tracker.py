"""How signs of a cached response become notes, reach the daemon and raise warnings."""

from typing import get_args

import pytest

from dnslb.advice.response_origin import PassingCheck, checks_not_reaching_app
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import FailureCause, Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.checks.response_origin import OriginSign
from dnslb.model.votes.health import UP
from dnslb.sources.prober.origin_tracker import STATIC_FILE_ALERT_S, OriginTracker
from dnslb.sources.receiver.codec import WireMonitors, encode_statuses, parse_monitors
from dnslb.sources.receiver.reason_text import decode_reason, encode_reason

MONITOR = Monitor("http", "192.0.2.1", 80)
MONITORS = MonitorList((MONITOR,), (0,))


@pytest.mark.parametrize(
    ("signs", "expected_note"),
    [
        (["none", "none"], None),
        (["file", "file", "file"], "file"),
        (["none", "cache", "none"], "cache"),
        (["cache", "none", "none"], None),
        (["cache", "stale", "cache", "stale"], "cache"),
        (["cache", "stale", "stale"], "stale"),
        (["stale", "stale", "cache", "cache"], "cache"),
        (["none", "none", "file"], None),
        (["none", "none", "file", "file"], "became-file"),
        (["none", "none", "file", "file", "none", "none"], None),
        (["proxy", "proxy", "file", "file"], "file"),
    ],
)
def test_note_follows_the_recent_signs(signs: list[OriginSign], expected_note: str | None) -> None:
    tracker = OriginTracker()
    for now, sign in enumerate(signs):
        old_origins_by_index = tracker.origins_by_index(MONITORS)
        assert tracker.record(MONITOR, sign, now) == (
            tracker.origins_by_index(MONITORS) != old_origins_by_index
        )
    assert tracker.origins_by_index(MONITORS).get(0) == expected_note


def test_page_that_stays_a_file_for_a_day_counts_as_a_static_site() -> None:
    tracker = OriginTracker()
    for sign in ("none", "none", "file", "file"):
        tracker.record(MONITOR, sign, 100.0)
    assert not tracker.record(MONITOR, "file", 99.0 + STATIC_FILE_ALERT_S)
    for later_s in (100.0, 110.0):
        tracker.record(MONITOR, "file", later_s + STATIC_FILE_ALERT_S)
        assert tracker.origins_by_index(MONITORS) == {0: "file"}


def test_responses_are_sampled_only_while_their_sign_is_stable() -> None:
    tracker, sample_times = OriginTracker(), []
    for now in range(15):
        if tracker.is_due(MONITOR, now):
            sample_times.append(now)
            tracker.record(MONITOR, "none" if now < 3 else "file", now)
    assert sample_times == [0, 1, 6, 7, 12]


def test_removed_monitor_is_forgotten() -> None:
    tracker = OriginTracker()
    tracker.record(MONITOR, "cache", 0.0)
    assert tracker.origins_by_index(MonitorList()) == tracker.origins_by_index(MONITORS) == {}


def test_note_is_dropped_if_another_check_of_the_address_shows_no_sign() -> None:
    checks = [PassingCheck(address, MONITOR, "cache") for address in ("192.0.2.1", "192.0.2.2")]
    assert (
        checks_not_reaching_app([*checks, PassingCheck("192.0.2.1", MONITOR, None)]) == checks[1:]
    )


def test_agent_sends_its_notes() -> None:
    wire_monitors = WireMonitors(MONITORS)
    fetched_list = parse_monitors(wire_monitors.rich_body, is_rich=True)
    body = encode_statuses(fetched_list, bytes([UP]), {}, origins_by_index={0: "stale"})
    assert wire_monitors.match(body, is_rich=True).origins_by_index == {0: "stale"}


@pytest.mark.parametrize("cause", get_args(FailureCause))
@pytest.mark.parametrize(
    "reason", [Reason("other", "; more"), Reason("certificate"), Reason("status", status=400)]
)
def test_cause_survives_the_wire_format(reason: Reason, cause: FailureCause) -> None:
    assert decode_reason(encode_reason(reason._replace(cause=cause))) == reason._replace(
        cause=cause
    )
