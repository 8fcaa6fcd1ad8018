"""The output of `dnslb check provider`, tested without a server."""

from __future__ import annotations

from pathlib import Path

import pytest

from dnslb.cli.check.provider_readonly import ProviderFinding, ReadOnlyProviderCheck
from dnslb.config.load import load_config
from dnslb.daemon.factory import make_provider_bundle
from dnslb.net.clock import Clock


async def test_a_zone_file_that_is_missing_is_named(tmp_path: Path) -> None:
    flags = ("-election", "singleton", "-instance-id", "t1", "-provider", "file")
    lb = ("-lb", "www.example.org=http://192.0.2.1:80")
    config = load_config([*flags, "-file-dir", str(tmp_path), *lb], {"HOME": str(tmp_path)})
    bundle = make_provider_bundle(config, Clock())
    assert bundle is not None
    findings: list[ProviderFinding] = []
    await ReadOnlyProviderCheck(config, bundle, findings.append).run()
    (error,) = (finding for finding in findings if finding.level == "error")
    assert error.subject == "www.example.org"
    assert "example.org.zone or db.example.org" in error.sentence


async def zone_file_findings(
    tmp_path: Path, name: str, *, has_canary: bool, extra_records: str = ""
) -> list[str]:
    (tmp_path / "example.org.zone").write_text(
        "$TTL 60\n@ SOA ns hostmaster 1 3600 600 86400 60\n@ NS ns\nns A 127.0.0.1\n"
        + extra_records
    )
    flags = ["-election", "singleton", "-instance-id", "t1", "-provider", "file"]
    flags += ["-file-dir", str(tmp_path), "-file-reload-command", "true", "-verify-servers", "off"]
    config = load_config([*flags, "-lb", f"{name}=http://192.0.2.1:80"], {"HOME": str(tmp_path)})
    bundle = make_provider_bundle(config, Clock())
    assert bundle is not None
    findings: list[ProviderFinding] = []
    await ReadOnlyProviderCheck(config, bundle, findings.append).run(has_canary=has_canary)
    return [finding.sentence for finding in findings]


@pytest.mark.parametrize("has_canary", [False, True])
async def test_reloading_is_called_untested_only_without_a_canary(
    tmp_path: Path, has_canary: bool
) -> None:
    findings = await zone_file_findings(tmp_path, "www.example.org", has_canary=has_canary)
    assert any("zone reloading was not tested" in finding for finding in findings) != has_canary


async def test_new_name_with_an_underscore_gets_a_warning(tmp_path: Path) -> None:
    findings = await zone_file_findings(tmp_path, "a_b.example.org", has_canary=False)
    assert any(finding.startswith("contains an underscore") for finding in findings)


@pytest.mark.parametrize(
    ("extra_records", "expected_prefix"),
    [("", "the zone file is valid"), ("mail A 192.0.2.300\n", "name servers cannot load")],
)
async def test_zone_file_is_validated(
    tmp_path: Path, extra_records: str, expected_prefix: str
) -> None:
    findings = await zone_file_findings(
        tmp_path, "www.example.org", has_canary=False, extra_records=extra_records
    )
    assert sum(finding.startswith(expected_prefix) for finding in findings) == 1
