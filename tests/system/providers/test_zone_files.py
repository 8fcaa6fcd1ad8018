"""Zone files that a real named serves, and that operators and other programs also edit."""

from __future__ import annotations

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


@pytest.fixture
def instance(tmp_path: Path) -> Iterator[DaemonHarness]:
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


@pytest.mark.parametrize(
    "options", ["ixfr-from-differences yes;", "dnssec-policy default; inline-signing yes;"]
)
def test_failover_works_in_a_static_zone_with_a_journal(
    instance: DaemonHarness, named: StartNamed, options: str
) -> None:
    server = serve_zone_file(instance, named, options)
    instance.start()
    instance.wait(lambda: served_octets(server) == {"1", "2"})
    instance.endpoints[1].down()
    instance.wait(lambda: served_octets(server) == {"1"})
    assert Path(f"{instance.zone.resolve()}.jnl").exists()
    instance.endpoints[1].up()
    instance.wait(lambda: served_octets(server) == {"1", "2"})


def test_records_are_restored_after_the_zone_template_is_redeployed(
    instance: DaemonHarness, named: StartNamed
) -> None:
    server = serve_zone_file(instance, named)
    template = instance.zone.read_text()
    instance.start()
    instance.wait(lambda: served_octets(server) == {"1", "2"})
    instance.zone.write_text(template.replace("192.0.2.77", "192.0.2.78"))
    instance.wait(
        lambda: (
            served_octets(server) == {"1", "2"}
            and served_octets(server, "mail.example.org") == {"78"}
        )
    )


def test_reload_command_that_fails_is_critical_until_it_works(
    instance: DaemonHarness, named: StartNamed
) -> None:
    server = serve_zone_file(instance, named)
    server.stop()
    instance.start()
    instance.wait_octets("1", "2")
    instance.wait(lambda: alert_severities(instance, "reload-failed") == ["critical"])
    assert instance.ctl("status", "--check").returncode != 0
    server.start()
    instance.wait(lambda: alert_severities(instance, "reload-failed") == [])
    assert served_octets(server) == {"1", "2"}


def test_reload_command_that_is_added_loads_what_was_written_before(
    instance: DaemonHarness, named: StartNamed
) -> None:
    server = serve_zone_file(instance, named)
    settings, instance.more = instance.more, ""
    instance.configure()
    instance.start()
    instance.wait(lambda: "192.0.2.2\n" in instance.zone.read_text())
    assert served_octets(server) == set()
    instance.more = settings
    instance.configure()
    assert instance.ctl("reload").returncode == 0
    instance.wait(lambda: served_octets(server) == {"1", "2"})


def test_change_that_named_refuses_is_rolled_back(
    instance: DaemonHarness, named: StartNamed
) -> None:
    """The file has a TTL that this zone may not have, which only this server knows."""
    server = serve_zone_file(instance, named, "max-zone-ttl 300;")
    zone_before = instance.zone.read_text()
    instance.lb_options["ttl"] = 600
    instance.configure()
    instance.start()
    instance.wait(lambda: alert_severities(instance, "not-loaded") == ["critical"])
    alert = instance.wait_alert("not-loaded")
    assert "the change to www.example.org" in alert["sentence"]
    assert "returns serial 7 instead of 8" in alert["sentence"]
    instance.wait(lambda: instance.zone.read_text() == zone_before.replace(" 7 ", " 9 "))
    assert instance.stop() == 0
    server.stop()
    server.start()
    assert served_octets(server, "mail.example.org") == {"77"}
    instance.lb_options["ttl"] = 60
    instance.configure()
    instance.start()
    instance.wait(lambda: served_octets(server) == {"1", "2"})


def test_hanging_reload_command_does_not_block_shutdown(instance: DaemonHarness) -> None:
    instance.more = 'file-reload-command = "sleep 60"\n'
    instance.configure()
    instance.start()
    instance.wait(lambda: bool(instance.zone_octets()))
    assert instance.stop() == 0


def test_broken_zone_file_raises_an_alert_without_verification_servers(
    instance: DaemonHarness, named: StartNamed
) -> None:
    """There is no reload command and no `verify-servers`, and a line was edited manually."""
    server = named(NamedZone("example.org"))
    instance.zone.write_text(f"{instance.zone.read_text()}shop IN A 192.0.2.300\n")
    instance.start()
    instance.wait(lambda: alert_severities(instance, "broken-zone-file") == ["critical"])
    assert instance.ctl("status", "--check").returncode != 0
    instance.wait(lambda: "192.0.2.2\n" in instance.zone.read_text())
    instance.endpoints[1].down()
    instance.wait(lambda: "192.0.2.2\n" not in instance.zone.read_text())
    alert = instance.wait_alert("broken-zone-file")
    assert f"{instance.zone}: line 7: near '192.0.2.300'" in alert["sentence"]
    # This is what it is about.
    (server.directory / "example.org.db").write_text(instance.zone.read_text())
    server.stop()
    server.start()
    query = dns.message.make_query("mail.example.org", "A")
    response = dns.query.udp(query, "127.0.0.1", port=server.port, timeout=WAIT_TIMEOUT_S)
    assert response.rcode() == dns.rcode.SERVFAIL
    instance.zone.write_text(instance.zone.read_text().replace("192.0.2.300", "192.0.2.30"))
    instance.wait(lambda: alert_severities(instance, "broken-zone-file") == [])


def alert_severities(harness: DaemonHarness, kind: str) -> list[str]:
    """Return the severities of the alerts of this kind."""
    return [r["severity"] for r in harness.json("status")["attention"] if r["kind"] == kind]


def test_sync_check_after_deploying_a_template_waits_for_the_records_and_the_reload(
    instance: DaemonHarness,
) -> None:
    success_file = instance.directory / "works"
    success_file.touch()
    instance.more = f'file-reload-command = "test -e {success_file}"\n'
    instance.configure()
    template = instance.zone.read_text()
    instance.start()
    instance.wait_octets("1", "2")
    instance.zone.write_text(template)
    result = instance.ctl("sync", "example.org", "--check")
    assert (result.returncode, instance.zone_octets()) == (0, {"1", "2"}), result.stdout
    success_file.unlink()
    instance.zone.write_text(template)
    result = instance.ctl("sync", "example.org", "--check")
    assert result.returncode == 1
    assert "critical: " in result.stdout
    assert instance.ctl("sync").returncode == 0
