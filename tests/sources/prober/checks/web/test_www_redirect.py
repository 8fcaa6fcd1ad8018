"""A check follows a redirect to ``www`` on its server; detection keeps that if it is served."""

from collections.abc import Mapping
from dataclasses import replace

import pytest
import trio

from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.detection import detect_check, failed_hosts
from dnslb.model.balancers.auto_checks.responses import OK_RANGES
from dnslb.model.balancers.auto_checks.results import DetectionResult, detection_result
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.diagnosis import http_diagnosis
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import CheckResult, Progress
from tests.sources.prober import endpoints, http_check_paths
from tests.sources.prober.virtual_hosts import APEX, WWW, server


def website(port: int, host: str = APEX) -> Monitor:
    return Monitor("http", "127.0.0.1", port, "/", 30, 30, host, OK_RANGES, kind="website")


async def check(responses_by_host: Mapping[str, int | str], host: str = APEX) -> CheckResult:
    async with endpoints.run_endpoint(server(responses_by_host)) as port:
        return await http_check_paths.check_with_and_without_task(website(port, host))


def detection(result: CheckResult, address: str = "192.0.2.1") -> DetectionResult:
    return detection_result(
        EndpointSpec(replace(website(80), host=address), address), result.failure
    )


@pytest.mark.parametrize(("host", "other_host"), [(APEX, WWW), (WWW, APEX)])
async def test_application_behind_the_redirect_is_checked(host: str, other_host: str) -> None:
    passed = await check({host: other_host, other_host: 200}, host)
    assert detect_check([detection(passed)]) == AutoCheck("http", 80)
    failed = await check({host: other_host, other_host: 502}, host)
    assert failed.healthy is False
    assert failed.message.startswith(f"redirected to http://{other_host}:")
    assert failed.message.endswith("HTTP 502")


@pytest.mark.parametrize("www_response", [WWW, APEX, 404, 421, 502])
async def test_redirect_is_the_healthy_response_if_no_server_serves_www(
    www_response: int | str,
) -> None:
    detected = detect_check([detection(await check({APEX: WWW, WWW: www_response}))])
    assert detected is not None
    assert detected.status == 200
    assert detected.leads_to.startswith(f"http://{WWW}:")


@pytest.mark.parametrize(("status", "accepts_redirect"), [(502, False), (404, True)])
async def test_application_that_is_down_on_one_server_does_not_weaken_the_check(
    status: int, accepts_redirect: bool
) -> None:
    working = detection(await check({APEX: WWW, WWW: 200}))
    other = detection(await check({APEX: WWW, WWW: status}), "192.0.2.2")
    detected = detect_check([working, other])
    assert detected is not None
    assert bool(detected.leads_to) is accepts_redirect
    assert failed_hosts([working, other]) == (set() if accepts_redirect else {other.host})


async def test_failure_of_a_published_www_is_not_excused() -> None:
    async with endpoints.run_endpoint(server({APEX: WWW, WWW: 502})) as port:
        result = await http.check(website(port), names=[APEX, WWW])
    assert detect_check([detection(result)]) is None


async def test_timeout_at_www_names_the_redirect() -> None:
    progress = Progress()

    async def serve(stream: trio.SocketStream) -> None:
        if progress.failure is None:
            await server({APEX: WWW})(stream)
        else:
            cancel_scope.cancel()

    async with endpoints.run_endpoint(serve) as port:
        with trio.CancelScope() as cancel_scope:
            await http.check(website(port), progress=progress)
    assert progress.failure is not None
    assert progress.failure.reason.kind == "timeout"
    assert detection(progress.failure).redirect == f"http://{WWW}:{port}"


async def test_other_subdomain_is_not_requested() -> None:
    result = await check({APEX: "shop.example.org"})
    assert result.reason.kind == "external-redirect"


async def test_url_check_gets_advice_for_www_hosted_elsewhere() -> None:
    reason = Reason("certificate-name", leads_to=f"https://{WWW}", redirected_to=f"https://{WWW}/")
    with endpoints.refusing_port() as port:
        monitor = replace(website(port), kind="url")
        advice = await http_diagnosis.explain(monitor, (), TrustStore(), reason, has_passed=False)
    assert advice == f"; if https://{WWW} is hosted elsewhere, set expect = [200, 399]"
