"""A daemon with standalone agents, over real mutual TLS."""

import subprocess
from pathlib import Path

from tests.doubles.pki import Authority
from tests.system.daemons import Process
from tests.system.harness import DaemonHarness
from tests.system.ports import free_port
from tests.system.upgrades.releases import Release


class Fleet:
    """A daemon that receives agents' reports, and the agents' processes by name."""

    def __init__(self, directory: Path) -> None:
        self.instance = DaemonHarness(directory)
        self.authority = Authority(directory / "pki")
        self.port = free_port()
        self.agents_by_name: dict[str, Process | subprocess.Popen[bytes]] = {}
        server_files = self.authority.issue("127.0.0.1", name="server")
        self.instance.more = (
            f'agents = ["t1", "ams", "waw"]\nhealthd-listen = "127.0.0.1:{self.port}"\n'
            f'healthd-ca = "{server_files.ca}"\nhealthd-crt = "{server_files.cert}"\n'
            f'healthd-key = "{server_files.key}"\n'
        )
        self.instance.configure()

    def start_agent(
        self, name: str, certificate_name: str | None = None, release: Release | None = None
    ) -> None:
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
            start = Process if release is None else release.start
            self.agents_by_name[name] = start("agent", *map(str, flags), stderr=log)

    def stop_agent(self, name: str) -> None:
        process = self.agents_by_name.pop(name)
        process.kill()
        process.wait()

    def agent_log(self, name: str) -> str:
        return (self.instance.directory / f"{name}.log").read_text()

    def votes(self, endpoint: int) -> dict[str, str]:
        agent_votes = self.instance.json("endpoints")[endpoint]["votes"]
        return {agent: vote["vote"] for agent, vote in agent_votes.items()}

    def close(self) -> None:
        for process in self.agents_by_name.values():
            process.kill()
            process.wait()
        self.instance.close()
