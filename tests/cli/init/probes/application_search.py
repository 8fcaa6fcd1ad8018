"""Runs the search for an application check, and renders its findings."""

from dataclasses import replace
from typing import NamedTuple

import trio
import trio.testing

from dnslb.cli.init.dns_queries import ExistingRecords
from dnslb.cli.init.findings import describe_findings, findings_of
from dnslb.cli.init.probes.application_check import ApplicationCheck
from dnslb.cli.init.probes.application_client import RequestSender
from dnslb.cli.init.probes.application_search import find_application_check
from dnslb.cli.init.probes.web_probe import WebProber, WebProbeResult
from dnslb.cli.init.survey import SurveyedName
from dnslb.cli.init.zone_location import ZoneLocation
from dnslb.model.balancers.auto_checks import (
    AutoCheck,
    DetectionResult,
    expand_check,
    template_endpoint,
)
from dnslb.sources.prober.checks.web import http

A, B = "127.0.0.1", "127.0.0.2"


class CheckPaths(NamedTuple):
    path: str = ""
    options_path: str = ""


def paths_of(check: ApplicationCheck) -> CheckPaths:
    return CheckPaths(
        *(exchange.path if exchange else "" for exchange in (check.health, check.options))
    )


def find_check(auto_check: AutoCheck, layout: str, path: str = "") -> ApplicationCheck:
    return trio.run(WebProber({}).find_app_check, layout, auto_check, [A, B], path)


def is_healthy(auto_check: AutoCheck, layout: str, paths: CheckPaths) -> bool:
    """Run the HTTP checks that the daemon derives from ``paths``."""
    template = template_endpoint(layout, B, paths.path or "/")
    monitors = [
        endpoint.monitor for endpoint in expand_check(template, auto_check, paths.options_path)
    ]
    http_monitors = [
        replace(monitor, port=auto_check.port) for monitor in monitors if monitor.protocol == "http"
    ]
    return all(trio.run(http.check, monitor).healthy for monitor in http_monitors)


def simulate_search(send: RequestSender, *servers: str) -> ApplicationCheck:
    clock = trio.testing.MockClock(autojump_threshold=0)
    return trio.run(find_application_check, send, servers, clock=clock)


ADDRESS = "192.0.2.1"


def make_surveyed_name(check: ApplicationCheck, name: str = "www.example.org") -> SurveyedName:
    detections = (DetectionResult("http", ADDRESS, 200),)
    location = ZoneLocation("example.org", "", (), {"provider": "file"})
    probe_result = WebProbeResult(detections, AutoCheck("http", 80), app_check=check)
    return SurveyedName(name, location, ExistingRecords((ADDRESS,)), web=probe_result)


def describe_application_check(check: ApplicationCheck) -> str:
    return describe_findings(make_surveyed_name(check))


def warnings_of(surveyed_name: SurveyedName) -> list[str]:
    return [finding.text for finding in findings_of(surveyed_name) if finding.level == "warning"]
