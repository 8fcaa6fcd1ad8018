"""Follows the manual's upgrade and rollback of a single instance, from real releases."""

from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest

from tests.system.harness import DaemonHarness
from tests.system.provider_setups import BindSetup
from tests.system.servers.named import StartNamed
from tests.system.upgrades import open_state
from tests.system.upgrades.api_answers import (
    Answers,
    open_incidents,
    read_answers,
    wait_for_same_answers,
)
from tests.system.upgrades.releases import DOCUMENTED_RELEASES, Release, extract_release
from tests.system.upgrades.steps import read_overrides, run_ctl_with_retries
from tests.system.upgrades.witnesses import DnsHistory, Pager

pytestmark = pytest.mark.slow

WWW = "www.example.org"


@dataclass
class Installation:
    """A single instance, with its clients and its operator."""

    daemon: DaemonHarness
    old_release: Release
    dns: DnsHistory
    pager: Pager
    has_names: bool

    def check_failover(self, *last_octets: int) -> None:
        """Check that the last endpoint leaves DNS when it fails, and returns when it recovers."""
        self.daemon.endpoints[5].down()
        self.dns.expect_change(*last_octets)
        self.daemon.endpoints[5].up()
        self.dns.expect_change(*last_octets, 6)

    def answers(self) -> Answers | None:
        return read_answers(self.daemon.socket, has_names=self.has_names)

    def drain_reasons(self) -> set[str]:
        return {override["reason"] for override in read_overrides(self.daemon.socket)}

    def alert_kinds(self) -> set[str]:
        """Return the kinds of the warnings and the critical alerts."""
        attention = self.daemon.json("status")["attention"]
        return {alert["kind"] for alert in attention if alert["severity"] != "info"}


@pytest.fixture
def names_toml() -> str:
    """The names besides www. A test overrides this with a parameter."""
    return ""


@pytest.fixture(params=DOCUMENTED_RELEASES)
def installation(
    request: pytest.FixtureRequest,
    names_toml: str,
    start_named: StartNamed,
    tmp_path: Path,
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[Installation]:
    """A running instance of an earlier release, in which the first endpoint is drained."""
    release = extract_release(request.param, tmp_path_factory.getbasetemp())
    bind = BindSetup(tmp_path, start_named)
    open_state.create_unmanaged_record(bind)
    with (
        closing(Pager()) as pager,
        closing(DnsHistory(bind.named, WWW)) as dns,
        closing(DaemonHarness(tmp_path, endpoints=6, publisher=bind.toml)) as daemon,
    ):
        daemon.more = f"port = 0\n{pager.toml}{names_toml}"
        daemon.configure()
        daemon.start(release=release)
        dns.begin_with(1, 2, 3, 4, 5, 6)
        old_ctl = partial(release.ctl, daemon.socket)
        run_ctl_with_retries(old_ctl, "drain", "192.0.2.1", "--reason", "before")
        dns.expect_change(2, 3, 4, 5, 6)
        yield Installation(daemon, release, dns, pager, bool(names_toml))


def test_upgrade_keeps_drains_and_failover_without_an_alert(installation: Installation) -> None:
    daemon = installation.daemon
    assert daemon.stop() == 0
    daemon.endpoints[5].down()
    daemon.start()
    installation.dns.expect_change(2, 3, 4, 5)
    daemon.endpoints[5].up()
    installation.dns.expect_change(2, 3, 4, 5, 6)

    assert installation.drain_reasons() == {"before"}
    run_ctl_with_retries(daemon.ctl, "clear", "192.0.2.1")
    installation.dns.expect_change(1, 2, 3, 4, 5, 6)
    installation.check_failover(1, 2, 3, 4, 5)
    assert installation.alert_kinds() == set()
    assert installation.pager.pages() == set()


@pytest.mark.parametrize(
    ("installation", "names_toml"), open_state.RELEASES_AND_NAMES, indirect=["installation"]
)
def test_upgrade_and_rollback_keep_all_that_is_open(
    installation: Installation, names_toml: str
) -> None:
    daemon, old_release = installation.daemon, installation.old_release
    old_ctl = partial(run_ctl_with_retries, partial(old_release.ctl, daemon.socket))
    if names_toml:
        old_answers = open_state.reject_and_settle(installation.answers, old_ctl)
    else:
        old_answers = {"overrides": [{"kind": "drain", "reason": "before"}], "incidents": []}
    assert daemon.stop() == 0
    daemon.start()
    wait_for_same_answers(old_answers, installation.answers)
    run_ctl_with_retries(daemon.ctl, "drain", "192.0.2.2", "--reason", "after")
    installation.dns.expect_change(3, 4, 5, 6)

    assert daemon.stop() == 0
    state_dir = daemon.directory / "state"
    (state_dir / "state.json.before-format-4").replace(state_dir / "state.json")
    (state_dir / "notified.json").unlink(missing_ok=True)
    result = old_release.run("fence", "reset", "--all", "--config", str(daemon.config), "--yes")
    assert result.returncode == 0, result.stderr
    daemon.start(release=old_release)

    installation.dns.expect_change(2, 3, 4, 5, 6)
    wait_for_same_answers(old_answers, installation.answers)
    installation.check_failover(2, 3, 4, 5)
    # The history from before the upgrade and from after the rollback remains readable.
    result = old_release.ctl(daemon.socket, "events", "--since", "1h")
    assert '(reason "before")' in result.stdout, result.stderr
    assert "added 192.0.2.2" in result.stdout
    assert "the history has a gap" in result.stderr
    assert installation.alert_kinds() == ({"outage", "all-down"} if names_toml else set())
    titles = {incident["title"] for incident in open_incidents(old_answers)}
    assert {title for _, title in installation.pager.pages()} == titles
    open_state.assert_incident_stayed_open(old_answers, installation.pager.messages)
