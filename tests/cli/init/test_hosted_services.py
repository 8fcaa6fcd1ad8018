"""``dnslb init`` with the doubles of Cloudflare and Route 53 on loopback."""

import os
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from dnslb.cli.init import survey
from dnslb.cli.init.cloudflare_route53_settings import connect_native_provider
from dnslb.cli.init.credentials import with_credentials_file
from dnslb.cli.init.findings import describe_findings
from dnslb.cli.init.hosted_services import detect_hosted_service
from dnslb.cli.init.name_servers.local_servers import LocalNameServers
from dnslb.cli.init.render import render_config
from dnslb.cli.init.zone_location import ZoneLocation, hosted_service_location, provider_toml_lines
from dnslb.cli.main import run
from dnslb.config.load import load_config
from dnslb.daemon.factory import make_provider_bundle
from dnslb.errors import DnslbError
from dnslb.net.clock import Clock
from tests.cli.init.sample_data import BIND_SETTINGS, BIND_ZONE_LOCATION
from tests.doubles.hosted.api import API_TOKEN, ZONE
from tests.doubles.hosted.cloudflare import Cloudflare
from tests.doubles.route53_moto import ACCESS_KEY_ID, MotoRoute53
from tests.providers.route53.harness import use_fake_aws_credentials

WWW, LOOPBACK = f"www.{ZONE}", "127.0.0.1"
AWS_NAME_SERVER, CLOUDFLARE_NAME_SERVER = "ns-1.awsdns-01.com", "ada.ns.cloudflare.com"


@pytest.fixture(autouse=True)
def isolated_environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    use_fake_aws_credentials(monkeypatch)
    for name in [name for name in os.environ if name.startswith(("CLOUDFLARE_", "ROUTE53_"))]:
        monkeypatch.delenv(name)
    monkeypatch.chdir(tmp_path)
    # The client's rate limit would make each command take seconds.
    monkeypatch.setattr("dnslb.providers.common.call_budget.CallBudget._ready_mono", lambda *_: 0.0)


@pytest.fixture
def cloudflare(monkeypatch: pytest.MonkeyPatch) -> Iterator[Cloudflare]:
    api = Cloudflare()
    with api.serving():
        monkeypatch.setenv("CLOUDFLARE_URL", api.url)
        patch_zone_delegation(monkeypatch, CLOUDFLARE_NAME_SERVER)
        yield api


@pytest.fixture
def moto_route53(monkeypatch: pytest.MonkeyPatch) -> Iterator[MotoRoute53]:
    api = MotoRoute53()
    with api.serving():
        monkeypatch.setenv("ROUTE53_URL", api.url)
        patch_zone_delegation(monkeypatch, AWS_NAME_SERVER)
        yield api


def patch_zone_delegation(monkeypatch: pytest.MonkeyPatch, host: str) -> None:
    """Make `ZONE` appear to have the name server ``host``, without a DNS query."""
    service = detect_hosted_service([host])
    assert service is not None

    async def fake_find_location(*_: object) -> ZoneLocation:
        return replace(hosted_service_location(ZONE, (), service), hosts=(host,))

    monkeypatch.setattr(survey, "find_location", fake_find_location)


def add_zone(
    moto_route53: MotoRoute53, host: str, address: str, *, is_private: bool = False
) -> str:
    zone_id = moto_route53.add_zone(ZONE, private=is_private)
    zone = moto_route53.backend.zones[zone_id]
    zone.delete_rrset({"Name": f"{ZONE}.", "Type": "NS"})
    for name, rtype, value in ((ZONE, "NS", f"{host}."), (WWW, "A", address)):
        zone.add_rrset({"Name": f"{name}.", "Type": rtype, "TTL": 60, "ResourceRecords": [value]})
    return zone_id


def look_up_www(flags: Mapping[str, str] = {}) -> list[survey.SurveyedName]:
    requested_names = [survey.RequestedName(WWW, 443)]
    return trio.run(survey.look_up_names, requested_names, LocalNameServers(), None, flags)


def generate_config(flags: Mapping[str, str] = {}) -> dict[str, Any]:
    return tomllib.loads(render_config(look_up_www(flags)))


@pytest.mark.parametrize("variable", ["CLOUDFLARE_API_TOKEN", "CLOUDFLARE_TOKEN"])
def test_proxied_name_gets_its_origin_addresses_from_the_api(
    cloudflare: Cloudflare, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    monkeypatch.setenv(variable, API_TOKEN)
    cloudflare.add(WWW, "192.0.2.1", proxied=True)
    config = generate_config()
    assert (config["provider"], config["cloudflare-url"]) == ("cloudflare", cloudflare.url)
    assert config["cloudflare-token"] == f"env:{variable}"
    assert config["lb"][WWW]["proxied"] is True
    assert "192.0.2.1" in config["lb"][WWW]["endpoints"][0]


@pytest.mark.parametrize(
    ("token", "error"), [("", "Set CLOUDFLARE_API_TOKEN"), ("wrong-token", "Zone:Zone:Read")]
)
def test_nothing_is_written_without_a_working_token(
    cloudflare: Cloudflare,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    token: str,
    error: str,
) -> None:
    monkeypatch.setenv("CLOUDFLARE_API_TOKEN", token)
    assert run(["init", WWW, "-o", "dnslb.toml"]) == 1
    assert error in capsys.readouterr().err
    assert os.listdir() == []


@pytest.mark.slow
@pytest.mark.parametrize("provider", ["cloudflare", "route53"])
def test_entered_credentials_are_saved_in_a_private_file_and_never_shown(
    provider: str,
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    if provider == "cloudflare":
        api, user_inputs, file_name = (
            request.getfixturevalue(provider),
            [API_TOKEN],
            "cloudflare-token",
        )
        api.add(WWW, LOOPBACK)
    else:
        api, user_inputs, file_name = (
            request.getfixturevalue("moto_route53"),
            [ACCESS_KEY_ID, API_TOKEN],
            "aws-credentials",
        )
        add_zone(api, AWS_NAME_SERVER, LOOPBACK)
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.delenv(name)
    monkeypatch.setattr("dnslb.cli.init.credentials.is_interactive", lambda: True)
    monkeypatch.setattr("getpass.getpass", lambda *_: user_inputs.pop(0))
    monkeypatch.setattr("dnslb.cli.init.main._run_plan", lambda *_: 0)
    monkeypatch.setattr("dnslb.cli.init.main.choose_service_checks", skip_service_checks)
    assert run(["init", f"{WWW}:443", "-o", "dnslb.toml"]) == 0
    assert API_TOKEN not in "".join([*capsys.readouterr(), Path("dnslb.toml").read_text()])
    assert API_TOKEN not in os.environ.values()
    assert Path(file_name).stat().st_mode & 0o777 == 0o600
    assert trio.run(read_published_addresses, "dnslb.toml") == [(LOOPBACK,)]


async def skip_service_checks(
    surveyed_names: list[survey.SurveyedName],
    *_arguments: object,
) -> list[survey.SurveyedName]:
    return surveyed_names


async def read_published_addresses(path: str) -> list[tuple[str, ...]]:
    """Return the addresses of `WWW` at each provider of the configuration at ``path``."""
    addresses = []
    for config in load_config(["--config", path], {"HOME": os.getcwd()}).provider_configs:
        bundle = make_provider_bundle(config, Clock())
        try:
            reading = await bundle.provider.read(ZONE, frozenset({WWW}))
        finally:
            await bundle.aclose()
        addresses += [rrset.values for rrset in reading.rrsets.values()]
    return addresses


@pytest.mark.slow
def test_single_hosted_zone_needs_no_id(moto_route53: MotoRoute53) -> None:
    add_zone(moto_route53, AWS_NAME_SERVER, "192.0.2.1")
    assert generate_config().keys() == {"election", "provider", "route53-url", "owner-id", "lb"}


@pytest.mark.slow
@pytest.mark.parametrize("is_private", [False, True])
def test_zone_that_dns_delegates_to_is_chosen_among_two_of_one_name(
    moto_route53: MotoRoute53, is_private: bool
) -> None:
    add_zone(moto_route53, "ns-2.awsdns-02.com", "192.0.2.2", is_private=not is_private)
    delegated_zone_id = add_zone(moto_route53, AWS_NAME_SERVER, "192.0.2.1", is_private=is_private)
    config = generate_config()
    assert config["route53-zones"] == {ZONE: delegated_zone_id}
    assert config.get("verify-servers") == ("off" if is_private else None)
    assert "192.0.2.1" in str(config["lb"])


@pytest.mark.slow
def test_zone_that_dns_does_not_delegate_to_is_used_only_with_its_id(
    moto_route53: MotoRoute53,
) -> None:
    zone_id = add_zone(moto_route53, "ns-2.awsdns-02.com", "192.0.2.2")
    with pytest.raises(DnslbError, match=f"clients would not see .* add --route53-zones {ZONE}=ID"):
        look_up_www()
    assert generate_config({"route53-zones": f"{ZONE}={zone_id}"})["route53-zones"] == {
        ZONE: zone_id
    }


@pytest.mark.slow
def test_provider_flag_with_two_zones_of_one_name_lists_both(moto_route53: MotoRoute53) -> None:
    zone_ids = [
        add_zone(moto_route53, AWS_NAME_SERVER, "192.0.2.1", is_private=is_private)
        for is_private in (False, True)
    ]
    with pytest.raises(
        DnslbError, match=f"{zone_ids[0]} .public.*{zone_ids[1]} .private.*--route53-zones"
    ):
        look_up_www({"provider": "route53"})


def test_policy_without_the_zone_list_gets_a_hint_about_the_zone_id_flag(
    moto_route53: MotoRoute53,
) -> None:
    moto_route53.denied_actions.add("ListHostedZones")
    with pytest.raises(DnslbError, match="--route53-zones ZONE=ID"):
        look_up_www()


def test_verify_servers_is_written_for_a_detected_provider() -> None:
    options = {"verify-servers": "127.0.0.1:5353,127.0.0.2"}
    locations = trio.run(connect_native_provider, {WWW: BIND_ZONE_LOCATION}, options)
    lines = provider_toml_lines([locations[WWW]])
    assert tomllib.loads("\n".join(lines)) == BIND_SETTINGS | options


def test_invalid_verify_servers_is_rejected_for_a_detected_provider() -> None:
    with pytest.raises(DnslbError, match="expected an IP address or a host name, found 'a b'"):
        trio.run(connect_native_provider, {WWW: BIND_ZONE_LOCATION}, {"verify-servers": "a b"})


def test_flag_of_another_provider_is_rejected(moto_route53: MotoRoute53) -> None:
    with pytest.raises(DnslbError, match="--cloudflare-url cannot be used with"):
        look_up_www({"cloudflare-url": moto_route53.url})


@pytest.mark.slow
def test_alias_record_is_reported_as_an_alias(moto_route53: MotoRoute53) -> None:
    add_zone(moto_route53, AWS_NAME_SERVER, "192.0.2.1")
    moto_route53.put_rrset(WWW, "A", 0, [])
    alias_target = {
        "DNSName": "lb.example.net.",
        "HostedZoneId": "Z1",
        "EvaluateTargetHealth": False,
    }
    moto_route53.add(WWW, "A", 0, [], AliasTarget=alias_target)
    (surveyed_name,) = look_up_www()
    assert "is an alias for lb.example.net and cannot fail over" in describe_findings(surveyed_name)
    assert "replace its record sets with a simple one" in describe_findings(surveyed_name)


@pytest.mark.slow
def test_temporary_aws_credentials_are_not_copied_for_the_service(
    moto_route53: MotoRoute53, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    add_zone(moto_route53, AWS_NAME_SERVER, "192.0.2.1")
    moto_route53.credentials_by_key_id[ACCESS_KEY_ID] = (API_TOKEN, "session-token")
    monkeypatch.setenv("AWS_SESSION_TOKEN", "session-token")
    with pytest.raises(DnslbError, match="credentials of this shell are temporary"):
        with_credentials_file(look_up_www(), {}, tmp_path, for_service=True)


@pytest.mark.slow
def test_two_aws_accounts_use_their_own_credentials_files(moto_route53: MotoRoute53) -> None:
    other_account = MotoRoute53(credentials_by_key_id={"AKIDOTHER": ("another-secret", "")})
    text = 'election = "singleton"\nowner-id = "tests"\n'
    with other_account.serving():
        for index, api in enumerate((moto_route53, other_account), 1):
            add_zone(api, AWS_NAME_SERVER, f"192.0.2.{index}")
            ((key_id, (secret, _)),) = api.credentials_by_key_id.items()
            Path(f"key{index}").write_text(
                f"[default]\naws_access_key_id = {key_id}\naws_secret_access_key = {secret}\n"
            )
            text += (
                f'[provider.aws{index}]\ntype = "route53"\nroute53-url = "{api.url}"\n'
                f'route53-credentials-file = "key{index}"\n'
            )
        Path("dnslb.toml").write_text(f'{text}[lb]\n"{WWW}" = ["tcp://192.0.2.1:80"]\n')
        assert trio.run(read_published_addresses, "dnslb.toml") == [("192.0.2.1",), ("192.0.2.2",)]
        for content, error in (
            (f"{API_TOKEN}\n", "is not a valid AWS"),
            ("", r"no section \[default"),
        ):
            Path("key1").write_text(content)
            with pytest.raises(DnslbError, match=error) as exc_info:
                trio.run(read_published_addresses, "dnslb.toml")
            assert API_TOKEN not in str(exc_info.value)


def test_two_cloudflare_accounts_at_one_url_use_their_own_tokens(cloudflare: Cloudflare) -> None:
    text = 'election = "singleton"\nowner-id = "tests"\n'
    for name, zone in (("first", ZONE), ("second", "example.net")):
        Path(name).write_text(f"token-of-{name}")
        text += (
            f'[provider.{name}]\ntype = "cloudflare"\ncloudflare-url = "{cloudflare.url}"\n'
            f'zones = ["{zone}"]\ncloudflare-token = "file:{name}"\n'
        )
    Path("dnslb.toml").write_text(f'{text}[lb]\n"{WWW}" = ["tcp://192.0.2.1:80"]\n')
    cloudflare.token = "token-of-first"
    with pytest.raises(DnslbError, match="Invalid access token"):
        trio.run(read_published_addresses, "dnslb.toml")
    tokens = dict.fromkeys(call.headers["Authorization"] for call in cloudflare.calls)
    assert list(tokens) == ["Bearer token-of-first", "Bearer token-of-second"]
