"""Shows the judge made-up observations of cases with a background."""

import pytest

from tests.scorecard.case import parse_case
from tests.scorecard.judge import judge
from tests.scorecard.observation import Message, Observation, Write
from tests.scorecard.world import World

WEB1, WEB2, WEB3 = "192.0.2.1", "192.0.2.2", "192.0.2.3"
LABELS = ("s1", "s2", "s3")


def firing(at, incident, severity="critical", *, has_worsened=False):
    return Message(at, incident, "firing", severity, "", has_worsened)


def resolved(at, incident):
    return Message(at, incident, "resolved", "critical", "")


def publish(at, *addresses, labels=LABELS):
    return [Write(at, label, addresses) for label in labels]


def faults_of(name, *, writes=(), messages=()):
    return judge(Observation(parse_case(name), list(writes), list(messages), ended_at=800))


OLD_PAGE = firing(-80, "old")


@pytest.mark.parametrize(
    ("later_messages", "faults"),
    [
        pytest.param([], ("missed-page",), id="silence"),
        pytest.param([firing(30, "old")], ("missed-page",), id="duplicate"),
        pytest.param([firing(30, "new"), resolved(180, "new")], (), id="new"),
        pytest.param([firing(61, "new"), resolved(180, "new")], ("missed-page",), id="late"),
        pytest.param([firing(30, "new")], ("not-normal",), id="unresolved"),
        pytest.param([firing(30, "old", has_worsened=True)], ("not-normal",), id="worsened"),
        pytest.param([resolved(5, "old"), firing(30, "old"), resolved(180, "old")], (), id="again"),
    ],
)
def test_new_outage_must_ring_and_resolve_while_a_website_stays_down(later_messages, faults):
    name = "two/ipv4/3/shared-120/website-down"
    assert faults_of(name, messages=[OLD_PAGE, *later_messages]) == faults


@pytest.mark.parametrize(
    ("old_message", "faults"),
    [
        (firing(-80, "old", "warning", has_worsened=True), ()),
        (firing(-80, "old"), ()),
        (firing(-80, "old", has_worsened=True), ("missed-page",)),
    ],
)
def test_old_incident_rings_only_if_it_becomes_critical_or_newly_worsens(old_message, faults):
    messages = [old_message, firing(30, "old", has_worsened=True), resolved(180, "old")]
    assert faults_of("two/ipv4/3/shared-120/website-just-ended", messages=messages) == faults


def test_only_the_incidents_of_the_event_can_be_needless_or_too_many():
    name = "two/ipv4/3/shared-8/two-websites-down"
    old_pages = [firing(-200, "older"), OLD_PAGE]
    assert not faults_of(name, messages=old_pages)
    messages = [*old_pages, firing(5, "new"), resolved(70, "new")]
    assert faults_of(name, messages=messages) == ("needless-page",)


@pytest.mark.parametrize(
    ("background", "resolved_at", "faults"),
    [
        ("just-ended", 180, ()),
        ("just-ended", 119, ("missed-page",)),
        ("website-just-ended", 180, ("missed-page",)),
    ],
)
def test_open_page_covers_only_a_relapse_of_the_same_names(background, resolved_at, faults):
    messages = [OLD_PAGE, resolved(resolved_at, "old")]
    assert faults_of(f"two/ipv4/3/shared-120/{background}", messages=messages) == faults


def test_incident_of_an_ended_outage_must_resolve():
    assert faults_of("two/ipv4/3/shared-8/just-ended", messages=[OLD_PAGE]) == ("not-normal",)


def test_ended_outage_does_not_excuse_records_that_it_left_changed():
    faults = faults_of("two/ipv4/3/shared-8/just-ended", writes=publish(-110, WEB2))
    assert faults == ("missed-page", "not-normal")


@pytest.mark.parametrize("background", ["website-down", "never-passed", "paused"])
def test_other_names_must_still_fail_over(background):
    def faults_after_failover_of(*labels):
        writes = publish(1, WEB2, labels=labels) + publish(100, WEB1, WEB2, labels=labels)
        return faults_of(f"two/ipv4/3/crash/{background}", writes=writes)

    assert not faults_after_failover_of("s1", "s2")
    assert "wrong-answer" in faults_after_failover_of("s1")


def test_page_for_a_failed_address_in_a_paused_name_is_allowed():
    writes = publish(1, WEB2, labels=LABELS[:2]) + publish(100, WEB1, WEB2, labels=LABELS[:2])
    messages = [firing(30, "new"), resolved(160, "new")]
    assert not faults_of("two/ipv4/3/crash/paused", writes=writes, messages=messages)


@pytest.mark.parametrize("background", ["server-down", "drained"])
def test_withdrawn_server_must_stay_out_of_dns(background):
    name = f"three/ipv4/3/crash/{background}"
    failover = publish(-100, WEB1, WEB2) + publish(1, WEB2)
    assert not faults_of(name, writes=failover + publish(100, WEB1, WEB2))
    faults = faults_of(name, writes=failover + publish(100, WEB1, WEB2, WEB3))
    assert {"wrong-answer", "not-normal"} <= set(faults)


def test_failure_of_the_last_undrained_server_needs_a_page_but_no_failover():
    name, writes = "two/ipv4/3/crash/drained", publish(-150, WEB1)
    assert faults_of(name, writes=writes) == ("missed-page",)
    assert not faults_of(name, writes=writes, messages=[firing(30, "new"), resolved(160, "new")])


def test_end_of_the_event_does_not_repair_the_background():
    world = World(parse_case("two/ipv4/3/shared-120/server-down").changes)
    assert [world.state(address, "s1") for address in (WEB1, WEB2)] == ["up", "silent"]


def test_unreachable_server_stays_unreachable_while_its_application_fails():
    changes = parse_case("two/ipv4/3/shared-120/server-down").changes
    world = World(change for change in changes if change.at <= 0)
    assert [world.state(address, "s1") for address in (WEB1, WEB2)] == ["error", "silent"]
