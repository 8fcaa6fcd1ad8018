"""The daemon with a real etcd: the Go program's test cases, mixed fleets, and etcd failures."""

import json
import re
import signal
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system.harness import DaemonHarness
from tests.system.servers.etcd import Etcd, EtcdStore, StartEtcd, report_json

pytestmark = pytest.mark.slow

AGENTS = ("ams", "fra", "waw")
# Which API is spoken makes no difference to a daemon; that both are alike is tried at the source.
parametrize_api_version = pytest.mark.parametrize("installation", ["v2", "v3"], indirect=True)


class EtcdInstallation:
    """A daemon whose agents report to a Go healthd, of which only its keys in etcd are seen."""

    def __init__(self, directory: Path, server: Etcd, api_version: str) -> None:
        self.instance = DaemonHarness(directory)
        self.server = server
        self.store = EtcdStore(server, api_version)
        self.configure()

    def configure(self, *extra_lines: str) -> None:
        agents_json = json.dumps(AGENTS)
        lines = (f"agents = {agents_json}", f'etcd = "{self.server.url}"', *extra_lines)
        self.instance.more = "\n".join(lines)
        self.instance.configure()

    @property
    def addresses(self) -> list[str]:
        return [f"127.0.0.1:{endpoint.port}" for endpoint in self.instance.endpoints]

    @property
    def monitor_list_json(self) -> str:
        return json.dumps([f"http://{a}" for a in self.addresses], separators=(",", ":"))

    def vote(
        self, *health_flags: bool, agents: tuple[str, ...] = AGENTS, age_s: float = 0.0
    ) -> None:
        for agent in agents:
            votes_by_address = dict(zip(self.addresses, health_flags, strict=True))
            self.store.put_report(agent, votes_by_address, age_s=age_s)

    def assert_zone_stable(self, *octets: str, duration_s: float = 1.0) -> None:
        deadline = time.monotonic() + duration_s
        while time.monotonic() < deadline:
            assert self.instance.zone_octets() == set(octets)
            time.sleep(0.02)

    def alert_texts_by_kind(self) -> dict[str, str]:
        alerts = self.instance.json("status")["attention"]
        return {alert["kind"]: alert["sentence"] for alert in alerts}

    def wait_monitor_list(self) -> None:
        self.instance.wait(lambda: self.store.get("monitors") == self.monitor_list_json)

    def close(self) -> None:
        self.instance.close()


@pytest.fixture
def created_installations() -> Iterator[list[EtcdInstallation]]:
    installations: list[EtcdInstallation] = []
    yield installations
    for installation in installations:
        installation.close()


@pytest.fixture
def installation(
    request: pytest.FixtureRequest,
    tmp_path: Path,
    start_etcd: StartEtcd,
    created_installations: list[EtcdInstallation],
) -> EtcdInstallation:
    """Return an installation that is not started yet, with the v2 API unless a test requests v3."""
    api_version: str = getattr(request, "param", "v2")
    created_installations.append(
        EtcdInstallation(tmp_path, start_etcd(v2=api_version == "v2"), api_version)
    )
    return created_installations[0]


@parametrize_api_version
def test_monitor_list_is_written_and_restored_after_an_edit(installation: EtcdInstallation) -> None:
    instance, store = installation.instance, installation.store
    instance.start()
    installation.wait_monitor_list()
    store.put("monitors", '["tcp://203.0.113.1:22"]')
    installation.wait_monitor_list()
    store.delete("monitors")
    installation.wait_monitor_list()
    removed_endpoint = instance.endpoints.pop()
    installation.configure()
    assert instance.process is not None
    instance.process.send_signal(signal.SIGHUP)
    installation.wait_monitor_list()
    removed_endpoint.down()


@pytest.mark.smoke
@parametrize_api_version
def test_two_of_three_agents_decide(installation: EtcdInstallation) -> None:
    instance = installation.instance
    installation.vote(True, True)
    instance.start()
    instance.wait_octets("1", "2")
    installation.vote(True, False, agents=("ams",))
    installation.assert_zone_stable("1", "2")
    installation.vote(True, False, agents=("fra",))
    instance.wait_octets("1")
    installation.vote(True, True, agents=("waw", "fra"))
    instance.wait_octets("1", "2")


def test_five_minute_old_report_does_not_count(installation: EtcdInstallation) -> None:
    instance = installation.instance
    installation.vote(True, True)
    instance.start()
    instance.wait_octets("1", "2")
    instance.stop(signal.SIGKILL)
    installation.vote(True, False, agents=("ams",))
    installation.vote(True, False, agents=("fra",), age_s=300)
    instance.start()
    instance.wait(lambda: instance.json("endpoints")[1]["votes"]["ams"]["vote"] == "down")
    installation.assert_zone_stable("1", "2")
    votes = instance.json("endpoints")[1]["votes"]
    assert votes["fra"]["vote"] == "unknown"
    installation.vote(True, False, agents=("fra",))
    instance.wait_octets("1")


def test_all_down_leaves_the_name_alone(installation: EtcdInstallation) -> None:
    instance = installation.instance
    installation.vote(True, True)
    instance.start()
    instance.wait_octets("1", "2")
    installation.vote(False, False)
    instance.wait(lambda: instance.json("status")["loadbalancers"]["down"] == 1)
    installation.assert_zone_stable("1", "2")
    assert instance.ctl("status", "--check").returncode == 1


def test_etcd_outage_raises_an_alert_and_leaves_dns_unchanged(
    installation: EtcdInstallation,
) -> None:
    instance, server = installation.instance, installation.server
    installation.vote(True, True)
    instance.start()
    instance.wait_octets("1", "2")
    installation.wait_monitor_list()
    server.wipe()
    alert = instance.wait_alert("etcd")
    assert "DNS is left unchanged" in alert["sentence"]
    assert alert["since"]
    installation.assert_zone_stable("1", "2")
    server.start()
    # An empty etcd: the list is written again, and nothing is concluded from missing keys.
    installation.wait_monitor_list()
    installation.assert_zone_stable("1", "2")
    installation.vote(True, False)
    instance.wait_octets("1")
    assert instance.stop() == 0


def test_a_dry_run_writes_no_list(installation: EtcdInstallation) -> None:
    instance = installation.instance
    installation.vote(True, True)
    instance.start("-dry-run")
    instance.wait(lambda: instance.json("endpoints")[0]["state"] == "up")
    time.sleep(1)
    assert installation.store.get("monitors") is None


def test_agent_with_wrong_clock_is_reported_and_its_votes_are_ignored(
    installation: EtcdInstallation,
) -> None:
    instance = installation.instance
    installation.vote(True, True)
    instance.start()
    instance.wait_octets("1", "2")
    stop_event = threading.Event()

    def keep_posting() -> None:
        while not stop_event.wait(0.1):
            installation.vote(True, False, agents=("ams", "fra"), age_s=-60)

    post_thread = threading.Thread(target=keep_posting)
    post_thread.start()
    try:
        instance.wait(lambda: instance.json("endpoints")[1]["votes"]["fra"]["vote"] == "unknown")

        def is_skew_reported() -> bool:
            """A Time has whole seconds."""
            (ams_agent,) = [a for a in instance.json("status")["agents"] if a["name"] == "ams"]
            skew_match = re.search(
                "is ignored, .* (59|60) s ahead of this host's", ams_agent["sentence"]
            )
            return bool(skew_match) and -61.5 < ams_agent["skew_seconds"] < -58.5

        instance.wait(is_skew_reported)
        installation.assert_zone_stable("1", "2")
    finally:
        stop_event.set()
        post_thread.join()


def test_daemon_starts_while_etcd_is_unreachable(
    installation: EtcdInstallation,
) -> None:
    instance = installation.instance
    installation.server.stop()
    instance.start()
    instance.wait(lambda: "etcd" in installation.alert_texts_by_kind())
    assert "connection refused" in installation.alert_texts_by_kind()["etcd"]
    installation.server.start()
    installation.vote(True, True)
    instance.wait_octets("1", "2")
    installation.wait_monitor_list()


def test_simulated_go_reports_match_the_documented_format() -> None:
    """The other tests write these reports in place of Go's healthd (`health-protocol.md`)."""
    assert report_json({"10.0.0.1:80": True}, at=1_700_000_000.9) == (
        '{"Status":[{"DidChange":false,"Healthy":true,"IP":"10.0.0.1","Message":"success",'
        '"Port":80}],"Time":1700000000}'
    )
    assert report_json({"10.0.0.1:80": None}, at=1.0) == (
        '{"Status":[{"DidChange":false,"Healthy":false,"IP":"","Message":"","Port":0}],"Time":1}'
    )
