"""The commands and the daemon with ``provider = "route53"``, against moto."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from dnslb.cli.main import run
from dnslb.config.load import load_config
from dnslb.daemon.factory import make_provider_bundle
from dnslb.daemon.publish.verification import make_dns_clients
from dnslb.errors import ConfigError, NameServersUnknown
from dnslb.net.clock import Clock
from tests.doubles.hosted.api import ZONE
from tests.doubles.route53_moto import MotoRoute53
from tests.providers.route53.harness import MARKER_NAME, use_fake_aws_credentials
from tests.system.daemon.names_file import DOMAIN, WEB, declare_names
from tests.system.harness import DaemonHarness, Endpoint

pytestmark = pytest.mark.slow

WWW, CANARY_NAME = f"www.{ZONE}", f"canary.{ZONE}"
TOP_LEVEL_TOML = 'election = "singleton"\nowner-id = "tests"\n'
LB = f'[lb]\n"{WWW}" = ["tcp://192.0.2.1:80"]\n'


@pytest.fixture
def moto_route53(monkeypatch: pytest.MonkeyPatch) -> Iterator[MotoRoute53]:
    use_fake_aws_credentials(monkeypatch)
    # The client's rate limit would make each command take seconds.
    monkeypatch.setattr("dnslb.providers.common.call_budget.CallBudget._ready_mono", lambda *_: 0.0)
    account = MotoRoute53()
    with account.serving():
        account.add_zone(ZONE)
        account.put_rrset(WWW, "A", 60, ["192.0.2.1", "192.0.2.2"])
        yield account


def provider_toml(moto_route53: MotoRoute53) -> str:
    return f'route53-url = "{moto_route53.url}"\nverify-servers = "off"\n'


def check_provider(
    moto_route53: MotoRoute53, directory: Path, capsys: pytest.CaptureFixture[str], *flags: str
) -> tuple[int, Any]:
    path = directory / "dnslb.toml"
    path.write_text(
        f'{TOP_LEVEL_TOML}[provider.aws]\ntype = "route53"\n{provider_toml(moto_route53)}{LB}'
    )
    exit_code = run(["check", "provider", "--config", str(path), "--json", *flags])
    return exit_code, json.loads(capsys.readouterr().out)


@pytest.mark.smoke
def test_canary_tests_the_condition_and_leaves_nothing_behind(
    moto_route53: MotoRoute53, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    old_rrsets_by_key = moto_route53.rrsets()
    exit_code, report = check_provider(moto_route53, tmp_path, capsys, "--canary", CANARY_NAME)
    assert (exit_code, report["canary"]["condition"], report["canary"]["left"]) == (
        0,
        "holds",
        None,
    )
    messages = [finding["sentence"] for finding in report["findings"]]
    assert sum("also refused a stale write" in message for message in messages) == 1
    assert not any(message.startswith("unfenced") for message in messages)
    assert moto_route53.rrsets() == old_rrsets_by_key


def test_check_provider_names_the_missing_write_permission(
    moto_route53: MotoRoute53, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    moto_route53.writable_names = {MARKER_NAME}
    exit_code, report = check_provider(moto_route53, tmp_path, capsys)
    (error,) = (finding for finding in report["findings"] if finding["level"] == "error")
    assert exit_code == 1
    assert "must allow route53:ChangeResourceRecordSets" in error["sentence"]


async def test_tables_select_the_public_and_the_private_zone_of_one_name(
    moto_route53: MotoRoute53, tmp_path: Path
) -> None:
    (public_id,) = moto_route53.backend.zones
    zone_ids = {"public": public_id, "private": moto_route53.add_zone(ZONE, private=True)}
    tables = (
        f'[provider.{name}]\ntype = "route53"\nzones = ["{ZONE}"]\n'
        f'route53-url = "{moto_route53.url}"\n'
        f'route53-zones = {{ "{ZONE}" = "/hostedzone/{zone_id}" }}\n'
        for name, zone_id in zone_ids.items()
    )
    (path := tmp_path / "dnslb.toml").write_text(TOP_LEVEL_TOML + "".join(tables) + LB)
    rrset_counts = {}
    for config in load_config(["--config", str(path)], {"HOME": str(tmp_path)}).providers:
        bundle = make_provider_bundle(config, Clock())
        rrset_counts[config.provider_name] = len(
            (await bundle.provider.read(ZONE, frozenset({WWW}))).rrsets
        )
        if config.provider_name == "private":
            with pytest.raises(NameServersUnknown, match="is a private hosted zone"):
                await make_dns_clients(config, bundle)[1].find(ZONE)
        await bundle.aclose()
    assert rrset_counts == {"public": 1, "private": 0}


@pytest.mark.parametrize(
    ("flag", "value", "error"),
    [
        ("--route53-zones", "Z0123456789", "zones and their hosted zone ids"),
        ("--route53-zones", "example.org=../rrset", "zones and their hosted zone ids"),
        ("--route53-url", "http://192.0.2.1", "unencrypted; use https"),
    ],
)
def test_invalid_setting_is_rejected(tmp_path: Path, flag: str, value: str, error: str) -> None:
    flags = ["--election", "singleton", "--provider", "route53", "--owner-id", "tests"]
    with pytest.raises(ConfigError, match=error):
        load_config([*flags, flag, value], {"HOME": str(tmp_path)})


@pytest.mark.long
def test_switch_from_octodns_changes_no_record_and_holds_no_change(
    moto_route53: MotoRoute53, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def served_addresses() -> list[str]:
        return moto_route53.rrsets().get((WWW, "A"), (0, []))[1]

    def zone_history_without_marker() -> list[object]:
        return [
            {key: rrset for key, rrset in zone.items() if key[0] != MARKER_NAME}
            for zone in moto_route53.history
        ]

    monkeypatch.setenv("AWS_ENDPOINT_URL", moto_route53.url)
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")
    moto_route53.put_rrset(WWW, "A", 60, [])
    octodns_toml = 'provider = "octodns"\noctodns-class = "octodns_route53.Route53Provider"\n'
    harness = DaemonHarness(tmp_path, endpoints=3, publisher=f'owner-id = "tests"\n{octodns_toml}')
    try:
        harness.start()
        harness.wait(lambda: len(served_addresses()) == 3)
        harness.endpoints[2].down()
        harness.wait(lambda: len(harness.json(f"why/{WWW}")["published"] or ()) == 2)
        assert harness.stop() == 0
        old_records = zone_history_without_marker()[-1]
        moto_route53.history.clear()
        harness.provider_toml = (
            f'owner-id = "tests"\nprovider = "route53"\n{provider_toml(moto_route53)}'
        )
        harness.configure()
        harness.start()
        harness.wait(
            lambda: (
                moto_route53.history != [] and harness.json(f"why/{WWW}")["published"] is not None
            )
        )
        assert all(zone == old_records for zone in zone_history_without_marker())
        assert harness.json("status")["held_changes"] == 0
        harness.endpoints[2].up()
        harness.wait(lambda: len(served_addresses()) == 3)
        harness.endpoints[0].down()
        harness.wait(lambda: served_addresses() == ["192.0.2.2", "192.0.2.3"])
        assert "as unmanaged" not in harness.log
    finally:
        harness.close()


@pytest.mark.long
def test_addresses_of_a_discovered_name_choose_among_its_zones(
    moto_route53: MotoRoute53, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    private_zone = moto_route53.backend.zones[moto_route53.add_zone(DOMAIN, private=True)]
    private_zone.add_rrset(
        {"Name": f"{WEB}.", "Type": "A", "TTL": 60, "ResourceRecords": ["10.0.0.1"]}
    )
    moto_route53.put_rrset(WEB, "A", 60, ["192.0.2.1", "192.0.2.9"])
    (path := tmp_path / "dnslb.toml").write_text(
        f'{TOP_LEVEL_TOML}provider = "route53"\nstate-dir = "{tmp_path}"\n'
        f"{provider_toml(moto_route53)}" + declare_names(tmp_path, [endpoint := Endpoint()], WEB)
    )
    run(["plan", "--config", str(path), "--json"])
    endpoint.down()
    assert [change["zone"] for change in json.loads(capsys.readouterr().out)["changes"]] == [ZONE]
