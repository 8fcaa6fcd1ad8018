"""Three agents over real mutual TLS: the built-in prober and two `dnslb agent` processes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.doubles.pki import Authority
from tests.patience import WAIT_TIMEOUT_S
from tests.system.daemons import Process
from tests.system.harness import DaemonHarness
from tests.system.ports import free_port

pytestmark = pytest.mark.slow


class Fleet:
    """A daemon that receives agents' reports, and the agents' processes by name."""

    def __init__(self, directory: Path) -> None:
        self.instance = DaemonHarness(directory)
        self.authority = Authority(directory / "pki")
        self.port = free_port()
        self.agents_by_name: dict[str, Process] = {}
        server_files = self.authority.issue("127.0.0.1", name="server")
        self.instance.more = (
            f'agents = ["t1", "ams", "waw"]\nhealthd-listen = "127.0.0.1:{self.port}"\n'
            f'healthd-ca = "{server_files.ca}"\nhealthd-crt = "{server_files.cert}"\n'
            f'healthd-key = "{server_files.key}"\n'
        )
        self.instance.configure()

    def start_agent(self, name: str, certificate_name: str | None = None) -> None:
        tls_files = self.authority.issue(
            f"{certificate_name or name}.agents.test", common_name=certificate_name or name
        )
        upstream_url = f"https://127.0.0.1:{self.port}/"
        flags = [
            "-name",
            name,
            "-upstream",
            upstream_url,
            "-ca",
            tls_files.ca,
            "-crt",
            tls_files.cert,
        ]
        flags += ["-key", tls_files.key, "-keep-alive", "1"]
        with (self.instance.directory / f"{name}.log").open("ab") as log:
            self.agents_by_name[name] = Process("agent", *map(str, flags), stderr=log)

    def votes(self, endpoint: int) -> dict[str, str]:
        agent_votes = self.instance.json("endpoints")[endpoint]["votes"]
        return {agent: vote["vote"] for agent, vote in agent_votes.items()}

    def close(self) -> None:
        for process in self.agents_by_name.values():
            process.kill()
            process.wait()
        self.instance.close()


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[Fleet]:
    new_fleet = Fleet(tmp_path)
    yield new_fleet
    new_fleet.close()


@pytest.mark.smoke
def test_agents_vote_and_the_majority_moves_dns(fleet: Fleet) -> None:
    instance = fleet.instance
    instance.start()
    assert instance.zone_octets() == set()
    fleet.start_agent("ams")
    fleet.start_agent("waw")
    instance.wait_octets("1", "2")
    instance.wait(lambda: fleet.votes(0) == {"t1": "up", "ams": "up", "waw": "up"})
    instance.endpoints[1].down()
    instance.wait_octets("1")
    instance.endpoints[1].up()
    instance.wait_octets("1", "2")
    fleet.agents_by_name["waw"].terminate()
    assert fleet.agents_by_name["waw"].wait(timeout=WAIT_TIMEOUT_S) == 0
    instance.endpoints[1].down()
    instance.wait_octets("1")


def test_agent_with_a_mismatched_certificate_is_refused_and_logs_it(fleet: Fleet) -> None:
    instance = fleet.instance
    instance.start()
    fleet.start_agent("ams", certificate_name="waw")
    log = instance.directory / "ams.log"
    instance.wait(lambda: log.exists() and "403" in log.read_text())
    assert "Traceback" not in log.read_text()
    assert fleet.votes(0)["ams"] == "unknown"
    assert instance.zone_octets() == set()
