"""The registry of alerts from outside the controller: ages, ordering and change notifications."""

from dataclasses import replace

from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.daemon.publish.zone_worker import ZoneChangeForwarder
from dnslb.decide.controller import Controller
from dnslb.decide.events_and_actions import SettingsChanged, ZonesPossiblyChanged
from dnslb.errors import ServerUnresponsive
from dnslb.model.current_time import Now
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import AlertFacts, ControllerStatus, StatusAlert, ZoneView
from dnslb.net.watchable import Watchable


def empty_status() -> ControllerStatus:
    controller = Controller()
    controller.step(SettingsChanged(Settings()), Now(0, 0, 0))
    assert controller.status is not None
    return controller.status


def test_active_alert_keeps_its_start_time() -> None:
    now_wall, change_count = 100.0, 0

    def on_change() -> None:
        nonlocal change_count
        change_count += 1

    alerts = ActiveAlerts(lambda: now_wall, on_change)
    alerts.put("info", "password", "autodns", "soon", "set a new one")
    now_wall = 200.0
    alerts.put("critical", "calls", "autodns", "stopped", "reload")
    alerts.put("info", "password", "autodns", "soon", "set a new one")
    assert change_count == 2
    alerts.put("warning", "password", "autodns", "very soon", "set a new one")
    merged_alerts = alerts.merge_into(empty_status()).attention
    assert [
        (alert.kind, alert.since_wall) for alert in merged_alerts if alert.subject == "autodns"
    ] == [
        ("calls", 200.0),
        ("password", 100.0),
    ]
    alerts.clear("password")
    alerts.clear("password")
    assert change_count == 4
    assert [alert.kind for alert in alerts.merge_into(empty_status()).attention] == ["calls"]


def test_alert_also_raised_by_controller_is_not_duplicated() -> None:
    alerts = ActiveAlerts(lambda: 100.0, lambda: None)
    alerts.put("critical", "held", "h1", "the leader's words", "approve")
    own_alert = StatusAlert("critical", "held", "h1", 50.0, "our own words", "approve")
    status = replace(empty_status(), attention=(own_alert,))
    assert alerts.merge_into(status).attention == (own_alert,)


def test_instance_local_alerts_are_not_shared_with_other_members() -> None:
    alerts = ActiveAlerts(lambda: 100.0, lambda: None)
    alerts.put("critical", "server-silent", "the DNS server", "it does not answer", "start it")
    alerts.put("warning", "config-refused", "fra-1", "a typing error", "correct it")
    released_alert = StatusAlert(
        "warning", "released", "old.example.org", 50.0, "it left", "release it"
    )
    merged_status = alerts.merge_into(replace(empty_status(), attention=(released_alert,)))
    kinds = {alert.kind for alert in alerts.without_local_alerts(merged_status.attention)}
    assert kinds == {"server-silent", "released"}


async def test_unresponsive_dns_server_alerts_until_it_responds() -> None:
    healthy_zone = ZoneView("example.org", None, None, False, 0, None, None)
    failing_zone = replace(healthy_zone, name="example.net", failure_count=6)
    status = Watchable(
        replace(empty_status(), zones={zone.name: zone for zone in (healthy_zone, failing_zone)})
    )
    alerts, events = ActiveAlerts(lambda: 100.0, lambda: None), list[object]()
    forwarder = ZoneChangeForwarder(status, lambda: True, events.append, alerts)
    error = ServerUnresponsive("192.0.2.53 does not answer", "192.0.2.53:53", "check its log")
    forwarder.report_unresponsive(error)
    (alert,) = alerts.merge_into(status.value).attention
    assert (alert.severity, alert.kind) == ("critical", "server-silent")
    assert alert.sentence.endswith(": 192.0.2.53 does not answer")
    assert alert.next.startswith("check its log; ")
    assert alert.facts == AlertFacts(server="192.0.2.53:53")
    for _ in range(2):
        forwarder.report_unresponsive(None)
        assert alerts.merge_into(status.value).attention == ()
        assert events == [ZonesPossiblyChanged(("example.net",))], (
            "it need not wait for its next try"
        )


def test_follower_keeps_leader_alert_about_unresponsive_server() -> None:
    status = Watchable(empty_status())
    alerts = ActiveAlerts(lambda: 100.0, lambda: None)
    forwarder = ZoneChangeForwarder(status, lambda: False, lambda event: None, alerts)
    alerts.put("critical", "server-silent", "the DNS server", "it does not answer", "start it")
    forwarder.report_unresponsive(None)
    assert [alert.kind for alert in alerts.merge_into(status.value).attention] == ["server-silent"]
