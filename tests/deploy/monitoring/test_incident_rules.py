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

STEP_S = 10
FIRING_QUERY = 'ALERTS{alertstate="firing"}'
NO_LEADER_KINDS = (Kind.RAFT_NO_LEADER, Kind.KUBERNETES, Kind.LEASE_STATE, Kind.LEASE_STUCK)
Series = Mapping[str, str]
"""The timeline of each series."""


def series(name: str, instance: str = "a", job: str = "dnslb", **labels: str) -> str:
    pairs = {"job": job, "instance": instance, **labels}.items()
    return name + "{" + ", ".join(f'{key}="{value}"' for key, value in pairs) + "}"


def incident(instance: str = "a", **labels: str) -> str:
    default_labels = {"id": "i1", "scope": "cluster", "severity": "critical", "kind": "outage"}
    return series("dnslb_incident", instance, **default_labels | {"subject": "www"} | labels)


def member(instance: str, lease: str, knows_leader: str = "", job: str = "dnslb") -> dict[str, str]:
    """Return the series of a member that holds the lease as in the timeline ``lease``."""
    zero_timeline = lease.replace("1", "0")
    timelines = {
        "up": lease.replace("0", "1").replace("-", "0"),
        "dnslb_build_info": lease.replace("0", "1"),
        "dnslb_lease_held": lease,
        "dnslb_leader": lease,
        "dnslb_leader_known": knows_leader or lease,
        "dnslb_dry_run": zero_timeline,
        "dnslb_incidents": zero_timeline,
    }
    return {series(name, instance, job): timeline for name, timeline in timelines.items()}


def run_promtool(directory: Path, inputs: Series, **checks: Any) -> None:
    require_program("promtool")
    input_series = [
        {"series": name, "values": " ".join(timeline).replace("-", "stale")}
        for name, timeline in inputs.items()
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


def assert_alerts(directory: Path, inputs: Series, alerts: Series) -> None:
    """Require that exactly ``alerts``, given by their labels, fire as in their timelines."""
    steps = len(next(iter(inputs.values())))
    assert {len(timeline) for timeline in (*inputs.values(), *alerts.values())} == {steps}
    checks = [
        {
            "expr": f"group without (alertstate) ({FIRING_QUERY})",
            "eval_time": f"{step * STEP_S}s",
            "exp_samples": [
                {"labels": labels, "value": 1}
                for labels, timeline in alerts.items()
                if timeline[step] == "1"
            ],
        }
        for step in range(steps)
    ]
    run_promtool(directory, inputs, promql_expr_test=checks)


def alert(name: str, severity: str = "critical", instance: str = "", **labels: str) -> str:
    text = series("", instance, alertname=name, severity=severity, **labels)
    return text.replace(' instance="",', "")


OUTAGE = alert("DnslbOutage", incident="i1", kind="outage", subject="www")
NO_LEADER = alert("DnslbNobodyMayWrite")


def test_second_incident_of_the_same_kind_and_subject_is_another_alert(tmp_path: Path) -> None:
    inputs = member("a", "111111") | {incident(): "-111--", incident(id="i2"): "--111-"}
    assert_alerts(tmp_path, inputs, {OUTAGE: "-111--", OUTAGE.replace("i1", "i2"): "--111-"})


@pytest.mark.parametrize(
    ("old_leader", "new_leader"),
    [
        ("1100000", "0011111"),
        ("1100000", "0000111"),
        ("11-----", "0000111"),
        ("1111000", "0011111"),
    ],
    ids=["transfer", "election", "crash", "scrapes overlap"],
)
def test_alert_keeps_firing_through_a_leader_change(
    tmp_path: Path, old_leader: str, new_leader: str
) -> None:
    inputs = member("a", old_leader) | member("b", new_leader, "1111111")
    inputs[incident("a")] = old_leader.replace("0", "-")
    inputs[incident("b", subject="worded differently")] = new_leader[:-1].replace("0", "-") + "-"
    assert_alerts(tmp_path, inputs, {OUTAGE: "111111-"})


@pytest.mark.parametrize("scope", ["cluster", "instance"])
def test_alert_keeps_firing_through_a_restart(tmp_path: Path, scope: str) -> None:
    inputs = member("a", "11---111") | {incident(scope=scope): "11---11-"}
    assert_alerts(tmp_path, inputs, {OUTAGE: "1111111-"})


def test_alerts_of_a_removed_installation_end_after_an_hour(tmp_path: Path) -> None:
    inputs = {series("dnslb_lease_held"): "1-", incident(): "1-"}
    checks = [
        {"expr": 'count(ALERTS{incident="i1"})', "eval_time": eval_time, "exp_samples": samples}
        for eval_time, samples in {"59m": [{"labels": "{}", "value": 1}], "61m": []}.items()
    ]
    run_promtool(tmp_path, inputs, promql_expr_test=checks)


def test_outdated_incident_of_a_follower_never_fires(tmp_path: Path) -> None:
    inputs = member("a", "11011") | member("b", "00000") | {incident("b"): "11111"}
    assert_alerts(tmp_path, inputs, {})


def test_followers_that_agree_with_the_leader_add_no_alert(tmp_path: Path) -> None:
    always_on = "1" * 12
    inputs = member("a", always_on) | member("b", "0" * 12, always_on)
    for name in "ab":
        inputs[incident(name)] = "-" + always_on[1:]
        inputs[series("dnslb_alerts", name, kind="outage", severity="critical")] = always_on
    assert_alerts(tmp_path, inputs, {OUTAGE: "-" + always_on[1:]})


def test_warning_that_becomes_critical_pages(tmp_path: Path) -> None:
    inputs = member("a", "1111") | {incident(severity="warning"): "11--", incident(): "--1-"}
    warning = alert("DnslbWarns", "warning", incident="i1", kind="outage", subject="www")
    assert_alerts(tmp_path, inputs, {warning: "11--", OUTAGE: "--1-"})


def test_incident_of_an_instance_is_one_alert_whether_it_leads_or_not(tmp_path: Path) -> None:
    inputs = member("a", "1100") | member("b", "0011")
    inputs[incident("a", scope="instance", kind="state-directory")] = "1111"
    page = alert("DnslbNeedsSomebody", incident="i1", kind="state-directory", subject="www")
    assert_alerts(tmp_path, inputs, {page: "1111"})


@pytest.mark.parametrize("kind", NO_LEADER_KINDS)
def test_missing_leader_is_one_page_until_its_incident_resolves(tmp_path: Path, kind: str) -> None:
    inputs = member("a", "1000011111111") | member("b", "0000000000000", "1000011111111")
    inputs[incident("a", scope="instance", kind=kind, cause="one")] = "--111111111--"
    inputs[incident("b", scope="instance", kind=kind, cause="two")] = "---111111111-"
    assert_alerts(tmp_path, inputs, {NO_LEADER: "--1111111111-"})


def test_missing_leader_pages_after_a_minute_if_no_instance_reports_it(tmp_path: Path) -> None:
    assert_alerts(tmp_path, member("a", "1000000001"), {NO_LEADER: "-------11-"})


def test_missing_leader_does_not_page_again_for_a_reported_cause(tmp_path: Path) -> None:
    inputs = member("a", "1000000000")
    inputs[incident(scope="instance", kind="raft-slow")] = "--11111111"
    page = alert("DnslbNeedsSomebody", incident="i1", kind="raft-slow", subject="www")
    assert_alerts(tmp_path, inputs, {page: "--11111111"})


def test_isolated_follower_warns_even_during_a_leader_change(tmp_path: Path) -> None:
    inputs = member("a", "11000") | member("b", "00011", "11111") | member("c", "00000")
    inputs[incident("c", scope="instance", kind="raft-no-leader")] = "-111-"
    warning = alert("DnslbStandbyWarns", "warning", "c", kind="raft-no-leader")
    assert_alerts(tmp_path, inputs, {warning: "-111-"})


def test_leader_of_release_040_pages_by_its_alerts(tmp_path: Path) -> None:
    inputs = member("a", "1111111111")
    del inputs[series("dnslb_incidents")]
    inputs[series("dnslb_alerts", kind="outage", severity="critical", subject="www")] = "-1-111----"
    inputs[series("dnslb_alerts", kind="journal", severity="warning", subject="j")] = "-11111111-"
    warning = alert("DnslbWarns", "warning", incident="journal/j", kind="journal", subject="j")
    assert_alerts(
        tmp_path, inputs, {OUTAGE.replace("i1", "outage/www"): "----11----", warning: "-------11-"}
    )


@pytest.mark.parametrize("severity", ["critical", "warning"])
def test_every_kind_fires_one_rule_at_once(tmp_path: Path, severity: str) -> None:
    """Each kind gets a job of its own.

    A critical incident may have any kind, because it can have begun as a warning.
    """
    kinds = [str(k) for k in Kind if severity == "critical" or severity in k.entry.severities]
    inputs: dict[str, str] = {}
    for kind in kinds:
        inputs |= member("a", "1", job=kind)
        inputs[incident(job=kind, kind=kind, severity=severity)] = "1"
    firing_test = {
        "expr": f"count by (job, severity) ({FIRING_QUERY})",
        "eval_time": "0s",
        "exp_samples": [
            {"labels": f'{{job="{kind}", severity="{severity}"}}', "value": 1} for kind in kinds
        ],
    }
    run_promtool(tmp_path, inputs, promql_expr_test=[firing_test])


@pytest.mark.parametrize(
    ("name", "kind", "subject", "labels"),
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
    tmp_path: Path, name: str, kind: str, subject: str, labels: str
) -> None:
    rule = alerting_rules(RULES_FILE)[name]
    severity = rule["labels"]["severity"]
    values = {"kind": kind, "title": "t", "subject": subject, "agent": "x", "lb": "www"}
    values |= {"zone": "example.org", "server": "ns1"}
    kept_labels = {label: values[label] for label in labels.split()}
    incident_series = incident(
        kind=kind, severity=severity, title="t", subject=subject, cause="refused"
    )
    assert_alerts(
        tmp_path,
        member("a", "1") | {incident_series: "1"},
        {alert(name, severity, incident="i1", **kept_labels): "1"},
    )
    assert "{{ . }}" in rule["annotations"]["description"].partition("with $labels.cause")[2]


@pytest.mark.parametrize(
    ("subject", "summary"), [("www", "www: zone not found"), ("dnslb", "zone not found")]
)
def test_general_rule_shows_the_title_the_instance_and_the_cause(
    tmp_path: Path, subject: str, summary: str
) -> None:
    labels = {"kind": "no-zone", "title": "zone not found", "subject": subject}
    annotations = alerting_rules(RULES_FILE)["DnslbNeedsSomebody"]["annotations"] | {
        "summary": f"{summary} (dnslb)",
        "description": "First reported by a. Cause: {{ text }}",
        "manual": "docs/reference/alerts.md#no-zone",
    }
    expected = {
        "exp_labels": {"job": "dnslb", "severity": "critical", "incident": "i1", **labels},
        "exp_annotations": annotations,
    }
    check = {"alertname": "DnslbNeedsSomebody", "eval_time": "0s", "exp_alerts": [expected]}
    inputs = member("a", "1") | {incident(cause="{{ text }}", **labels): "1"}
    run_promtool(tmp_path, inputs, alert_rule_test=[check])


def alerting_rules(path: Path) -> dict[str, Any]:
    (group,) = yaml.safe_load(path.read_text())["groups"]
    return {rule["alert"]: rule for rule in group["rules"] if "alert" in rule}


def test_every_rule_of_040_keeps_its_name_and_severity() -> None:
    old_severities, new_severities = (
        {name: rule["labels"]["severity"] for name, rule in alerting_rules(path).items()}
        for path in (OLD_RULES_FILE, RULES_FILE)
    )
    assert old_severities.items() <= new_severities.items()
