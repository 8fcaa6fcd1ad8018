"""Runs the search for an application check, and renders its findings."""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial

import trio
import trio.testing

from dnslb.cli.init.dns_queries import ExistingRecords
from dnslb.cli.init.findings import describe_findings, findings_of
from dnslb.cli.init.probes.application_check import ApplicationCheck
from dnslb.cli.init.probes.application_client import SendError
from dnslb.cli.init.probes.application_search import find_application_check
from dnslb.cli.init.probes.web_probe import WebProber, WebProbeResult
from dnslb.cli.init.survey import SurveyedName
from dnslb.cli.init.zone_location import ZoneLocation
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from dnslb.model.balancers.auto_checks.results import DetectionResult
from dnslb.net.http.cache_busting import with_unique_query
from dnslb.net.http.client import ClientResponse
from dnslb.sources.prober.checks.web import http

A, B = "127.0.0.1", "127.0.0.2"


def find_check(
    auto_check: AutoCheck, layout: str, path: str = "", *, may_guess: bool = False
) -> ApplicationCheck:
    find = partial(WebProber({}).find_app_check, may_guess=may_guess)
    return trio.run(find, layout, auto_check, [A, B], path)


def is_healthy(auto_check: AutoCheck, layout: str, check: ApplicationCheck) -> bool:
    """Run the HTTP check that the daemon sends with the keys of ``check``."""
    endpoints = expand_check(template_endpoint(layout, B, check.path), auto_check)
    (monitor,) = (e.monitor for e in endpoints if e.monitor.protocol == "http")
    path = with_unique_query("/") if check.has_changing_query else check.path
    return bool(trio.run(http.check, replace(monitor, port=auto_check.port, path=path)).healthy)


def simulate_search(
    respond: Callable[[str, str], Awaitable[ClientResponse | SendError]],
    *servers: str,
    path: str = "",
) -> ApplicationCheck:
    """Search servers that never withhold a guess. ``respond`` takes the server and the path."""

    async def send(server: str, path: str, /, **_: object) -> ClientResponse | SendError:
        return await respond(server, path)

    find = partial(find_application_check, send, servers, path, "example.org", may_guess=True)
    return trio.run(find, clock=trio.testing.MockClock(autojump_threshold=0))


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
