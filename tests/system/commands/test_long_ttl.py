"""`check provider` and `plan` report a long TTL, and their exit codes stay 0."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from dnslb.cli.main import run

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


def test_long_ttl_is_a_remark_of_check_provider_and_plan(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "example.org.zone").write_text(ZONE)
    (tmp_path / "dnslb.toml").write_text(CONFIG)
    flags = ["-cfg", str(tmp_path / "dnslb.toml"), "-file-dir", str(tmp_path), "--json"]
    flags += ["-state-dir", str(tmp_path / "state")]
    assert run(["check", "provider", *flags]) == 0
    findings = json.loads(capsys.readouterr().out)["findings"]
    (remark,) = [finding["sentence"] for finding in findings if finding["level"] == "info"]
    assert "TTL of 86400 s" in remark
    assert "ttl = 60" in remark
    assert run(["plan", *flags]) == 0
    plan = json.loads(capsys.readouterr().out)
    ttl_note, reload_note = plan["notes"]
    assert (plan["problems"], ttl_note) == ([], f"www.example.org {remark}")
    assert "no file-reload-command is set" in reload_note
