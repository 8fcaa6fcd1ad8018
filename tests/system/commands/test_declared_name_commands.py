"""The commands work for an installation whose names are all discovered, with a real BIND."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from dnslb.cli.cluster.single_instance_zone_handover import hand_over
from dnslb.model.election.lease import FencingToken
from dnslb.providers.common.marker import format_marker
from tests.system import daemons
from tests.system.daemon.names_file import DOMAIN, TABLE_NAME, WEB, declare_names
from tests.system.harness import DaemonHarness
from tests.system.provider_setups import BindSetup
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

IP_A, IP_B = "192.0.2.1", "192.0.2.2"


@pytest.fixture
def bind_setup(start_named: StartNamed, tmp_path: Path) -> BindSetup:
    return BindSetup(tmp_path, start_named)


@pytest.fixture
def daemon_harness(bind_setup: BindSetup, tmp_path: Path) -> Iterator[DaemonHarness]:
    harness = DaemonHarness(tmp_path, endpoints=2, publisher=bind_setup.toml)
    base_config = harness.config.read_text().partition("[lb.")[0]
    harness.config.write_text(
        f"port = 0\n{base_config}{declare_names(tmp_path, harness.endpoints, WEB)}"
    )
    yield harness
    harness.close()


def run_dnslb(daemon_harness: DaemonHarness, *argv: str, exit_code: int = 0) -> str:
    """Run a command, again if a busy machine stalled it, and return all of its output."""
    while "stall" in (result := daemons.run(*argv, "-cfg", str(daemon_harness.config))).stderr:
        pass
    assert result.returncode == exit_code, result.stdout + result.stderr
    return result.stdout + result.stderr


def test_check_lists_the_names_and_warns_about_refused_ones(daemon_harness: DaemonHarness) -> None:
    declare_names(
        daemon_harness.directory, daemon_harness.endpoints, WEB, f"*.{DOMAIN}", "www.example.org"
    )
    text = run_dnslb(daemon_harness, "check")
    assert f"declared names:  1 below {DOMAIN}, from {daemon_harness.directory}/names.json" in text
    assert f"*.{DOMAIN}: it is a wildcard" in text
    assert json.loads(run_dnslb(daemon_harness, "check", "--json"))["declared_names"] == {
        DOMAIN: [WEB]
    }
    assert f"declared names:  below {DOMAIN}" in run_dnslb(daemon_harness, "check", "--offline")
    (daemon_harness.directory / "names.json").unlink()
    assert "names.json cannot be read" in run_dnslb(daemon_harness, "check")


def test_zone_commands_find_the_zone_before_any_name_is_declared(
    daemon_harness: DaemonHarness, bind_setup: BindSetup
) -> None:
    assert WEB in run_dnslb(daemon_harness, "check", "provider")
    declare_names(daemon_harness.directory, ())
    bind_setup.set_values(f"*.{DOMAIN}", IP_A)
    text = run_dnslb(daemon_harness, "check", "provider")
    assert "to update the records of 1 name and the ownership marker" in text
    assert "warning" not in text
    bind_setup.set_marker(format_marker(FencingToken("them", 1_700_000_000, 3, "n0")))
    assert "Adopted 1 of 1 zone" in run_dnslb(daemon_harness, "adopt", "--all", "--from", "them")


@pytest.mark.long
def test_plan_why_and_replay_cover_a_declared_name(
    daemon_harness: DaemonHarness, bind_setup: BindSetup
) -> None:
    bind_setup.set_values(WEB, IP_A, "192.0.2.9")
    assert f"  + {IP_B}\n" in run_dnslb(daemon_harness, "plan", exit_code=2)
    daemon_harness.start()
    daemon_harness.wait_alert("held-first-contact")
    run_dnslb(
        daemon_harness,
        "plan",
        "--apply",
        json.loads(run_dnslb(daemon_harness, "plan", "--json", exit_code=2))["id"],
    )
    assert bind_setup.values(WEB) == {IP_A, IP_B}
    assert f"ready: names discovered below {DOMAIN}" in daemon_harness.log

    names_file = str(daemon_harness.directory / "names.json")
    explanation = json.loads(daemon_harness.ctl("--json", "why", WEB).stdout)
    assert explanation["declared_by"] == [{"object": "", "source": names_file}]
    assert f"declared by  {names_file}" in daemon_harness.ctl("why", WEB).stdout
    undeclared_result = daemon_harness.ctl("why", f"shop.{DOMAIN}")
    assert f"shop.{DOMAIN} is not declared: no source of [{TABLE_NAME}]" in undeclared_result.stderr

    assert f"{IP_A} would be withdrawn from {WEB}" in run_dnslb(
        daemon_harness, "simulate", "--down", IP_A, exit_code=2
    )
    daemon_harness.endpoints[0].down()
    daemon_harness.wait(lambda: bind_setup.values(WEB) == {IP_B})
    declare_names(daemon_harness.directory, ())
    daemon_harness.wait_alert("released")
    assert f"{WEB} is no longer declared" in daemon_harness.ctl("why", WEB).stderr
    assert daemon_harness.stop() == 0
    run_dnslb(daemon_harness, "replay", "--exact")
    assert WEB in run_dnslb(daemon_harness, "replay", "--json")
    # The handover from a single instance to a cluster.
    directory = daemon_harness.directory
    state_dir = directory / "state"
    hand_over(daemon_harness.config, state_dir, directory / "raft", None, is_first_member=True)
    assert bind_setup.markers() == []
