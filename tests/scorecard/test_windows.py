"""Shows the judge made-up observations of maintenance and scheduled drains."""

import pytest

from tests.scorecard.case import parse_case
from tests.scorecard.judge import judge
from tests.scorecard.observation import Message, Observation, Write


def faults_of(event, *, paged_at_by_label=frozendict(), drained=()):
    """Judge a case with these pages, and in which web1 is out of DNS for a period, if given."""
    case = parse_case(f"two/ipv4/2/{event}")
    messages = [
        Message(at, label, state, "critical", f"outage ({label}.example.org)")
        for label, paged_at in paged_at_by_label.items()
        for at, state in ((paged_at, "firing"), (400, "resolved"))
    ]
    writes = [
        Write(at, label, values)
        for at, values in zip(drained, (("192.0.2.2",), case.static_values), strict=False)
        for label in case.labels
    ]
    return judge(Observation(case, writes, messages, ended_at=800))


@pytest.mark.parametrize(
    ("event", "paged_at_by_label", "faults"),
    [
        ("maintenance", {}, ()),
        ("maintenance", {"s1": 40}, ("needless-page", "several-incidents", "several-pages")),
        ("maintenance-overrun", {"s1": 170}, ()),
        ("maintenance-overrun", {"s1": 171}, ("missed-page",)),
        ("maintenance-overrun", {"s1": 109}, ("needless-page",)),
        ("maintenance-and-outage", {"s2": 105}, ()),
        ("maintenance-and-outage", {"s2": 106}, ("missed-page",)),
        ("maintenance-and-outage", {"s1": 60}, ("needless-page",)),
    ],
)
def test_maintenance_excuses_only_its_own_name_until_its_end(event, paged_at_by_label, faults):
    assert faults_of(event, paged_at_by_label=paged_at_by_label) == faults


def test_maintenance_does_not_excuse_a_failed_address():
    assert "wrong-answer" in faults_of("maintenance-and-crash")


@pytest.mark.parametrize(
    ("drained", "faults"),
    [
        ((30, 200), ()),
        ((89, 200), ()),
        ((91, 200), ("missed-drain",)),
        ((), ("missed-drain",)),
        ((25, 200), ("untimely-drain",)),
        ((30, 195), ("untimely-drain",)),
    ],
)
def test_safe_drain_must_follow_its_window(drained, faults):
    assert faults_of("scheduled-drain", drained=drained) == faults


def test_unsafe_drain_must_page_and_keep_the_server():
    event = "unsafe-scheduled-drain"
    assert "missed-drain" in faults_of(event)
    assert "missed-drain" not in faults_of(event, paged_at_by_label={"web1": 90})
    assert "untimely-drain" in faults_of(event, drained=(30, 200))
    assert "untimely-drain" not in faults_of(event, drained=(120, 200))
