"""The errors, prompts and generated files of ``dnslb init``, tested without a server."""

import io
import sys
import tomllib
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
import trio

from dnslb.cli.init import prompts, survey
from dnslb.cli.init.dns_queries import ExistingRecords
from dnslb.cli.init.hosted_services import DNS_SERVICES, detect_hosted_service
from dnslb.cli.init.main import run
from dnslb.cli.init.name_servers.local_servers import LocalNameServers
from dnslb.cli.init.probes.application_check import ApplicationCheck, Exchange
from dnslb.cli.init.probes.web_probe import WebProbeResult
from dnslb.cli.init.render import render_config
from dnslb.cli.init.survey import SurveyedName
from dnslb.cli.init.zone_location import ZoneLocation, hosted_service_location
from dnslb.config.load import load_config
from dnslb.config.provider_sections import ExecConfig
from dnslb.errors import DnslbError
from dnslb.model.balancers.auto_checks.detection import detect_check
from dnslb.model.balancers.auto_checks.results import DetectionResult
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.net.http.client import ClientResponse
from dnslb.providers.octodns.write_behaviour import KNOWN_WRITE_BEHAVIOURS, check_write_behaviour
from tests.cli.init.sample_data import BIND_SETTINGS, BIND_ZONE_LOCATION

IP_A, IP_B = "192.0.2.1", "192.0.2.2"


@pytest.mark.parametrize(
    ("argv", "message"),
    [
        ([], "expected at least one name"),
        (["https://www.example.org:80/x"], "is a URL: give only the DNS name, www.example.org"),
        (["www.example.org/a b"], "'/a b': expected a URL path such as /health"),
        (["www.example.org:x/health"], "expected a port from 1 to 65535"),
        (["www.example.org/a", "www.example.org/b"], "www.example.org is given twice"),
        (["192.0.2.1/health"], "192.0.2.1 is an IP address"),
        (["www"], "add its domain, as in www.example.org"),
        (["192.0.2.1"], "192.0.2.1 is an IP address: give the DNS name that points to it"),
        (["2001:db8::1"], "is an IP address: give the DNS name that points to it"),
        (["www.exa mple.org"], "invalid label 'exa mple'"),
        (["www.example.org:http"], "expected a port from 1 to 65535"),
        (["www.example.org:0"], "expected a port from 1 to 65535"),
        (["www.example.org", "-port", "80"], "--port is not a provider flag"),
        (["www.example.org", "-bind-server=x"], "-bind-server=x needs --provider"),
        (["www.example.org", "-o", "/no/f"], "/no/f cannot be written: there is no such directory"),
        (
            ["www.example.org", "-provider=autodns", "-autodns-password", "x"],
            "--autodns-password must be env:NAME or file:PATH",
        ),
        (["www.example.org", "-o", "."], ". already exists; refusing to overwrite it"),
        (
            [f"n{i}.example.org" for i in range(2001)],
            "at most 2000 names at once, but 2001 were given",
        ),
    ],
)
def test_invalid_input_gives_a_clear_error(argv: list[str], message: str) -> None:
    with pytest.raises(DnslbError) as exc_info:
        run(argv)
    assert message in str(exc_info.value)


# ------------------------------------------------------------------------------- what it writes


def make_surveyed_name(
    name: str, *detections: DetectionResult, stale_ips: tuple[str, ...] = ()
) -> SurveyedName:
    addresses = tuple(dict.fromkeys(result.host for result in detections))
    probe_result = WebProbeResult(detections, detect_check(detections), stale_ips)
    return SurveyedName(name, BIND_ZONE_LOCATION, ExistingRecords(addresses), web=probe_result)


def render_unwrapped_config(*surveyed_names: SurveyedName) -> str:
    text = render_config(surveyed_names)
    tomllib.loads(text)
    assert max(map(len, text.splitlines())) <= 100
    return " ".join(line.removeprefix("# ") for line in text.splitlines())


def test_generated_file_reports_server_health_for_each_name() -> None:
    name_survey = make_surveyed_name(
        "www.example.org",
        DetectionResult("http", IP_A, 200),
        DetectionResult("http", IP_B, problem=Reason("timeout")),
    )
    text = render_unwrapped_config(name_survey)
    assert f"http://www.example.org/: 1 of 2 servers healthy; {IP_B} failed" in text
    assert f'"www.example.org" = ["{IP_A}", "{IP_B}"]' in text


def test_name_with_paths_gets_a_table_after_the_plain_names() -> None:
    plain_survey = make_surveyed_name("www.example.org", DetectionResult("http", IP_A, 200))
    assert plain_survey.web is not None
    check = ApplicationCheck(Exchange("/up", ClientResponse(200, {}, b"")), is_rate_limited=True)
    surveyed_names = [
        replace(
            plain_survey, name="app.example.org", web=replace(plain_survey.web, app_check=check)
        ),
        replace(plain_survey, name="api.example.org", path="/ready"),
        SurveyedName("new.example.org", BIND_ZONE_LOCATION, ExistingRecords(), path="/ready"),
        plain_survey,
    ]
    assert tomllib.loads(render_config(surveyed_names))["lb"] == {
        "app.example.org": {
            "endpoints": [IP_A],
            "path": "/up",
            "rise": 1,
            "hold": False,
        },
        "api.example.org": {"endpoints": [IP_A], "path": "/ready"},
        "www.example.org": [IP_A],
    }
    assert (
        "1 of 1 server healthy. The check sends GET /up (returns 200)"
        in render_unwrapped_config(*surveyed_names)
    )


def test_names_that_need_manual_input_get_an_explanation() -> None:
    text = render_unwrapped_config(
        SurveyedName(
            "old.example.org", BIND_ZONE_LOCATION, ExistingRecords(cname="www.example.org")
        ),
        SurveyedName("new.example.org", BIND_ZONE_LOCATION, ExistingRecords()),
        make_surveyed_name(
            "gone.example.org", DetectionResult("http", IP_A, problem=Reason("refused"))
        ),
    )
    assert "old.example.org is a CNAME for www.example.org, so it cannot have address" in text
    assert "new.example.org is not in DNS yet; add its servers' addresses" in text
    assert "no HTTP response from gone.example.org on port 80 or 443 (connection refused)" in text


def test_website_without_any_working_check_is_not_a_success() -> None:
    assert make_surveyed_name("www.example.org", DetectionResult("http", IP_A, 400)).is_uncheckable
    assert not make_surveyed_name(
        "www.example.org", DetectionResult("http", IP_A, 404)
    ).is_uncheckable


def test_non_http_service_gets_the_check_for_its_port() -> None:
    name_survey = SurveyedName(
        "db.example.org", BIND_ZONE_LOCATION, ExistingRecords((IP_A, "2001:db8::1")), 5432
    )
    assert (
        f'["postgres://{IP_A}:5432", "postgres://[2001:db8::1]:5432"]'
        in render_unwrapped_config(name_survey)
    )


def test_zone_managed_by_another_dnslb_keeps_its_owner_id() -> None:
    name_survey = replace(
        make_surveyed_name("www.example.org", DetectionResult("http", IP_A, 200)), owner_id="Others"
    )
    text = render_unwrapped_config(name_survey)
    assert "example.org is or was managed by a dnslb with owner id 'Others" in text
    assert 'owner-id = "Others"' in text
    assert 'owner-id = "mine"' in render_config([name_survey], "mine")


def test_zones_that_need_different_providers_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    async def fake_find_location(name: str, *arguments: object) -> ZoneLocation:
        zone = name.partition(".")[2]
        settings = {**BIND_SETTINGS, "bind-key-file": f"/{zone}"}
        host_label = BIND_ZONE_LOCATION.host_label if zone == "a.example" else "Cloudflare"
        return ZoneLocation(zone, host_label, settings=settings)

    monkeypatch.setattr(survey, "find_location", fake_find_location)
    requested_names = [survey.RequestedName("www.a.example"), survey.RequestedName("www.b.example")]
    with pytest.raises(DnslbError) as exc_info:
        trio.run(survey.look_up_names, requested_names, LocalNameServers(), None)
    message = (
        "a.example is hosted by named on this machine, and b.example by Cloudflare: run dnslb init"
    )
    assert message in str(exc_info.value)


def test_autodns_needs_a_user() -> None:
    location = hosted_service_location(
        "example.org", (), detect_hosted_service(["a.ns14.net"]) or DNS_SERVICES[0]
    )
    text = render_unwrapped_config(
        SurveyedName("www.example.org", location, ExistingRecords((IP_A,)), 443)
    )
    assert "enter your user name below, and put the password in the environment" in text
    assert 'autodns-password = "env:AUTODNS_PASSWORD"' in text


def test_zone_file_in_another_directory_is_listed_in_file_zones(tmp_path: Path) -> None:
    def make_name_in_zone_file(zone: str, file_name: str) -> SurveyedName:
        location = replace(
            BIND_ZONE_LOCATION, zone=zone, settings={"provider": "file"}, file=tmp_path / file_name
        )
        return SurveyedName(f"www.{zone}", location, ExistingRecords((IP_A,)), 443)

    text = render_config(
        [
            make_name_in_zone_file("a.example", "db.a.example"),
            make_name_in_zone_file("b.example", "more/b.example.zone"),
        ]
    )
    document = tomllib.loads(text)
    assert document["file-dir"] == str(tmp_path)
    assert document["file-zones"] == {"b.example": str(tmp_path / "more/b.example.zone")}


@pytest.mark.parametrize(
    ("hosts", "title"),
    [
        (("ada.ns.cloudflare.com", "bob.ns.cloudflare.com"), "Cloudflare"),
        (("ns-1.awsdns-01.com", "ns-2.awsdns-02.co.uk"), "Amazon Route 53"),
        (("a.ns14.net",), "AutoDNS"),
        (("hydrogen.ns.hetzner.com", "helium.ns.hetzner.de"), "Hetzner"),
        (("ada.ns.cloudflare.com", "ns.example.org"), None),
        (("evilns14.net",), None),
        ((), None),
    ],
)
def test_dns_service_is_identified_by_its_name_servers(
    hosts: tuple[str, ...], title: str | None
) -> None:
    service = detect_hosted_service(hosts)
    assert (service and service.title) == title


def render_for_service(title: str, *zones: str, ttl: int = 60) -> str:
    (service,) = (service for service in DNS_SERVICES if service.title == title)
    records = ExistingRecords((IP_A,), ttl=ttl)
    return render_config(
        [
            SurveyedName(f"www.{zone}", hosted_service_location(zone, (), service), records, 443)
            for zone in zones
        ]
    )


@pytest.mark.parametrize("title", [s.title for s in DNS_SERVICES if s.octodns_class_name])
def test_suggested_octodns_class_needs_no_accepted_risk(title: str) -> None:
    text = render_for_service(title, "example.org")
    document = tomllib.loads(text)
    package = document["octodns-class"].partition(".")[0]
    (writer_class,) = (name for name in KNOWN_WRITE_BEHAVIOURS if name.startswith(f"{package}."))
    version = text.partition(f"{package.replace('_', '-')}==")[2].partition(",")[0]
    assert version == KNOWN_WRITE_BEHAVIOURS[writer_class].version
    check_write_behaviour(package, writer_class, document["octodns"], "rrset", version)
    assert "dnslb-accept-writes" not in text


@pytest.mark.parametrize("title", ["Google Cloud", "Scaleway", "Gcore"])
def test_zones_are_listed_for_a_class_that_cannot_find_them(title: str) -> None:
    document = tomllib.loads(render_for_service(title, "b.example", "a.example"))
    assert document["octodns"]["dnslb-zones"] == ["a.example", "b.example"]


def test_ovh_gets_the_lexicon_script_instead_of_a_class_with_a_gap(tmp_path: Path) -> None:
    path = tmp_path / "dnslb.toml"
    path.write_text(render_for_service("OVHcloud", "a.example", "b.example"))
    variables = tomllib.loads(path.read_text())["exec-environment"].split(",")
    config = load_config(["-cfg", str(path)], dict.fromkeys(variables, "not-a-secret"))
    assert isinstance(config.section, ExecConfig)
    assert (config.section.zones, len(config.section.variables)) == (("a.example", "b.example"), 3)
    assert config.verify.enabled
    assert "docs/providers/exec.md" in path.read_text()


@pytest.mark.parametrize(
    ("ttl", "advice"), [(300, "allows no lower"), (10800, "records to 300 s;")]
)
def test_ttl_below_the_minimum_of_the_service_is_not_advised(ttl: int, advice: str) -> None:
    assert advice in render_for_service("Gandi", "example.org", ttl=ttl).replace("\n# ", " ")


@pytest.mark.parametrize(("ttl", "advice"), [(120, "(the TTL)"), (3600, "to 120 s")])
def test_minimum_ttl_that_depends_on_the_plan_is_qualified(ttl: int, advice: str) -> None:
    text = render_for_service("Gcore", "example.org", ttl=ttl).replace("\n# ", " ")
    assert f"{advice}; the provider allows no lower TTL, except with a paid plan" in text


# -------------------------------------------------------------------------------------- prompts


@pytest.fixture
def type_lines(monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    def type_lines(*lines: str) -> None:
        monkeypatch.setattr(sys, "stdin", io.StringIO("".join(f"{line}\n" for line in lines)))

    return type_lines


type TypeLines = Callable[..., None]


def test_prompt_for_addresses_repeats_after_invalid_input(
    type_lines: TypeLines, capsys: pytest.CaptureFixture[str]
) -> None:
    type_lines("192.0.2.300", f"{IP_A}, {IP_B}")
    name_survey = prompts.prompt_for_addresses(
        SurveyedName("new.example.org", BIND_ZONE_LOCATION, ExistingRecords())
    )
    assert name_survey.records.addresses == (IP_A, IP_B)
    output = capsys.readouterr()
    assert output.out == ""
    assert "192.0.2.300" in output.err


def test_server_that_no_longer_hosts_the_site_is_dropped_on_confirmation(
    type_lines: TypeLines,
) -> None:
    detections = (DetectionResult("http", IP_A, 200), DetectionResult("http", IP_B, 200))
    name_survey = make_surveyed_name("www.example.org", *detections, stale_ips=(IP_B,))
    assert "this website may no longer be hosted there" in render_unwrapped_config(name_survey)
    type_lines("")
    assert prompts.confirm_probe_findings(name_survey) == name_survey
    type_lines("y")
    text = render_unwrapped_config(prompts.confirm_probe_findings(name_survey))
    assert f'"www.example.org" = ["{IP_A}"]' in text
    assert "1 of 1 server healthy" in text


def test_port_prompt_validates_input_and_has_a_default(type_lines: TypeLines) -> None:
    site: Any = SurveyedName(
        "db.example.org", BIND_ZONE_LOCATION, ExistingRecords((IP_A,)), 22, "open"
    )
    type_lines("http", "5432")
    assert prompts.confirm_probe_findings(site).port == 5432
    type_lines("")
    assert prompts.confirm_probe_findings(site).port == 22


def test_eof_at_a_prompt_writes_no_configuration(type_lines: TypeLines, tmp_path: Path) -> None:
    type_lines()
    with pytest.raises(DnslbError, match="no configuration was written"):
        prompts.prompt_for_addresses(
            SurveyedName("new.example.org", BIND_ZONE_LOCATION, ExistingRecords())
        )


def test_two_names_in_one_zone_are_read_by_dns_queries(monkeypatch) -> None:
    records = {"a.example.org": ExistingRecords((IP_A,)), "b.example.org": ExistingRecords((IP_B,))}
    lookup = survey.AuthoritativeLookup
    monkeypatch.setattr(lookup, "find_records", AsyncMock(side_effect=records.get))
    monkeypatch.setattr(lookup, "is_mx_target", AsyncMock(return_value=False))
    sites = trio.run(survey._read_zone_records, ZoneLocation("example.org", ""), list(records))
    assert {name: site.records for name, site in sites.items()} == records
