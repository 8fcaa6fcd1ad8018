"""One release of dnslb with zone files and three servers, in a network namespace of its own."""

import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Container, Sequence
from contextlib import ExitStack, closing
from dataclasses import replace
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

import tomli_w

from dnslbctl.client import Client
from tests.bench.side_by_side.programs import DNSLB_SCRIPT, cpu_s
from tests.bench.sizes import Size
from tests.system.faults.network import Network
from tests.system.harness import Endpoint
from tests.system.raft.harness import MemberHost
from tests.system.servers.named import ZONE_HEADER
from tests.system.waiting import find_leader, wait_for

ADDRESS_BY_SERVER = {"web1": "127.0.0.11", "web2": "127.0.0.12", "web3": "127.0.0.13"}
SERVER_PORT = 443
FIRST_OWN_ADDRESS = IPv4Address("198.18.0.1")
WAIT_S_MAX = 600.0
POLL_S = 0.1
SCRIPT_BY_PROGRAM = {
    "dnslb": DNSLB_SCRIPT,
    "dnslbctl": "import sys; from dnslbctl.__main__ import main; sys.exit(main())",
    "python": "pass",
}
"""The code of the console scripts. "python" only starts the interpreter, for comparison."""


class Unsupported(SystemExit):
    """The release lacks a command, an option or a route."""


class Installation:
    """Runs the release in ``packages`` until ``stack`` is closed.

    Call the methods inside `netns`, so that processes and connections stay there.
    """

    def __init__(
        self,
        stack: ExitStack,
        packages: Path,
        size: Size,
        member_count: int,
        *,
        has_own_servers: bool,
    ) -> None:
        self.size = size
        self._packages = packages
        self._has_own_servers = has_own_servers
        self._directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dnslb-")))
        self._zone_directory = self._directory / "zones"
        self._zone_directory.mkdir()
        self.netns = stack.enter_context(closing(Network())).add_isolated_host()
        self.servers = {
            name: Endpoint(replace(self.netns, address=address), SERVER_PORT)
            for name, address in ADDRESS_BY_SERVER.items()
        }
        for server in self.servers.values():
            stack.callback(server.down)
        self._members = [
            MemberHost(self._directory, f"m{i + 1}", self.netns) for i in range(member_count)
        ]
        self.leader = self._members[0]
        """The member that gets the commands."""
        stack.callback(self.stop)
        # One more name than the size has, for the reload that adds it.
        for zone in {self._zone(number) for number in range(size.name_count + 1)}:
            (self._zone_directory / f"{zone}.zone").write_text(ZONE_HEADER)
        self.write_configs(size.name_count)

    def name(self, number: int) -> str:
        return f"n{number}.{self._zone(number)}"

    def _zone(self, number: int) -> str:
        return f"z{number}.example" if self.size.zone_per_name else "example.org"

    def config_file(self, member: MemberHost) -> Path:
        return self._directory / f"{member.name}.toml"

    def state_directories(self) -> list[Path]:
        """Return each member's state directory, once it has started."""
        return [journal.parent for journal in self._directory.glob("state/**/journal")]

    def write_configs(self, name_count: int) -> None:
        shared = {
            "provider": "file",
            "file-dir": str(self._zone_directory),
            "verify-servers": "off",
            **self._endpoint_tables(name_count),
        }
        for member in self._members:
            self.config_file(member).write_text(tomli_w.dumps(self._settings_of(member) | shared))

    def _endpoint_tables(self, name_count: int) -> dict[str, Any]:
        groups = {"web": {name: [address] for name, address in ADDRESS_BY_SERVER.items()}}
        lbs = {self.name(n): [f"tcp://{{web}}:{SERVER_PORT}"] for n in range(name_count)}
        if self._has_own_servers:
            groups["own"] = {}
            for number, endpoints in enumerate(lbs.values()):
                groups["own"][f"own{number}"] = [f"none://{FIRST_OWN_ADDRESS + number}:80"]
                endpoints.append(f"own{number}")
        return {"servers": groups, "lb": lbs}

    def _settings_of(self, member: MemberHost) -> dict[str, Any]:
        state_dir = self._directory / "state"
        state_dir.mkdir(mode=0o700, exist_ok=True)
        settings = {
            "instance-identifier": member.name,
            "control-socket": str(member.socket),
            "port": member.metrics_port,
        }
        if len(self._members) == 1:
            return settings | {"election": "singleton", "state-dir": str(state_dir)}
        return settings | {
            "election": "raft",
            "raft-profile": "wan",  # The default loses leaders on a busy machine.
            "raft-dir": str(state_dir),
            "raft-address": member.address,
            "raft-first-members": [f"{peer.name}={peer.address}" for peer in self._members],
            "file-shared": True,
        }

    def spawn(self, words: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
        """Start one of the release's programs; ``options`` are those of `subprocess.Popen`."""
        program, *arguments = words
        environ = os.environ | {
            "PYTHONPATH": str(self._packages),
            "DNSLB_SOCKET": str(self.leader.socket),
            "TERM": "xterm-256color",
            "LANG": "C.UTF-8",
        }
        command = [sys.executable, "-P", "-c", SCRIPT_BY_PROGRAM[program], *arguments]
        return subprocess.Popen(command, env=environ, cwd=self._directory, **options)

    def run(self, words: Sequence[str], exit_codes: Container[int] = (0,)) -> None:
        """Run one of the release's programs, which must exit with one of ``exit_codes``."""
        with tempfile.TemporaryFile() as output:
            process = self.spawn(words, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
            try:
                process.wait()
            finally:
                process.kill()
            if process.returncode not in exit_codes:
                output.seek(0)
                text = output.read().decode()[-2000:]
                is_unknown = re.search("unknown (command|option)", text)
                error = Unsupported if is_unknown else SystemExit
                raise error(f"{' '.join(words)} exited with {process.returncode}:\n{text}")

    def start(self) -> None:
        """Start all members, and wait until one leads and all names are healthy and published."""
        for member in self._members:
            with member.log_file.open("ab") as log:
                words = ["dnslb", "run", "--config", str(self.config_file(member))]
                member.process = self.spawn(words, stdin=subprocess.DEVNULL, stderr=log)
        for server in self.servers:
            self.wait_until_published(server, self.size.name_count)
        self.wait_until(self._update_leader, pause_s=0.5)  # A status costs the daemon CPU.

    def _update_leader(self) -> bool:
        """Find the leader, and return whether there is one that finds all names healthy."""
        by_name = {member.name: member for member in self._members}
        name = find_leader(self._members, lambda name: self._status(by_name[name]), "")
        if name is None:
            return False
        self.leader = by_name[name]
        return self._status(self.leader)["loadbalancers"]["healthy"] == self.size.name_count

    def open_incident_ids(self) -> list[str]:
        return [incident["id"] for incident in self._status(self.leader)["incidents"]]

    def _status(self, member: MemberHost) -> dict[str, Any]:
        return Client(str(member.socket), WAIT_S_MAX).get("/status").value

    def stop(self) -> None:
        for member in self._members:
            if member.process is not None:
                member.process.terminate()
                member.process.wait(WAIT_S_MAX)
                member.process = None

    def reload(self) -> None:
        """Reload every member, and the leader last."""
        for member in sorted(self._members, key=lambda member: member is self.leader):
            self.run(["dnslbctl", "--socket", str(member.socket), "--timeout", "120", "reload"])

    def daemon_cpu_s(self) -> float:
        return sum(cpu_s(member.process.pid) for member in self._members if member.process)

    def wait_until_published(self, server: str, name_count: int) -> None:
        """Wait until exactly ``name_count`` names have a server's address."""
        address = ADDRESS_BY_SERVER[server]

        def count_records() -> int:
            paths = self._zone_directory.glob("*.zone")
            return sum(path.read_text().count(address) for path in paths)

        self.wait_until(lambda: count_records() == name_count)

    def wait_until(self, condition: Callable[[], bool], pause_s: float = POLL_S) -> None:
        def poll() -> bool:
            if condition():
                return True
            time.sleep(pause_s)
            return False

        wait_for(lambda: self._members, poll, WAIT_S_MAX)
