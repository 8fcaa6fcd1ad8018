"""A daemon deletes undeclared names from a real BIND, or holds that for approval."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system import daemons
from tests.system.daemon.names_file import DOMAIN, WEB, declare_names
from tests.system.harness import DaemonHarness
from tests.system.provider_setups import BindSetup
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

API_NAME, BOTH_IPS = f"api.{DOMAIN}", {"192.0.2.1", "192.0.2.2"}


@pytest.fixture
def bind_setup(start_named: StartNamed, tmp_path: Path) -> BindSetup:
    return BindSetup(tmp_path, start_named)


@pytest.fixture
def daemon_harness(bind_setup: BindSetup, tmp_path: Path) -> Iterator[DaemonHarness]:
    harness = DaemonHarness(tmp_path, endpoints=2, publisher=bind_setup.toml)
    top_level_toml, discover_table = (
        harness.config.read_text().partition("[lb.")[0],
        declare_names(tmp_path, ()),
    )
    harness.config.write_text(f"port = 0\n{top_level_toml}{discover_table}delete-after = 10\n")
    yield harness
    harness.close()


@pytest.mark.long
def test_one_name_is_deleted_and_the_last_one_needs_approval(
    daemon_harness: DaemonHarness, bind_setup: BindSetup
) -> None:
    declare_names(daemon_harness.directory, daemon_harness.endpoints, WEB, API_NAME)
    daemon_harness.start()
    daemon_harness.wait(lambda: bind_setup.values(WEB) == bind_setup.values(API_NAME) == BOTH_IPS)
    declare_names(daemon_harness.directory, daemon_harness.endpoints, API_NAME)
    daemon_harness.wait(lambda: not bind_setup.values(WEB))

    declare_names(daemon_harness.directory, ())
    daemon_harness.wait_alert("held-deletion")
    assert bind_setup.values(API_NAME) == BOTH_IPS
    alerts = json.loads(daemon_harness.ctl("--json", "status").stdout)["attention"]
    (held_id,) = (alert["subject"] for alert in alerts if alert["kind"] == "held-deletion")
    approve_result = daemon_harness.ctl("approve", held_id)
    assert approve_result.returncode == 0, approve_result.stderr
    daemon_harness.wait(lambda: not bind_setup.values(API_NAME))
    assert daemon_harness.stop() == 0
    replay_result = daemons.run("replay", "--exact", "-cfg", str(daemon_harness.config))
    assert replay_result.returncode == 0, replay_result.stdout + replay_result.stderr
