"""The daemon as a process, publishing through the API of a real PowerDNS."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system import daemons
from tests.system.harness import DaemonHarness
from tests.system.servers.pdns import API_KEY, Pdns, make_api_rrset, pdns, pdns_server

pytestmark = pytest.mark.slow

__all__ = ["pdns", "pdns_server"]
ZONE, WWW_A_KEY = "example.org", ("www.example.org", "A")


@pytest.fixture
def daemon_harness(tmp_path: Path, pdns: Pdns) -> Iterator[DaemonHarness]:
    pdns.add_zone(ZONE, make_api_rrset("mail.example.org", "A", "198.51.100.25"))
    (tmp_path / "key").write_text(f"{API_KEY}\n")
    provider_toml = (
        f'provider = "powerdns"\nowner-id = "tests"\npowerdns-url = "{pdns.url}"\n'
        f'powerdns-key = "file:{tmp_path}/key"\nverify-servers = "127.0.0.1:{pdns.port}"\n'
    )
    harness = DaemonHarness(tmp_path, publisher=provider_toml)
    yield harness
    harness.close()


@pytest.mark.smoke
def test_failover_and_recovery_leave_foreign_records_unchanged(
    daemon_harness: DaemonHarness, pdns: Pdns
) -> None:
    def wait_for_last_octets(*octets: int) -> None:
        expected_ips = [f"192.0.2.{octet}" for octet in octets]
        daemon_harness.wait(lambda: pdns.records(ZONE).get(WWW_A_KEY, (0, []))[1] == expected_ips)

    foreign_by_key = pdns.records(ZONE)
    # A first run that ends cleanly, so that the second need not wait for a predecessor's write.
    daemon_harness.start()
    assert daemon_harness.stop() == 0
    daemon_harness.start()
    wait_for_last_octets(1, 2)
    # The name server itself was queried.
    daemon_harness.wait(lambda: "event=published" in daemon_harness.log)
    daemon_harness.endpoints[1].down()
    wait_for_last_octets(1)
    daemon_harness.endpoints[1].up()
    wait_for_last_octets(1, 2)
    status = daemon_harness.json("status")
    assert (status["provider"], status["fenced"]) == ("powerdns", False)
    assert foreign_by_key.items() <= pdns.records(ZONE).items()
    assert API_KEY not in daemon_harness.log


def test_check_provider_reports_write_permission_as_untested(daemon_harness: DaemonHarness) -> None:
    result = daemons.run("check", "provider", "-cfg", str(daemon_harness.config))
    assert result.returncode == 0, result.stdout + result.stderr
    assert "write permission was not tested" in result.stdout
    assert API_KEY not in result.stdout + result.stderr
