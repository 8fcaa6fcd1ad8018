"""The outbox yields an Event for each lasting change, and shares its turns fairly."""

from dnslb.discovery.events.outbox import (
    OBJECT_BURST,
    OBJECT_INTERVAL_S,
    REPEAT_S,
    SETTLE_S,
    TRANSIENT_SETTLE_S,
    Outbox,
)
from dnslb.discovery.events.report import Report

WEB = "Ingress shop/web"
PUBLISHED, FAILED = Report("Published", "in DNS"), Report("CheckFailed", "HTTP 503")
HELD, RELEASED = Report("Held", "awaits approval"), Report("Released", "gone")


def drain(outbox, now_s):
    events = []
    while event := outbox.next_event(now_s):
        outbox.mark_recorded(event, now_s)
        events.append(event)
    return events


def report_and_drain(outbox, now_s, *reports):
    outbox.set_reports(WEB, "a", reports, now_s)
    return [event.report for event in drain(outbox, now_s + SETTLE_S)]


def test_passing_state_and_unchanged_state_yield_no_event():
    outbox = Outbox()
    assert report_and_drain(outbox, 0, PUBLISHED) == [PUBLISHED]
    outbox.set_reports(WEB, "a", (FAILED,), 10)
    assert drain(outbox, 11) == []
    assert report_and_drain(outbox, 11, PUBLISHED) == []


def test_unknown_health_is_reported_only_if_it_lasts():
    outbox = Outbox()
    assert report_and_drain(outbox, 0, Report("CheckUnknown", "no result", is_transient=True)) == []
    assert len(drain(outbox, TRANSIENT_SETTLE_S)) == 1


def test_what_remains_is_repeated_when_another_problem_ends():
    outbox = Outbox()
    assert report_and_drain(outbox, 0, HELD) == [HELD]
    assert report_and_drain(outbox, 10, HELD, FAILED) == [FAILED]
    assert report_and_drain(outbox, 20, HELD) == [HELD]


def test_only_a_problem_is_repeated_before_kubernetes_deletes_its_event():
    outbox = Outbox()
    outbox.set_reports(WEB, "a", (FAILED,), 0)
    outbox.set_reports(WEB, "b", (PUBLISHED,), 0)
    assert len(drain(outbox, SETTLE_S)) == 2
    # The warning follows the good news once, so that it is the newest Event.
    assert [event.report for event in drain(outbox, 2 * SETTLE_S)] == [FAILED]
    assert drain(outbox, REPEAT_S + SETTLE_S) == []
    assert [event.report for event in drain(outbox, REPEAT_S + 2 * SETTLE_S)] == [FAILED]


def test_hosts_with_the_same_report_share_an_event():
    outbox = Outbox()
    for number in range(1000):
        outbox.set_reports(WEB, f"h{number}", (FAILED,), 0)
    (event,) = drain(outbox, SETTLE_S)
    assert len(event.hosts) == 1000


def test_one_object_is_slowed_down_after_a_burst():
    outbox = Outbox()
    for number in range(100):
        outbox.set_reports(WEB, f"h{number}", (Report("Refused", str(number)),), 0)
    assert len(drain(outbox, SETTLE_S)) == OBJECT_BURST
    assert len(drain(outbox, SETTLE_S + OBJECT_INTERVAL_S)) == 1


def test_namespaces_take_turns():
    outbox = Outbox()
    for label in (*(f"Ingress noisy/n{number}" for number in range(50)), WEB):
        outbox.set_reports(label, "a", (FAILED,), 0)
    assert [event.namespace for event in drain(outbox, SETTLE_S)[:3]] == ["noisy", "shop", "noisy"]


def test_released_object_is_forgotten_after_its_event():
    outbox = Outbox()
    report_and_drain(outbox, 0, FAILED)
    assert report_and_drain(outbox, 10, RELEASED) == [RELEASED]
    assert not outbox.has_object(WEB)
    assert "shop" not in outbox.waiting_namespaces
