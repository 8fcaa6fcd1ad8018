"""Follows the migration guide exactly: its configuration, and its commands in their order.

Machine-specific values (paths, ports, AutoDNS's address) come from the environment, so the commands
run unchanged. The Go program is represented by its data: records at AutoDNS, and a monitor list and
statuses in etcd.
"""

import os
import re
import shlex
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.doubles.autodns.server import PASSWORD, USER
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.system import daemons
from tests.system.daemons import Process
from tests.system.provider_setups import ZONE, AutoDnsSetup
from tests.system.servers.etcd import Etcd, StartEtcd, report_json

pytestmark = pytest.mark.slow

GUIDE_PATH = Path(__file__).resolve().parents[3] / "docs" / "migrating-from-go.md"
AGENTS = ("ams-1", "fra-1", "waw-1")
IP_A, IP_B, STALE_IP = "192.0.2.1", "192.0.2.2", "192.0.2.9"
MONITOR_LIST_JSON = f'["http://{IP_A}:80","http://{IP_B}:80"]'
HOST_COMMANDS = ("python3.15", "export", "systemctl")
"""Commands of the guide that are the machine's business, not this program's."""


def section_blocks(heading: str, language: str) -> list[str]:
    """The fenced blocks of one section, by the words of its heading."""
    section = re.split(rf"(?m)^## {re.escape(heading)}.*$", GUIDE_PATH.read_text())[1]
    section = re.split(r"(?m)^## ", section)[0]
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```$", section)


def section_commands(heading: str) -> list[list[str]]:
    lines = [line for block in section_blocks(heading, "sh") for line in block.splitlines()]
    argvs = [shlex.split(line, comments=True) for line in lines]
    return [argv for argv in argvs if argv[0] not in HOST_COMMANDS]


class MigrationHarness:
    """A directory with the guide's `dnslb.yaml`, and the services around it."""

    def __init__(self, directory: Path, server: Etcd) -> None:
        self.directory = directory
        self.server = server
        self.autodns = AutoDnsSetup()
        self.autodns.api.is_limiter_on = False
        self.daemons: list[Process] = []
        self.votes_by_address: dict[str, bool] = {}
        self.stop_event = threading.Event()
        environment = {
            **os.environ,
            "AUTODNS_URL": self.autodns.api.url,
            "AUTODNS_PASSWORD": PASSWORD,
            "STATE_DIR": str(directory / "state"),
            "CONTROL_SOCKET": str(directory / "s.sock"),
            "DNSLB_SOCKET": str(directory / "s.sock"),
            "VERIFY_SERVERS": "off",
        }
        # Calls beside a daemon come as fast as they can: this is not about pace.
        self.where: dict[str, Any] = {
            "directory": directory,
            "environ": environment,
            "preset": "unhurried",
        }
        (text,) = section_blocks("2. Convert the file", "yaml")
        config = yaml.safe_load(text)
        assert (config["etcEndpoint"], config["port"]) == (["http://10.0.0.1:2379"], 8080)
        text = text.replace("http://10.0.0.1:2379", server.url).replace("port: 8080", "port: 0")
        (directory / "dnslb.yaml").write_text(text.replace("robot", USER))
        server.put("monitors", MONITOR_LIST_JSON)
        self.vote(a_is_up=True, b_is_up=True)
        self.agent_thread = threading.Thread(target=self.repeat_votes)
        self.agent_thread.start()

    def vote(self, *, a_is_up: bool, b_is_up: bool) -> None:
        self.votes_by_address = {f"{IP_A}:80": a_is_up, f"{IP_B}:80": b_is_up}
        for agent in AGENTS:
            self.server.put(agent, report_json(self.votes_by_address, at=time.time()))

    def repeat_votes(self) -> None:
        """Post unchanged statuses periodically, as agents do."""
        while not self.stop_event.wait(10):
            self.vote(
                a_is_up=self.votes_by_address[f"{IP_A}:80"],
                b_is_up=self.votes_by_address[f"{IP_B}:80"],
            )

    def run(self, words: list[str]) -> subprocess.CompletedProcess[str]:
        return daemons.run(*words[1:], program=words[0], **self.where)

    def start_daemon(self, argv: list[str]) -> None:
        with (self.directory / "log").open("ab") as log:
            self.daemons.append(Process(*argv[1:], stderr=log, **self.where))
        self.wait(lambda: self.run(["dnslbctl", "status"]).returncode == 0)

    def stop_daemon(self) -> None:
        daemon = self.daemons.pop()
        daemon.send_signal(signal.SIGTERM)
        assert daemon.wait(timeout=WAIT_TIMEOUT_S) == 0

    def wait(self, condition: Callable[[], object]) -> None:
        for is_in_time in poll_attempts():
            if condition():
                return
            assert is_in_time, (self.directory / "log").read_text()[-3000:]

    def ctl_output(self, *args: str) -> str:
        result = self.run(["dnslbctl", *args])
        assert result.returncode == 0, result.stderr
        return result.stdout

    def close(self) -> None:
        self.stop_event.set()
        self.agent_thread.join()
        for daemon in self.daemons:
            daemon.kill()
            daemon.wait()
        self.autodns.close()


@pytest.fixture
def migration_harness(tmp_path: Path, start_etcd: StartEtcd) -> Iterator[MigrationHarness]:
    harness = MigrationHarness(tmp_path, start_etcd())
    yield harness
    harness.close()


def test_a_reader_of_the_guide_reaches_a_running_dnslb(migration_harness: MigrationHarness) -> None:
    harness = migration_harness
    # The Go program published both, and one more that has failed since.
    harness.autodns.set_values(f"www.{ZONE}", IP_A, IP_B, STALE_IP)
    foreign_records, version = harness.autodns.foreign(), harness.autodns.version()
    convert_cmd, check_cmd = section_commands("2. Convert the file")
    result = harness.run(convert_cmd)
    assert result.returncode == 0, result.stderr
    (harness.directory / "dnslb.toml").chmod(0o600)
    result = harness.run(check_cmd)
    assert result.returncode == 0, result.stderr
    assert "0 errors" in result.stdout
    assert "built-in agent:  off" in result.stdout
    (provider_cmd,) = section_commands("3. Check the provider")
    result = harness.run(provider_cmd)
    assert result.returncode == 0, result.stdout + result.stderr
    assert ZONE in result.stdout
    do_dry_run(harness)
    # So far nothing at all was written.
    assert harness.autodns.version() == version
    assert harness.server.get("monitors") == MONITOR_LIST_JSON
    switch_over(harness)
    assert harness.autodns.foreign() == foreign_records
    roll_back(harness)
    assert harness.autodns.foreign() == foreign_records


def do_dry_run(migration_harness: MigrationHarness) -> None:
    dry_run_cmd, *inspect_cmds = section_commands("4. Do a dry run")
    migration_harness.start_daemon(dry_run_cmd)
    migration_harness.wait(lambda: STALE_IP in migration_harness.ctl_output("changes"))
    for argv in inspect_cmds:
        result = migration_harness.run(argv)
        assert result.returncode == 0, (argv, result.stderr)
    why_output = migration_harness.ctl_output("--json", "why", f"www.{ZONE}")
    assert all(agent in why_output for agent in AGENTS)
    assert "(-192.0.2.9)" in migration_harness.ctl_output("why", f"www.{ZONE}")
    assert "DRY RUN" in migration_harness.run(["dnslbctl", "status"]).stdout
    migration_harness.stop_daemon()


def switch_over(migration_harness: MigrationHarness) -> None:
    start_cmd, inspect_cmd, approve_cmd = section_commands("5. Switch")
    migration_harness.start_daemon(start_cmd)
    migration_harness.wait(lambda: re.search(r"\bheld\b", migration_harness.ctl_output("changes")))
    (marker,) = migration_harness.autodns.markers()
    assert "owner=example-eu " in marker
    assert migration_harness.autodns.values(f"www.{ZONE}") == {IP_A, IP_B, STALE_IP}
    output = migration_harness.run(inspect_cmd).stdout
    (held_line,) = [line for line in output.splitlines() if "held" in line]
    migration_harness.ctl_output(approve_cmd[1], held_line.split()[0])
    migration_harness.wait(lambda: migration_harness.autodns.values(f"www.{ZONE}") == {IP_A, IP_B})
    migration_harness.vote(a_is_up=True, b_is_up=False)
    migration_harness.wait(lambda: migration_harness.autodns.values(f"www.{ZONE}") == {IP_A})
    assert migration_harness.server.get("monitors") == MONITOR_LIST_JSON
    migration_harness.stop_daemon()


def roll_back(migration_harness: MigrationHarness) -> None:
    (reset_cmd,) = section_commands("Rolling back")
    assert migration_harness.autodns.markers()
    result = migration_harness.run(reset_cmd)
    assert result.returncode == 0, result.stderr
    assert migration_harness.autodns.markers() == []
    assert migration_harness.autodns.values(f"www.{ZONE}") == {IP_A}


@pytest.mark.long
def test_correct_records_of_the_go_program_are_adopted_without_approval(
    migration_harness: MigrationHarness,
) -> None:
    harness = migration_harness
    harness.autodns.set_values(f"www.{ZONE}", IP_A, IP_B)
    convert_cmd, _ = section_commands("2. Convert the file")
    assert harness.run(convert_cmd).returncode == 0
    harness.start_daemon(section_commands("5. Switch")[0])
    harness.wait(lambda: "  yes  " in harness.ctl_output("endpoints"))
    assert harness.autodns.markers()
    assert harness.autodns.api.zones.write_count == 1
    harness.vote(a_is_up=False, b_is_up=True)
    harness.wait(lambda: harness.autodns.values(f"www.{ZONE}") == {IP_B})
    harness.stop_daemon()


def test_only_host_specific_guide_commands_are_not_run() -> None:
    lines = [
        line
        for block in re.findall(r"(?ms)^```sh\n(.*?)^```$", GUIDE_PATH.read_text())
        for line in block.splitlines()
    ]
    programs = {line.split()[0] for line in lines}
    assert programs == {"dnslb", "dnslbctl", *HOST_COMMANDS}
