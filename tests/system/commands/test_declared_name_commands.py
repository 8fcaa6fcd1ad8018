"""The commands work for an installation whose names are all discovered, with a real BIND."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from dnslb.cli.cluster.single_instance_zone_handover import release_zones
from dnslb.model.election.lease import FencingToken
from dnslb.providers.common.marker import format_marker
from tests.system import daemons
from tests.system.daemon.names_file import DOMAIN, TABLE_NAME, WEB, declare_names
from tests.system.harness import DaemonHarness
from tests.system.provider_setups import BindSetup
from tests.system.servers.named import StartNamed

IP_A, IP_B = "192.0.2.1", "192.0.2.2"


@pytest.fixture
def bind(named: StartNamed, tmp_path: Path) -> BindSetup:
    return BindSetup(tmp_path, named)


@pytest.fixture
def instance(bind: BindSetup, tmp_path: Path) -> Iterator[DaemonHarness]:
    harness = DaemonHarness(tmp_path, endpoints=2, publisher=bind.toml)
    base_config = harness.config.read_text().partition("[lb.")[0]
    harness.config.write_text(
        f"port = 0\n{base_config}{declare_names(tmp_path, harness.endpoints, WEB)}"
    )
    yield harness
    harness.close()


def run_dnslb(instance: DaemonHarness, *argv: str, exit_code: int = 0) -> str:
    """Run a command, again if a busy machine stalled it, and return all of its output."""
    while "stall" in (result := daemons.run(*argv, "-cfg", str(instance.config))).stderr:
        pass
    assert result.returncode == exit_code, result.stdout + result.stderr
    return result.stdout + result.stderr


def test_check_lists_the_names_and_warns_about_refused_ones(instance: DaemonHarness) -> None:
    declare_names(instance.directory, instance.endpoints, WEB, f"*.{DOMAIN}", "www.example.org")
    text = run_dnslb(instance, "check")
    assert f"declared names:  1 below {DOMAIN}, from {instance.directory}/names.json" in text
    assert f"*.{DOMAIN} is a wildcard" in text
    assert json.loads(run_dnslb(instance, "check", "--json"))["declared_names"] == {DOMAIN: [WEB]}
    assert f"declared names:  below {DOMAIN}" in run_dnslb(instance, "check", "--offline")
    (instance.directory / "names.json").unlink()
    assert "names.json cannot be read" in run_dnslb(instance, "check")


def test_zone_commands_find_the_zone_before_any_name_is_declared(
    instance: DaemonHarness, bind: BindSetup
) -> None:
    assert WEB in run_dnslb(instance, "check", "provider")
    declare_names(instance.directory, ())
    bind.set_values(f"*.{DOMAIN}", IP_A)
    text = run_dnslb(instance, "check", "provider")
    assert "to update the records of 1 name and the ownership marker" in text
    assert "warning" not in text
    bind.set_marker(format_marker(FencingToken("them", 1_700_000_000, 3, "n0")))
    assert "Adopted 1 of 1 zone" in run_dnslb(instance, "adopt", "--all", "--from", "them")


@pytest.mark.long
def test_plan_why_and_replay_cover_a_declared_name(
    instance: DaemonHarness, bind: BindSetup
) -> None:
    bind.set_values(WEB, IP_A, "192.0.2.9")
    assert f"  + {IP_B}\n" in run_dnslb(instance, "plan", exit_code=2)
    instance.start()
    instance.wait_alert("held-first-contact")
    run_dnslb(
        instance,
        "plan",
        "--apply",
        json.loads(run_dnslb(instance, "plan", "--json", exit_code=2))["id"],
    )
    assert bind.values(WEB) == {IP_A, IP_B}
    assert f"ready: names discovered below {DOMAIN}" in instance.log

    names_file = str(instance.directory / "names.json")
    explanation = json.loads(instance.ctl("--json", "why", WEB).stdout)
    assert explanation["declared_by"] == [{"object": "", "source": names_file}]
    assert f"declared by  {names_file}" in instance.ctl("why", WEB).stdout
    undeclared_result = instance.ctl("why", f"shop.{DOMAIN}")
    assert f"shop.{DOMAIN} is not declared: no source of [{TABLE_NAME}]" in undeclared_result.stderr

    assert f"{IP_A} would be withdrawn from {WEB}" in run_dnslb(
        instance, "simulate", "--down", IP_A, exit_code=2
    )
    instance.endpoints[0].down()
    instance.wait(lambda: bind.values(WEB) == {IP_B})
    declare_names(instance.directory, ())
    instance.wait_alert("released")
    assert f"{WEB} is no longer declared" in instance.ctl("why", WEB).stderr
    assert instance.stop() == 0
    run_dnslb(instance, "replay", "--exact")
    assert WEB in run_dnslb(instance, "replay", "--json")
    # The handover from a single instance to a cluster.
    release_zones(instance.config, instance.directory / "state", None)
    assert bind.markers() == []
