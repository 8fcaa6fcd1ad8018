"""The alert rules pass promtool, and they and the dashboard use only metrics that exist."""

import json
import os
import re
import shutil
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from dnslb.api.alert_kinds import Kind
from dnslbctl.cli import COMMANDS
from tests.deploy.manual import documented_metrics, page_anchors
from tests.patience import WAIT_TIMEOUT_S
from tests.programs import require_program
from tests.repository import ROOT
from tests.system.harness import DaemonHarness

pytestmark = pytest.mark.slow

PROMETHEUS_DIR = ROOT / "docs/deploy/prometheus"
RULES_FILE = PROMETHEUS_DIR / "dnslb.rules.yml"
UNIT_TESTS_FILE = PROMETHEUS_DIR / "dnslb.rules.test.yml"
DASHBOARD_FILE = ROOT / "docs/deploy/grafana/dnslb.json"
# What Prometheus and the exposition format add by themselves.
TARGET_LABELS = frozenset({"job", "instance"})
LABELS_BY_SUFFIX = {"_bucket": {"le"}, "_sum": set[str](), "_count": set[str]()}
_INCIDENT_LABELS = {"incident", "scope", "severity", "kind", "title", "subject", "cause"}
LABELS_BY_EXTERNAL_METRIC = {
    "up": set[str](),
    "ALERTS": {"alertname", "alertstate", "severity", "incident"},
    "instance:dnslb_reporter:present": set[str](),
    "job:dnslb_incident:described": _INCIDENT_LABELS | {"headline", "impact"},
    "job:dnslb_warning:unconfirmed": {"rule"},
    "instance:dnslb_incident:reported": _INCIDENT_LABELS,
    "job:dnslb_incident:open": _INCIDENT_LABELS,
    "instance:dnslb_rival_leader:present": set[str](),
    "job:dnslb_leaderless:present": set[str](),
}
"""The labels of the series that Prometheus and the recording rules create."""
# These exist only with their subject: a cluster, a lag, a failure, no server to query.
CONDITIONAL_METRICS = frozenset({"dnslb_term"})

type NamedQuery = tuple[str, str]
_STRING_PATTERN = re.compile(r'"(?:[^"\\]|\\.)*"')
_SELECTOR_PATTERN = re.compile(r"\b([a-z_][a-z0-9_:]*|ALERTS)\b\s*(\{[^}]*\})?(?!\s*\()")
_GROUPING_PATTERN = re.compile(r"\b(?:by|on|without|ignoring|group_left)\s*\(([^)]*)\)")
_LABEL_ARGUMENTS_RE = re.compile(r',\s*"(\w+)"(, "[^"]*"){3}\)')  # of label_replace and label_join
_PROMQL_KEYWORDS = frozenset({"and", "or", "unless", "bool", "offset"})


def load_rules() -> list[dict[str, Any]]:
    (group,) = yaml.safe_load(RULES_FILE.read_text())["groups"]
    return list(group["rules"])


def load_alerting_rules() -> list[dict[str, Any]]:
    """Return the alerting rules."""
    return [rule for rule in load_rules() if "alert" in rule]


def load_dashboard_panels() -> list[dict[str, Any]]:
    return [
        panel
        for panel in json.loads(DASHBOARD_FILE.read_text())["panels"]
        if panel["type"] != "row"
    ]


def iter_promql_queries() -> Iterator[NamedQuery]:
    for rule in load_rules():
        yield rule.get("alert") or rule["record"], rule["expr"]
    for panel in load_dashboard_panels():
        for target in panel["targets"]:
            yield panel["title"], target["expr"]
    for variable in json.loads(DASHBOARD_FILE.read_text())["templating"]["list"]:
        if variable["type"] == "query":
            match = re.fullmatch(r"label_values\((.*), (\w+)\)", variable["query"]["query"])
            assert match is not None
            inner_expr, label = match.groups()
            yield variable["name"], f"max by ({label}) ({inner_expr})"


def documented_labels_by_metric() -> dict[str, set[str]]:
    """Return each metric's labels from the reference, whose table matches the program's."""
    labels_by_metric: dict[str, set[str]] = {}
    for name, (metric_type, labels) in documented_metrics().items():
        if metric_type == "histogram":
            for suffix, extra_labels in LABELS_BY_SUFFIX.items():
                labels_by_metric[name + suffix] = {*labels, *extra_labels}
        else:
            labels_by_metric[name] = set(labels)
    return labels_by_metric


def referenced_names(expr: str) -> tuple[dict[str, set[str]], set[str]]:
    """Return an expression's metrics with their selector labels, and its grouping and matching
    labels.
    """
    created_labels = {label for label, _ in _LABEL_ARGUMENTS_RE.findall(expr)}
    expr = _LABEL_ARGUMENTS_RE.sub(")", expr)
    grouping_labels = {
        label.strip() for clause in _GROUPING_PATTERN.findall(expr) for label in clause.split(",")
    }
    stripped_expr = re.sub(r"\[[^\]]*\]", "", _GROUPING_PATTERN.sub(" ", expr))
    labels_by_metric: dict[str, set[str]] = {}
    for name, selector in _SELECTOR_PATTERN.findall(stripped_expr):
        if name in _PROMQL_KEYWORDS or re.search(rf"\b{name}\s*\(", stripped_expr):
            continue
        matchers = _STRING_PATTERN.sub("", selector.strip("{}"))
        labels = {matcher.strip(" =~!") for matcher in matchers.split(",")} - {""}
        labels_by_metric.setdefault(name, set()).update(labels)
    return labels_by_metric, grouping_labels - created_labels - {""}


def undefined_names(expr: str) -> set[str]:
    """Return the metrics and labels in an expression that do not exist."""
    known_labels_by_metric, (used_labels_by_metric, grouping_labels) = (
        documented_labels_by_metric() | LABELS_BY_EXTERNAL_METRIC,
        referenced_names(expr),
    )
    unknown_names = used_labels_by_metric.keys() - known_labels_by_metric.keys()
    available_labels = set(TARGET_LABELS)
    for name, labels in used_labels_by_metric.items():
        metric_labels = known_labels_by_metric.get(name, set()) | TARGET_LABELS
        available_labels |= metric_labels
        unknown_names |= {f"{name}{{{label}}}" for label in labels - metric_labels}
    return unknown_names | {f"by {label}" for label in grouping_labels - available_labels}


def test_only_metrics_and_labels_that_exist_are_used() -> None:
    assert {
        (query_name, expr): unknown_names
        for query_name, expr in iter_promql_queries()
        if (unknown_names := undefined_names(expr))
    } == {}


@pytest.mark.parametrize(
    ("expr", "expected_names"),
    [
        ("max(dnslb_attentions) > 0", {"dnslb_attentions"}),
        ('dnslb_attention{colour="red"}', {"dnslb_attention{colour}"}),
        ("max by (zone) (dnslb_attention)", {"by zone"}),
        ("rate(dnslb_decision_to_applied_seconds[5m])", {"dnslb_decision_to_applied_seconds"}),
    ],
)
def test_unknown_metrics_and_labels_are_detected(expr: str, expected_names: set[str]) -> None:
    assert undefined_names(expr) == expected_names


def test_running_daemon_exports_the_documented_metrics(tmp_path: Path) -> None:
    harness = DaemonHarness(tmp_path)
    try:
        harness.start("-port", "0")
        port = harness.json("status")["port"]
        with urllib.request.urlopen(
            f"http://127.0.0.1:{port}/metrics", timeout=WAIT_TIMEOUT_S
        ) as response:
            text = response.read().decode()
    finally:
        harness.close()
    exported_names = {line.split()[2] for line in text.splitlines() if line.startswith("# TYPE ")}
    queried_names = {
        name for _, expr in iter_promql_queries() for name in referenced_names(expr)[0]
    } - LABELS_BY_EXTERNAL_METRIC.keys()
    base_names = {re.sub("_(bucket|sum|count)$", "", name) for name in queried_names}
    assert base_names - exported_names <= CONDITIONAL_METRICS
    assert len(base_names) > 40


def test_every_alert_runbook_names_a_dnslbctl_command() -> None:
    command_names = {command.name for command in COMMANDS}
    for rule in load_alerting_rules():
        assert rule["labels"]["severity"] in {"critical", "warning"}
        assert set(rule["annotations"]) == {"summary", "description", "runbook", "manual"}
        runbook_commands = re.findall(r"dnslbctl ([a-z-]+)", rule["annotations"]["runbook"])
        assert runbook_commands, rule["alert"]
        assert set(runbook_commands) <= command_names, rule["alert"]


def test_every_panel_has_a_description_and_none_overlap() -> None:
    occupied_cells: set[tuple[int, int]] = set()
    for panel in load_dashboard_panels():
        assert panel["description"].endswith("."), panel["title"]
        position = panel["gridPos"]
        cells = {
            (x, y)
            for x in range(position["x"], position["x"] + position["w"])
            for y in range(position["y"], position["y"] + position["h"])
        }
        assert not cells & occupied_cells, panel["title"]
        assert max(x for x, _ in cells) < 24
        occupied_cells |= cells


# ------------------------------------------------------------------------------------ promtool


def run_promtool(*args: str) -> tuple[int, str]:
    require_program("promtool")
    # Short runs: collecting garbage in parallel takes a third of their time.
    environ = {**os.environ, "GOGC": "off", "GOMAXPROCS": "1"}
    result = subprocess.run(
        ["promtool", *args], capture_output=True, text=True, check=False, env=environ
    )
    return result.returncode, result.stdout + result.stderr


def test_promtool_accepts_the_rules() -> None:
    exit_code, text = run_promtool("check", "rules", "--lint=all", "--lint-fatal", str(RULES_FILE))
    assert (exit_code, f"SUCCESS: {len(load_rules())} rules found" in text) == (0, True), text


def test_promtool_accepts_the_scrape_configurations_of_the_guides(tmp_path: Path) -> None:
    shutil.copy(RULES_FILE, tmp_path)
    pages = ("docs/install/README.md", "docs/deploy/kubernetes/README.md")
    text = "".join((ROOT / page).read_text() for page in pages)
    blocks = re.findall(r"```yaml\n((?:[^`]*\n)?scrape_configs:\n[^`]*)```", text)
    assert len(blocks) == 2
    # Debian's promtool is built without the discovery of Kubernetes: the rest is looked at.
    discovery_pattern = re.compile(r"kubernetes_sd_configs:\n +- \{role: endpoints.*\}\n")
    for block in blocks:
        static_config = discovery_pattern.sub("static_configs: [{targets: [a]}]\n", block)
        (tmp_path / "prometheus.yml").write_text(static_config)
        exit_code, output = run_promtool("check", "config", str(tmp_path / "prometheus.yml"))
        assert (exit_code, f"{len(load_rules())} rules found" in output) == (0, True), output


def test_alert_rules_pass_their_promtool_unit_tests(tmp_path: Path) -> None:
    exit_code, text = run_promtool("test", "rules", str(UNIT_TESTS_FILE))
    assert exit_code == 0, text
    for rule in load_alerting_rules():
        assert re.search(rf"\b{rule['alert']}\b", UNIT_TESTS_FILE.read_text()), rule["alert"]
    # Expected is the whole set, so one that fires too early is found as well.
    tests = yaml.safe_load(UNIT_TESTS_FILE.read_text())
    tests["tests"] = [test for test in tests["tests"] if test["name"] == "nothing is scraped"]
    (tmp_path / UNIT_TESTS_FILE.name).write_text(yaml.safe_dump(tests))
    (tmp_path / RULES_FILE.name).write_text(RULES_FILE.read_text().replace("for: 2m", "for: 1m"))
    exit_code, text = run_promtool("test", "rules", str(tmp_path / UNIT_TESTS_FILE.name))
    assert (exit_code, "DnslbGone" in text) == (1, True)


def test_promtool_accepts_the_dashboard_queries(tmp_path: Path) -> None:
    """They are checked as recording rules, with values for Grafana's variables."""
    exprs = [target["expr"] for panel in load_dashboard_panels() for target in panel["targets"]]
    exprs = [re.sub(r"\$(job|lb)\b", "x", expr.replace("$__rate_interval", "5m")) for expr in exprs]
    recording_rules = [{"record": f"r:{i}", "expr": expr} for i, expr in enumerate(exprs)]
    path = tmp_path / "dashboard.yml"
    path.write_text(yaml.safe_dump({"groups": [{"name": "dashboard", "rules": recording_rules}]}))
    exit_code, text = run_promtool("check", "rules", str(path))
    assert exit_code == 0, text


def test_every_rule_links_to_a_section_of_the_manual() -> None:
    for rule in load_alerting_rules():
        link = rule["annotations"]["manual"].replace("{{ $labels.kind }}", Kind.OUTAGE)
        page, _, anchor = link.partition("#")
        anchors = page_anchors((ROOT / page).read_text())
        assert not anchor or anchor in anchors, link
