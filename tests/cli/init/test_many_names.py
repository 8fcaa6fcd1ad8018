"""``dnslb init`` limits its requests to each server, and reports its progress."""

from collections import Counter
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest
import trio

from dnslb.cli.init import main
from dnslb.cli.init.dns_queries import ExistingRecords
from dnslb.cli.init.probes import web_probe
from dnslb.cli.init.survey import SurveyedName, probe_names
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.sources.prober.result import CheckResult
from tests.cli.init.sample_data import BIND_ZONE_LOCATION

ADDRESSES = ("192.0.2.1", "192.0.2.2")


def surveys(count, port=0):
    return [
        SurveyedName(
            f"www.n{index}.example",
            replace(BIND_ZONE_LOCATION, zone=f"n{index}.example"),
            ExistingRecords(ADDRESSES if index % 2 else ADDRESSES[::-1]),
            port,
        )
        for index in range(count)
    ]


@pytest.fixture
def loads(monkeypatch):
    """Let every request time out, and record how many its address and port have in flight."""
    in_flight = Counter()
    recorded = []

    async def check_once(monitor, context):
        in_flight[monitor.host_port] += 1
        recorded.append(in_flight[monitor.host_port])
        await trio.sleep(10)
        in_flight[monitor.host_port] -= 1
        return CheckResult(False, Reason("timeout"))

    monkeypatch.setattr(web_probe, "check_once", check_once)
    monkeypatch.setattr(web_probe.WebProber, "load_ca_certificates", AsyncMock())
    return recorded


async def test_slow_server_gets_four_requests_at_a_time(loads, monkeypatch, autojump_clock, capsys):
    monkeypatch.setattr(web_probe, "check_tcp", AsyncMock())
    await probe_names(surveys(20))
    assert (len(loads), max(loads)) == (20 * 4, 4)
    assert "probing the servers: 9 of 20 names" in capsys.readouterr().err


async def test_only_the_first_names_wait_for_an_unreachable_port(
    loads, monkeypatch, autojump_clock
):
    async def hang(monitor):
        await trio.sleep_forever()

    monkeypatch.setattr(web_probe, "check_tcp", hang)
    results = await probe_names(surveys(20))
    assert len(loads) == 4 * 4
    assert {d.problem.kind for result in results for d in result.web.detections} == {"timeout"}


@pytest.mark.parametrize("count", [100, 101])
def test_many_zones_get_a_short_report_and_the_notify_rate_note(count, monkeypatch, capsys):
    names = surveys(count, port=25)
    monkeypatch.setattr(main, "_look_up_records", lambda *_: (names, {}))
    monkeypatch.setattr(main, "choose_service_checks", AsyncMock(return_value=names))
    monkeypatch.setattr(main, "_run_plan", lambda *_: 0)
    assert main.run([survey.name for survey in names]) == 0
    report = capsys.readouterr().err
    assert ("notify-rate" in report) == (count > 100)
    assert (len(report.splitlines()) < 20) == (count > 100)


@pytest.mark.parametrize(
    ("settings", "has_note"),
    [
        ({"provider": "file"}, True),
        ({"provider": "file", "file-shared": "true"}, False),
        (BIND_ZONE_LOCATION.settings, False),
    ],
)
def test_zone_files_get_one_note_on_clusters(settings, has_note, monkeypatch, capsys):
    names = [
        replace(survey, location=replace(survey.location, settings=settings))
        for survey in surveys(2, port=25)
    ]
    monkeypatch.setattr(main, "_look_up_records", lambda *_: (names, {}))
    monkeypatch.setattr(main, "choose_service_checks", AsyncMock(return_value=names))
    monkeypatch.setattr(main, "_run_plan", lambda *_: 0)
    assert main.run([survey.name for survey in names]) == 0
    assert capsys.readouterr().err.count("A cluster needs dynamic updates") == has_note
