"""``dnslb init`` for a name that is a CNAME to a host name outside its zone."""

from pathlib import Path

import pytest

from dnslb.cli.init.dns_queries import ExistingRecords
from dnslb.cli.init.probes import cname_probe
from dnslb.cli.init.render import render_config
from dnslb.cli.init.survey import SurveyedName, probe_names
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.result import PASS_RESULT, REFUSED, CheckResult
from tests.cli.init.sample_data import BIND_ZONE_LOCATION
from tests.config.loading import ConfigLoader
from tests.sources.prober import endpoints

NAME, CNAME_TARGET = "www.example.org", "a.cdn.example"
PORT_CLOSED_RESULT = CheckResult(False, REFUSED)


def status(code: int) -> CheckResult:
    return CheckResult(False, Reason("status", status=code))


async def generate_lb_table(
    monkeypatch: pytest.MonkeyPatch,
    records: ExistingRecords,
    port: int = 0,
    **results_by_protocol: CheckResult,
) -> str:
    """Return the [lb] table that init writes if the checks give ``results_by_protocol``."""

    async def check_once(monitor: Monitor, _context: object) -> CheckResult:
        return results_by_protocol[monitor.protocol]

    monkeypatch.setattr(cname_probe, "check_once", check_once)
    surveyed_names = await probe_names([SurveyedName(NAME, BIND_ZONE_LOCATION, records, port)])
    return "[lb]" + render_config(surveyed_names).partition("[lb]")[2]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("port", "results_by_protocol", "url", "expected_statuses"),
    [
        (0, {"https": PASS_RESULT}, f"https://{CNAME_TARGET}.:443/", (200, 299)),
        (
            0,
            {"https": PORT_CLOSED_RESULT, "http": status(401)},
            f"http://{CNAME_TARGET}.:80/",
            (200, 299, 401, 401),
        ),
        (5432, {"tcp": PASS_RESULT}, f"tcp://{CNAME_TARGET}.:5432", (200, 299)),
    ],
)
async def test_cname_becomes_a_load_balancer_with_its_current_target(
    monkeypatch, tmp_path: Path, port, results_by_protocol, url, expected_statuses
):
    text = await generate_lb_table(
        monkeypatch, ExistingRecords(cname=CNAME_TARGET), port, **results_by_protocol
    )
    (lb,) = ConfigLoader(tmp_path).load(text).loadbalancers
    assert ("warning" in text) == (401 in expected_statuses)
    assert lb.rtypes == ("CNAME",)
    assert [(endpoint.label, endpoint.monitor.expect) for endpoint in lb.endpoints] == [
        (url, expected_statuses)
    ]


async def test_path_on_another_port_is_checked_over_http(monkeypatch):
    async def check_once(monitor: Monitor, _context: object) -> CheckResult:
        return PASS_RESULT if (monitor.protocol, monitor.port) == ("http", 8080) else status(400)

    monkeypatch.setattr(cname_probe, "check_once", check_once)
    assert await cname_probe.probe_target(NAME, CNAME_TARGET, 8080, "/up") == (
        f"http://{CNAME_TARGET}:8080/up",
        {},
        "",
        "",
    )


async def test_target_that_fails_its_check_is_commented_out(monkeypatch):
    text = await generate_lb_table(
        monkeypatch, ExistingRecords(cname=CNAME_TARGET), https=status(403)
    )
    assert '# record = "CNAME"' in text
    assert "403" in text


@pytest.mark.parametrize(
    "records",
    [
        ExistingRecords(cname="web.example.org"),
        ExistingRecords(cname=CNAME_TARGET, is_plain_cname=False),
    ],
)
async def test_alias_in_the_zone_or_of_another_type_gets_no_load_balancer(monkeypatch, records):
    assert "record =" not in await generate_lb_table(monkeypatch, records)


@pytest.mark.slow
@pytest.mark.parametrize("age_s", [0, 60])
async def test_target_gets_a_warning_only_if_a_cache_responds(monkeypatch, age_s):
    async def serve(stream):
        await stream.receive_some()
        await stream.send_all(b"HTTP/1.1 200 OK\r\nAge: %d\r\nContent-Length: 0\r\n\r\n" % age_s)

    async with endpoints.run_endpoint(serve) as port:
        result = await http.check(Monitor("http", "127.0.0.1", port, "/"))
    text = await generate_lb_table(monkeypatch, ExistingRecords(cname=CNAME_TARGET), https=result)
    assert ("warning" in text) == ("comes from a cache" in text) == bool(age_s)
