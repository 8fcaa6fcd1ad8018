"""The canary fails wherever a failover would: with a faulty script, or a serial that stays."""

import json
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from dnslb.cli.main import run
from dnslb.providers.powerdns.api import ApiZone
from tests.system.ports import HOST
from tests.system.servers.pdns import API_KEY, Pdns, pdns, pdns_server

pytestmark = pytest.mark.slow

__all__ = ["pdns", "pdns_server"]
ZONE, CANARY_NAME = "example.org", "canary.example.org"
ADD_ONLY_SCRIPT = """#!/bin/sh
[ "$1" = set ] || exec cat "$0.records"
name=$3 type=$4 ttl=$5; shift 5
[ $# != 0 ] || sed -i "/^$name /d" "$0.records"
for value; do echo "$name $ttl $type $value"; done >>"$0.records"
"""


def collect_canary_errors(directory: Path, capsys, provider: str) -> list[str]:
    """Run the canary test, check that it cleans up, and return its errors."""
    config = directory / "dnslb.toml"
    config.touch(0o600)
    config.write_text(f'election = "singleton"\nowner-id = "tests"\nverify-timeout = 1\n{provider}')
    exit_code = run(["check", "provider", "-cfg", str(config), "--json", "--canary", CANARY_NAME])
    findings = json.loads(capsys.readouterr().out)["findings"]
    assert findings[-1]["sentence"] == "the canary test left nothing behind"
    errors = [finding["sentence"] for finding in findings if finding["level"] == "error"]
    assert exit_code == bool(errors)
    return errors


def test_script_that_cannot_withdraw_an_address_fails(tmp_path: Path, capsys) -> None:
    script, records_file = tmp_path / "adds", tmp_path / "adds.records"
    script.write_text(ADD_ONLY_SCRIPT)
    script.chmod(0o700)
    records_file.touch()
    provider = f'provider = "exec"\nexec-command = "{script}"\nexec-zones = ["{ZONE}"]\n'
    provider += 'exec-ownership = "off"\nverify-servers = "off"\n'
    (error,) = collect_canary_errors(tmp_path, capsys, provider)
    assert error.startswith("withdrawing 192.0.2.3 from the test record failed")
    assert records_file.read_text() == ""


@pytest.mark.parametrize(
    ("zone_kind", "soa_edit_api", "should_fail"),
    [
        ("Master", "DEFAULT", False),
        ("Master", "", False),
        ("Master", "STUCK", True),
        ("Native", "", False),
    ],
)
def test_serial_must_increase_where_secondaries_depend_on_it(
    pdns: Pdns,
    tmp_path: Path,
    capsys,
    monkeypatch,
    zone_kind: str,
    soa_edit_api: str,
    should_fail: bool,
) -> None:
    if should_fail:
        monkeypatch.setattr(ApiZone, "raises_serial", True)  # dnslb then leaves it to PowerDNS.
    pdns.add_zone(ZONE, kind=zone_kind, soa_edit_api=soa_edit_api)
    provider = (
        f'provider = "powerdns"\npowerdns-url = "{pdns.url}"\npowerdns-key = "{API_KEY}"\n'
        f'verify-servers = "{HOST}:{pdns.port}"\n'
    )
    errors = collect_canary_errors(tmp_path, capsys, provider)
    assert ["the serial of example.org did not increase" in error for error in errors] == [
        True
    ] * should_fail
    assert (CANARY_NAME, "A") not in pdns.records(ZONE)


def test_canary_is_not_expected_on_servers_that_may_belong_to_another_provider(
    tmp_path: Path, capsys, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dnslb.verify.dns_query._exchange", AsyncMock(side_effect=OSError))
    tables = ""
    for name in ("a", "b"):
        (tmp_path / name).mkdir()
        (tmp_path / name / f"{ZONE}.zone").write_text(
            "$TTL 300\n@ SOA ns hostmaster 1 3600 600 86400 300\n@ NS ns\nns A 127.0.53.1\n"
        )
        tables += f'[provider.{name}]\ntype = "file"\nfile-dir = "{tmp_path / name}"\n'
    config = tmp_path / "dnslb.toml"
    config.write_text(f'election = "singleton"\nverify-timeout = 1\n{tables}')
    assert run(["check", "provider", "-cfg", str(config), "--canary", CANARY_NAME]) == 0
    output = capsys.readouterr().out
    assert "is skipped because it may serve provider b's copy" in output
    assert "did not return the test record" not in output
