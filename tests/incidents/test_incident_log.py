"""When incidents open and resolve: one per cause, after its hold-down, and never twice."""

import random
from collections.abc import Iterable
from dataclasses import replace

import msgspec
import pytest

from dnslb.api.alert_key import AlertKey
from dnslb.daemon.notify.delivery import build_payload
from dnslb.decide.status.explanations import format_time
from dnslb.incidents.hold_down import CRITICAL_DELAY_S, WARNING_HOLD_DOWN_S
from dnslb.incidents.incident_log import STORED_ALERTS_MAX, IncidentLog
from dnslb.incidents.notification import Notification
from dnslb.incidents.problems import problems_by_key
from dnslb.incidents.recovery import RESOLVE_S, STARTUP_GRACE_S
from dnslb.incidents.resolution import unresolved_reason
from dnslb.incidents.root_causes import link_to_outages, link_to_root_causes
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import Incident, IncidentAlert, UnsentAlert
from dnslb.model.views.status import (
    DNS_SUBJECT,
    AlertFacts,
    Severity,
    StatusAlert,
    ZoneView,
)
from tests.doubles.operations import make_status
from tests.incidents.migrated_incidents import migrated

ALL_DOWN_KEY, AGENT_SILENT_KEY = ("all-down", "www"), ("agent-silent", "fra-1")
ZONE, SERVER_SILENT_KEY = ("zone-error", "example.org"), ("server-silent", DNS_SUBJECT)
FAILOVER_BLOCKED_KEY = ("failover-blocked", "www")
FROZEN_ZONE_FACTS = {"provider_error": "the zone is frozen", "is_refusal": True}


class IncidentPoller:
    """Polls once a second, like the daemon, and delivers each message unless ``delivery_fails``."""

    def __init__(self, stored_incidents: Iterable[Incident] = ()) -> None:
        self.mono = 1000.0
        self.alerts_by_key: dict[tuple[str, str], StatusAlert] = {}
        self.zones_by_name: dict[str, ZoneView] = {}
        self.notifications: list[Notification] = []
        self.delivery_fails = False
        self.remind_every_s: float | None = None
        self.log = IncidentLog(stored_incidents, self.now)

    @property
    def now(self) -> Now:
        return Now(self.mono, self.mono, self.mono)

    def fire(
        self,
        *alert_keys: tuple[str, str],
        severity: Severity = "critical",
        causes: Iterable[tuple[str, str]] = (),
        **facts: object,
    ) -> None:
        facts["causes"] = tuple(AlertKey(*cause) for cause in causes)
        for kind, subject in alert_keys:
            message, alert_facts = f"{subject}: {kind}", AlertFacts(**facts)
            alert = StatusAlert(
                severity, kind, subject, self.mono, message, "look", facts=alert_facts
            )
            self.alerts_by_key[kind, subject] = alert

    def resolve(self, *alert_keys: tuple[str, str]) -> None:
        for key in alert_keys:
            del self.alerts_by_key[key]

    def wait(self, seconds: float) -> list[str]:
        """Advance time, and return the notifications that were sent meanwhile."""
        message_count = len(self.notifications)
        alerts = link_to_outages([*self.alerts_by_key.values()])
        alerts = link_to_root_causes(alerts, self.zones_by_name)
        problems = problems_by_key(make_status(attention=alerts, zones=self.zones_by_name))
        for _ in range(round(seconds)):
            self.mono += 1
            self.log.update(problems, self.now)
            for notification in (
                []
                if self.delivery_fails
                else list(self.log.due_messages(self.now, self.remind_every_s))
            ):
                self.log.record_delivery(notification, self.now)
                self.notifications.append(notification)
        return [
            f"{notification.state} {notification.incident.summary}"
            for notification in self.notifications[message_count:]
        ]


@pytest.fixture
def poller() -> IncidentPoller:
    poller = IncidentPoller()
    poller.wait(STARTUP_GRACE_S)
    return poller


@pytest.mark.parametrize("has_same_cause", [True, False])
def test_outage_is_one_incident_and_not_renotified_by_next_leader(has_same_cause: bool) -> None:
    def fire_outage(poller: IncidentPoller, cause: str) -> None:
        poller.fire(("outage", cause), covers=frozenset({"www", "api"}))
        poller.fire(ALL_DOWN_KEY, ("all-down", "api"))

    poller = IncidentPoller()
    fire_outage(poller, "192.0.2.1")
    assert poller.wait(2 * WARNING_HOLD_DOWN_S) == ["firing 192.0.2.1: outage"]
    new_poller = IncidentPoller(poller.log.incidents)
    fire_outage(new_poller, "192.0.2.1" if has_same_cause else "192.0.2.7")
    assert new_poller.wait(2 * STARTUP_GRACE_S) == []


@pytest.mark.parametrize(
    ("severity", "duration_s"),
    [("critical", CRITICAL_DELAY_S - 2), ("warning", WARNING_HOLD_DOWN_S - 2)],
)
def test_short_lived_alert_is_not_notified(
    poller: IncidentPoller, severity: Severity, duration_s: float
) -> None:
    poller.fire(ALL_DOWN_KEY, severity=severity)
    poller.wait(duration_s)
    poller.resolve(ALL_DOWN_KEY)
    assert poller.wait(2 * RESOLVE_S) == []


def test_flapping_alert_is_notified_once(poller: IncidentPoller) -> None:
    for _ in range(20):
        poller.fire(ALL_DOWN_KEY)
        poller.wait(5)
        poller.resolve(ALL_DOWN_KEY)
        poller.wait(RESOLVE_S / 2)
    assert len(poller.notifications) == 1
    assert poller.wait(8 * RESOLVE_S) == ["resolved www: all-down"]
    poller.fire(ALL_DOWN_KEY)
    assert poller.wait(RESOLVE_S) == ["firing www: all-down"]


@pytest.mark.parametrize("leader_changes", [False, True])
@pytest.mark.parametrize(("returns", "quiet_s"), [(0, 60), (1, 120), (2, 240), (3, 480), (5, 480)])
def test_time_to_resolve_doubles_with_each_return(poller, returns, quiet_s, leader_changes) -> None:
    poller.fire(ALL_DOWN_KEY)
    poller.wait(CRITICAL_DELAY_S)
    for _ in range(returns):
        poller.resolve(ALL_DOWN_KEY)
        poller.wait(3)
        poller.fire(ALL_DOWN_KEY)
        poller.wait(3)
    if leader_changes:
        poller = IncidentPoller(poller.log.incidents)
        poller.fire(ALL_DOWN_KEY)
        poller.wait(STARTUP_GRACE_S)
    poller.resolve(ALL_DOWN_KEY)
    assert poller.wait(quiet_s - 1) == []
    assert poller.wait(1) == ["resolved www: all-down"]


def test_alert_that_each_new_leader_detects_again_has_neither_ended_nor_returned(poller) -> None:
    poller.fire(SERVER_SILENT_KEY)
    poller.wait(CRITICAL_DELAY_S)
    for _ in range(3):
        poller = IncidentPoller(poller.log.incidents)
        poller.fire(SERVER_SILENT_KEY)  # The copy that it had as a follower.
        poller.wait(1)
        poller.resolve(SERVER_SILENT_KEY)
        poller.wait(10)
        assert [incident.ended_wall for incident in poller.log.incidents] == [0]
        poller.fire(SERVER_SILENT_KEY)
        poller.wait(STARTUP_GRACE_S)
    poller.resolve(SERVER_SILENT_KEY)
    assert poller.wait(RESOLVE_S) == [f"resolved {DNS_SUBJECT}: server-silent"]


def test_return_in_the_first_minute_of_a_new_leader_counts(poller) -> None:
    poller.fire(ALL_DOWN_KEY)
    poller.wait(CRITICAL_DELAY_S)
    poller = IncidentPoller(poller.log.incidents)
    for down_s in (5, STARTUP_GRACE_S):
        poller.fire(ALL_DOWN_KEY)
        poller.wait(down_s)
        poller.resolve(ALL_DOWN_KEY)
        poller.wait(5)
    assert poller.wait(RESOLVE_S) == []
    assert poller.wait(RESOLVE_S) == ["resolved www: all-down"]


@pytest.mark.parametrize(("up_s", "page_count"), [(105, 2), (400, 4), (610, 6)])
def test_return_after_the_resolution_counts_for_ten_minutes(poller, up_s, page_count) -> None:
    for _ in range(6):
        poller.fire(ALL_DOWN_KEY)
        poller.wait(15)
        poller.resolve(ALL_DOWN_KEY)
        poller.wait(up_s)
    assert [message.state for message in poller.notifications].count("firing") == page_count
    assert bool(poller.log.incidents) == (page_count < 6)


@pytest.mark.parametrize("leader_changes", [False, True])
def test_resolution_gives_the_end_of_the_last_alert(poller, leader_changes) -> None:
    for down_s in (20, 40):
        poller.fire(ALL_DOWN_KEY)
        poller.wait(down_s)
        poller.resolve(ALL_DOWN_KEY)
        poller.wait(30)
    poller = IncidentPoller(poller.log.incidents) if leader_changes else poller
    poller.wait(300)
    payload = build_payload(poller.notifications[-1], "a", 0.0)
    assert (payload["ended"], payload["duration_seconds"]) == ("1970-01-01T00:20:11Z", 91)
    assert payload["text"] == (
        "resolved: all endpoints down (www); lasted 1m31s, from 1970-01-01T00:18:40Z to "
        "1970-01-01T00:20:11Z [a]"
    )


@pytest.mark.parametrize("leader_changes", [False, True])
def test_incident_is_sent_again_only_when_it_first_affects_clients(poller, leader_changes) -> None:
    poller.fire(ZONE, **FROZEN_ZONE_FACTS)
    poller.fire(("failover-blocked", "idle"), causes=(ZONE,))
    poller.wait(100)
    poller.fire(FAILOVER_BLOCKED_KEY, causes=(ZONE,), failed=("192.0.2.1",))
    poller.wait(1)
    first, second = (build_payload(message, "a", 0.0) for message in poller.notifications)
    assert (first["id"], first["worsened"], second["worsened"]) == (second["id"], False, True)
    assert first["message_id"] != second["message_id"]
    assert second["text"].startswith("client impact: critical: zone error")
    assert second["text"].endswith(
        "\nconsequence: www: failover-blocked\nrunbook: dnslb explain zone-error"
    )
    poller.resolve(FAILOVER_BLOCKED_KEY)
    assert poller.wait(200) == []
    if leader_changes:
        poller.log = IncidentLog(poller.log.incidents, poller.now)
    poller.fire(("failover-blocked", "api"), causes=(ZONE,), failed=("192.0.2.2",))
    assert poller.wait(200) == []


def test_alerts_beyond_those_that_are_stored_still_keep_the_incident_open(poller) -> None:
    keys = [("no-zone", f"n{n}") for n in range(STORED_ALERTS_MAX + 1)]
    poller.fire(*keys)
    assert len(poller.wait(CRITICAL_DELAY_S)) == 1
    assert len(poller.log.incidents[0].problems) == STORED_ALERTS_MAX
    poller.resolve(*keys[:-1])
    assert poller.wait(RESOLVE_S + 1) == []
    assert poller.log.incidents[0].problems == ((*keys[-1], "critical"),)


def test_page_that_was_delivered_after_the_impact_is_sent_again_when_that_returns(poller) -> None:
    poller.delivery_fails = True
    poller.fire(ALL_DOWN_KEY)
    poller.wait(CRITICAL_DELAY_S)
    poller.resolve(ALL_DOWN_KEY)
    poller.delivery_fails = False
    assert poller.wait(10) == ["firing www: all-down"]
    poller.fire(ALL_DOWN_KEY)
    assert poller.wait(10) == ["firing www: all-down"]


@pytest.mark.parametrize(
    ("key", "missing_data"),
    [
        (("declaration-refused", "Ingress a/b"), {"unreadable_sources": ("ingresses",)}),
        (ALL_DOWN_KEY, {"missing_names": {"www"}}),
        (("all-down", "a.b.example.org"), {"missing_names": {'discover."example.org"'}}),
        (("all-down", "a.example.org@in"), {"missing_names": {'discover."example.org@in"'}}),
        (("site-down", "fra"), {"missing_names": {"www"}}),
        (("zone-error", "example.net"), {"missing_names": {"www.example.net"}}),
    ],
)
def test_alert_is_not_known_to_be_gone_while_its_source_is_missing(key, missing_data) -> None:
    status = replace(make_status(), loadbalancers={})
    assert not unresolved_reason(status, AlertKey(*key), frozenset())
    assert unresolved_reason(replace(status, **missing_data), AlertKey(*key), frozenset())


def test_message_that_got_worse_during_its_retries_has_a_new_id(poller: IncidentPoller) -> None:
    poller.delivery_fails = True
    poller.fire(ZONE)
    poller.wait(CRITICAL_DELAY_S)
    (first,) = poller.log.due_messages(poller.now)
    poller.fire(FAILOVER_BLOCKED_KEY, causes=(ZONE,), failed=("192.0.2.1",))
    poller.wait(1)
    (second,) = poller.log.due_messages(poller.now)
    assert first.id != second.id


def test_new_cause_of_an_old_consequence_opens_its_own_incident(poller: IncidentPoller) -> None:
    poller.fire(ZONE)
    poller.fire(FAILOVER_BLOCKED_KEY, causes=(ZONE,))
    poller.wait(CRITICAL_DELAY_S)
    poller.resolve(ZONE)
    assert poller.wait(2 * RESOLVE_S) == []
    poller.fire(("state-store", "state"))
    poller.fire(FAILOVER_BLOCKED_KEY, causes=(("state-store", ""),))
    assert poller.wait(2 * RESOLVE_S) == ["firing state: state-store"]


def test_restart_neither_renotifies_nor_resolves_early(poller: IncidentPoller) -> None:
    poller.fire(ALL_DOWN_KEY)
    poller.wait(RESOLVE_S)
    restarted_poller = IncidentPoller(poller.log.incidents)
    assert restarted_poller.wait(RESOLVE_S + 5) == []  # nothing is known yet
    restarted_poller.fire(ALL_DOWN_KEY)
    assert restarted_poller.wait(2 * STARTUP_GRACE_S) == []
    new_poller = IncidentPoller(poller.log.incidents)
    assert new_poller.wait(STARTUP_GRACE_S + 5) == ["resolved www: all-down"]


def test_critical_alerts_of_one_hold_down_share_an_incident_and_later_ones_do_not(poller) -> None:
    alert_keys = [("all-down", f"www{n}") for n in range(15)]
    for name in alert_keys:
        poller.fire(name)
        poller.wait(1)
    poller.wait(CRITICAL_DELAY_S)
    assert [len(message.alerts) for message in poller.notifications] == [10, 5]
    poller.resolve(*alert_keys[:10])
    assert poller.wait(RESOLVE_S - 1) == []
    assert poller.wait(1) == ["resolved www0: all-down (and 9 other alerts)"]
    assert poller.notifications[0].incident.id == poller.notifications[2].incident.id


@pytest.mark.parametrize("released_name", ["old", "www"])
def test_unrelated_warning_does_not_keep_a_page_open(
    poller: IncidentPoller, released_name: str
) -> None:
    poller.fire(("released", released_name), severity="warning")
    poller.wait(3)
    poller.fire(ALL_DOWN_KEY)
    assert poller.wait(15) == ["firing www: all-down"]
    poller.resolve(ALL_DOWN_KEY)
    assert poller.wait(RESOLVE_S) == [f"firing {released_name}: released", "resolved www: all-down"]


def test_warnings_share_an_incident_only_if_alike_and_simultaneous(poller: IncidentPoller) -> None:
    poller.fire(("released", "a"), ("released", "b"), AGENT_SILENT_KEY, severity="warning")
    poller.wait(30)
    poller.fire(("released", "c"), severity="warning")
    assert poller.wait(WARNING_HOLD_DOWN_S) == [
        "firing a: released (and 1 other alert)",
        "firing fra-1: agent-silent",
        "firing c: released",
    ]


@pytest.mark.parametrize(
    ("fire_count", "pause_s", "page_count"), [(2, 20, 0), (3, 20, 1), (10, 20, 1), (10, 30, 0)]
)
def test_hold_down_counts_the_total_time_within_a_minute(
    poller, fire_count, pause_s, page_count
) -> None:
    for _ in range(fire_count):
        poller.fire(ALL_DOWN_KEY)
        poller.wait(4)
        poller.resolve(ALL_DOWN_KEY)
        poller.wait(pause_s)
    assert [notification.state for notification in poller.notifications] == ["firing"] * page_count


def test_escalated_warning_is_sent_again_under_its_id_and_only_once(poller: IncidentPoller) -> None:
    poller.fire(ZONE, severity="warning")
    poller.wait(WARNING_HOLD_DOWN_S)
    poller.fire(ZONE)
    assert poller.wait(CRITICAL_DELAY_S) == ["firing example.org: zone-error"]
    warning_message, critical_message = poller.notifications
    assert warning_message.id != critical_message.id
    assert warning_message.incident.id == critical_message.incident.id
    assert (warning_message.incident.severity, critical_message.incident.severity) == (
        "warning",
        "critical",
    )
    for severity in ("warning", "critical"):
        poller.fire(ZONE, severity=severity)
        assert poller.wait(RESOLVE_S - 1) == []


@pytest.mark.parametrize(
    ("warning_key", "critical_key"),
    [
        (("not-published", "example.org"), FAILOVER_BLOCKED_KEY),
        (AGENT_SILENT_KEY, ("no-quorum-of-agents", "agents")),
        (ZONE, SERVER_SILENT_KEY),
    ],
)
def test_critical_alert_continues_the_incident_of_a_warning_that_it_covers(
    poller, warning_key, critical_key
) -> None:
    poller.fire(warning_key, severity="warning")
    poller.wait(WARNING_HOLD_DOWN_S)
    poller.fire(critical_key, causes=(warning_key,) if critical_key == FAILOVER_BLOCKED_KEY else ())
    poller.wait(2 * RESOLVE_S)
    poller.resolve(critical_key)
    poller.wait(RESOLVE_S)
    first_id = poller.notifications[0].incident.id
    assert [
        (message.state, message.incident.severity, message.incident.id == first_id)
        for message in poller.notifications
    ] == [
        ("firing", "warning", True),
        ("firing", "critical", True),
        ("resolved", "critical", True),
        ("firing", "warning", False),
    ]


@pytest.mark.parametrize("other_escalates", [True, False])
def test_escalated_warning_leaves_the_other_warnings_of_its_kind(poller, other_escalates) -> None:
    first_key, other_key = ("certificate-ends", "a"), ("certificate-ends", "b")
    poller.fire(first_key, other_key, severity="warning")
    poller.wait(WARNING_HOLD_DOWN_S)
    poller.fire(first_key)
    assert poller.wait(CRITICAL_DELAY_S) == ["firing a: certificate-ends"]
    assert poller.wait(WARNING_HOLD_DOWN_S) == ["firing b: certificate-ends"]
    if other_escalates:
        poller.fire(other_key)
        assert poller.wait(CRITICAL_DELAY_S) == ["firing b: certificate-ends"]
    poller.resolve(first_key)
    assert poller.wait(RESOLVE_S) == ["resolved a: certificate-ends"]


def test_cause_that_has_left_an_open_incident_pages_when_it_recurs(poller: IncidentPoller) -> None:
    poller.fire(ALL_DOWN_KEY)
    poller.fire(SERVER_SILENT_KEY, server="ns1:53")
    poller.wait(CRITICAL_DELAY_S)
    poller.resolve(SERVER_SILENT_KEY)
    assert poller.wait(2 * RESOLVE_S) == []
    poller.fire(SERVER_SILENT_KEY, server="ns1:53")
    assert poller.wait(CRITICAL_DELAY_S) == [f"firing {DNS_SUBJECT}: server-silent"]


def test_later_effects_of_a_notified_cause_are_not_notified(poller: IncidentPoller) -> None:
    poller.fire(SERVER_SILENT_KEY, server="ns1:53")
    assert len(poller.wait(CRITICAL_DELAY_S)) == 1
    for severity in ("warning", "critical"):
        poller.fire(ZONE, severity=severity, server="ns1:53", provider_error="timeout")
        assert poller.wait(100) == []
    poller.fire(FAILOVER_BLOCKED_KEY, causes=(ZONE,))
    assert poller.wait(100) == []
    poller.resolve(SERVER_SILENT_KEY)  # The zone still shows its last error.
    assert poller.wait(30) == []
    poller.resolve(ZONE, FAILOVER_BLOCKED_KEY)
    assert poller.wait(RESOLVE_S) == [f"resolved {DNS_SUBJECT}: server-silent"]


@pytest.mark.parametrize("is_zone_thawed", [True, False])
def test_new_cause_with_the_same_effects_is_a_new_incident(
    poller: IncidentPoller, is_zone_thawed: bool
) -> None:
    poller.fire(ZONE, **FROZEN_ZONE_FACTS)
    poller.fire(FAILOVER_BLOCKED_KEY, causes=(ZONE,), **FROZEN_ZONE_FACTS)
    assert poller.wait(30) == ["firing example.org: zone-error"]
    if is_zone_thawed:
        poller.resolve(ZONE, FAILOVER_BLOCKED_KEY)
        poller.wait(5)
    poller.fire(ZONE, severity="warning", server="ns1:53", provider_error="connection refused")
    poller.wait(1)
    poller.fire(SERVER_SILENT_KEY, server="ns1:53")
    poller.fire(FAILOVER_BLOCKED_KEY, causes=(ZONE,))
    assert poller.wait(CRITICAL_DELAY_S) == [f"firing {DNS_SUBJECT}: server-silent"]
    assert poller.wait(2 * RESOLVE_S) == []
    poller.alerts_by_key.clear()
    assert sorted(poller.wait(2 * RESOLVE_S)) == [
        "resolved example.org: zone-error",
        f"resolved {DNS_SUBJECT}: server-silent",
    ]


def test_consequence_that_outlasts_its_cause_stays_in_its_incident(poller) -> None:
    poller.fire(SERVER_SILENT_KEY, ZONE, server="ns1:53")
    poller.wait(30)
    poller.resolve(SERVER_SILENT_KEY)
    poller.fire(ZONE, **FROZEN_ZONE_FACTS)
    assert poller.wait(3 * RESOLVE_S) == []
    poller.resolve(ZONE)
    assert poller.wait(RESOLVE_S) == [f"resolved {DNS_SUBJECT}: server-silent"]


def test_warning_that_outlasts_its_critical_cause_does_not_keep_the_page_open(poller) -> None:
    poller.fire(("no-quorum-of-agents", "agents"))
    poller.fire(AGENT_SILENT_KEY, severity="warning")
    assert poller.wait(200) == ["firing agents: no-quorum-of-agents"]
    poller.resolve(("no-quorum-of-agents", "agents"))
    assert poller.wait(200) == [
        "resolved agents: no-quorum-of-agents",
        "firing fra-1: agent-silent",
    ]


def test_other_alert_with_the_same_error_joins_also_after_a_leader_change(
    poller: IncidentPoller,
) -> None:
    poller.fire(ZONE, **FROZEN_ZONE_FACTS)
    poller.wait(30)
    new_poller = IncidentPoller(poller.log.incidents)
    new_poller.fire(("not-ready", "www"), provider_error=FROZEN_ZONE_FACTS["provider_error"])
    assert new_poller.wait(3 * STARTUP_GRACE_S) == []


@pytest.mark.parametrize("is_refusal", [True, False])
def test_second_zone_has_its_own_incident_only_if_the_provider_refuses(poller, is_refusal) -> None:
    poller.fire(ZONE, provider_error="error 1", is_refusal=is_refusal)
    poller.wait(30)
    poller.fire(("zone-errors", "zones"), provider_error="error 1", is_refusal=is_refusal)
    poller.fire(("zone-error", "example.net"), provider_error="error 2", is_refusal=is_refusal)
    assert poller.wait(30) == ["firing example.net: zone-error"] * is_refusal
    poller.resolve(ZONE, ("zone-errors", "zones"))
    assert poller.wait(2 * RESOLVE_S) == ["resolved example.org: zone-error"] * is_refusal


def test_zone_error_without_the_providers_text_joins_the_other_zones(poller) -> None:
    """Such as a write that ended with the lease. Its page would repeat the same summary."""
    poller.fire(ZONE, provider_error="error 1")
    poller.wait(30)
    poller.fire(("zone-errors", "zones"), provider_error="error 1")
    poller.fire(("zone-error", "example.net"))
    assert poller.wait(30) == []


@pytest.mark.parametrize(
    ("zone_count", "has_zone_worked", "error", "expected_messages"),
    [
        (1, True, "error 2", ["firing zone0: zone-error"]),
        (5, True, "error 2", ["firing zone0: zone-error (and 4 other alerts)"]),
        (5, True, "error 1", []),
        (5, False, "error 2", []),
    ],
)
def test_zone_that_worked_while_another_failed_pages(
    poller, zone_count, has_zone_worked, error, expected_messages
) -> None:
    def fail_zone(zone: str, last_success_wall: float, error: str) -> None:
        poller.zones_by_name[zone] = ZoneView(zone, last_success_wall, None, False, 1, error, None)
        poller.fire(("zone-error", zone), provider_error=error)

    start_time = poller.mono
    fail_zone("example.org", start_time, "error 1")
    poller.wait(300)
    poller.fire(("zone-errors", "zones"), provider_error="error 1")
    for index in range(zone_count):
        fail_zone(f"zone{index}", poller.mono if has_zone_worked else start_time, error)
    assert poller.wait(300) == expected_messages


def test_unexplained_blocked_failover_is_sent_again_once_its_cause_is_known(poller) -> None:
    poller.fire(FAILOVER_BLOCKED_KEY)
    poller.wait(30)
    poller.fire(ZONE, provider_error="timeout")
    poller.fire(FAILOVER_BLOCKED_KEY, causes=(ZONE,))
    poller.wait(300)
    first_message, second_message = poller.notifications
    assert first_message.incident.id == second_message.incident.id
    assert first_message.id != second_message.id
    assert [alert.kind for alert in second_message.alerts] == ["zone-error"]


def test_page_for_a_blocked_failover_does_not_wait_for_its_obstacle(poller: IncidentPoller) -> None:
    pause_key = ("paused", "everything")
    poller.fire(pause_key, severity="warning")
    poller.wait(WARNING_HOLD_DOWN_S)
    poller.fire(FAILOVER_BLOCKED_KEY, causes=(pause_key,))
    assert poller.wait(300) == ["firing www: failover-blocked"]
    poller.resolve(FAILOVER_BLOCKED_KEY)
    assert poller.wait(300) == ["resolved www: failover-blocked", "firing everything: paused"]


def test_names_blocked_later_share_a_page_whichever_has_the_obstacle(
    poller: IncidentPoller,
) -> None:
    later_keys = [("failover-blocked", name) for name in ("api", "shop")]
    poller.fire(FAILOVER_BLOCKED_KEY, causes=(AGENT_SILENT_KEY,))
    poller.fire(AGENT_SILENT_KEY, severity="warning")
    assert poller.wait(20) == ["firing www: failover-blocked"]
    poller.alerts_by_key.clear()
    poller.wait(30)
    poller.fire(*later_keys, causes=(AGENT_SILENT_KEY,))
    poller.fire(AGENT_SILENT_KEY, severity="warning")
    poller.wait(CRITICAL_DELAY_S)
    assert [(alert.kind, alert.subject) for alert in poller.notifications[-1].alerts] == later_keys


@pytest.mark.parametrize(("obstacle_key", "page_count"), [(ZONE, 0), (SERVER_SILENT_KEY, 1)])
def test_obstacle_joins_the_incident_that_has_named_it(obstacle_key, page_count: int) -> None:
    """A member that stands in for the leader stores only the blocked failover."""
    problems = (IncidentAlert(*FAILOVER_BLOCKED_KEY, "critical"),)
    stored = Incident("1", "critical", 900.0, "zone error", problems, kind=ZONE[0], sent_wall=990.0)
    poller = IncidentPoller([stored])
    poller.fire(obstacle_key)
    poller.fire(FAILOVER_BLOCKED_KEY, causes=(obstacle_key,))
    assert len(poller.wait(30)) == page_count


def test_new_process_reports_an_end_only_after_its_first_minute(poller: IncidentPoller) -> None:
    poller.fire(ALL_DOWN_KEY)
    poller.wait(CRITICAL_DELAY_S)
    restarted = IncidentPoller(poller.log.incidents)
    first_update_wall = restarted.now.wall + 1
    restarted.wait(STARTUP_GRACE_S - RESOLVE_S)
    assert [incident.ended_wall for incident in restarted.log.incidents] == [0]
    restarted.wait(1)
    assert [incident.ended_wall for incident in restarted.log.incidents] == [first_update_wall]


def test_state_store_and_its_cause_are_one_problem(poller: IncidentPoller) -> None:
    poller.fire(("kubernetes", "dns/dnslb"))
    poller.fire(("kubernetes-state", "dns/dnslb"), causes=(("kubernetes", "dns/dnslb"),))
    poller.fire(("state-store", "state"), causes=(("kubernetes-state", ""),))
    assert poller.wait(30) == ["firing dns/dnslb: kubernetes"]


def test_delayed_notification_names_alerts_that_have_just_ended(poller: IncidentPoller) -> None:
    poller.delivery_fails = True
    poller.fire(ALL_DOWN_KEY)
    poller.wait(CRITICAL_DELAY_S)
    poller.resolve(ALL_DOWN_KEY)
    poller.wait(10)
    poller.delivery_fails = False
    assert poller.wait(RESOLVE_S) == ["firing www: all-down", "resolved www: all-down"]
    assert [alert.subject for alert in poller.notifications[0].alerts] == ["www"]


@pytest.mark.parametrize("delay_s", [10, 2 * RESOLVE_S])
def test_delayed_notification_names_an_ended_alert_beside_firing_ones(poller, delay_s) -> None:
    poller.delivery_fails, poller.remind_every_s = True, 600
    poller.fire(ZONE, ALL_DOWN_KEY)
    poller.wait(CRITICAL_DELAY_S)
    poller.resolve(ALL_DOWN_KEY)
    ended_alert_text = f"www: all-down (as of {format_time(poller.now.wall)})"
    poller.wait(delay_s)
    poller.delivery_fails = False
    poller.wait(700)
    page_texts, reminder_texts = (
        [alert.sentence for alert in notification.alerts] for notification in poller.notifications
    )
    assert page_texts == ["example.org: zone-error", ended_alert_text]
    assert reminder_texts == ["example.org: zone-error"]


def test_delayed_page_shows_an_alert_at_the_severity_that_opened_it(poller: IncidentPoller) -> None:
    poller.delivery_fails = True
    poller.fire(ZONE)
    poller.wait(CRITICAL_DELAY_S)
    poller.fire(ZONE, severity="warning")
    poller.wait(10)
    poller.delivery_fails = False
    poller.wait(1)
    assert [alert.severity for alert in poller.notifications[0].alerts] == ["critical"]


def test_next_leader_names_the_ended_alert_of_an_undelivered_title(poller: IncidentPoller) -> None:
    poller.delivery_fails = True
    poller.fire(ALL_DOWN_KEY, ZONE)
    poller.wait(30)
    new_poller = IncidentPoller(poller.log.incidents)
    new_poller.fire(ZONE)
    new_poller.wait(1)
    assert [(alert.kind, alert.subject) for alert in new_poller.notifications[0].alerts] == [
        ZONE,
        ALL_DOWN_KEY,
    ]


def test_next_leader_names_the_alerts_that_an_undelivered_title_counts(poller) -> None:
    poller.delivery_fails = True
    poller.fire(("failover-blocked", "api"), FAILOVER_BLOCKED_KEY)
    poller.wait(30)
    new_poller = IncidentPoller(poller.log.incidents)
    new_poller.wait(1)
    assert [alert.subject for alert in new_poller.notifications[0].alerts] == ["api", "www"]


def alert_keys(notification: Notification) -> list[tuple[str, str]]:
    return [(alert.kind, alert.subject) for alert in notification.alerts]


def test_next_leader_names_undelivered_causes_of_any_kind_but_no_consequence(poller) -> None:
    server_key = ("server-silent", f"{DNS_SUBJECT} (one)")
    poller.delivery_fails = True
    poller.fire(ALL_DOWN_KEY, server_key)
    poller.fire(("failover-blocked", "api"), causes=(server_key,))
    poller.wait(30)
    new_poller = IncidentPoller(poller.log.incidents)
    new_poller.wait(1)
    (notification,) = new_poller.notifications
    assert alert_keys(notification) == [ALL_DOWN_KEY, server_key]
    sentence = notification.alerts[1].sentence
    assert sentence.endswith("(provider one) was raised before a restart or leader change")


def test_next_leader_names_the_rarest_undelivered_cause_first(poller: IncidentPoller) -> None:
    poller.delivery_fails = True
    poller.fire(*(("failover-blocked", f"n{number}") for number in range(200)), SERVER_SILENT_KEY)
    poller.wait(30)
    new_poller = IncidentPoller(poller.log.incidents)
    new_poller.wait(1)
    assert SERVER_SILENT_KEY in alert_keys(new_poller.notifications[0])[:2]


def after_leaving_an_undelivered_outage(poller, key, is_restarted) -> IncidentPoller:
    poller.delivery_fails = True
    poller.fire(ALL_DOWN_KEY, key)
    poller.wait(30)
    poller.resolve(key)
    if is_restarted:
        poller = IncidentPoller(poller.log.incidents)
        poller.delivery_fails = True
        poller.fire(ALL_DOWN_KEY)
    poller.wait(2 * STARTUP_GRACE_S)
    return poller


@pytest.mark.parametrize("is_restarted", [False, True])
def test_delayed_page_leaves_a_returned_alert_to_its_new_incident(poller, is_restarted) -> None:
    poller = after_leaving_an_undelivered_outage(poller, SERVER_SILENT_KEY, is_restarted)
    poller.fire(SERVER_SILENT_KEY)
    poller.wait(30)
    poller.delivery_fails = False
    poller.wait(1)
    assert [*map(alert_keys, poller.notifications)] == [[ALL_DOWN_KEY], [SERVER_SILENT_KEY]]


@pytest.mark.parametrize("severity", ["critical", "warning"])
@pytest.mark.parametrize("is_restarted", [False, True])
def test_delayed_page_names_an_alert_that_returns_briefly(poller, is_restarted, severity) -> None:
    poller = after_leaving_an_undelivered_outage(poller, ZONE, is_restarted)
    poller.fire(ZONE, severity=severity)
    poller.wait(2)
    poller.delivery_fails = False
    poller.wait(1)
    assert set(alert_keys(poller.notifications[0])) == {ALL_DOWN_KEY, ZONE}


def test_delayed_page_does_not_leave_a_critical_alert_to_a_warning(poller) -> None:
    poller.delivery_fails = True
    poller.fire(ALL_DOWN_KEY, ZONE)
    poller.wait(30)
    poller.resolve(ZONE)
    poller.wait(130)
    poller.fire(ZONE, severity="warning")
    poller.wait(70)
    poller.fire(ZONE)
    poller.wait(2)
    poller.delivery_fails = False
    poller.wait(1)
    assert set(alert_keys(poller.notifications[0])) == {ALL_DOWN_KEY, ZONE}


def test_next_leader_does_not_call_an_undelivered_held_withdrawal_an_outage() -> None:
    unsent = UnsentAlert("outage", "192.0.2.1", "critical", "www", is_only_held=True)
    problems = (IncidentAlert(*ZONE, "critical"),)
    poller = IncidentPoller(
        [
            Incident(
                "1", "critical", 900.0, "zone error", problems, unsent=1, unsent_alerts=(unsent,)
            )
        ]
    )
    poller.wait(1)
    assert poller.notifications[0].alerts[1].sentence.startswith("withdrawal held (www) was raised")


def test_next_leader_names_an_undelivered_obstacle(poller: IncidentPoller) -> None:
    poller.fire(FAILOVER_BLOCKED_KEY)
    assert poller.wait(30) == ["firing www: failover-blocked"]
    poller.delivery_fails = True
    poller.fire(SERVER_SILENT_KEY)
    poller.fire(FAILOVER_BLOCKED_KEY, causes=(SERVER_SILENT_KEY,))
    poller.wait(5)
    new_poller = IncidentPoller(poller.log.incidents)
    new_poller.wait(1)
    assert SERVER_SILENT_KEY in alert_keys(new_poller.notifications[0])


def test_undelivered_alert_is_named_although_it_now_has_another_cause(poller) -> None:
    """That cause may end before it is notified."""
    poller.delivery_fails = True
    poller.fire(ALL_DOWN_KEY, ("failover-blocked", "api"))
    poller.wait(30)
    poller.fire(SERVER_SILENT_KEY)
    poller.fire(("failover-blocked", "api"), causes=(SERVER_SILENT_KEY,))
    poller.delivery_fails = False
    poller.wait(1)
    assert alert_keys(poller.notifications[0]) == [ALL_DOWN_KEY, ("failover-blocked", "api")]


def test_adopting_an_incident_with_the_same_id_keeps_the_undelivered_alerts(poller) -> None:
    poller.delivery_fails = True
    poller.fire(ALL_DOWN_KEY, SERVER_SILENT_KEY)
    poller.wait(30)
    (incident,) = poller.log.incidents
    new_poller = IncidentPoller([incident])
    new_poller.delivery_fails = True
    new_poller.fire(FAILOVER_BLOCKED_KEY)
    new_poller.wait(1)
    problems = (IncidentAlert(*FAILOVER_BLOCKED_KEY, "critical"),)
    delivered = Incident(incident.id, "critical", 900.0, "blocked", problems, sent_wall=990.0)
    new_poller.log.adopt_incident(delivered, new_poller.now)
    new_poller.delivery_fails = False
    new_poller.wait(1)
    assert {*alert_keys(new_poller.notifications[0])} >= {ALL_DOWN_KEY, SERVER_SILENT_KEY}


def test_undelivered_incident_is_sent_by_the_next_leader_with_the_same_id(
    poller: IncidentPoller,
) -> None:
    poller.delivery_fails = True
    poller.fire(ALL_DOWN_KEY)
    poller.wait(30)
    (notification,) = poller.log.due_messages(poller.now)
    new_poller = IncidentPoller(poller.log.incidents)
    assert new_poller.wait(1) == ["firing www: all-down"]
    assert new_poller.notifications[0].id == notification.id
    assert [alert[:5] for alert in new_poller.notifications[0].alerts] == [
        alert[:5] for alert in notification.alerts
    ]
    assert build_payload(new_poller.notifications[0], "b", 0.0)["text"].splitlines()[:2] == [
        "critical: all endpoints down (www) [b]",
        "  www: all-down",
    ]


def test_escalation_during_a_delivery_is_not_lost(poller: IncidentPoller) -> None:
    poller.delivery_fails = True
    poller.fire(ZONE, severity="warning")
    poller.wait(WARNING_HOLD_DOWN_S)
    (warning_notification,) = poller.log.due_messages(poller.now)
    poller.fire(ZONE)
    poller.wait(CRITICAL_DELAY_S)
    poller.log.record_delivery(warning_notification, poller.now)
    assert [
        notification.incident.severity for notification in poller.log.due_messages(poller.now)
    ] == ["critical"]


def test_only_critical_incidents_are_repeated_and_only_on_request(poller: IncidentPoller) -> None:
    poller.fire(ALL_DOWN_KEY)
    poller.fire(AGENT_SILENT_KEY, severity="warning")
    assert len(poller.wait(1000)) == 2
    poller.remind_every_s = 600
    assert poller.wait(700) == ["firing www: all-down"] * 2
    first_page, _, *reminders = poller.notifications
    assert all(
        notification.is_reminder and notification.incident.id == first_page.incident.id
        for notification in reminders
    )
    assert len({notification.id for notification in poller.notifications}) == 4


def test_incident_of_an_older_release_continues_and_resolves() -> None:
    problems = (IncidentAlert(*SERVER_SILENT_KEY, "critical"), IncidentAlert(*ZONE, "critical"))
    poller = IncidentPoller(migrated(Incident("5f0c", "critical", 900.0, "no response", problems)))
    poller.fire(SERVER_SILENT_KEY, ZONE)
    assert poller.wait(2 * STARTUP_GRACE_S) == []
    poller.alerts_by_key.clear()
    assert poller.wait(RESOLVE_S) == ["resolved no response"]
    resolved_incident = poller.notifications[0].incident
    assert (resolved_incident.id, resolved_incident.title, resolved_incident.others) == (
        "5f0c",
        "DNS server unreachable",
        1,
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_every_lasting_critical_alert_is_notified_in_random_sequences(seed: int) -> None:
    rng = random.Random(seed)
    poller, fired_at_by_key = IncidentPoller(), {}
    kinds, subjects = ("all-down", "zone-error"), ("a", "b", "c", "d")
    for _ in range(300):
        key = (rng.choice(kinds), rng.choice(subjects))
        if key in poller.alerts_by_key:
            poller.resolve(key)
        else:
            poller.fire(key, severity=rng.choice(("critical", "warning")))
            fired_at_by_key[key] = poller.mono
        poller.wait(rng.randint(1, 20))
        notified_severity_by_key = {
            problem[:2]: problem[2]
            for incident in poller.log.incidents
            for problem in incident.problems
        }
        assert len(notified_severity_by_key) == sum(
            len(incident.problems) for incident in poller.log.incidents
        )
        for key, alert in poller.alerts_by_key.items():
            if (
                alert.severity == "critical"
                and poller.mono - fired_at_by_key[key] >= CRITICAL_DELAY_S
            ):
                assert notified_severity_by_key[key] == "critical"
    poller.alerts_by_key.clear()
    poller.wait(8 * RESOLVE_S)
    states_by_incident = {
        notification.incident.id: notification.state for notification in poller.notifications
    }
    assert set(states_by_incident.values()) == {"resolved"}


@pytest.mark.parametrize("leader_changes", [True, False])
def test_page_that_the_receiver_missed_precedes_its_resolution(poller, leader_changes) -> None:
    poller.delivery_fails = True
    poller.fire(ALL_DOWN_KEY)
    poller.fire(AGENT_SILENT_KEY, severity="warning")
    poller.wait(WARNING_HOLD_DOWN_S)
    poller.alerts_by_key.clear()
    poller.wait(2 * RESOLVE_S)
    poller = IncidentPoller(poller.log.incidents) if leader_changes else poller
    poller.delivery_fails = False
    assert sorted(poller.wait(5)) == [
        "firing www: all-down",
        "resolved fra-1: agent-silent",
        "resolved www: all-down",
    ]
    page = poller.notifications[0]
    assert [(alert.kind, alert.subject) for alert in page.alerts] == [ALL_DOWN_KEY]
    assert "ended before it could be delivered" in build_payload(page, "a", 0.0)["text"]


def test_held_withdrawal_that_explains_a_blocked_failover_is_sent_under_its_id(poller) -> None:
    held_key = ("held-withdrawal", "1a2b")
    poller.fire(FAILOVER_BLOCKED_KEY)
    assert poller.wait(20) == ["firing www: failover-blocked"]
    poller.fire(("outage", "192.0.2.1"), covers=frozenset({"1a2b"}))
    poller.fire(held_key)
    poller.fire(FAILOVER_BLOCKED_KEY, causes=(held_key,))
    assert poller.wait(300) == ["firing www: failover-blocked"]
    assert poller.notifications[1].alerts[0].kind == "outage"
    poller.alerts_by_key.clear()
    poller.wait(RESOLVE_S)
    assert not poller.log.incidents


def test_page_whose_alert_becomes_a_warning_resolves(poller: IncidentPoller) -> None:
    poller.fire(ZONE)
    poller.wait(CRITICAL_DELAY_S)
    poller.fire(ZONE, severity="warning")
    assert poller.wait(RESOLVE_S - 1) == []
    poller.wait(1 + WARNING_HOLD_DOWN_S)
    page, resolution, warning = poller.notifications
    assert (resolution.state, resolution.incident.id) == ("resolved", page.incident.id)
    assert (warning.state, warning.incident.severity) == ("firing", "warning")
    assert warning.incident.id != page.incident.id


@pytest.mark.parametrize(("detection_s", "message_count"), [(35, 0), (STARTUP_GRACE_S + 1, 1)])
def test_impact_that_an_older_release_did_not_store_is_unknown(detection_s, message_count) -> None:
    stored = {
        "id": "1",
        "severity": "critical",
        "since_wall": 900.0,
        "summary": "the zone is frozen",
        "problems": [[*ZONE, "critical"]],
    }
    poller = IncidentPoller([msgspec.convert(stored, Incident)])
    poller.fire(ZONE)
    poller.wait(1)
    assert "affects_clients" not in msgspec.to_builtins(poller.log.incidents[0])
    poller.wait(detection_s)
    poller.fire(FAILOVER_BLOCKED_KEY, causes=(ZONE,), failed=("192.0.2.1",))
    assert len(poller.wait(30)) == message_count
    assert poller.log.incidents[0].affects_clients is True
