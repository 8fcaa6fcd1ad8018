"""`plan` shows the lowering of a long TTL as a change."""

import json
from pathlib import Path

import pytest

from dnslb.cli.main import run
from dnslb.cli.zones.plan import run as run_plan

pytestmark = pytest.mark.slow

ZONE = """\
$TTL 86400
@ SOA ns1 hostmaster 7 3600 900 1w 300
@ NS ns1
ns1 A 192.0.2.53
www A 192.0.2.1
"""
CONFIG = """\
election = "singleton"
provider = "file"
verify-servers = "off"
[lb]
"www.example.org" = { endpoints = ["none://192.0.2.1:80"], up-after = 0 }
"""


def test_long_ttl_is_a_planned_change_and_no_finding(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "example.org.zone").write_text(ZONE)
    (tmp_path / "dnslb.toml").write_text(CONFIG)
    flags = ["-cfg", str(tmp_path / "dnslb.toml"), "-file-dir", str(tmp_path), "--json"]
    flags += ["-state-dir", str(tmp_path / "state")]
    assert run(["check", "provider", *flags]) == 0
    findings = json.loads(capsys.readouterr().out)["findings"]
    assert [finding for finding in findings if finding["level"] == "info"] == []
    assert run(["plan", *flags]) == 2
    plan = json.loads(capsys.readouterr().out)
    (change,) = plan["changes"]
    assert (change["held"], change["reason"]) == (False, "sets the TTL: from 86400 to 60 s")
    assert plan["problems"] == []
    assert run_plan(flags, ignores_ttl=True) == 0
    (tmp_path / "example.org.zone").write_text(ZONE.replace("192.0.2.1", "192.0.2.9"))
    assert run_plan(flags, ignores_ttl=True) == 2
