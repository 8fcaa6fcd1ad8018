"""Zone files that a real named serves, and that operators and other programs also edit."""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path

import dns.message
import dns.query
import dns.rcode
import pytest

from tests.patience import WAIT_TIMEOUT_S
from tests.system.harness import DaemonHarness
from tests.system.servers.named import Named, NamedZone, StartNamed

pytestmark = pytest.mark.slow


@pytest.fixture
def daemon_harness(tmp_path: Path) -> Iterator[DaemonHarness]:
    harness = DaemonHarness(tmp_path)
    yield harness
    harness.close()


def serve_zone_file(harness: DaemonHarness, start_named: StartNamed, options: str = "") -> Named:
    """Start a server for the zone file, which is reloaded after each write."""
    server = start_named(NamedZone("example.org", options=options))
    zone_path = server.directory / "example.org.db"
    zone_path.write_text(harness.zone.read_text())
    harness.zone.unlink()
    harness.zone.symlink_to(zone_path)
    server.rndc("reload", "example.org")
    command = shlex.join(server.rndc_command("reload", "{zone}"))
    verify_setting = f'verify-servers = "127.0.0.1:{server.port}"\n'
    harness.more = f"file-reload-command = {json.dumps(command)}\n{verify_setting}"
    harness.configure()
    return server


def served_octets(server: Named, name: str = "www.example.org") -> set[str]:
    """Return the last octets of the addresses that the server returns."""
    query = dns.message.make_query(name, "A")
    response = dns.query.udp(query, "127.0.0.1", port=server.port, timeout=WAIT_TIMEOUT_S)
    return {r.to_text().rpartition(".")[2] for rrset in response.answer for r in rrset}


@pytest.mark.smoke
@pytest.mark.parametrize(
    "options", ["ixfr-from-differences yes;", "dnssec-policy default; inline-signing yes;"]
)
def test_failover_works_in_a_static_zone_with_a_journal(
    daemon_harness: DaemonHarness, start_named: StartNamed, options: str
) -> None:
    server = serve_zone_file(daemon_harness, start_named, options)
    daemon_harness.start()
    daemon_harness.wait(lambda: served_octets(server) == {"1", "2"})
    daemon_harness.endpoints[1].down()
    daemon_harness.wait(lambda: served_octets(server) == {"1"})
    assert Path(f"{daemon_harness.zone.resolve()}.jnl").exists()
    daemon_harness.endpoints[1].up()
    daemon_harness.wait(lambda: served_octets(server) == {"1", "2"})


def test_records_are_restored_after_the_zone_template_is_redeployed(
    daemon_harness: DaemonHarness, start_named: StartNamed
) -> None:
    server = serve_zone_file(daemon_harness, start_named)
    template = daemon_harness.zone.read_text()
    daemon_harness.start()
    daemon_harness.wait(lambda: served_octets(server) == {"1", "2"})
    daemon_harness.zone.write_text(template.replace("192.0.2.77", "192.0.2.78"))
    daemon_harness.wait(
        lambda: (
            served_octets(server) == {"1", "2"}
            and served_octets(server, "mail.example.org") == {"78"}
        )
    )


def test_reload_command_that_fails_is_critical_until_it_works(
    daemon_harness: DaemonHarness, start_named: StartNamed
) -> None:
    server = serve_zone_file(daemon_harness, start_named)
    server.stop()
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    daemon_harness.wait(lambda: alert_severities(daemon_harness, "reload-failed") == ["critical"])
    assert daemon_harness.ctl("status", "--check").returncode != 0
    server.start()
    daemon_harness.wait(lambda: alert_severities(daemon_harness, "reload-failed") == [])
    assert served_octets(server) == {"1", "2"}


def test_reload_command_that_is_added_loads_what_was_written_before(
    daemon_harness: DaemonHarness, start_named: StartNamed
) -> None:
    server = serve_zone_file(daemon_harness, start_named)
    settings, daemon_harness.more = daemon_harness.more, ""
    daemon_harness.configure()
    daemon_harness.start()
    daemon_harness.wait(lambda: "192.0.2.2\n" in daemon_harness.zone.read_text())
    assert served_octets(server) == set()
    daemon_harness.more = settings
    daemon_harness.configure()
    assert daemon_harness.ctl("reload").returncode == 0
    daemon_harness.wait(lambda: served_octets(server) == {"1", "2"})


def test_change_that_named_refuses_is_rolled_back(
    daemon_harness: DaemonHarness, start_named: StartNamed
) -> None:
    """The file has a TTL that this zone may not have, which only this server knows."""
    server = serve_zone_file(daemon_harness, start_named, "max-zone-ttl 300;")
    zone_before = daemon_harness.zone.read_text()
    daemon_harness.lb_options["ttl"] = 600
    daemon_harness.configure()
    daemon_harness.start()
    daemon_harness.wait(lambda: alert_severities(daemon_harness, "not-loaded") == ["critical"])
    alert = daemon_harness.wait_alert("not-loaded")
    assert "the change to www.example.org" in alert["sentence"]
    assert "returns serial 7 instead of 8" in alert["sentence"]
    # The first retry follows its rollback at once, so only the second rollback lasts.
    daemon_harness.wait(
        lambda: daemon_harness.zone.read_text() == zone_before.replace(" 7 ", " 11 ")
    )
    assert daemon_harness.stop() == 0
    server.stop()
    server.start()
    assert served_octets(server, "mail.example.org") == {"77"}
    daemon_harness.lb_options["ttl"] = 60
    daemon_harness.configure()
    daemon_harness.start()
    daemon_harness.wait(lambda: served_octets(server) == {"1", "2"})


def test_hanging_reload_command_does_not_block_shutdown(daemon_harness: DaemonHarness) -> None:
    daemon_harness.more = 'file-reload-command = "sleep 60"\n'
    daemon_harness.configure()
    daemon_harness.start()
    daemon_harness.wait(lambda: bool(daemon_harness.zone_octets()))
    assert daemon_harness.stop() == 0


def test_broken_zone_file_raises_an_alert_without_verification_servers(
    daemon_harness: DaemonHarness, start_named: StartNamed
) -> None:
    """There is no reload command and no `verify-servers`, and a line was edited manually."""
    server = start_named(NamedZone("example.org"))
    daemon_harness.zone.write_text(f"{daemon_harness.zone.read_text()}shop IN A 192.0.2.300\n")
    daemon_harness.start()
    daemon_harness.wait(
        lambda: alert_severities(daemon_harness, "broken-zone-file") == ["critical"]
    )
    assert daemon_harness.ctl("status", "--check").returncode != 0
    daemon_harness.wait(lambda: "192.0.2.2\n" in daemon_harness.zone.read_text())
    daemon_harness.endpoints[1].down()
    daemon_harness.wait(lambda: "192.0.2.2\n" not in daemon_harness.zone.read_text())
    alert = daemon_harness.wait_alert("broken-zone-file")
    assert f"{daemon_harness.zone}: line 7: near '192.0.2.300'" in alert["sentence"]
    # This is what it is about.
    (server.directory / "example.org.db").write_text(daemon_harness.zone.read_text())
    server.stop()
    server.start()
    query = dns.message.make_query("mail.example.org", "A")
    response = dns.query.udp(query, "127.0.0.1", port=server.port, timeout=WAIT_TIMEOUT_S)
    assert response.rcode() == dns.rcode.SERVFAIL
    daemon_harness.zone.write_text(
        daemon_harness.zone.read_text().replace("192.0.2.300", "192.0.2.30")
    )
    daemon_harness.wait(lambda: alert_severities(daemon_harness, "broken-zone-file") == [])


def alert_severities(harness: DaemonHarness, kind: str) -> list[str]:
    """Return the severities of the alerts of this kind."""
    return [r["severity"] for r in harness.json("status")["attention"] if r["kind"] == kind]


def test_sync_check_after_deploying_a_template_waits_for_the_records_and_the_reload(
    daemon_harness: DaemonHarness,
) -> None:
    success_file = daemon_harness.directory / "works"
    success_file.touch()
    daemon_harness.more = f'file-reload-command = "test -e {success_file}"\n'
    daemon_harness.configure()
    template = daemon_harness.zone.read_text()
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    daemon_harness.zone.write_text(template)
    result = daemon_harness.ctl("sync", "example.org", "--check")
    assert (result.returncode, daemon_harness.zone_octets()) == (0, {"1", "2"}), result.stdout
    success_file.unlink()
    daemon_harness.zone.write_text(template)
    result = daemon_harness.ctl("sync", "example.org", "--check")
    assert result.returncode == 1
    assert "critical: " in result.stdout
    assert daemon_harness.ctl("sync").returncode == 0
