"""Replays series through the shipped rules with promtool.

A timeline has one character per 10 s: a digit is a sample, and - means that the series is absent.
"""

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from tests.deploy.monitoring.servers import RULES_FILE
from tests.programs import require_program

STEP_S = 10
type TimelinesBySeries = Mapping[str, str]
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
    }
    return {
        series_name(name, instance, job): timeline for name, timeline in timeline_by_metric.items()
    }


def run_promtool(directory: Path, timeline_by_series: TimelinesBySeries, **checks: Any) -> None:
    values_by_series = {
        name: " ".join(timeline).replace("-", "stale")
        for name, timeline in timeline_by_series.items()
    }
    run_promtool_on_values(directory, values_by_series, STEP_S, **checks)


def run_promtool_on_values(
    directory: Path, values_by_series: Mapping[str, str], step_s: int, **checks: Any
) -> None:
    require_program("promtool")
    input_series = [{"series": name, "values": values} for name, values in values_by_series.items()]
    test = {"interval": f"{step_s}s", "input_series": input_series, **checks}
    document = {
        "rule_files": [str(RULES_FILE)],
        "evaluation_interval": f"{step_s}s",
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
