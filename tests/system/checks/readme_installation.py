"""The README's configuration in a private network: dnslb, BIND, and an nginx for each address."""

import json
import random
import threading
import time
import tomllib
from collections.abc import Callable
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import tomli_w

from tests.doubles.nginx import running_nginx
from tests.patience import WAIT_TIMEOUT_S
from tests.system.daemons import Process, run_dnslbctl
from tests.system.faults.network import NetNamespace, Network
from tests.system.guides.code_blocks import code_blocks
from tests.system.provider_setups import BindSetup
from tests.system.raft.harness import MemberHost
from tests.system.servers.named import StartNamed
from tests.system.waiting import wait_for


class WebServer:
    """An nginx in front of an application that drops a share of its requests, which gives a 502."""

    def __init__(self, directory: Path, name: str, address: str, netns: NetNamespace) -> None:
        self.name = name
        self.address = address
        self.error_share = 0.0
        self.failing_turns: tuple[int, ...] | None = None
        """If set, which of every ten regular checks fail. Only retries then fail at random."""
        self._turn = 0
        self._last_request_at = 0.0
        self._directory = directory
        self._netns = netns
        self._random = random.Random(address)
        self._nginx = ExitStack()
        directory.mkdir()
        with netns.inside():
            self._application = ThreadingHTTPServer(("127.0.0.1", 0), self._handler_class())
        threading.Thread(target=self._application.serve_forever, daemon=True).start()

    def _should_fail(self) -> bool:
        # The members take turns, over 3 s apart, whereas a retry follows within a second.
        now = time.monotonic()
        is_regular = now - self._last_request_at > 2
        self._last_request_at = now
        if self.failing_turns is None or not is_regular:
            return self._random.random() < self.error_share
        self._turn += 1
        return self._turn % 10 in self.failing_turns

    def _handler_class(self) -> type[BaseHTTPRequestHandler]:
        server = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                if not server._should_fail():
                    with suppress(ConnectionError):  # nginx has been killed.
                        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\nok")

        return Handler

    def start(self) -> None:
        proxy = f"proxy_pass http://127.0.0.1:{self._application.server_port};"
        block = f"server {{ listen {self.address}:80; location / {{ {proxy} }} }}"
        self._nginx.enter_context(running_nginx(self._directory, block, self._netns))

    def stop(self) -> None:
        self._nginx.close()

    def close(self) -> None:
        self.stop()
        self._application.shutdown()
        self._application.server_close()


class ReadmeInstallation:
    """The README's website, on its active servers.

    Only paths, ports, the receiver and a cluster's election differ from the README.
    ``network`` needs the hosts dnslb and web. The caller closes the installation.
    """

    def __init__(
        self, directory: Path, network: Network, start_named: StartNamed, member_count: int
    ) -> None:
        directory.mkdir()
        self._directory = directory
        self._netns = NetNamespace(pid=network.hosts["dnslb"].pid)
        self._bind = BindSetup(directory, start_named, netns=self._netns)
        self._readme_config = tomllib.loads(code_blocks("README.md", "toml")[0])
        self.name = "www.example.org"
        website = self._readme_config["lb"][self.name]
        group, _standby = website["endpoints"]
        self._readme_config["lb"] = {self.name: website | {"endpoints": [group]}}
        self.servers = [
            WebServer(directory / name, name, address, network.hosts["web"])
            for name, (address,) in self._readme_config["servers"][group].items()
        ]
        for server in self.servers:
            network.add_address("web", server.address)
        self._members = [MemberHost(directory, f"m{i}", self._netns) for i in range(member_count)]
        self._messages_file = directory / "messages"
        self._messages_file.touch()
        self._receiver = directory / "notify"
        self._receiver.write_text(f'#!/bin/sh\nprintf "%s\\n" "$(cat)" >>{self._messages_file}\n')
        self._receiver.chmod(0o700)

    def _config_of(self, member: MemberHost) -> dict[str, Any]:
        name_server = f"127.0.0.1:{self._bind.named.port}"
        config = self._readme_config | {
            "bind-server": name_server,
            "verify-servers": name_server,
            "bind-key-file": str(self._bind.key_file),
            "instance-identifier": member.name,
            "control-socket": str(member.socket),
            "port": 0,
            "notify": {"command": str(self._receiver)},
        }
        if len(self._members) == 1:
            return config | {"state-dir": str(self._directory / "state")}
        return config | {
            "election": "raft",
            "raft-profile": "wan",
            "raft-dir": str(self._directory / "state"),
            "raft-address": member.address,
            "raft-first-members": [f"{peer.name}={peer.address}" for peer in self._members],
        }

    def start(self) -> None:
        (self._directory / "state").mkdir(mode=0o700)
        for server in self.servers:
            server.start()
        for member in self._members:
            path = self._directory / f"{member.name}.toml"
            path.write_text(tomli_w.dumps(self._config_of(member)))
            with member.log_file.open("ab") as log:
                member.process = Process(
                    "run", "--config", str(path), stderr=log, preset="steady", netns=self._netns
                )

    def close(self) -> None:
        for member in self._members:
            if member.process is not None:
                member.process.kill()
                member.process.wait()
        for server in self.servers:
            server.close()

    @property
    def published(self) -> list[WebServer]:
        addresses = self._bind.values(self.name)
        return [server for server in self.servers if server.address in addresses]

    @property
    def messages(self) -> list[dict[str, Any]]:
        """What the receiver got, apart from the warnings that a busy test machine causes."""
        messages = [json.loads(line) for line in self._messages_file.read_text().splitlines()]
        return [m for m in messages if not m["title"].startswith("health checks delayed")]

    def ctl(self, *arguments: str) -> str:
        """Return the output of dnslbctl, with its lines joined."""
        result = run_dnslbctl(self._members[0].socket, *arguments)
        assert not result.stderr, result.stderr
        return " ".join(result.stdout.split())

    def wait(self, condition: Callable[[], object], timeout_s: float = WAIT_TIMEOUT_S) -> None:
        wait_for(lambda: self._members, lambda: bool(condition()), timeout_s)
