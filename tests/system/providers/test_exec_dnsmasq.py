"""The daemon as a process, publishing with the hosts file example to a real dnsmasq."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import dns.exception
import dns.message
import dns.query
import pytest

from dnslb.cli.init.zone_location import load_provider_config
from dnslb.config.provider_sections import ExecConfig
from tests.programs import require_program
from tests.system import daemons
from tests.system.harness import DaemonHarness
from tests.system.ports import HOST, free_port

pytestmark = pytest.mark.slow

SCRIPT = Path(__file__).parents[3] / "docs/deploy/exec/hosts"


@pytest.fixture
def dnsmasq_port(tmp_path: Path) -> Iterator[int]:
    """Start dnsmasq with the manual's settings and no upstream server, and yield its port."""
    program = require_program("dnsmasq")
    (tmp_path / "hosts.d").mkdir()
    port = free_port()
    command = [
        *(program, "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts"),
        *("--bind-interfaces", f"--listen-address={HOST}", f"--port={port}"),
        *(f"--hostsdir={tmp_path}/hosts.d", "--local=/example.org/", "--local-ttl=60"),
    ]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        yield port
        process.kill()


@pytest.fixture
def daemon_harness(tmp_path: Path, dnsmasq_port: int) -> Iterator[DaemonHarness]:
    provider_toml = (
        f'provider = "exec"\nowner-id = "tests"\nexec-command = "{SCRIPT} {tmp_path}/hosts.d/x"\n'
        f'exec-zones = ["example.org"]\nexec-ownership = "off"\n'
        f'verify-servers = "{HOST}:{dnsmasq_port}"\n'
    )
    harness = DaemonHarness(tmp_path, publisher=provider_toml)
    yield harness
    harness.close()


def served_addresses(port: int) -> set[str]:
    query = dns.message.make_query("www.example.org", "A")
    try:
        response = dns.query.udp(query, HOST, timeout=1, port=port)
    except dns.exception.Timeout:
        return set()
    return {str(rdata) for rrset in response.answer for rdata in rrset}


@pytest.mark.smoke
def test_failover_and_recovery_reach_dnsmasq(
    daemon_harness: DaemonHarness, dnsmasq_port: int
) -> None:
    # A first run that ends cleanly, so that the second need not wait for a predecessor's write.
    daemon_harness.start()
    assert daemon_harness.stop() == 0
    daemon_harness.start()
    daemon_harness.wait(lambda: served_addresses(dnsmasq_port) == {"192.0.2.1", "192.0.2.2"})
    daemon_harness.wait(lambda: "event=published" in daemon_harness.log)
    daemon_harness.endpoints[1].down()
    daemon_harness.wait(lambda: served_addresses(dnsmasq_port) == {"192.0.2.1"})
    daemon_harness.endpoints[1].up()
    daemon_harness.wait(lambda: served_addresses(dnsmasq_port) == {"192.0.2.1", "192.0.2.2"})


def test_canary_passes_with_dnsmasq(daemon_harness: DaemonHarness) -> None:
    result = daemons.run(
        "check", "provider", "-cfg", str(daemon_harness.config), "--canary", "canary.example.org"
    )
    assert result.returncode == 0, result.stdout + result.stderr
    assert "dropped the withdrawn address 192.0.2.3" in result.stdout
    assert "dropped the deleted test record after" in result.stdout
    assert result.stdout.count("serves the test record with a TTL of 60 s") == 1
    assert (daemon_harness.directory / "hosts.d/x").read_text() == ""


def test_settings_that_init_writes_for_exec_can_be_loaded() -> None:
    value_by_flag = {
        "exec-command": "x 'y z'",
        "exec-zones": "a.example,b.example",
        "exec-shared": "",
    }
    section = load_provider_config({"provider": "exec", **value_by_flag}).section
    assert section == ExecConfig(command="x 'y z'", zones=("a.example", "b.example"), shared=True)
