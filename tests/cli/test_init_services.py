"""``dnslb init`` chooses a service's check from its port and greeting."""

from __future__ import annotations

import tomllib

import pytest

from dnslb.cli.init import service_probe
from dnslb.cli.init.dns_queries import ExistingRecords
from dnslb.cli.init.render import describe_findings, render_config
from dnslb.cli.init.survey import SurveyedName, choose_service_checks
from dnslb.cli.init.zone_location import ZoneLocation
from tests.sources import endpoints
from tests.sources.test_checks_services import RECORDED

PLACE = ZoneLocation("example.org", "", (), {"provider": "file"})


async def surveyed(port: int) -> SurveyedName:
    site = SurveyedName("a.example.org", PLACE, ExistingRecords(("127.0.0.1",)), port)
    return (await choose_service_checks([site]))[0]


@pytest.mark.parametrize(
    ("greeting", "scheme", "keys"),
    [
        pytest.param(RECORDED["ssh"][1], "ssh", {"interval": 10}, id="ssh"),
        pytest.param(RECORDED["smtp"][1], "smtp", {"interval": 10}, id="smtp"),
        pytest.param(RECORDED["imap"][1], "imap", {"interval": 10}, id="imap"),
        pytest.param(RECORDED["mysql"][1], "mysql", {}, id="mysql"),
        pytest.param(b"220 FTP\r\n", "tcp", {"interval": 10, "expect-text": "220"}, id="ftp"),
        pytest.param(b"RFB 003.008\n", "tcp", {}, id="unknown"),
    ],
)
async def test_greeting_selects_the_check_on_any_port(
    greeting: bytes, scheme: str, keys: dict[str, object]
) -> None:
    async with endpoints.serving(lambda stream: stream.send_all(greeting)) as port:
        site = await surveyed(port)
    urls = [f"{scheme}://127.0.0.1:{port}"]
    written = tomllib.loads(render_config([site]))["lb"][site.name]
    assert written == ({"endpoints": urls, **keys} if keys else urls)
    assert ("logs each check" in describe_findings(site)) == ("interval" in keys)


async def test_silent_unknown_service_is_reported_as_only_connected_to(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(service_probe, "GREETING_S", 0.0)
    async with endpoints.serving(endpoints.hang_up) as port:
        site = await surveyed(port)
    assert "only connects, so a hung server would stay in DNS" in describe_findings(site)
    assert not site.is_uncheckable


async def test_unknown_port_without_tcp_gets_no_check_and_points_to_exec() -> None:
    with endpoints.refusing() as port:
        site = await surveyed(port)
    assert site.is_uncheckable
    assert "use an exec check" in describe_findings(site)
    assert tomllib.loads(render_config([site]))["lb"] == {}
