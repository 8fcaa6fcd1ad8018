"""Shows the judge made-up observations, one for each side of each of its limits."""

import pytest

from tests.scorecard.case import parse_case
from tests.scorecard.clients import worst_experience
from tests.scorecard.judge import judge
from tests.scorecard.observation import Load, Message, Observation, Write

WEB1, WEB2 = "192.0.2.1", "192.0.2.2"


def observe(name, answer=None, since=0, until=100, *, incidents=(), **fields):
    """Return an observation in which DNS has ``answer`` for a while."""
    case = parse_case(name)
    writes = []
    if answer is not None:
        writes = [Write(since, "s1", tuple(answer)), Write(until, "s1", case.static_values)]
    messages = [
        Message(at, f"incident-{index}", state, severity, "")
        for index, severity in enumerate(incidents)
        for at, state in ((10, "firing"), (200, "resolved"))
    ]
    return Observation(case, writes, messages, ended_at=800, **fields)


@pytest.mark.parametrize(
    ("name", "withdrawn_at", "faults"),
    [
        ("two/ipv4/1/crash", 30, ()),
        ("two/ipv4/1/crash", 31, ("wrong-answer",)),
        ("two/ipv4/1/crash", 61, ("missed-page", "wrong-answer")),
        ("two/ipv4/1/crash/down-after", 50, ()),
        ("two/ipv4/1/crash/down-after", 51, ("wrong-answer",)),
        ("two/ipv4/1/reboot", 35, ("wrong-answer",)),  # Its stages are one failure.
        ("two/ipv4/3/crash", 1, ("missed-page", "wrong-answer")),  # Two names keep the server.
    ],
)
def test_failed_address_must_leave_in_time(name, withdrawn_at, faults):
    assert judge(observe(name, [WEB2], withdrawn_at)) == faults


@pytest.mark.parametrize("event", ["503", "redirect-loop", "502/redirect-2", "502/before-start"])
@pytest.mark.parametrize(("withdrawn_at", "faults"), [(30, ()), (31, ("wrong-answer",))])
def test_neither_the_response_nor_the_moment_extends_the_time(event, withdrawn_at, faults):
    assert judge(observe(f"two/ipv4/1/{event}", [WEB2], withdrawn_at)) == faults


def test_name_that_a_reload_has_just_added_must_fail_over_too():
    observation = observe("two/ipv4/2/502/after-reload", [WEB2], 10)
    assert "wrong-answer" in judge(observation)
    observation.writes.extend([write._replace(label="s2") for write in observation.writes])
    assert not judge(observation)


def test_page_does_not_excuse_a_wrong_answer():
    assert judge(observe("two/ipv4/1/502", incidents=["critical"])) == ("wrong-answer",)


def test_maintenance_page_must_be_published_in_an_outage():
    assert judge(observe("sorry/ipv4/1/shared-120", incidents=["critical"])) == ("wrong-answer",)


def test_cached_fallback_is_worse_than_static_records():
    observation = observe("sorry/ipv4/1/shared-120", ["198.51.100.10"], until=120)
    assert worst_experience(observation, "ipv4").added_s == pytest.approx(30)  # Half of the TTL.
    assert "worse-than-static" in judge(observation)


def test_briefly_deleted_record_is_cached():
    assert judge(observe("two/ipv4/1/shared-3", [], until=1)) == ("negative-cache",)
    assert judge(observe("two/dual/1/shared-3", [WEB1, WEB2], until=1)) == ("negative-cache-ipv6",)


@pytest.mark.parametrize(
    ("event", "incidents", "faults"),
    [
        ("shared-20", ["warning"], ()),
        ("shared-20", ["critical"], ("needless-page",)),
        ("uplink-60", ["critical"], ("needless-page",)),
        ("shared-120", ["warning"], ("missed-page",)),
        ("shared-120", ["critical"], ()),
        ("shared-120", ["critical", "warning"], ("several-incidents",)),
        ("shared-120", ["critical", "critical"], ("several-incidents", "several-pages")),
    ],
)
def test_only_a_long_outage_pages_and_only_once(event, incidents, faults):
    assert judge(observe(f"two/ipv4/1/{event}", incidents=incidents)) == faults


@pytest.mark.parametrize("incidents", [[], ["critical"]])
def test_page_is_optional_between_the_limits_and_for_repeated_failures(incidents):
    assert not judge(observe("two/ipv4/1/502", [WEB2], 28, incidents=incidents))
    assert not judge(observe("two/ipv4/1/crash-loop/php", incidents=incidents))


def test_load_is_judged_by_its_requests():
    name = "two/ipv4/1/overload-80/php"
    assert not judge(observe(name, load=Load(6, 5, overloaded_s=60)))
    assert judge(observe(name, load=Load(8, 5, 70))) == ("missed-page", "worse-than-static")


def test_everything_must_return_to_normal():
    right = observe("two/ipv4/1/crash", [WEB2], incidents=["warning"])
    assert not judge(right)
    assert judge(right._replace(remaining_alerts=("degraded",))) == ("not-normal",)
    assert judge(right._replace(messages=right.messages[:1])) == ("not-normal",)
    assert judge(right._replace(writes=right.writes[:1])) == ("missed-page", "not-normal")


@pytest.mark.parametrize(
    ("spans", "subject", "fault"),
    [
        ([(150, 200)], "s1", "missed-page"),
        ([(10, 11)], "s1", "missed-page"),
        ([(10, 200)], "extra", "missed-page"),
        ([(10, 30), (50, 200)], "s1", "several-pages"),
    ],
)
def test_page_must_be_open_during_the_outage_and_concern_it(spans, subject, fault):
    messages = [
        Message(at, "1", state, "critical", f"outage ({subject}.example.org)")
        for span in spans
        for at, state in zip(span, ("firing", "resolved"), strict=True)
    ]
    assert fault in judge(observe("two/ipv4/1/shared-120")._replace(messages=messages))


@pytest.mark.parametrize(
    ("event", "paged_at", "is_missed"),
    [
        ("shared-120", 60, False),
        ("shared-120", 61, True),
        ("shared-120/down-after", 80, False),
        ("shared-120/down-after", 81, True),
        ("crash", 61, True),  # Clients skip the address, but it is a wrong answer.
    ],
)
def test_page_must_come_within_a_minute(event, paged_at, is_missed):
    observation = observe(f"two/ipv4/1/{event}", incidents=["critical"])
    observation.messages[0] = observation.messages[0]._replace(at=paged_at)
    assert ("missed-page" in judge(observation)) == is_missed


def test_brief_withdrawal_does_not_restart_the_time():
    observation = observe("two/ipv4/1/silent", [WEB2], 50)
    observation.writes[:0] = [Write(25, "s1", (WEB2,)), Write(26, "s1", (WEB1, WEB2))]
    assert judge(observation) == ("wrong-answer",)


def test_foreign_address_is_wrong_even_in_an_outage():
    assert "wrong-answer" in judge(observe("two/ipv4/1/shared-120", ["203.0.113.9"], until=59))


@pytest.mark.parametrize(
    ("incidents", "faults"),
    [
        ([], ()),
        (["warning"], ("several-incidents",)),
        (["critical"], ("needless-page", "several-incidents", "several-pages")),
    ],
)
def test_nothing_is_reported_if_nothing_fails(incidents, faults):
    assert judge(observe("two/ipv4/1/calm/ban", incidents=incidents)) == faults


@pytest.mark.parametrize("since", [-20, 20], ids=["first start", "later"])
def test_dns_must_not_change_if_nothing_fails(since):
    assert judge(observe("two/ipv4/1/calm/ban", [WEB2], since)) == ("needless-change",)
    assert not judge(observe("two/ipv4/1/calm/ban", [WEB1, WEB2], since))


def test_limiter_does_not_excuse_a_missed_failover():
    assert judge(observe("two/ipv4/1/502/window")) == ("missed-page", "wrong-answer")
