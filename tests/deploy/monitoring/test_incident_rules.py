"""The alerting rules follow dnslb's incidents, at any order of scrapes that promtool can replay."""

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from dnslb.api.alert_kinds import Kind
from tests.deploy.monitoring.servers import RULES_FILE
from tests.deploy.monitoring.timelines import (
    STEP_S,
    TimelinesBySeries,
    incident_series_name,
    member_timelines,
    run_promtool,
    run_promtool_on_values,
    series_name,
)

pytestmark = pytest.mark.slow

FIRING_QUERY = 'ALERTS{alertstate="firing"}'
NO_LEADER_KINDS = (Kind.RAFT_NO_LEADER, Kind.KUBERNETES, Kind.LEASE_STATE, Kind.LEASE_STUCK)


def assert_alerts(
    directory: Path,
    timeline_by_series: TimelinesBySeries,
    expected_timeline_by_alert: TimelinesBySeries,
) -> None:
    """Require that exactly these alerts, given by their labels, fire as in their timelines."""
    step_count = len(next(iter(timeline_by_series.values())))
    assert {
        len(timeline)
        for timeline in (*timeline_by_series.values(), *expected_timeline_by_alert.values())
    } == {step_count}
    checks = [
        {
            "expr": f"group without (alertstate) ({FIRING_QUERY})",
            "eval_time": f"{step * STEP_S}s",
            "exp_samples": [
                {"labels": labels, "value": 1}
                for labels, timeline in expected_timeline_by_alert.items()
                if timeline[step] == "1"
            ],
        }
        for step in range(step_count)
    ]
    run_promtool(directory, timeline_by_series, promql_expr_test=checks)


def alert_labels(name: str, severity: str = "critical", instance: str = "", **labels: str) -> str:
    text = series_name("", instance, alertname=name, severity=severity, **labels)
    return text.replace(' instance="",', "")


OUTAGE_ALERT = alert_labels("DnslbOutage", incident="i1", kind="outage", subject="www")
NO_LEADER_ALERT = alert_labels("DnslbNobodyMayWrite")


def test_second_incident_of_the_same_kind_and_subject_is_another_alert(tmp_path: Path) -> None:
    timeline_by_series = member_timelines("a", "111111") | {
        incident_series_name(): "-111--",
        incident_series_name(id="i2"): "--111-",
    }
    assert_alerts(
        tmp_path,
        timeline_by_series,
        {OUTAGE_ALERT: "-111--", OUTAGE_ALERT.replace("i1", "i2"): "--111-"},
    )


@pytest.mark.parametrize(
    ("old_leader_timeline", "new_leader_timeline"),
    [
        ("1100000", "0011111"),
        ("1100000", "0000111"),
        ("11-----", "0000111"),
        ("1111000", "0011111"),
    ],
    ids=["transfer", "election", "crash", "scrapes overlap"],
)
def test_alert_keeps_firing_through_a_leader_change(
    tmp_path: Path, old_leader_timeline: str, new_leader_timeline: str
) -> None:
    timeline_by_series = member_timelines("a", old_leader_timeline) | member_timelines(
        "b", new_leader_timeline, "1111111"
    )
    timeline_by_series[incident_series_name("a")] = old_leader_timeline.replace("0", "-")
    timeline_by_series[incident_series_name("b", subject="worded differently")] = (
        new_leader_timeline[:-1].replace("0", "-") + "-"
    )
    assert_alerts(tmp_path, timeline_by_series, {OUTAGE_ALERT: "111111-"})


@pytest.mark.parametrize("scope", ["cluster", "instance"])
def test_alert_keeps_firing_through_a_restart(tmp_path: Path, scope: str) -> None:
    timeline_by_series = member_timelines("a", "11---111") | {
        incident_series_name(scope=scope): "11---11-"
    }
    assert_alerts(tmp_path, timeline_by_series, {OUTAGE_ALERT: "1111111-"})


def test_alerts_of_a_removed_installation_end_after_an_hour(tmp_path: Path) -> None:
    values_by_series = {
        series_name("dnslb_lease_held"): "1 stale",
        incident_series_name(): "1 stale",
    }
    assert_firing_at_minutes(tmp_path, values_by_series, "DnslbOutage", {59: True, 61: False})


def test_alerts_of_an_installation_that_is_down_never_end(tmp_path: Path) -> None:
    values_by_series = {
        series_name("up"): "1 0x70",
        series_name("dnslb_lease_held"): "1 stale",
        incident_series_name(): "1 stale",
    }
    assert_firing_at_minutes(tmp_path, values_by_series, "DnslbOutage", {70: True})


def test_process_that_has_not_loaded_its_incidents_resolves_none(tmp_path: Path) -> None:
    timeline_by_series = member_timelines("a", "11111") | {
        series_name("dnslb_start_time_seconds"): "00000",
        incident_series_name(scope="instance"): "1-11-",
    }
    assert_alerts(tmp_path, timeline_by_series, {OUTAGE_ALERT: "1111-"})


def test_followers_fire_and_resolve_the_incidents_of_an_unscraped_leader(tmp_path: Path) -> None:
    timeline_by_series: dict[str, str] = {}
    for name in "bc":
        timeline_by_series |= member_timelines(name, "000000", "111011")
        timeline_by_series[incident_series_name(name)] = "-11-1-"
    assert_alerts(tmp_path, timeline_by_series, {OUTAGE_ALERT: "-1111-"})


CLIENTS_ALERT = alert_labels("DnslbClientsAffected", incident="i1")


def test_incident_that_begins_to_affect_clients_pages_again_until_it_ends(tmp_path: Path) -> None:
    timeline_by_series = member_timelines("a", "1111--111") | {
        incident_series_name(): "1111--11-",
        series_name("dnslb_incident_worsened", id="i1"): "--11--11-",
    }
    expected_timelines = {OUTAGE_ALERT: "11111111-", CLIENTS_ALERT: "--111111-"}
    assert_alerts(tmp_path, timeline_by_series, expected_timelines)


@pytest.mark.parametrize("has_leader", [True, False])
def test_member_without_a_leader_pages_for_clients_only_if_there_is_none(
    tmp_path: Path, has_leader: bool
) -> None:
    timeline_by_series = member_timelines("a", "111" if has_leader else "---")
    timeline_by_series |= member_timelines("b", "000") | {
        incident_series_name("b", scope="instance", kind="raft-no-leader"): "-11",
        series_name("dnslb_incident_worsened", "b", id="i1"): "--1",
    }
    warning = alert_labels("DnslbStandbyWarns", "warning", "b", kind="raft-no-leader")
    pages = {NO_LEADER_ALERT: "-11", CLIENTS_ALERT: "--1"}
    assert_alerts(tmp_path, timeline_by_series, {warning: "-11"} if has_leader else pages)


def test_member_that_awaits_an_upgrade_raises_one_warning(tmp_path: Path) -> None:
    series = incident_series_name("b", scope="instance", kind="raft-no-leader", severity="warning")
    timeline_by_series = member_timelines("a", "111") | member_timelines("b", "000")
    warning = alert_labels(
        "DnslbWarns", "warning", incident="i1", kind="raft-no-leader", subject="www"
    )
    assert_alerts(tmp_path, timeline_by_series | {series: "-11"}, {warning: "-11"})


def test_texts_follow_the_incident_and_say_when_nothing_reports_it(tmp_path: Path) -> None:
    update = partial(series_name, "dnslb_incident_update", id="i1")
    timeline_by_series = member_timelines("a", "11-") | {
        incident_series_name(title="outage", cause="at first"): "11-",
        update(cause="Cause: both."): "1--",
        update(headline="Now: outage (api)", cause="Cause: api."): "-1-",
    }
    texts = [
        (
            "An outage of www requires action (dnslb)",
            "Failed endpoints have taken a name down, or their withdrawal is held. Cause: both.",
        ),
        ("Now: outage (api) in dnslb", "Cause: api."),
        ("State unknown: outage (www) in dnslb", "Nothing reports it now. When it began: at first"),
    ]
    annotations = load_alerting_rules()["DnslbOutage"]["annotations"]
    annotations["manual"] = "docs/reference/alerts.md#outage"
    labels = {"job": "dnslb", "severity": "critical", "incident": "i1"}
    checks = [
        {
            "alertname": "DnslbOutage",
            "eval_time": f"{step * STEP_S}s",
            "exp_alerts": [
                {
                    "exp_labels": labels | {"kind": "outage", "subject": "www"},
                    "exp_annotations": annotations | {"summary": summary, "description": text},
                }
            ],
        }
        for step, (summary, text) in enumerate(texts)
    ]
    run_promtool(tmp_path, timeline_by_series, alert_rule_test=checks)


def test_text_that_was_recorded_before_a_restart_of_prometheus_breaks_no_rule(
    tmp_path: Path,
) -> None:
    labels = {"incident": "i1", "severity": "critical", "kind": "outage", "subject": "www"}
    old_text = series_name("job:dnslb_incident:described", cause="old", **labels)
    timeline_by_series = member_timelines("a", "11") | {
        incident_series_name(): "11",
        old_text: "00",
    }
    assert_alerts(tmp_path, timeline_by_series, {OUTAGE_ALERT: "11"})


@pytest.mark.parametrize(
    ("name", "value_by_series"),
    [
        ("DnslbChangeWaits", {series_name("dnslb_change_oldest_timestamp_seconds"): 0}),
        ("DnslbZoneNotRead", {series_name("dnslb_zone_last_read_timestamp_seconds", zone="z"): 0}),
        ("DnslbServerLags", {series_name("dnslb_zone_server_lag_seconds", zone="z"): 200}),
        ("DnslbUnverified", {series_name("dnslb_zone_unverified", zone="z"): 1}),
        ("DnslbPausedLong", {series_name("dnslb_paused"): 1}),
        (
            "DnslbHalfDown",
            {
                series_name("dnslb_lb_dead_endpoints", lb="www"): 1,
                series_name("etcdcontroller_lb_healthy_endpoints", lb="www"): 1,
                series_name("etcdcontroller_lb_total_endpoints", lb="www"): 2,
            },
        ),
    ],
)
def test_warning_without_an_incident_outlasts_missing_data(
    tmp_path: Path, name: str, value_by_series: dict[str, int]
) -> None:
    """dnslb is down from minute 126 to 135, and then no longer has the problem."""
    values_by_series = {series: f"{value}x125 stale" for series, value in value_by_series.items()}
    values_by_series[series_name("up")] = "1x125 0x9 1x9"
    values_by_series[series_name("dnslb_lease_held")] = "1x125 stale _x9 1x9"
    assert_firing_at_minutes(tmp_path, values_by_series, name, {125: True, 135: True, 140: False})


def test_half_down_outlasts_further_failures_and_unknown_health(tmp_path: Path) -> None:
    values_by_series = {
        series_name("dnslb_lease_held"): "1x9",
        series_name("etcdcontroller_lb_total_endpoints", lb="www"): "2x9",
        series_name("dnslb_lb_dead_endpoints", lb="www"): "1x5 2 0 0",
        series_name("etcdcontroller_lb_healthy_endpoints", lb="www"): "1x5 0 0 2",
        series_name("dnslb_verdicts", verdict="unknown"): "0x5 0 2 0",
    }
    expected = {5: True, 6: True, 7: True, 8: False}
    assert_firing_at_minutes(tmp_path, values_by_series, "DnslbHalfDown", expected)


def test_half_down_ends_with_maintenance_and_returns_after_it(tmp_path: Path) -> None:
    maintenance = series_name("dnslb_lb_maintenance_end_timestamp_seconds", lb="www")
    values_by_series = {
        series_name("dnslb_lease_held"): "1x25",
        series_name("etcdcontroller_lb_total_endpoints", lb="www"): "2x25",
        series_name("dnslb_lb_dead_endpoints", lb="www"): "1x25",
        series_name("etcdcontroller_lb_healthy_endpoints", lb="www"): "1x25",
        maintenance: "_x6 960x9 stale",
    }
    expected = {5: True, 7: False, 15: False, 22: True}
    assert_firing_at_minutes(tmp_path, values_by_series, "DnslbHalfDown", expected)


def test_missing_leader_outlasts_the_last_member(tmp_path: Path) -> None:
    values_by_series = {
        series_name("up"): "1x2 0x5 1x9",
        series_name("dnslb_dry_run"): "0x2 stale _x5 0x9",
        series_name("dnslb_lease_held"): "0x2 stale _x5 0 1x9",
    }
    expected = {2: True, 8: True, 9: True, 10: False}
    assert_firing_at_minutes(tmp_path, values_by_series, "DnslbNobodyMayWrite", expected)


def assert_firing_at_minutes(
    directory: Path, values_by_series: Mapping[str, str], name: str, expected: Mapping[int, bool]
) -> None:
    """Check whether an alert fires at some times. The values are promtool's, one per minute."""
    checks = [
        {
            "expr": f'count(ALERTS{{alertname="{name}", alertstate="firing"}})',
            "eval_time": f"{minute}m",
            "exp_samples": [{"labels": "{}", "value": 1}] if is_firing else [],
        }
        for minute, is_firing in expected.items()
    ]
    run_promtool_on_values(directory, values_by_series, 60, promql_expr_test=checks)


def test_outdated_incident_of_a_follower_never_fires(tmp_path: Path) -> None:
    timeline_by_series = (
        member_timelines("a", "11011")
        | member_timelines("b", "00000")
        | {incident_series_name("b"): "11111"}
    )
    assert_alerts(tmp_path, timeline_by_series, {})


def test_followers_that_agree_with_the_leader_add_no_alert(tmp_path: Path) -> None:
    ones_timeline = "1" * 12
    timeline_by_series = member_timelines("a", ones_timeline) | member_timelines(
        "b", "0" * 12, ones_timeline
    )
    for name in "ab":
        timeline_by_series[incident_series_name(name)] = "-" + ones_timeline[1:]
        timeline_by_series[
            series_name("dnslb_alerts", name, kind="outage", severity="critical")
        ] = ones_timeline
    assert_alerts(tmp_path, timeline_by_series, {OUTAGE_ALERT: "-" + ones_timeline[1:]})


def test_warning_that_becomes_critical_pages_and_resolves_only_with_the_incident(
    tmp_path: Path,
) -> None:
    timeline_by_series = member_timelines("a", "1111") | {
        incident_series_name(severity="warning"): "11--",
        incident_series_name(): "--1-",
    }
    warning = alert_labels("DnslbWarns", "warning", incident="i1", kind="outage", subject="www")
    assert_alerts(tmp_path, timeline_by_series, {warning: "111-", OUTAGE_ALERT: "--1-"})


def test_incident_of_an_instance_is_one_alert_whether_it_leads_or_not(tmp_path: Path) -> None:
    timeline_by_series = member_timelines("a", "1100") | member_timelines("b", "0011")
    timeline_by_series[incident_series_name("a", scope="instance", kind="state-directory")] = "1111"
    paging_alert = alert_labels(
        "DnslbNeedsSomebody", incident="i1", kind="state-directory", subject="www"
    )
    assert_alerts(tmp_path, timeline_by_series, {paging_alert: "1111"})


@pytest.mark.parametrize("kind", NO_LEADER_KINDS)
def test_missing_leader_is_one_page_until_its_incident_resolves(tmp_path: Path, kind: str) -> None:
    timeline_by_series = member_timelines("a", "1000011111111") | member_timelines(
        "b", "0000000000000", "1000011111111"
    )
    timeline_by_series[incident_series_name("a", scope="instance", kind=kind, cause="one")] = (
        "--111111111--"
    )
    timeline_by_series[incident_series_name("b", scope="instance", kind=kind, cause="two")] = (
        "---111111111-"
    )
    assert_alerts(tmp_path, timeline_by_series, {NO_LEADER_ALERT: "--1111111111-"})


def test_missing_leader_pages_after_a_minute_if_no_instance_reports_it(tmp_path: Path) -> None:
    assert_alerts(tmp_path, member_timelines("a", "1000000001"), {NO_LEADER_ALERT: "-------11-"})


def test_missing_leader_does_not_page_again_for_a_reported_cause(tmp_path: Path) -> None:
    timeline_by_series = member_timelines("a", "1000000000")
    timeline_by_series[incident_series_name(scope="instance", kind="raft-slow")] = "--11111111"
    paging_alert = alert_labels(
        "DnslbNeedsSomebody", incident="i1", kind="raft-slow", subject="www"
    )
    assert_alerts(tmp_path, timeline_by_series, {paging_alert: "--11111111"})


def test_isolated_follower_warns_even_during_a_leader_change(tmp_path: Path) -> None:
    timeline_by_series = (
        member_timelines("a", "11000")
        | member_timelines("b", "00011", "11111")
        | member_timelines("c", "00000")
    )
    timeline_by_series[incident_series_name("c", scope="instance", kind="raft-no-leader")] = "-111-"
    warning = alert_labels("DnslbStandbyWarns", "warning", "c", kind="raft-no-leader")
    assert_alerts(tmp_path, timeline_by_series, {warning: "-111-"})


@pytest.mark.parametrize(
    ("leader", "follower", "incident"),
    [("111111", "00--00", "-1--1-"), ("110111", "000000", "-1111-")],
    ids=["follower is down", "no leader"],
)
def test_warning_of_an_isolated_follower_ends_only_with_its_incident(
    tmp_path: Path, leader: str, follower: str, incident: str
) -> None:
    timeline_by_series = member_timelines("a", leader) | member_timelines("c", follower)
    timeline_by_series[incident_series_name("c", scope="instance", kind="lease-state")] = incident
    warning = alert_labels("DnslbStandbyWarns", "warning", "c", kind="lease-state")
    assert_alerts(tmp_path, timeline_by_series, {warning: "-1111-"})


@pytest.mark.parametrize(
    ("up", "lease_held", "expected"),
    [
        ("1x3 0x2 1x2", "1x3 stale _ _ 0x2", {3: True, 6: True, 7: False}),
        ("1x3 0x2 stale", "1x3 stale", {6: True, 7: False}),
        ("1 0x9", "1 stale", {3: False}),
    ],
    ids=["rejoins", "is removed", "ordinary leader change"],
)
def test_split_brain_outlasts_a_leader_that_cannot_be_scraped(
    tmp_path: Path, up: str, lease_held: str, expected: dict[int, bool]
) -> None:
    values_by_series = {
        series_name("dnslb_lease_held"): "1x9",
        series_name("up", "b"): up,
        series_name("dnslb_lease_held", "b"): lease_held,
    }
    assert_firing_at_minutes(tmp_path, values_by_series, "DnslbTwoMayWrite", expected)


def test_failure_without_a_majority_of_agents_pages_again(tmp_path: Path) -> None:
    timeline_by_series = member_timelines("a", "1111") | {
        incident_series_name(kind="no-quorum-of-agents"): "111-",
        series_name("dnslb_incident_worsened", id="i1"): "-11-",
    }
    page = alert_labels("DnslbAgentsWithoutMajority", incident="i1", kind="no-quorum-of-agents")
    assert_alerts(tmp_path, timeline_by_series, {page: "111-", CLIENTS_ALERT: "-11-"})


@pytest.mark.parametrize("severity", ["critical", "warning"])
def test_every_kind_fires_one_rule_at_once(tmp_path: Path, severity: str) -> None:
    """Each kind gets a job of its own.

    A critical incident may have any kind, because it can have begun as a warning.
    """
    kinds = [str(k) for k in Kind if severity == "critical" or severity in k.entry.severities]
    timeline_by_series: dict[str, str] = {}
    for kind in kinds:
        timeline_by_series |= member_timelines("a", "1", job=kind)
        timeline_by_series[incident_series_name(job=kind, kind=kind, severity=severity)] = "1"
    firing_test = {
        "expr": f"count by (job, severity) ({FIRING_QUERY})",
        "eval_time": "0s",
        "exp_samples": [
            {"labels": f'{{job="{kind}", severity="{severity}"}}', "value": 1} for kind in kinds
        ],
    }
    run_promtool(tmp_path, timeline_by_series, promql_expr_test=[firing_test])


@pytest.mark.parametrize(
    ("name", "kind", "subject", "label_names"),
    [
        ("DnslbMayNotWriteYet", "gate-closed", "dnslb", "kind"),
        ("DnslbFailoverBlocked", "failover-blocked", "www", "kind subject"),
        ("DnslbNeedsSomebody", "no-zone", "www", "kind title subject"),
        ("DnslbWarns", "released", "www", "kind title subject"),
        ("DnslbOutage", "outage", "www", "kind subject"),
        ("DnslbAllDown", "all-down", "www", "kind subject"),
        ("DnslbKnowsNothing", "unknown", "www", "kind subject"),
        ("DnslbServerUnstable", "unstable", "192.0.2.1", "kind subject"),
        ("DnslbHolds", "held-withdrawal", "www", "kind subject"),
        ("DnslbAsks", "held-wildcard", "www", "kind subject"),
        ("DnslbDrift", "rival-writer", "www", "kind subject"),
        ("DnslbAgentsWithoutMajority", "no-quorum-of-agents", "dnslb", "kind"),
        ("DnslbAgentSilent", "agent-silent", "x", "kind subject"),
        ("DnslbAgentSuspect", "agent-suspect", "x", "kind subject agent"),
        ("DnslbServerDown", "server-silent", "ns1", "kind subject"),
        ("DnslbProviderFails", "zone-errors", "dnslb", "kind"),
        ("DnslbZoneFails", "zone-error", "example.org", "zone"),
        ("DnslbServerLags", "not-published", "example.org at ns1", "zone server"),
        ("DnslbFrozen", "frozen", "www", "lb"),
    ],
)
def test_rule_has_its_routing_labels_and_gives_the_cause(
    tmp_path: Path, name: str, kind: str, subject: str, label_names: str
) -> None:
    rule = load_alerting_rules()[name]
    severity = rule["labels"]["severity"]
    label_values = {"kind": kind, "title": "t", "subject": subject, "agent": "x", "lb": "www"}
    label_values |= {"zone": "example.org", "server": "ns1"}
    kept_labels = {label: label_values[label] for label in label_names.split()}
    incident_series = incident_series_name(
        kind=kind, severity=severity, title="t", subject=subject, cause="refused"
    )
    assert_alerts(
        tmp_path,
        member_timelines("a", "1") | {incident_series: "1"},
        {alert_labels(name, severity, incident="i1", **kept_labels): "1"},
    )
    assert rule["annotations"]["description"].endswith("{{ $labels.cause }}")


@pytest.mark.parametrize(
    ("subject", "summary"), [("www", "www: zone not found"), ("dnslb", "zone not found")]
)
def test_general_rule_shows_the_title_the_instance_and_the_cause(
    tmp_path: Path, subject: str, summary: str
) -> None:
    labels = {"kind": "no-zone", "title": "zone not found", "subject": subject}
    annotations = load_alerting_rules()["DnslbNeedsSomebody"]["annotations"] | {
        "summary": f"{summary} (dnslb)",
        "description": "First reported by a. When it began: {{ text }}",
        "runbook": "Run `dnslbctl status` to see each alert and its next step.",
        "manual": "docs/reference/alerts.md#no-zone",
    }
    expected_alert = {
        "exp_labels": {"job": "dnslb", "severity": "critical", "incident": "i1", **labels},
        "exp_annotations": annotations,
    }
    alert_test = {
        "alertname": "DnslbNeedsSomebody",
        "eval_time": "0s",
        "exp_alerts": [expected_alert],
    }
    timeline_by_series = member_timelines("a", "1") | {
        incident_series_name(cause="{{ text }}", **labels): "1"
    }
    run_promtool(tmp_path, timeline_by_series, alert_rule_test=[alert_test])


def load_alerting_rules() -> dict[str, Any]:
    (group,) = yaml.safe_load(RULES_FILE.read_text())["groups"]
    return {rule["alert"]: rule for rule in group["rules"] if "alert" in rule}


@pytest.mark.parametrize(
    ("headline", "summary"),
    [
        ("", "An open incident in dnslb has begun to affect clients: outage (www)"),
        ("Now: outage", "An open incident in dnslb has begun to affect clients: Now: outage"),
        ("Recovered: outage (www)", "Recovered: outage (www) in dnslb"),
        ("State unknown: outage (www)", "State unknown: outage (www) in dnslb"),
    ],
)
def test_summary_says_that_clients_are_affected_only_while_alerts_fire(
    tmp_path: Path, headline: str, summary: str
) -> None:
    timeline_by_series = member_timelines("a", "11") | {
        incident_series_name(title="outage"): "11",
        series_name("dnslb_incident_worsened", id="i1"): "11",
        series_name("dnslb_incident_update", id="i1", headline=headline, cause="why"): "11",
    }
    annotations = load_alerting_rules()["DnslbClientsAffected"]["annotations"]
    alert = {
        "exp_labels": {"job": "dnslb", "severity": "critical", "incident": "i1"},
        "exp_annotations": annotations | {"summary": summary, "description": "why"},
    }
    check = {"alertname": "DnslbClientsAffected", "eval_time": f"{STEP_S}s", "exp_alerts": [alert]}
    run_promtool(tmp_path, timeline_by_series, alert_rule_test=[check])
