"""The registry of alerts from outside the controller: ages, ordering and change notifications."""

from __future__ import annotations

from dataclasses import replace

from dnslb.daemon.alerting.registry import ActiveAlerts
from dnslb.daemon.publish.zone_worker import ZoneChangeForwarder
from dnslb.decide.controller import Controller
from dnslb.decide.events_and_actions import SettingsChanged, ZonesPossiblyChanged
from dnslb.errors import ServerUnresponsive
from dnslb.model.current_time import Now
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import AlertFacts, Status, StatusAlert, ZoneView
from dnslb.net.watchable import Watchable


def picture() -> Status:
    controller = Controller()
    controller.step(SettingsChanged(Settings()), Now(0, 0, 0))
    assert controller.status is not None
    return controller.status


def test_active_alert_keeps_its_start_time() -> None:
    wall, told = 100.0, 0

    def changed() -> None:
        nonlocal told
        told += 1

    alerts = ActiveAlerts(lambda: wall, changed)
    alerts.put("info", "password", "autodns", "soon", "set a new one")
    wall = 200.0
    alerts.put("critical", "calls", "autodns", "stopped", "reload")
    alerts.put("info", "password", "autodns", "soon", "set a new one")
    assert told == 2
    alerts.put("warning", "password", "autodns", "very soon", "set a new one")
    rows = alerts.merge_into(picture()).attention
    assert [(row.kind, row.since_wall) for row in rows if row.subject == "autodns"] == [
        ("calls", 200.0),
        ("password", 100.0),
    ]
    alerts.clear("password")
    alerts.clear("password")
    assert told == 4
    assert [row.kind for row in alerts.merge_into(picture()).attention] == ["calls"]


def test_alert_also_raised_by_controller_is_not_duplicated() -> None:
    alerts = ActiveAlerts(lambda: 100.0, lambda: None)
    alerts.put("critical", "held", "h1", "the leader's words", "approve")
    own = StatusAlert("critical", "held", "h1", 50.0, "our own words", "approve")
    status = replace(picture(), attention=(own,))
    assert alerts.merge_into(status).attention == (own,)


def test_instance_local_alerts_are_not_shared_with_other_members() -> None:
    alerts = ActiveAlerts(lambda: 100.0, lambda: None)
    alerts.put("critical", "server-silent", "the DNS server", "it does not answer", "start it")
    alerts.put("warning", "config-refused", "fra-1", "a typing error", "correct it")
    released = StatusAlert("warning", "released", "old.example.org", 50.0, "it left", "release it")
    shown = alerts.merge_into(replace(picture(), attention=(released,)))
    kinds = {row.kind for row in alerts.without_local_alerts(shown.attention)}
    assert kinds == {"server-silent", "released"}


def test_leader_outage_alert_replaces_local_one() -> None:
    alerts = ActiveAlerts(lambda: 100.0, lambda: None)
    alerts.put("critical", "outage", "192.0.2.1", "2 withdrawn, 1 held", "approve")
    own = StatusAlert("info", "outage", "192.0.2.1", 50.0, "2 withdrawn, 1 in DNS", "endpoints")
    # Another address may be the first that this instance saw fail.
    for seen in (own, own._replace(subject="192.0.2.7"), own._replace(since_wall=104.0)):
        (row,) = alerts.merge_into(replace(picture(), attention=(seen,))).attention
        assert (row.severity, row.sentence) == ("critical", "2 withdrawn, 1 held")
    news = own._replace(subject="192.0.2.9", since_wall=160.0)
    rows = alerts.merge_into(replace(picture(), attention=(own, news))).attention
    assert {row.subject for row in rows} == {"192.0.2.1", "192.0.2.9"}, "the leader will tell"


async def test_unresponsive_dns_server_alerts_until_it_responds() -> None:
    fine = ZoneView("example.org", None, None, False, 0, None, None)
    failing = replace(fine, name="example.net", failures=6)
    status = Watchable(replace(picture(), zones={zone.name: zone for zone in (fine, failing)}))
    alerts, told = ActiveAlerts(lambda: 100.0, lambda: None), list[object]()
    news = ZoneChangeForwarder(status, lambda: True, told.append, alerts)
    error = ServerUnresponsive("192.0.2.53 does not answer", "192.0.2.53:53", "check its log")
    news.report_unresponsive(error)
    (row,) = alerts.merge_into(status.value).attention
    assert (row.severity, row.kind) == ("critical", "server-silent")
    assert row.sentence.endswith(": 192.0.2.53 does not answer")
    assert row.next.startswith("check its log; ")
    assert row.facts == AlertFacts(server="192.0.2.53:53")
    for _ in range(2):
        news.report_unresponsive(None)
        assert alerts.merge_into(status.value).attention == ()
        assert told == [ZonesPossiblyChanged(("example.net",))], "it need not wait for its next try"


def test_follower_keeps_leader_alert_about_unresponsive_server() -> None:
    status = Watchable(picture())
    alerts = ActiveAlerts(lambda: 100.0, lambda: None)
    news = ZoneChangeForwarder(status, lambda: False, lambda event: None, alerts)
    alerts.put("critical", "server-silent", "the DNS server", "it does not answer", "start it")
    news.report_unresponsive(None)
    assert [row.kind for row in alerts.merge_into(status.value).attention] == ["server-silent"]
