"""How a daemon reacts when the operator reassigns or removes its zone's marker, and recovers."""

import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from dnslb.model.election.lease import FencingToken
from dnslb.providers.common import marker
from tests.system import daemons
from tests.system.harness import DaemonHarness
from tests.system.provider_setups import ZONE, BindSetup
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

WWW = f"www.{ZONE}"
BOTH_IPS = {"192.0.2.1", "192.0.2.2"}
FOREIGN_MARKER = marker.format_marker(FencingToken("them", 9_000_000_000, 3, "n0"))


class FencedDeployment:
    def __init__(self, start_named: StartNamed, directory: Path) -> None:
        self.dns_setup = BindSetup(directory, start_named)
        self.instance = DaemonHarness(directory, publisher=self.dns_setup.toml)
        self.instance.more = 'verify-servers = "off"'
        self.instance.configure()

    def run_command(self, *argv: str) -> str:
        result = daemons.run(*argv, "-cfg", str(self.instance.config))
        assert result.returncode == 0, result.stderr
        return result.stdout

    def find_alert(self, kind: str) -> dict[str, Any] | None:
        alerts = self.instance.json("status")["attention"]
        return next((alert for alert in alerts if alert["kind"] == kind), None)

    def wait_for_addresses(self, addresses: set[str]) -> None:
        self.instance.wait(lambda: self.dns_setup.values(WWW) == addresses)


@pytest.fixture
def deployment(start_named: StartNamed, tmp_path: Path) -> Iterator[FencedDeployment]:
    harness = FencedDeployment(start_named, tmp_path)
    yield harness
    harness.instance.close()


def test_an_adopted_zone_is_taken_by_the_instance_that_waits_for_it(
    deployment: FencedDeployment,
) -> None:
    deployment.dns_setup.set_marker(FOREIGN_MARKER)
    foreign_records = deployment.dns_setup.foreign()
    instance = deployment.instance
    instance.start()
    instance.wait(lambda: "'them'" in str(instance.json("status")["attention"]))
    assert f"dnslb adopt {ZONE}" in str(instance.json("status")["attention"])
    assert deployment.dns_setup.values(WWW) == set()
    deployment.run_command("adopt", ZONE, "--from", "them")
    assert instance.ctl("sync").returncode == 0
    deployment.wait_for_addresses(BOTH_IPS)
    (text,) = deployment.dns_setup.markers()
    token = marker.parse_marker(text)
    assert token.owner_id == "tests"
    assert token.epoch > 0
    assert instance.stop() == 0
    assert deployment.dns_setup.foreign() == foreign_records


def test_a_marker_that_is_removed_is_taken_again(deployment: FencedDeployment) -> None:
    instance = deployment.instance
    instance.start()
    deployment.wait_for_addresses(BOTH_IPS)
    markers = deployment.dns_setup.markers()
    deployment.run_command("fence", "reset", ZONE, "--yes")
    instance.endpoints[0].down()
    deployment.wait_for_addresses({"192.0.2.2"})
    assert deployment.dns_setup.markers() == markers
    assert deployment.find_alert("resigned") is None
    assert instance.stop() == 0


def test_zone_recreated_without_marker_is_reclaimed_and_republished(
    deployment: FencedDeployment,
) -> None:
    """The recreated zone has neither our marker nor our addresses."""
    instance, named = deployment.instance, deployment.dns_setup.named
    conf_path, (zone,) = named.directory / "named.conf", named.directory.glob(f"{ZONE}*")
    original_conf, original_zone = conf_path.read_text(), zone.read_bytes()
    instance.start()
    deployment.wait_for_addresses(BOTH_IPS)
    conf_path.write_text(original_conf[: original_conf.index(f'zone "{ZONE}"')])
    named.rndc("reconfig")
    for file in named.directory.glob(f"{ZONE}*"):
        file.unlink()
    zone.write_bytes(original_zone)
    conf_path.write_text(original_conf)
    named.rndc("reconfig")
    instance.endpoints[0].down()
    deployment.wait_for_addresses({"192.0.2.2"})
    assert len(deployment.dns_setup.markers()) == 1
    assert deployment.find_alert("resigned") is None
    assert instance.stop() == 0


@pytest.mark.parametrize("is_state_copied", [False, True])
def test_marker_fences_out_one_of_two_singletons_until_fence_reset(
    deployment: FencedDeployment, tmp_path: Path, is_state_copied: bool
) -> None:
    """The second one has a state directory of its own, or a copy of the first one's."""
    instance, other_dir = deployment.instance, tmp_path / "other"
    instance.start()
    deployment.wait_for_addresses(BOTH_IPS)
    if is_state_copied:
        shutil.copytree(tmp_path / "state", other_dir, ignore=shutil.ignore_patterns("*.lock"))
    else:
        other_dir.mkdir()
        # A new state directory takes its epoch from the clock, in seconds, and needs a later one.
        first_second = int(time.time())
        instance.wait(lambda: int(time.time()) > first_second)
    own_markers = deployment.dns_setup.markers()
    with second_daemon(instance, other_dir):
        instance.wait(lambda: deployment.dns_setup.markers() not in ([], own_markers))
    new_markers = deployment.dns_setup.markers()
    for _ in range(2):
        instance.endpoints[0].down()
        instance.wait(lambda: deployment.find_alert("resigned") is not None)
        assert (deployment.dns_setup.markers(), deployment.dns_setup.values(WWW)) == (
            new_markers,
            BOTH_IPS,
        )
        alert = deployment.find_alert("resigned")
        assert alert is not None
        assert "dnslb fence reset" in alert["next"]
        assert "restart this instance" in alert["next"]
        assert instance.stop() == 0
        instance.start()
    instance.wait(lambda: deployment.find_alert("resigned") is not None)
    deployment.run_command("fence", "reset", ZONE, "--yes")
    assert instance.stop() == 0
    instance.start()
    deployment.wait_for_addresses({"192.0.2.2"})
    assert instance.stop() == 0


@contextmanager
def second_daemon(daemon_harness: DaemonHarness, state_dir: Path) -> Iterator[None]:
    """A second process of the same configuration, with another state directory."""
    config = state_dir.with_suffix(".toml")
    text = daemon_harness.config.read_text().replace(
        str(daemon_harness.directory / "state"), str(state_dir)
    )
    config.write_text(text.replace(str(daemon_harness.socket), str(state_dir.with_suffix(".sock"))))
    with config.with_suffix(".log").open("wb") as log:
        process = daemons.Process("-cfg", str(config), stderr=log)
    try:
        yield
    finally:
        process.terminate()
        process.wait()


@pytest.mark.parametrize("is_marker_copied", [False, True])
def test_records_at_a_new_provider_are_unmanaged_without_our_marker(
    deployment: FencedDeployment, is_marker_copied: bool
) -> None:
    instance = deployment.instance
    bind_toml, instance.provider_toml = (
        instance.provider_toml,
        f'provider = "file"\nfile-dir = "{instance.zone.parent}"\n',
    )
    instance.configure()
    instance.start()
    # Until the write's result is stored, another value shows that someone else created the RRset.
    instance.wait(lambda: instance.stored_values(WWW) == BOTH_IPS)
    assert instance.stop() == 0
    deployment.dns_setup.set_values(WWW, "192.0.2.99")
    if is_marker_copied:
        deployment.dns_setup.set_marker(marker.format_marker(FencingToken("tests", 1, 0, "n0")))
    instance.provider_toml = bind_toml
    instance.configure()
    instance.start()
    if is_marker_copied:
        deployment.wait_for_addresses(BOTH_IPS)
    else:
        instance.wait(lambda: deployment.find_alert("held-first-contact") is not None)
        assert "that dnslb does not manage yet" in str(deployment.find_alert("held-first-contact"))
        assert deployment.dns_setup.values(WWW) == {"192.0.2.99"}
    assert instance.stop() == 0


def test_released_name_is_reported_after_losing_the_state_directory(
    deployment: FencedDeployment,
) -> None:
    """Its name left the configuration while the state directory was lost."""
    instance, old_name = deployment.instance, f"old.{ZONE}"
    instance.configure()
    text = instance.config.read_text()
    instance.config.write_text(f'{text}[lb."{old_name}"]\nendpoints = ["none://192.0.2.7:80"]\n')
    instance.start()
    deployment.wait_for_addresses(BOTH_IPS)
    instance.wait(lambda: deployment.dns_setup.values(old_name) == {"192.0.2.7"})
    assert instance.stop() == 0
    shutil.rmtree(instance.directory / "state")
    (instance.directory / "state").mkdir()
    instance.config.write_text(text)
    instance.start()
    instance.wait(lambda: deployment.find_alert("released") is not None)
    assert old_name in str(deployment.find_alert("released"))
    assert deployment.dns_setup.values(old_name) == {"192.0.2.7"}
    assert instance.ctl("release", old_name, "--delete").returncode == 0
    instance.wait(lambda: deployment.dns_setup.values(old_name) == set())
    assert instance.stop() == 0
