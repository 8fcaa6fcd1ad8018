"""The daemon starts on the state of earlier releases, and changes nothing without a cause.

They published 192.0.2.2, with 192.0.2.1 drained. In 0.2.0 the name was also paused, and the zone
files were in another directory.
"""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system.harness import ZONE, DaemonHarness, Endpoint

pytestmark = pytest.mark.slow

STORED_STATES_DIR = Path(__file__).parents[2] / "election" / "stored"


@pytest.fixture(params=["0.1.0", "0.2.0"])
def release_version(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def daemon_harness(release_version: str, tmp_path: Path) -> Iterator[DaemonHarness]:
    harness = DaemonHarness(tmp_path, endpoints=0)
    harness.endpoints = [Endpoint()]
    shutil.copy(
        STORED_STATES_DIR / f"release-{release_version}/daemon/state.json", tmp_path / "state"
    )
    harness.zone.write_text(f"{ZONE}www 60 IN A 192.0.2.2\n")
    monitor = f"http://127.0.0.1:{harness.endpoints[0].port}"
    harness.config.write_text(
        harness.config.read_text().replace(
            "endpoints = [\n\n]",
            f'endpoints = ["none://192.0.2.1:80", {{ monitor = "{monitor}", address = "192.0.2.2"'
            " }]",
        )
    )
    yield harness
    harness.close()


def test_overrides_and_records_survive_an_upgrade(
    daemon_harness: DaemonHarness, release_version: str
) -> None:
    old_zone = daemon_harness.zone.read_bytes()
    daemon_harness.start()
    # The drained one does not count.
    daemon_harness.wait(lambda: daemon_harness.json("status")["endpoints"]["living"] == 1)
    alerts = daemon_harness.json("status")["attention"]
    # An indefinite drain raises an alert after a week, and a pause after an hour.
    alert_kinds = {alert["kind"] for alert in alerts if alert["severity"] != "info"}
    assert alert_kinds <= {"endless-drain", "paused"}
    assert "new kernel" in daemon_harness.ctl("overrides").stdout
    assert daemon_harness.zone.read_bytes() == old_zone
    if release_version == "0.2.0":
        assert "dns work" in daemon_harness.ctl("overrides").stdout
        assert daemon_harness.ctl("resume", "www.example.org").returncode == 0
    # The records are ours: neither change waits for an approval.
    assert daemon_harness.ctl("undrain", "192.0.2.1").returncode == 0
    daemon_harness.wait_octets("1", "2")
    daemon_harness.endpoints[0].down()
    daemon_harness.wait_octets("1")
