"""``check provider``, ``plan`` and ``init`` on a name whose addresses are in an included file."""

import json
from pathlib import Path

import pytest

from dnslb.cli.main import run
from dnslb.cli.zones import plan
from dnslb.errors import DnslbError

pytestmark = pytest.mark.slow

ZONE = "$TTL 60\n@ SOA ns h 1 3600 600 86400 300\n@ NS ns.example.net.\napi A 192.0.2.3\n"


@pytest.fixture
def config_flags(tmp_path: Path) -> list[str]:
    (tmp_path / "example.org.zone").write_text(f"{ZONE}$INCLUDE hosts\n")
    (tmp_path / "hosts").write_text("www A 192.0.2.1\n")
    (tmp_path / "dnslb.toml").write_text(
        f'election = "singleton"\nprovider = "file"\nfile-dir = "{tmp_path}"\n'
        f'state-dir = "{tmp_path}/state"\nverify-servers = "off"\n[lb]\n'
        '"www.example.org" = [{ monitor = "tcp://127.0.0.1:9", address = "192.0.2.1" }]\n'
        '"api.example.org" = [{ monitor = "tcp://127.0.0.1:9", address = "192.0.2.3" }]\n'
    )
    return ["-cfg", str(tmp_path / "dnslb.toml")]


def test_check_provider_fails_for_the_blocked_name_only(
    config_flags: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["check", "provider", *config_flags, "--json"]) == 1
    findings = json.loads(capsys.readouterr().out)["findings"]
    (error,) = [finding for finding in findings if finding["level"] == "error"]
    assert error["subject"] == "www.example.org"
    expected_error = (
        "comes from the included file hosts, which dnslb cannot edit; remove the address"
    )
    assert expected_error in error["sentence"]


def test_plan_shows_the_blocked_name_and_the_plan_of_init_fails(
    config_flags: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(DnslbError, match=r"^www\.example\.org cannot fail over \(see above\)"):
        plan.run(config_flags, requires_readiness=True)
    output = capsys.readouterr().out
    assert "critical: www.example.org cannot fail over" in output
    assert "included file" in output
