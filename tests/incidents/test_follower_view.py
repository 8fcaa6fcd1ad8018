"""A follower shows the leader's alerts, and still reports its own."""

from dataclasses import replace

import pytest

from dnslb.api.alert_kinds import Kind
from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.incidents.problems import problems_by_key
from dnslb.model.views.status import AlertFacts, ControllerStatus, RelayedAlerts, StatusAlert
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

IMG, SHOP = "img.example.org", "shop.example.org"
IMG_1, IMG_2, SHOP_1 = (f"192.0.2.{n}" for n in range(1, 4))
UNSTABLE = StatusAlert.new("warning", Kind.UNSTABLE, IMG_1, "it flaps", "look")


def status_after(*failures: str) -> ControllerStatus:
    """Return the controller's status after failures that are too far apart for one outage."""
    lbs = (make_balancer(IMG, IMG_1, IMG_2), make_balancer(SHOP, SHOP_1))
    sim = ControllerSim(settings(*lbs)).start()
    sim.vote_all("up")
    for address in failures:
        sim.wait(70)
        sim.vote_all({})
        sim.vote_all({address: "down"})
    return sim.status


def follow(
    status: ControllerStatus, *relayed: StatusAlert, has_all_unstable: bool = False
) -> ControllerStatus:
    registry = ActiveAlerts(lambda: status.at.wall, lambda: None)
    registry.set_relayed(RelayedAlerts(relayed, has_all_unstable))
    return registry.merge_into(status)


def outage(subject: str, name: str) -> StatusAlert:
    facts = AlertFacts(names=(name,))
    return StatusAlert.new("critical", Kind.OUTAGE, subject, "the leader's text", "look", facts)


def roots(status: ControllerStatus) -> set[tuple[str, str]]:
    return {(alert.severity, alert.subject) for alert in status.attention if not alert.part_of}


def test_own_outage_with_the_same_subject_does_not_hide_the_leaders():
    status = follow(status_after(SHOP_1, IMG_1), outage(IMG_1, SHOP))
    assert roots(status) == {("critical", IMG_1), ("warning", f"{IMG_1} (2)")}
    causes = {alert.subject: alert.part_of for alert in status.attention if alert.part_of}
    assert causes == {SHOP: IMG_1, IMG: f"{IMG_1} (2)"}
    assert problems_by_key(status.with_own_alerts())["all-down", SHOP].name == SHOP


@pytest.mark.parametrize("subject", [IMG_1, IMG_2])
def test_leaders_outage_replaces_only_the_own_one_of_its_names(subject):
    status = follow(status_after(SHOP_1, IMG_1), outage(subject, IMG))
    assert roots(status) == {("critical", subject), ("critical", SHOP_1)}


@pytest.mark.parametrize(("own", "leaders"), [("info", "critical"), ("critical", "warning")])
def test_status_has_the_leaders_severity_and_paging_has_the_own(own, leaders):
    alert = StatusAlert.new(own, Kind.RELEASED, "old.example.org", "it is gone", "look")
    status = follow(replace(status_after(), attention=(alert,)), alert._replace(severity=leaders))
    assert roots(status) == {(leaders, alert.subject)}
    assert roots(status.with_own_alerts()) == {(own, alert.subject)}


@pytest.mark.parametrize("has_all_unstable", [False, True])
def test_leader_decides_which_servers_are_shown_as_unstable(has_all_unstable):
    page = UNSTABLE._replace(severity="critical", subject=SHOP)
    own_status = replace(status_after(), attention=(page, UNSTABLE))
    status = follow(own_status, UNSTABLE._replace(subject=IMG_2), has_all_unstable=has_all_unstable)
    expected = {SHOP, IMG_2} if has_all_unstable else {SHOP, IMG_1, IMG_2}
    assert {alert.subject for alert in status.attention} == expected
    assert status.with_own_alerts().attention == own_status.attention


def test_own_and_relayed_alerts_do_not_clear_each_other():
    status = status_after()
    registry = ActiveAlerts(lambda: 0.0, lambda: None)
    registry.set_relayed(RelayedAlerts((UNSTABLE,)))
    registry.clear(Kind.UNSTABLE)
    shown = registry.merge_into(status).attention
    assert shown == (UNSTABLE,)
    assert registry.without_local_alerts(shown) == []
    registry.put("warning", Kind.UNSTABLE, IMG_1, UNSTABLE.sentence, UNSTABLE.next)
    registry.set_relayed(RelayedAlerts())
    assert registry.without_local_alerts(registry.merge_into(status).attention) == [UNSTABLE]


def test_leaders_failure_to_notify_is_shown_but_not_sent_again():
    failure = StatusAlert.new("warning", Kind.NOTIFY_FAILED, "receiver 1, mail", "refused", "look")
    leader = ActiveAlerts(lambda: 0.0, lambda: None)
    leader.put(failure.severity, Kind.NOTIFY_FAILED, failure.subject, "refused", "look")
    relayed = leader.without_local_alerts(leader.merge_into(status_after()).attention)
    status = follow(status_after(), *relayed)
    assert roots(status) == {("warning", failure.subject)}
    assert problems_by_key(status.with_own_alerts()) == {}
