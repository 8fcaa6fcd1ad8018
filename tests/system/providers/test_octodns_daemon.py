"""The daemon as a process, publishing through octoDNS's own YAML class: the bridge as a whole."""

import signal
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.system.harness import DaemonHarness
from tests.system.servers.named import DNSLB_TSIG_KEY, NamedZone, StartNamed

pytestmark = pytest.mark.slow

FOREIGN_RECORDS = {
    "": [{"type": "NS", "values": ["ns1.example.net.", "ns2.example.net."]}],
    "mail": {"type": "A", "value": "198.51.100.25"},
}


class OctodnsDeployment:
    def __init__(self, directory: Path) -> None:
        zone_dir = directory / "yaml"
        zone_dir.mkdir()
        self.file = zone_dir / "example.org.yaml"
        self.file.write_text(yaml.safe_dump(FOREIGN_RECORDS))
        provider_toml = (
            'provider = "octodns"\nowner-id = "tests"\nverify-servers = "off"\n'
            'octodns-class = "octodns.provider.yaml.YamlProvider"\n'
        )
        self.instance = DaemonHarness(directory, publisher=provider_toml)
        with self.instance.config.open("a") as config_file:
            config_file.write(
                f'[octodns]\ndirectory = "{zone_dir}"\nenforce_order = false\n'
                'escaped_semicolons = false\ndnslb-accept-writes = "zone"\n'
            )

    @property
    def zone(self) -> dict[str, Any]:
        zone: dict[str, Any] = yaml.safe_load(self.file.read_text())
        return zone

    def wait_for_last_octets(self, *octets: str) -> None:
        expected_ips = {f"192.0.2.{octet}" for octet in octets}

        def is_published() -> bool:
            www_record = (self.zone or {}).get("www", {})
            return {*www_record.get("values", []), www_record.get("value")} - {None} == expected_ips

        self.instance.wait(is_published)


@pytest.fixture
def deployment(tmp_path: Path) -> Iterator[OctodnsDeployment]:
    harness = OctodnsDeployment(tmp_path)
    yield harness
    harness.instance.close()


def test_failover_and_recovery_leave_foreign_records_unchanged(
    deployment: OctodnsDeployment,
) -> None:
    harness = deployment.instance
    # A first run that ends cleanly, so that the second need not wait for a predecessor's write.
    harness.start()
    assert harness.stop() == 0
    harness.start()
    deployment.wait_for_last_octets("1", "2")
    assert deployment.zone["_dnslb"]["value"].startswith("dnslb owner=tests epoch=")
    harness.endpoints[1].down()
    deployment.wait_for_last_octets("1")
    harness.endpoints[1].up()
    deployment.wait_for_last_octets("1", "2")
    status = harness.json("status")
    assert (status["provider"], status["fenced"]) == ("octodns", False)
    assert {name: deployment.zone[name] for name in FOREIGN_RECORDS} == {
        "": {"type": "NS", "values": ["ns1.example.net.", "ns2.example.net."]},
        "mail": {"type": "A", "value": "198.51.100.25"},
    }
    assert harness.stop(signal.SIGTERM) == 0
    deployment.wait_for_last_octets("1", "2")


def test_externally_removed_records_are_detected_by_querying_name_servers(
    tmp_path: Path, start_named: StartNamed
) -> None:
    server = start_named(NamedZone("example.org"))
    provider_toml = (
        'provider = "octodns"\nowner-id = "tests"\n'
        f'verify-servers = "127.0.0.1:{server.port}"\n'
        'octodns-class = "octodns_bind.Rfc2136Provider"\n'
    )
    harness = DaemonHarness(tmp_path, publisher=provider_toml)
    with harness.config.open("a") as config_file:
        config_file.write(
            f'[octodns]\nhost = "127.0.0.1"\nport = {server.port}\ndnslb-zones = "example.org"\n'
            f'key_name = "{DNSLB_TSIG_KEY.name}."\nkey_algorithm = "{DNSLB_TSIG_KEY.algorithm}"\n'
            f'key_secret = "{b64encode(DNSLB_TSIG_KEY.secret).decode()}"\n'
        )
    try:
        # After a clean end, the next run need not wait for a predecessor's write.
        harness.start()
        assert harness.stop() == 0
        harness.start()
        harness.wait(lambda: "event=published" in harness.log)
        server.change("example.org", lambda update: update.delete("www", "A"))
        assert "192.0.2.1" not in " ".join(server.records("example.org"))
        # Without the name servers this would take five minutes.
        harness.wait(lambda: "192.0.2.1" in " ".join(server.records("example.org")))
    finally:
        harness.close()


def test_missing_provider_class_raises_an_alert_with_install_advice(
    deployment: OctodnsDeployment,
) -> None:
    text = deployment.instance.config.read_text()
    deployment.instance.config.write_text(
        text.replace("octodns.provider.yaml.YamlProvider", "octodns_nowhere.NowhereProvider")
    )
    deployment.instance.start()
    deployment.instance.wait(
        lambda: (
            "pip install 'dnslb[octodns]' octodns-nowhere"
            in deployment.instance.ctl("status").stdout
        )
    )
    assert yaml.safe_load(deployment.file.read_text()) == FOREIGN_RECORDS
