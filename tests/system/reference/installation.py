"""An installation like a real one, in a network namespace of its own, without any route.

It has three web servers, names with bare addresses, name servers, a resolver, two receivers, and
one instance of dnslb or a Raft cluster. Convenient settings hide bugs, so give the reason for any
setting that differs from a default. The TTL is short because each step waits for it.
"""

import json
import os
import pty
import re
import signal
import subprocess
import termios
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import chain
from pathlib import Path
from typing import Any

import tomli_w
import trustme

from dnslbctl.client import Client, Failed
from tests.doubles.pki import Authority
from tests.patience import WAIT_TIMEOUT_S
from tests.programs import require_program
from tests.system.daemons import Process, run_dnslbctl
from tests.system.faults.network import Network, require_namespaces
from tests.system.harness import DAEMON_COMMAND
from tests.system.ports import HOST, free_port
from tests.system.raft.harness import MemberHost
from tests.system.reference.name_servers import (
    MANY_ZONES_OPTIONS,
    NAME_SERVER_ADDRESSES,
    PRIMARY,
    ZONE,
    NameServers,
)
from tests.system.reference.web_server import (
    SERVER_NUMBERS,
    SPARE_NUMBERS,
    WebServer,
    addresses_of_server,
)
from tests.system.servers.named import DNSLB_TSIG_KEY, key_statement
from tests.system.waiting import wait_for

CLIENT_IPV4 = "198.51.100.1"
POLL_PAUSE_S = 0.5
"""Waits are long here, and a zone transfer or dnslbctl in a tight loop would starve dnslb."""


class Receiver:
    """A notification command that appends each message to a file, as a line of JSON."""

    def __init__(self, directory: Path, name: str) -> None:
        self.file = directory / f"{name}.jsonl"
        self.file.touch()
        self.command = directory / f"receive-{name}"
        self.command.write_text(f'#!/bin/sh\nprintf "%s\\n" "$(cat)" >>{self.file}\n')
        self.command.chmod(0o700)

    @property
    def messages(self) -> list[dict[str, Any]]:
        *complete_lines, _ = self.file.read_text().split("\n")
        return [json.loads(line) for line in complete_lines]

    @property
    def open_incidents(self) -> list[dict[str, Any]]:
        """The latest message of each incident that has not resolved."""
        latest_by_id = {message["id"]: message for message in self.messages}
        return [message for message in latest_by_id.values() if message["state"] == "firing"]


class ReferenceInstallation:
    """Runs everything but dnslb until ``stack`` is closed; `start` adds dnslb.

    Of the ``name_count`` names, ``standby_count`` have the first server as their primary and the
    second as their standby. The others use all three servers. ``agent_count`` standalone agents
    vote beside the members. ``bind_options`` default to those that the manual recommends.
    Releases before 0.9.0 reject the configuration with ``has_server_names``.
    """

    def __init__(
        self,
        directory: Path,
        stack: ExitStack,
        *,
        name_count: int = 10,
        standby_count: int = 3,
        member_count: int = 1,
        agent_count: int = 0,
        ttl_s: int = 10,
        has_ipv6: bool = True,
        has_server_names: bool = False,
        has_application: bool = False,
        has_https: bool = True,
        zone_per_name: bool = False,
        bind_options: str | None = None,
        daemon_command: Sequence[str] = DAEMON_COMMAND,
    ) -> None:
        self.directory = directory
        self.ttl_s = ttl_s
        self.daemon_command = daemon_command
        self.has_server_names = has_server_names
        self._has_ipv6 = has_ipv6
        self._has_application = has_application
        self._has_https = has_https
        self._stack = stack
        self.standby_names = [f"app{i + 1}.{ZONE}" for i in range(standby_count)]
        self.shared_names = [f"shop{i + 1}.{ZONE}" for i in range(name_count - standby_count)]
        self.names = self.standby_names + self.shared_names

        network = stack.enter_context(closing(Network()))
        web_addresses = [a for n in SERVER_NUMBERS + SPARE_NUMBERS for a in addresses_of_server(n)]
        self.netns = network.add_isolated_host(*web_addresses, *NAME_SERVER_ADDRESSES, CLIENT_IPV4)
        self.ca_file = directory / "ca.pem"
        self._certificate = _issue_certificate(self.ca_file)
        self.servers = [self._start_server(f"web{number}", number) for number in SERVER_NUMBERS]

        records_by_zone = {name: self._records(name) for name in self.names}
        if not zone_per_name:
            records_by_zone = {ZONE: "".join(records_by_zone.values())}
        if bind_options is None:
            bind_options = MANY_ZONES_OPTIONS if zone_per_name else ""
        self.dns = NameServers(
            directory,
            self.netns,
            stack,
            records_by_zone=records_by_zone,
            ttl_s=ttl_s,
            options=bind_options,
        )

        self.inside = self._write_inside_script()
        """A program that runs its arguments with the installation's network, resolver and CA."""
        self.everything = Receiver(directory, "everything")
        self.pager = Receiver(directory, "pages")
        self.config = self._common_config()
        """The settings that all members share. `start` and `write_configs` apply changes."""
        self.members = [MemberHost(directory, f"m{i + 1}", self.netns) for i in range(member_count)]
        self.agents = [MemberHost(directory, f"a{i + 1}", self.netns) for i in range(agent_count)]
        self._agent_authority = Authority(directory / "pki")
        self._agent_listener_by_member = {m.name: f"{HOST}:{free_port()}" for m in self.members}
        if self.agents:
            self.config |= self._config_for_agents()
        for member in self.members + self.agents:
            stack.callback(self.stop_member, member, signal.SIGKILL)

    def _start_server(self, name: str, number: int) -> WebServer:
        server = WebServer(
            self.directory,
            name,
            number,
            self.netns,
            self._certificate,
            has_application=self._has_application,
            has_https=self._has_https,
        )
        self._stack.callback(server.stop)
        return server

    def usual_addresses(self, name: str) -> list[str]:
        """Return the addresses that a name has while all servers are healthy."""
        if name in self.standby_names:
            return self._addresses_of(self.servers[0])
        return [address for server in self.servers for address in self._addresses_of(server)]

    def _addresses_of(self, server: WebServer) -> list[str]:
        return list(server.addresses) if self._has_ipv6 else [server.ipv4]

    def _records(self, name: str) -> str:
        return "".join(
            f"{name}. {'AAAA' if ':' in address else 'A'} {address}\n"
            for address in self.usual_addresses(name)
        )

    def _write_inside_script(self) -> Path:
        resolv_conf = self.directory / "resolv.conf"
        resolv_conf.write_text(f"nameserver {HOST}\n")
        script = self.directory / "inside"
        script.write_text(
            "#!/bin/sh\n"
            f"export SSL_CERT_FILE={self.ca_file} CURL_CA_BUNDLE={self.ca_file}\n"
            "export no_proxy='*' NO_PROXY='*'\n"
            f"exec {' '.join(self.netns.command)} unshare --mount sh -c "
            f"""'mount --bind {resolv_conf} /etc/resolv.conf && exec "$@"' sh "$@"\n"""
        )
        script.chmod(0o700)
        return script

    def _common_config(self) -> dict[str, Any]:
        key_file = self.directory / "dnslb.key"
        key_file.touch(mode=0o600)
        key_file.write_text(key_statement(DNSLB_TSIG_KEY))
        receivers = [
            {"command": str(self.everything.command)},
            {"command": str(self.pager.command), "severity": "critical"},
        ]
        return {
            "provider": "bind",
            "owner-id": "example",
            "bind-server": PRIMARY,
            "bind-key-file": str(key_file),
            "ttl": self.ttl_s,
            "notify": {"to": receivers, "failovers": True},  # The tests read these messages.
            **self._endpoint_tables(),
        }

    def _config_for_agents(self) -> dict[str, Any]:
        files = self._agent_authority.issue(HOST, name="members")
        return {
            "agents": [voter.name for voter in self.members + self.agents],
            "healthd-ca": str(files.ca),
            "healthd-crt": str(files.cert),
            "healthd-key": str(files.key),
        }

    def _endpoint_tables(self) -> dict[str, Any]:
        """Return the table ``lb``, and ``servers`` if they have names."""
        primary, standby, _ = self.servers
        groups: dict[str, dict[str, list[Any]]] = {
            "shop": {server.name: self._addresses_of(server) for server in self.servers},
            "app": {
                primary.name: self._addresses_of(primary),
                standby.name: [{"address": a, "priority": 1} for a in self._addresses_of(standby)],
            },
        }
        lbs = {}
        for group, names in (("app", self.standby_names), ("shop", self.shared_names)):
            for name in names:
                endpoints = [group] if self.has_server_names else [*chain(*groups[group].values())]
                # `dnslb init` writes options-path too.
                lbs[name] = {"endpoints": endpoints, "options-path": "/"}
        return {"servers": groups, "lb": lbs} if self.has_server_names else {"lb": lbs}

    def renumber(self, server: WebServer) -> WebServer:
        """Run a server at new addresses too, list only those, and reload. Return the new half."""
        index = self.servers.index(server)
        self.servers[index] = self._start_server(server.name, SPARE_NUMBERS[index])
        self.config |= self._endpoint_tables()
        self.write_configs()
        for member in self.members:
            self.ctl("reload", member=member)
        return self.servers[index]

    def selectors_of(self, server: WebServer) -> list[str]:
        """Return the arguments with which the manual drains and clears a whole server."""
        return [server.name] if self.has_server_names else self._addresses_of(server)[::-1]

    def config_file(self, member: MemberHost) -> Path:
        return self.directory / f"{member.name}.toml"

    def write_configs(self) -> None:
        state_dir = self.directory / "state"
        state_dir.mkdir(mode=0o700, exist_ok=True)
        for member in self.members:
            config = {
                "instance-identifier": member.name,
                "control-socket": str(member.socket),
                "port": member.metrics_port,
            }
            if self.agents:
                config["healthd-listen"] = self._agent_listener_by_member[member.name]
            if len(self.members) == 1:
                config |= {"election": "singleton", "state-dir": str(state_dir)}
            else:
                config |= {
                    "election": "raft",
                    "raft-profile": "wan",  # The default loses leaders on a busy test machine.
                    "raft-dir": str(state_dir),
                    "raft-address": member.address,
                    "raft-first-members": [f"{peer.name}={peer.address}" for peer in self.members],
                }
            self.config_file(member).write_text(tomli_w.dumps(config | self.config))

    def start(self) -> None:
        """Write the configuration and start all members and agents, without waiting for them."""
        self.write_configs()
        for member in self.members + self.agents:
            self.start_member(member)

    def start_member(self, member: MemberHost) -> None:
        """Start a member or an agent, or restart it if it runs."""
        self.stop_member(member)
        command = [self.inside, *self.daemon_command, *self._arguments_of(member)]
        with member.log_file.open("ab") as log:
            member.process = subprocess.Popen(
                command, cwd=self.directory, stdin=subprocess.DEVNULL, stderr=log
            )

    def _arguments_of(self, member: MemberHost) -> list[str]:
        if member in self.members:
            return ["run", "--config", str(self.config_file(member))]
        files = self._agent_authority.issue(f"{member.name}.agents.test", common_name=member.name)
        tls_flags = [f"--ca={files.ca}", f"--crt={files.cert}", f"--key={files.key}"]
        upstreams = [f"--upstream=https://{a}" for a in self._agent_listener_by_member.values()]
        return ["agent", f"--name={member.name}", *upstreams, *tls_flags]

    def stop_member(self, member: MemberHost, signum: int = signal.SIGTERM) -> None:
        if member.process is not None:
            member.process.send_signal(signum)
            member.process.wait(WAIT_TIMEOUT_S)
            member.process = None

    def ctl(self, *arguments: str, member: MemberHost | None = None) -> str:
        """Run dnslbctl, by default at the first member, and return its output. It must succeed."""
        result = run_dnslbctl((member or self.members[0]).socket, *arguments)
        assert result.returncode == 0, result
        return result.stdout

    def ctl_on_terminal(self, *arguments: str, member: MemberHost) -> str:
        """Run dnslbctl on a terminal, and return its output. It must succeed."""
        reader, writer = pty.openpty()
        termios.tcsetwinsize(writer, (45, 160))
        with open(writer, "wb") as terminal:
            arguments = ("--socket", str(member.socket), *arguments)
            process = Process(
                *arguments,
                program="dnslbctl",
                stderr=terminal,
                environ=os.environ | {"NO_COLOR": "1"},
            )
        output = b""
        # A terminal reports its end as an error.
        with open(reader, "rb", buffering=0) as screen, suppress(OSError):
            while chunk := screen.read(4096):
                output += chunk
        assert process.wait(WAIT_TIMEOUT_S) == 0, output
        return output.decode()

    def status(self, member: MemberHost) -> dict[str, Any] | None:
        """Return a member's status, or None if it does not respond."""
        try:
            return Client(str(member.socket), 30.0).get("/status").value
        except Failed:
            return None

    def headline(self, member: MemberHost) -> str | None:
        """Return the headline that `dnslbctl status` prints, or None if there is no response."""
        output = run_dnslbctl(member.socket, "status").stdout
        match = re.match(r"dnslb \S+ +\[(.+?)\]", output)
        return match and match[1]

    def wait(self, condition: Callable[[], object], timeout_s: float = WAIT_TIMEOUT_S) -> None:
        def poll() -> bool:
            if condition():
                return True
            time.sleep(POLL_PAUSE_S)
            return False

        wait_for(lambda: self.members + self.agents, poll, timeout_s)

    def wait_until_healthy(self, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        self.wait(lambda: all(self.headline(m) == "HEALTHY" for m in self.members), timeout_s)


def _issue_certificate(ca_file: Path) -> Path:
    """Create a CA, and return a file beside it with the key and certificate for all names."""
    authority = trustme.CA()
    authority.cert_pem.write_to_path(ca_file)
    path = ca_file.with_name("web.pem")
    authority.issue_cert(f"*.{ZONE}").private_key_and_cert_chain_pem.write_to_path(path)
    return path


@contextmanager
def reference_installation(directory: Path, **options: Any) -> Iterator[ReferenceInstallation]:
    """Run a `ReferenceInstallation` with these options, or skip the test if that is impossible."""
    require_namespaces()
    for program in ("named", "nginx", "unbound", "mount"):
        require_program(program)
    directory.mkdir(exist_ok=True)
    with ExitStack() as stack:
        yield ReferenceInstallation(directory, stack, **options)
