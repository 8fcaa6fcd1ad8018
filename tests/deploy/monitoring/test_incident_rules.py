"""The alerting rules follow dnslb's incidents, at any order of scrapes that promtool can replay.

A timeline has one character per 10 s: 1 or 0 is a sample, and - means that the series is absent.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
import yaml

from dnslb.api.alert_kinds import Kind
from tests.deploy.monitoring.servers import OLD_RULES_FILE, RULES_FILE
from tests.programs import require_program

pytestmark = pytest.mark.slow

STEP_S = 10
FIRING_QUERY = 'ALERTS{alertstate="firing"}'
NO_LEADER_KINDS = (Kind.RAFT_NO_LEADER, Kind.KUBERNETES, Kind.LEASE_STATE, Kind.LEASE_STUCK)
TimelinesBySeries = Mapping[str, str]
"""The timeline of each series."""


def series_name(name: str, instance: str = "a", job: str = "dnslb", **labels: str) -> str:
    label_pairs = {"job": job, "instance": instance, **labels}.items()
    return name + "{" + ", ".join(f'{key}="{value}"' for key, value in label_pairs) + "}"


def incident_series_name(instance: str = "a", **labels: str) -> str:
    default_labels = {"id": "i1", "scope": "cluster", "severity": "critical", "kind": "outage"}
    return series_name("dnslb_incident", instance, **default_labels | {"subject": "www"} | labels)


def member_timelines(
    instance: str, lease_timeline: str, leader_known_timeline: str = "", job: str = "dnslb"
) -> dict[str, str]:
    """Return the series of a member that holds the lease as in the timeline ``lease_timeline``."""
    zero_timeline = lease_timeline.replace("1", "0")
    timeline_by_metric = {
        "up": lease_timeline.replace("0", "1").replace("-", "0"),
        "dnslb_build_info": lease_timeline.replace("0", "1"),
        "dnslb_lease_held": lease_timeline,
        "dnslb_leader": lease_timeline,
        "dnslb_leader_known": leader_known_timeline or lease_timeline,
        "dnslb_dry_run": zero_timeline,
        "dnslb_incidents": zero_timeline,
    }
    return {
        series_name(name, instance, job): timeline for name, timeline in timeline_by_metric.items()
    }


def run_promtool(directory: Path, timeline_by_series: TimelinesBySeries, **checks: Any) -> None:
    require_program("promtool")
    input_series = [
        {"series": name, "values": " ".join(timeline).replace("-", "stale")}
        for name, timeline in timeline_by_series.items()
    ]
    test = {"interval": f"{STEP_S}s", "input_series": input_series, **checks}
    document = {
        "rule_files": [str(RULES_FILE)],
        "evaluation_interval": f"{STEP_S}s",
        "tests": [test],
    }
    (directory / "test.yml").write_text(yaml.safe_dump(document))
    result = subprocess.run(
        ["promtool", "test", "rules", str(directory / "test.yml")],
        capture_output=True,
        text=True,
        check=False,
        env={**os.environ, "GOGC": "off", "GOMAXPROCS": "1"},
    )
    assert result.returncode == 0, result.stdout + result.stderr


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
    timeline_by_series = {series_name("dnslb_lease_held"): "1-", incident_series_name(): "1-"}
    checks = [
        {"expr": 'count(ALERTS{incident="i1"})', "eval_time": eval_time, "exp_samples": samples}
        for eval_time, samples in {"59m": [{"labels": "{}", "value": 1}], "61m": []}.items()
    ]
    run_promtool(tmp_path, timeline_by_series, promql_expr_test=checks)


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


def test_warning_that_becomes_critical_pages(tmp_path: Path) -> None:
    timeline_by_series = member_timelines("a", "1111") | {
        incident_series_name(severity="warning"): "11--",
        incident_series_name(): "--1-",
    }
    warning = alert_labels("DnslbWarns", "warning", incident="i1", kind="outage", subject="www")
    assert_alerts(tmp_path, timeline_by_series, {warning: "11--", OUTAGE_ALERT: "--1-"})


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


def test_leader_of_release_040_pages_by_its_alerts(tmp_path: Path) -> None:
    timeline_by_series = member_timelines("a", "1111111111")
    del timeline_by_series[series_name("dnslb_incidents")]
    timeline_by_series[
        series_name("dnslb_alerts", kind="outage", severity="critical", subject="www")
    ] = "-1-111----"
    timeline_by_series[
        series_name("dnslb_alerts", kind="journal", severity="warning", subject="j")
    ] = "-11111111-"
    warning = alert_labels(
        "DnslbWarns", "warning", incident="journal/j", kind="journal", subject="j"
    )
    assert_alerts(
        tmp_path,
        timeline_by_series,
        {OUTAGE_ALERT.replace("i1", "outage/www"): "----11----", warning: "-------11-"},
    )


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
def test_rule_keeps_its_labels_of_040_and_gives_the_cause(
    tmp_path: Path, name: str, kind: str, subject: str, label_names: str
) -> None:
    rule = load_alerting_rules(RULES_FILE)[name]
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
    assert "{{ . }}" in rule["annotations"]["description"].partition("with $labels.cause")[2]


@pytest.mark.parametrize(
    ("subject", "summary"), [("www", "www: zone not found"), ("dnslb", "zone not found")]
)
def test_general_rule_shows_the_title_the_instance_and_the_cause(
    tmp_path: Path, subject: str, summary: str
) -> None:
    labels = {"kind": "no-zone", "title": "zone not found", "subject": subject}
    annotations = load_alerting_rules(RULES_FILE)["DnslbNeedsSomebody"]["annotations"] | {
        "summary": f"{summary} (dnslb)",
        "description": "First reported by a. Cause: {{ text }}",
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


def load_alerting_rules(path: Path) -> dict[str, Any]:
    (group,) = yaml.safe_load(path.read_text())["groups"]
    return {rule["alert"]: rule for rule in group["rules"] if "alert" in rule}


def test_every_rule_of_040_keeps_its_name_and_severity() -> None:
    old_severities, new_severities = (
        {name: rule["labels"]["severity"] for name, rule in load_alerting_rules(path).items()}
        for path in (OLD_RULES_FILE, RULES_FILE)
    )
    assert old_severities.items() <= new_severities.items()
