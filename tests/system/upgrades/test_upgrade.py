"""The daemon starts on the state of earlier releases, and changes nothing without a cause.

They published 192.0.2.2, with 192.0.2.1 drained. In 0.2.0 the name was also paused, and the zone
files were in another directory.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system.harness import ZONE, DaemonHarness, Endpoint

STORED_DIR = Path(__file__).parents[2] / "election" / "stored"


@pytest.fixture(params=["0.1.0", "0.2.0"])
def release(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def instance(release: str, tmp_path: Path) -> Iterator[DaemonHarness]:
    harness = DaemonHarness(tmp_path, endpoints=0)
    harness.endpoints = [Endpoint()]
    shutil.copy(STORED_DIR / f"release-{release}" / "state.json", tmp_path / "state")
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


def test_overrides_and_records_survive_an_upgrade(instance: DaemonHarness, release: str) -> None:
    old_zone = instance.zone.read_bytes()
    instance.start()
    # The drained one does not count.
    instance.wait(lambda: instance.json("status")["endpoints"]["living"] == 1)
    alerts = instance.json("status")["attention"]
    # An indefinite drain raises an alert after a week, and a pause after an hour.
    alert_kinds = {alert["kind"] for alert in alerts if alert["severity"] != "info"}
    assert alert_kinds <= {"endless-drain", "paused"}
    assert "new kernel" in instance.ctl("overrides").stdout
    assert instance.zone.read_bytes() == old_zone
    if release == "0.2.0":
        assert "dns work" in instance.ctl("overrides").stdout
        assert instance.ctl("resume", "www.example.org").returncode == 0
    # The records are ours: neither change waits for an approval.
    assert instance.ctl("undrain", "192.0.2.1").returncode == 0
    instance.wait_octets("1", "2")
    instance.endpoints[0].down()
    instance.wait_octets("1")
