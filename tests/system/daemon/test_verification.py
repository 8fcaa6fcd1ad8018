"""End to end: endpoints fail and recover, and the daemon verifies each change at a real named."""

import shlex
import socket
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import dns.message
import dns.query
import pytest

from dnslb.api.codec import from_time
from tests.patience import WAIT_TIMEOUT_S
from tests.system.harness import DaemonHarness
from tests.system.provider_setups import BindSetup
from tests.system.servers.named import Named, NamedZone, StartNamed

pytestmark = pytest.mark.slow


@pytest.fixture
def daemon_harness(tmp_path: Path) -> Iterator[DaemonHarness]:
    harness = DaemonHarness(tmp_path)
    yield harness
    harness.close()


def serve_zone_file(daemon_harness: DaemonHarness, start_named: StartNamed) -> Named:
    """Start a server that reads dnslb's zone files, and is reloaded after each write."""
    server = start_named(NamedZone("example.org", "", ""))
    zone_link = server.directory / "example.org.db"
    zone_link.unlink()
    zone_link.symlink_to(daemon_harness.zone)
    server.rndc("reload", "example.org")
    reload_command = shlex.join(server.rndc_command("reload", "example.org"))
    daemon_harness.more = (
        f"file-reload-command = '{reload_command}'\nverify-servers = \"127.0.0.1:{server.port}\"\n"
        "verify-timeout = 1\n"
    )
    daemon_harness.configure()
    return server


def served_octets(server: Named) -> set[str]:
    """Return the last octets of the addresses that the server returns for www."""
    query = dns.message.make_query("www.example.org", "A")
    response = dns.query.udp(query, "127.0.0.1", port=server.port, timeout=WAIT_TIMEOUT_S)
    return {r.to_text().rpartition(".")[2] for rrset in response.answer for r in rrset}


def address_changes(daemon_harness: DaemonHarness) -> list[Any]:
    """Return the changes of addresses, without the reload test, which may start at any time."""
    return [
        change for change in daemon_harness.json("changes?all=1") if not change.get("serial_only")
    ]


def last_change(daemon_harness: DaemonHarness) -> Any:
    """The newest change; one without a state while there is none."""
    placeholder = {"state": None, "after": None}
    changes = address_changes(daemon_harness)
    return max(changes, key=lambda change: from_time(change["created_at"]), default=placeholder)


def alert_kinds(daemon_harness: DaemonHarness) -> list[str]:
    return [alert["kind"] for alert in daemon_harness.json("status")["attention"]]


def lagging_servers(daemon_harness: DaemonHarness) -> list[tuple[str, bool, bool]]:
    """Return the zone's servers that do not serve the published records, for any reason."""
    (zone,) = daemon_harness.json("status")["zones"]
    return [(lag["server"], lag["silent"], lag["overdue"]) for lag in zone["lagging"]]


def fetch_metrics(daemon_harness: DaemonHarness) -> str:
    port = daemon_harness.json("status")["port"]
    with urllib.request.urlopen(
        f"http://127.0.0.1:{port}/metrics", timeout=WAIT_TIMEOUT_S
    ) as response:
        return str(response.read().decode())


def test_withdrawal_is_marked_published_once_the_server_serves_it(
    daemon_harness: DaemonHarness, start_named: StartNamed
) -> None:
    server = serve_zone_file(daemon_harness, start_named)
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    daemon_harness.wait(lambda: last_change(daemon_harness)["state"] == "published")
    daemon_harness.endpoints[1].down()
    daemon_harness.wait(lambda: last_change(daemon_harness)["after"] == ["192.0.2.1"])
    daemon_harness.wait(lambda: last_change(daemon_harness)["state"] == "published")
    assert served_octets(server) == {"1"}
    change = last_change(daemon_harness)
    times = [from_time(change[field]) for field in ("created_at", "applied_at", "published_at")]
    assert times == sorted(times)
    daemon_harness.wait(lambda: "degraded" in alert_kinds(daemon_harness))


def test_server_that_is_down_delays_no_change_and_is_named_until_it_responds(
    daemon_harness: DaemonHarness, start_named: StartNamed
) -> None:
    server = serve_zone_file(daemon_harness, start_named)
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    daemon_harness.wait(lambda: last_change(daemon_harness)["state"] == "published")
    server.stop()
    for change_endpoint, octets in (
        (daemon_harness.endpoints[1].down, ("1",)),
        (daemon_harness.endpoints[1].up, ("1", "2")),
    ):
        change_endpoint()
        daemon_harness.wait_octets(*octets)
    alert = daemon_harness.wait_alert("not-published")
    assert alert["severity"] == "warning"
    assert f"127.0.0.1:{server.port} does not respond (connection refused)" in alert["sentence"]
    assert "changes to example.org cannot be verified" in alert["sentence"]
    daemon_harness.wait(lambda: last_change(daemon_harness)["state"] == "applied")
    change_states = [change["state"] for change in address_changes(daemon_harness)]
    assert change_states[:2] == ["applied", "applied"]
    assert "published" in change_states[2:]
    server.start()
    daemon_harness.wait(lambda: "not-published" not in alert_kinds(daemon_harness))
    assert last_change(daemon_harness)["state"] == "published"
    assert served_octets(server) == {"1", "2"}


def test_changes_are_written_while_a_server_never_responds(daemon_harness: DaemonHarness) -> None:
    """Verification hangs, which does not affect writes."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as unread_socket:
        unread_socket.bind(("127.0.0.1", 0))
        daemon_harness.more = f'verify-servers = "127.0.0.1:{unread_socket.getsockname()[1]}"\n'
        daemon_harness.configure()
        daemon_harness.start()
        daemon_harness.wait_octets("1", "2")
        daemon_harness.endpoints[1].down()
        daemon_harness.wait_octets("1")
        daemon_harness.endpoints[1].up()
        daemon_harness.wait_octets("1", "2")
        assert len(address_changes(daemon_harness)) >= 3
        daemon_harness.wait(
            lambda: {change["state"] for change in address_changes(daemon_harness)} == {"applied"}
        )
        assert daemon_harness.stop() == 0


def test_change_stays_applied_without_verification_servers(daemon_harness: DaemonHarness) -> None:
    daemon_harness.start()
    daemon_harness.wait_octets("1", "2")
    daemon_harness.wait(lambda: last_change(daemon_harness)["state"] == "applied")
    assert "not-published" not in alert_kinds(daemon_harness)


def test_a_secondary_of_bind_lags_until_it_transfers(
    tmp_path: Path, start_named: StartNamed
) -> None:
    """The primary has the change, but it is published only when every server returns it."""
    dns_setup = BindSetup(tmp_path, start_named)
    primaries_clause = f'primaries port {dns_setup.named.port} {{ 127.0.0.1 key "admin-key."; }};'
    options = f"{primaries_clause} masterfile-format text;"
    secondary = start_named(NamedZone("example.org", "", options, "secondary"))
    secondary.rndc("retransfer", "example.org")
    (tmp_path / "instance").mkdir()
    instance = DaemonHarness(tmp_path / "instance", publisher=dns_setup.toml, ttl=1)
    instance.more = (
        f'verify-servers = ["127.0.0.1:{dns_setup.named.port}", "127.0.0.1:{secondary.port}"]\n'
        "verify-timeout = 1\n"
    )
    instance.configure()
    try:
        instance.start()
        instance.wait(lambda: "not-published" in alert_kinds(instance))
        instance.wait(lambda: dns_setup.values("www.example.org") == {"192.0.2.1", "192.0.2.2"})
        expected_lags = [(f"127.0.0.1:{secondary.port}", False, True)]
        instance.wait(lambda: lagging_servers(instance) == expected_lags)
        assert f"127.0.0.1:{secondary.port} returns" in instance.ctl("changes").stdout
        assert "dnslb_zone_server_lagging{" in fetch_metrics(instance)
        secondary.rndc("retransfer", "example.org")
        instance.wait(lambda: last_change(instance)["state"] == "published")
        instance.wait(lambda: "not-published" not in alert_kinds(instance))
        instance.wait(lambda: "dnslb_zone_server_lagging{" not in fetch_metrics(instance))
        drain_args = ("drain", "192.0.2.2", "--reason", "new disk", "--wait")

        def timeout_names_the_secondary() -> bool:
            """On a busy machine, the first attempt can time out before the servers are queried."""
            drain_result = instance.ctl(*drain_args, "--timeout", "2")
            assert drain_result.returncode == 1, "the server may not be stopped yet"
            return f"127.0.0.1:{secondary.port}" in drain_result.stderr

        instance.wait(timeout_names_the_secondary)
        secondary.rndc("retransfer", "example.org")
        assert instance.ctl(*drain_args).returncode == 0
    finally:
        instance.close()
