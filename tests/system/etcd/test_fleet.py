"""A mixed fleet: ours and Go's agents, through a Go healthd and etcd or straight to the daemon.

The Go programs are simulated from their documented protocols; etcd, the daemon and our agents are
real.
"""

import json
import time
from collections.abc import AsyncIterator
from pathlib import Path

import httpx
import pytest
import trio

from dnslb.net.http.messages import Response, ServerRequest
from dnslb.net.tls import TlsFiles, client_context
from tests.doubles.healthd import FakeGoHealthd
from tests.doubles.pki import Authority
from tests.patience import WAIT_TIMEOUT_S
from tests.system.daemons import Process
from tests.system.harness import DaemonHarness
from tests.system.ports import free_port
from tests.system.servers.etcd import Etcd, StartEtcd

pytestmark = pytest.mark.slow


class StoringHealthd(FakeGoHealthd):
    """A healthd double that stores reports in etcd by the v2 API, as Go's does."""

    def __init__(self, tls_files: TlsFiles, server: Etcd) -> None:
        super().__init__(tls_files, [])
        self._server = server

    async def _handle(self, request: ServerRequest) -> Response:
        list_json = await trio.to_thread.run_sync(self._server.get, "monitors")
        self.monitors = json.loads(list_json or "[]")
        agent = request.headers.get("x-agent-name", "")
        post_count = len(self.posts_by_agent.get(agent, []))
        response = await super()._handle(request)
        if len(posts := self.posts_by_agent.get(agent, [])) > post_count:
            report = {"Status": posts[-1], "Time": int(time.time())}
            text = json.dumps(report, separators=(",", ":"), ensure_ascii=False, sort_keys=True)
            await trio.to_thread.run_sync(self._server.put, agent, text)
        return response


class GoHealthagent:
    """Fetches the list, splits each entry at "://" and ":", and posts scripted statuses."""

    def __init__(self, name: str, url: str, tls_files: TlsFiles) -> None:
        self._url, self._headers = url, {"X-Agent-Name": name}
        self._tls_context = client_context(tls_files)

    def post_report(self, *health_flags: bool) -> None:
        with httpx.Client(
            verify=self._tls_context, trust_env=False, headers=self._headers, timeout=WAIT_TIMEOUT_S
        ) as client:
            monitors = client.get(self._url).json()
            response = client.post(self._url, content=self._encode_statuses(monitors, health_flags))
        assert response.status_code == 200

    def _encode_statuses(self, monitors: list[str], health_flags: tuple[bool, ...]) -> bytes:
        statuses = []
        for monitor, is_up in zip(monitors, health_flags, strict=True):
            ip, port = monitor.split("://")[1].split(":")
            message = "success" if is_up else "dial tcp: connect: connection refused"
            status = {"IP": ip, "Port": int(port), "Healthy": is_up, "Message": message}
            statuses.append({**status, "DidChange": False})
        return json.dumps(statuses, separators=(",", ":")).encode()


class Fleet:
    def __init__(self, directory: Path, server: Etcd) -> None:
        self.instance = DaemonHarness(directory)
        self.authority = Authority(directory / "pki")
        self.healthd = StoringHealthd(self.authority.issue("127.0.0.1", name="healthd"), server)
        self.processes: list[Process] = []
        self.port = free_port()
        receiver_cert = self.authority.issue("127.0.0.1", name="receiver")
        self.instance.more = (
            f'agents = ["ams", "fra", "waw"]\netcd = "{server.url}"\n'
            f'healthd-listen = "127.0.0.1:{self.port}"\nhealthd-ca = "{receiver_cert.ca}"\n'
            f'healthd-crt = "{receiver_cert.cert}"\nhealthd-key = "{receiver_cert.key}"\n'
        )
        self.instance.configure()

    def issue_certificate(self, name: str) -> TlsFiles:
        return self.authority.issue(f"{name}.agents.test", common_name=name)

    def start_agent(self, name: str, upstream_url: str) -> None:
        tls_files = self.issue_certificate(name)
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
            self.processes.append(Process("agent", *map(str, flags), stderr=log))

    def votes_by_agent(self, endpoint: int) -> dict[str, str]:
        agent_votes = self.instance.json("endpoints")[endpoint]["votes"]
        return {agent: vote["vote"] for agent, vote in agent_votes.items()}

    def close(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
        self.instance.close()


@pytest.fixture
async def fleet(
    tmp_path: Path, start_etcd: StartEtcd, nursery: trio.Nursery
) -> AsyncIterator[Fleet]:
    new_fleet = Fleet(tmp_path, start_etcd())
    await nursery.start(new_fleet.healthd.serve)
    yield new_fleet
    new_fleet.close()


async def test_mixed_fleet_votes_through_healthd_and_directly(fleet: Fleet) -> None:
    await trio.to_thread.run_sync(run_scenario, fleet)
    assert fleet.healthd.refusals == []


def run_scenario(fleet: Fleet) -> None:
    instance = fleet.instance
    instance.start()
    instance.wait(lambda: fleet.healthd._server.get("monitors") is not None)
    fleet.start_agent("ams", fleet.healthd.url)  # ours → Go's healthd → etcd
    fleet.start_agent("fra", f"https://127.0.0.1:{fleet.port}/")  # ours → straight
    go_agent = GoHealthagent("waw", fleet.healthd.url, fleet.issue_certificate("waw"))
    instance.wait_octets("1", "2")
    go_agent.post_report(True, True)
    instance.wait(lambda: fleet.votes_by_agent(1) == {"ams": "up", "fra": "up", "waw": "up"})
    # One of them alone is not believed; with one of ours it decides.
    go_agent.post_report(True, False)
    instance.wait(lambda: fleet.votes_by_agent(1)["waw"] == "down")
    assert instance.zone_octets() == {"1", "2"}
    go_agent.post_report(True, True)
    instance.endpoints[1].down()
    instance.wait_octets("1")
    instance.endpoints[1].up()
    instance.wait_octets("1", "2")
    # A Go healthagent's direct report to the daemon supersedes its report through etcd.
    direct_agent = GoHealthagent(
        "waw", f"https://127.0.0.1:{fleet.port}/", fleet.issue_certificate("waw")
    )
    direct_agent.post_report(False, True)
    instance.wait(lambda: fleet.votes_by_agent(0)["waw"] == "down")
