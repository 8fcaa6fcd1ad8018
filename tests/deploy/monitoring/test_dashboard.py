"""Missing or old data never looks healthy on the dashboard. promtool evaluates its queries."""

import json
from pathlib import Path

import pytest

from dnslb.api.servers import SHOWN_STATES
from tests.deploy.monitoring.servers import DASHBOARD_FILE
from tests.deploy.monitoring.timelines import (
    STEP_S,
    TimelinesBySeries,
    incident_series_name,
    member_timelines,
    run_promtool,
    series_name,
)

pytestmark = pytest.mark.slow

PANELS = {panel["title"]: panel for panel in json.loads(DASHBOARD_FILE.read_text())["panels"]}
LEADER_THEN_NONE_THEN_DOWN = member_timelines("a", "10-")


def assert_panel(
    directory: Path,
    timeline_by_series: TimelinesBySeries,
    title: str,
    labels: str,
    *values_by_step: dict[str, int],
) -> None:
    """Check a panel's first query at each step, with the series reduced to ``labels``."""
    query = PANELS[title]["targets"][0]["expr"].replace("$job", "dnslb").replace("$lb", ".*")
    checks = [
        {
            "expr": f"sum by ({labels}) ({query})",
            "eval_time": f"{step * STEP_S}s",
            "exp_samples": [{"labels": f"{{{key}}}", "value": n} for key, n in values.items()],
        }
        for step, values in enumerate(values_by_step)
    ]
    run_promtool(directory, timeline_by_series, promql_expr_test=checks)


def test_only_a_leader_shows_that_no_incident_is_open(tmp_path: Path) -> None:
    unknown = {'title="State unknown"': 0}
    expected = ({'title="No open incidents"': 0}, unknown, unknown)
    assert_panel(tmp_path, LEADER_THEN_NONE_THEN_DOWN, "Open incidents", "title", *expected)


def test_cause_of_an_incident_is_current_or_dated(tmp_path: Path) -> None:
    timeline_by_series = member_timelines("a", "11") | {
        incident_series_name(cause="both"): "22",
        series_name("dnslb_incident_update", id="i1", cause="api"): "1-",
    }
    expected = ({'cause="api"': 2}, {'cause="When it began: both"': 2})
    assert_panel(tmp_path, timeline_by_series, "Open incidents", "cause", *expected)


def test_table_of_names_is_not_empty_while_dnslb_is_down(tmp_path: Path) -> None:
    expected = ({}, {}, {'lb="unknown: dnslb is not being scraped"': 0})
    title = "Names that are not healthy"
    assert_panel(tmp_path, LEADER_THEN_NONE_THEN_DOWN, title, "lb", *expected)


def test_timeline_of_servers_shows_when_health_is_not_known(tmp_path: Path) -> None:
    timeline_by_series = member_timelines("a", "11-")
    timeline_by_series[series_name("dnslb_endpoints", state="unknown")] = "02-"
    expected = ({}, {'state="unknown"': 1}, {'state="unknown"': 1})
    assert_panel(tmp_path, timeline_by_series, "Failed and drained servers", "state", *expected)


@pytest.mark.parametrize(
    ("title", "series"),
    [
        ("Critical alerts", series_name("dnslb_attention", severity="critical")),
        ("Warnings", series_name("dnslb_attention", severity="warning")),
        ("Held changes", series_name("dnslb_held_changes")),
        ("Pauses", series_name("dnslb_paused")),
        ("Overrides", series_name("dnslb_overrides")),
    ],
)
def test_count_is_zero_only_with_a_leader(tmp_path: Path, title: str, series: str) -> None:
    timeline_by_series = member_timelines("a", "100-") | {series: "002-"}
    assert_panel(tmp_path, timeline_by_series, title, "", {"": 0}, {"": -1}, {"": 2}, {"": -1})
    (mapping,) = PANELS[title]["fieldConfig"]["defaults"]["mappings"]
    assert mapping["options"]["-1"]["text"] == "unknown"


def test_addresses_in_dns_are_shown_only_from_a_leader(tmp_path: Path) -> None:
    timeline_by_series = member_timelines("a", "10") | member_timelines("b", "00")
    timeline_by_series[series_name("dnslb_published_addresses", "a", lb="www")] = "11"
    timeline_by_series[series_name("dnslb_published_addresses", "b", lb="www")] = "22"
    assert_panel(tmp_path, timeline_by_series, "Addresses in DNS", "", {"": 1}, {})


def test_table_of_servers_has_each_address_once_even_if_members_name_it_differently(
    tmp_path: Path,
) -> None:
    timelines = member_timelines("a", "10") | member_timelines("b", "00")
    for member in "ab":
        timelines[series_name("dnslb_server_info", member, server="s", server_name=member)] = "11"
        for server in "st":
            timelines[series_name("dnslb_server_state", member, server=server, state="up")] = "11"
    assert_panel(tmp_path, timelines, "Servers", "server_name", {'server_name="a"': 1, "": 1})
    rows = {'server="s"': 1, 'server="t"': 1}
    assert_panel(tmp_path, timelines, "Servers", "server", rows, rows)


def test_table_of_servers_prefers_the_leader_and_is_never_empty(tmp_path: Path) -> None:
    timelines = member_timelines("a", "1--") | member_timelines("b", "00-")
    timelines[series_name("dnslb_server_state", "a", server="s", state="unstable")] = "1--"
    timelines[series_name("dnslb_server_state", "b", server="s", state="up")] = "11-"
    expected = ({'state="unstable"': 1}, {'state="up"': 1}, {'state="unknown"': 0})
    assert_panel(tmp_path, timelines, "Servers", "state", *expected)


def test_name_with_an_unhealthy_endpoint_is_listed_only_if_it_is_degraded(tmp_path: Path) -> None:
    timelines = member_timelines("a", "11") | {
        series_name("etcdcontroller_lb_healthy_endpoints", lb="db"): "11",
        series_name("etcdcontroller_lb_unhealthy_endpoints", lb="db"): "11",
        series_name("dnslb_lb_state", lb="db", state="healthy"): "1-",
        series_name("dnslb_lb_state", lb="db", state="degraded"): "-1",
    }
    assert_panel(tmp_path, timelines, "Names that are not healthy", "lb", {}, {'lb="db"': 1})


def test_failed_attempts_to_detect_a_check_are_not_shown(tmp_path: Path) -> None:
    timelines = member_timelines("a", "11") | {
        series_name("dnslb_verdicts", verdict="down"): "22",
        series_name("dnslb_votes", agent="a", vote="down"): "23",
        series_name("dnslb_endpoints", state="down"): "00",
    }
    assert_panel(tmp_path, timelines, "Health checks by state", "", {"": 0})
    assert_panel(tmp_path, timelines, "Down votes beyond the majority", "", {"": 0}, {"": 1})


def test_states_have_fixed_colours() -> None:
    (override,) = PANELS["Servers"]["fieldConfig"]["overrides"]
    (mapping,) = override["properties"][1]["value"]
    # A removed address has a row only on a terminal, and no metric.
    assert list(mapping["options"]) == [state for state in SHOWN_STATES if state != "removed"]
    for title in ("By state", "Health checks by state"):
        colours = {
            entry["matcher"]["options"]: entry["properties"][0]["value"]["fixedColor"]
            for entry in PANELS[title]["fieldConfig"]["overrides"]
        }
        assert colours["down"] == mapping["options"]["down"]["color"] == "red"
        assert len(set(colours.values())) == len(colours)
