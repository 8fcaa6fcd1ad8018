"""One daemon that writes zone files and to a real named, which is down at first."""

from pathlib import Path

import pytest

from tests.system.daemons import run
from tests.system.harness import DaemonHarness
from tests.system.servers.named import (
    DNSLB_TSIG_KEY,
    NamedZone,
    StartNamed,
    key_statement,
    start_named,
)

pytestmark = pytest.mark.slow

__all__ = ["start_named"]
DB_FQDN = "db.corp.example"


def test_a_provider_that_is_down_delays_nothing_at_the_other(
    tmp_path: Path, start_named: StartNamed
) -> None:
    server = start_named(NamedZone("corp.example"))
    server.stop()
    key_path = tmp_path / "tsig.key"
    key_path.write_text(key_statement(DNSLB_TSIG_KEY))
    key_path.chmod(0o600)
    harness = DaemonHarness(tmp_path, publisher='owner-id = "tests"\n')
    harness.more = f"""
        [provider.public]
        type = "file"
        file-dir = "{harness.zone.parent}"
        verify-servers = "off"
        [provider.internal]
        type = "bind"
        zones = ["corp.example"]
        bind-server = "127.0.0.1:{server.port}"
        bind-key-file = "{key_path}"
        verify-servers = "127.0.0.1:{server.port}"
        [lb]
        "{DB_FQDN}" = ["http://127.0.0.1:{harness.endpoints[0].port}"]
    """
    harness.configure()
    try:
        harness.start()
        harness.wait_octets("1", "2")
        harness.endpoints[1].down()
        harness.wait_octets("1")
        alert = harness.wait_alert("zone-unknown")
        assert DB_FQDN in alert["sentence"]
        server.start()
        harness.wait(
            lambda: any(
                record.startswith(f"{DB_FQDN}. 60 IN A")
                for record in server.records("corp.example")
            )
        )
        harness.wait(lambda: harness.json(f"why/{DB_FQDN}")["changes"][0]["state"] == "published")
        providers_by_zone = {
            zone["name"]: zone["provider"] for zone in harness.json("status")["zones"]
        }
        assert providers_by_zone == {"example.org": "public", "corp.example": "internal"}
        assert "corp.example at internal" in harness.ctl("why", DB_FQDN).stdout
        plan_result = run("plan", "-cfg", str(harness.config))
        assert (plan_result.returncode, plan_result.stdout.splitlines()[-1]) == (
            0,
            "nothing would change",
        ), plan_result
        result = run("check", "provider", "-cfg", str(harness.config))
        assert result.returncode == 0, result
        assert "internal (bind)" in result.stdout
    finally:
        harness.close()
